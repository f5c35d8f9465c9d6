"""Waits for a consumer or a table of the library, without a thread."""

from __future__ import annotations

import asyncio
import ctypes
import os
from contextlib import suppress
from typing import Callable

from quorate import _abi, _errors
from quorate._library import quick
from quorate._time_slice import TimeSlice


class Poller:
    """Retries a non-blocking call of the library whenever an event descriptor is readable."""

    def __init__(self, event_fd: int, time_slice: TimeSlice | None = None) -> None:
        self._slice = time_slice
        self._event_fd = _errors.check(event_fd)
        self._loop = asyncio.get_running_loop()
        self._process = os.getpid()
        # One for each waiting task, oldest first.
        self._waiters: list[asyncio.Future[None]] = []
        self._watching = False
        self.closed = False

    async def call(self, attempt: Callable[[], int], timeout: float | None) -> bool:
        """Waits until `attempt` succeeds. Returns False at the end. Cancelling loses nothing."""
        deadline = None if timeout is None else self._loop.time() + timeout
        while not self.closed:
            status = attempt()
            if status != _abi.E_WOULD_BLOCK:
                return _errors.check(status) == _abi.OK
            if deadline is not None and self._loop.time() >= deadline:
                raise _errors.error(_abi.E_WAIT_TIMEOUT, f"nothing arrived within {timeout} s")
            await self._wait(deadline)
            # Another task may have blocked the loop since this one was woken.
            if self._slice is not None:
                await self._slice.renew()
        return False

    async def batch(self, consumer: int, count: int, timeout: float | None) -> int | None:
        """Waits for at most `count` records. Returns their batch, or None at the end."""
        batch = ctypes.c_void_p()
        out = ctypes.byref(batch)
        await self.call(lambda: quick.quorate_consumer_next(consumer, count, 0, out), timeout)
        return batch.value

    async def _wait(self, deadline: float | None) -> None:
        waiter = self._loop.create_future()
        if not self._watching:
            self._watching = True
            self._loop.add_reader(self._event_fd, self._wake_one)
        self._waiters.append(waiter)
        timer = None if deadline is None else self._loop.call_at(deadline, _wake, waiter)
        try:
            await waiter
        finally:
            if timer is not None:
                timer.cancel()
            self._waiters.remove(waiter)
            # The descriptor stays readable while nothing is taken.
            if not self._waiters:
                self._stop_watching()

    def _stop_watching(self) -> None:
        # A forked child shares the loop's epoll instance with its parent.
        if self._watching and self._process == os.getpid():
            self._watching = False
            self._loop.remove_reader(self._event_fd)

    def _wake_one(self) -> None:
        _wake(self._waiters[0])

    def close_from_any_thread(self) -> None:
        """As `close`. No further call is attempted, and the loop soon wakes the waiting tasks."""
        self.closed = True
        # The loop may have been closed, and its tasks with it.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self.close)

    def close(self) -> None:
        """Wakes the waiting tasks, which return. Must be called before the handle is closed."""
        self._stop_watching()
        self.closed = True
        for waiter in self._waiters:
            _wake(waiter)


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
