"""An event loop in a thread of its own, for programs without one."""

from __future__ import annotations

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Coroutine
from contextlib import suppress
from time import monotonic
from typing import Any, Callable, Generic, TypeVar

from quorate import _errors
from quorate._time_slice import GreenletSlice

T = TypeVar("T")


class Call(Generic[T]):
    """A coroutine that runs in the loop while another thread waits for it.

    Ctrl-C can interrupt the main thread between any two calls. The conditions and futures of the
    standard library are written in Python, and an interrupt can leave their locks held or release
    them twice. So this class waits on a plain lock.
    """

    def __init__(self, work: Coroutine[Any, Any, T]) -> None:
        self.work = work
        self._task: asyncio.Task[T] | None = None
        self._running = threading.Lock()
        self._running.acquire()

    def begin(self) -> None:
        """Runs in the loop."""
        self._task = asyncio.ensure_future(self.work)
        self._task.add_done_callback(self._end)

    def _end(self, task: asyncio.Task[T]) -> None:
        # An interrupted caller does not ask for the error, and asyncio would log that.
        if not task.cancelled():
            task.exception()
        self._running.release()

    def cancel(self) -> None:
        """Runs in the loop."""
        if self._task is None:
            self.work.close()
        else:
            self._task.cancel()

    def result(self) -> T:
        """Waits for the coroutine. After an interrupt it can be called again."""
        with self._running:
            assert self._task is not None, "the lock is released at the end of the task"

        if self._task.cancelled():
            raise _errors.closed("client")
        return self._task.result()


class Portal:
    """Runs coroutines for other threads. Any number of threads may wait at once."""

    def __init__(self) -> None:
        self._process = os.getpid()
        self.slice = GreenletSlice()
        may_be_patched = "greenlet" in sys.modules
        self.loop = _greenlet_loop(self.slice) if may_be_patched else asyncio.new_event_loop()
        # A daemon: the interpreter does not wait for a loop that was never stopped.
        self._thread = threading.Thread(
            target=_run, args=(self.loop,), name="quorate-loop", daemon=True
        )
        self._thread.start()

    def start(self, call: Call[T]) -> None:
        """Starts a coroutine."""
        if self._process != os.getpid():
            call.work.close()
            raise _errors.forked()
        try:
            self.loop.call_soon_threadsafe(call.begin)
        except RuntimeError:
            call.work.close()
            raise _errors.closed("client") from None

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Waits for a coroutine. An interrupt of the program cancels it."""
        call = Call(work)
        try:
            self.start(call)
            return call.result()
        except BaseException:
            self.soon(call.cancel)
            raise

    def give_turn(self) -> None:
        """Precedes a step that may not wait. Lets other greenlets run if the slice is used up."""
        if monotonic() >= self.slice.end:
            # Records that have arrived stay available after the client has closed.
            with suppress(_errors.ClosedError):
                self.call(asyncio.sleep(0))

    def soon(self, call: Callable[[], object]) -> None:
        """Calls a function in the loop, without waiting. Does nothing if the loop has ended."""
        if self._process == os.getpid():
            with suppress(RuntimeError):
                self.loop.call_soon_threadsafe(call)

    def stop(self) -> None:
        """Ends the loop. Does nothing if it has ended."""
        self.soon(self.loop.stop)

    def join(self) -> None:
        """Waits for the end of the loop."""
        self._thread.join()

    def __del__(self) -> None:
        # Everything that was opened on a client keeps the portal, and so works without the client.
        if hasattr(self, "loop"):
            self.stop()


def _greenlet_loop(time_slice: GreenletSlice) -> asyncio.AbstractEventLoop:
    """A loop that counts as running only while it does not wait.

    With the patches of gevent, its thread is a greenlet in the program's own thread. The others
    run while it waits, and would take it for their own loop.
    """
    # The patches replace this class, so it is looked up late.
    selector = selectors.DefaultSelector()
    select = selector.select

    def select_outside_loop(timeout: float | None = None) -> Any:
        running = asyncio.get_running_loop()
        asyncio._set_running_loop(None)
        try:
            return select(timeout)
        finally:
            asyncio._set_running_loop(running)
            time_slice.note_turn()

    selector.select = select_outside_loop  # type: ignore[method-assign]
    return asyncio.SelectorEventLoop(selector)


def _run(loop: asyncio.AbstractEventLoop) -> None:
    try:
        loop.run_forever()
        # Other threads may still wait for tasks.
        while tasks := asyncio.all_tasks(loop):
            for task in tasks:
                task.cancel()
            loop.call_soon(loop.stop)
            loop.run_forever()
        loop.call_soon(loop.stop)
        loop.run_forever()
    finally:
        loop.close()
