"""Gives other tasks or greenlets a turn while a program always finds more work without waiting."""

from __future__ import annotations

import asyncio
import math
import threading
from time import monotonic

# How long signals, timers and other tasks wait, beyond the step that is running.
_SLICE_SECONDS = 0.01


class TimeSlice:
    """Before each step: `if monotonic() >= slice.end: await slice.renew()`.

    The tasks that use one object share a slice, so they do not each add a step to the wait.
    """

    __slots__ = ("_loop", "_turn", "end")

    def __init__(self) -> None:
        self.end = 0.0
        # None if the loop has had a turn since the slice began.
        self._loop: asyncio.AbstractEventLoop | None = None
        self._turn: asyncio.Event | None = None

    async def renew(self) -> None:
        """Waits for the loop's turn if the slice is used up, and begins the next one."""
        while self._loop is asyncio.get_running_loop() and monotonic() >= self.end:
            self._turn = self._turn or asyncio.Event()
            await self._turn.wait()
        self.begin()

    def begin(self) -> None:
        """Called after a wait, so that the step after it counts too."""
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
            self.end = monotonic() + _SLICE_SECONDS
            self._loop.call_soon(self._note_turn)

    def _note_turn(self) -> None:
        assert self._loop is not None
        if monotonic() < self.end:
            self._finish()
        else:
            # The step may have blocked in this very turn. A timer runs after the loop has read its
            # signals again, and what it schedules runs after their handlers.
            self._loop.call_later(0, self._loop.call_soon, self._finish)

    def _finish(self) -> None:
        self._loop = None
        self.end = 0.0
        if self._turn is not None:
            self._turn.set()
            self._turn = None


class GreenletSlice:
    """The slice of a blocking client. With real threads it has no end, since they need no turns."""

    __slots__ = ("_thread", "end")

    def __init__(self) -> None:
        self.end = math.inf
        self._thread = threading.get_native_id()

    def note_turn(self) -> None:
        """Called by the client's event loop after each wait, in which other greenlets could run."""
        if threading.get_native_id() == self._thread:
            self.end = monotonic() + _SLICE_SECONDS
