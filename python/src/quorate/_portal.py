"""An event loop in a thread of its own, for programs without one."""

from __future__ import annotations

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Coroutine
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from time import monotonic
from typing import Any, Callable, TypeVar

from quorate import _errors
from quorate._time_slice import GreenletSlice

T = TypeVar("T")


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

    def start(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Starts a coroutine."""
        if self._process != os.getpid():
            work.close()
            raise _errors.forked()
        try:
            return asyncio.run_coroutine_threadsafe(work, self.loop)
        except RuntimeError:
            work.close()
            raise _errors.closed("client") from None

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Waits for a coroutine. An interrupt of the program cancels it."""
        running = self.start(work)
        try:
            return result(running)
        except BaseException:
            running.cancel()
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


def result(running: Future[T]) -> T:
    """Waits for a coroutine that was started."""
    try:
        return running.result()
    except CancelledError:
        raise _errors.closed("client") from None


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
