"""Lets an event loop watch a producer's descriptor without keeping a dropped producer open."""

from __future__ import annotations

import asyncio
import weakref
from contextlib import suppress
from typing import Callable


class ReportReader:
    """Calls a method of the producer whenever the descriptor is readable."""

    def __init__(self, event_fd: int, take_reports: Callable[[], None]) -> None:
        self._event_fd = event_fd
        self._take_reports = weakref.WeakMethod(take_reports)
        # The producer, while it has messages without a result.
        self.kept: object = None
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(event_fd, self._read)

    def _read(self) -> None:
        if (take_reports := self._take_reports()) is not None:
            take_reports()

    def stop(self) -> None:
        """Must precede the close, after which the number may belong to another descriptor."""
        self.kept = None
        event_fd, self._event_fd = self._event_fd, -1
        if event_fd >= 0 and not self._loop.is_closed():
            self._loop.remove_reader(event_fd)

    def stop_then(self, close: Callable[[], object]) -> None:
        """For a destructor, in any thread. Calls `close` once the loop has dropped this reader."""
        weakref.finalize(self, close).atexit = False
        # A closed loop has dropped it already.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self.stop)
