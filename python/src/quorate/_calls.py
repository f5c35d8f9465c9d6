"""Calls of the library that wait for a broker or the disk, and complete through the event loop."""

from __future__ import annotations

import asyncio
import ctypes
import itertools
import os
import threading
import weakref
from collections.abc import Generator
from typing import Any, Callable

from quorate import _abi, _errors
from quorate._library import quick

# How many calls complete in one turn of the event loop.
_COMPLETIONS_MAX = 256


class Call:
    """Starts a function of the library, and raises the errors that it returns at once.

    Await it for the rest; then its out-parameters are set. Several tasks may await it. When the
    last one is cancelled, so is the call, and the library closes whatever it has opened.
    """

    __slots__ = ("_arguments", "_error", "_id", "_is_complete", "_queue", "_waiters", "notify")

    def __init__(self, function: Callable[..., int], *arguments: object) -> None:
        # Keeps the out-parameters alive.
        self._arguments = arguments
        self._error: _errors.Error | None = None
        self._is_complete = False
        # For a call that no task awaits: called once `finish` can give the result.
        self.notify: Callable[[], object] | None = None
        # In the order of their arrival.
        self._waiters: dict[asyncio.Future[None], None] = {}
        queue = _Queue.of(asyncio.get_running_loop())
        self._queue: _Queue | None = queue
        self._id = queue.add(self)
        try:
            status = _errors.check(_start(queue.handle, self._id, function, arguments))
        except BaseException:
            self.cancel()
            raise
        if status != _abi.PENDING:
            self._end()

    @property
    def has_ended(self) -> bool:
        """Whether a task has its result, or it was cancelled."""
        return self._queue is None

    def __await__(self) -> Generator[Any, None, None]:
        if self._queue is not None and not self._is_complete:
            waiter = self._queue.loop.create_future()
            self._waiters[waiter] = None
            try:
                yield from waiter.__await__()
            except BaseException:
                del self._waiters[waiter]
                if not self._waiters:
                    self.cancel()
                raise
            del self._waiters[waiter]
        # The task does not pause between this and its use of the result, so no cancellation can
        # lose a handle.
        self.finish()

    def finish(self) -> None:
        """Sets the out-parameters of a complete call, or raises its error."""
        if self._queue is not None:
            if quick.quorate_completions_finish(self._queue.handle, self._id) < 0:
                self._error = _errors.last_error()
            self._end()
        if self._error is not None:
            raise self._error.copy(self._error.outcome)

    def abort(self, error: _errors.Error) -> None:
        """Cancels the call, unless it has ended. The waiting tasks raise the error."""
        if self._queue is not None:
            self._error = error
            self.cancel()
            self._complete()

    def _complete(self) -> None:
        self._is_complete = True
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)
        notify, self.notify = self.notify, None
        if notify is not None:
            notify()

    def cancel(self) -> None:
        """For a call that no task awaits. Does nothing if it has ended."""
        if self._queue is not None:
            # Fails if the call has not started, or in a forked child. Then nothing is left to do.
            quick.quorate_completions_cancel(self._queue.handle, self._id)
            self._end()

    def _end(self) -> None:
        assert self._queue is not None
        queue, self._queue = self._queue, None
        self._arguments = ()
        queue.remove(self._id)


def close_in_background(function: Callable[..., int], *arguments: object) -> None:
    """Starts a function of the library that closes a handle, without waiting for its end.

    Works in any thread, and in a destructor.
    """
    start_in_background(function, *arguments)


def start_in_background(function: Callable[..., int], *arguments: object) -> int:
    """Starts a function that goes on when it is cancelled, and returns its first status."""
    queue = _new_queue()
    try:
        return _start(queue, 0, function, arguments)
    finally:
        quick.quorate_completions_free(queue)


class _Queue:
    """The completion queue of one event loop. It exists only while that loop has calls."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._process = os.getpid()
        self._calls: dict[int, Call] = {}
        self._ids = itertools.count()
        self._complete = (ctypes.c_uint64 * _COMPLETIONS_MAX)()
        self.handle = _new_queue()
        try:
            self._event_fd = _errors.check(quick.quorate_completions_event_fd(self.handle))
            loop.add_reader(self._event_fd, self._wake_complete)
        except BaseException:
            quick.quorate_completions_free(self.handle)
            raise

    @staticmethod
    def of(loop: asyncio.AbstractEventLoop) -> _Queue:
        key = os.getpid(), id(loop)
        queue = _queues.get(key)
        if queue is None:
            queue = _queues[key] = _Queue(loop)
        return queue

    def add(self, call: Call) -> int:
        number = next(self._ids)
        self._calls[number] = call
        return number

    def remove(self, number: int) -> None:
        del self._calls[number]
        # A forked child shares the loop's epoll instance with its parent.
        if not self._calls and self._process == os.getpid():
            _queues.pop((self._process, id(self.loop)), None)
            if not self.loop.is_closed():
                self.loop.remove_reader(self._event_fd)
            quick.quorate_completions_free(self.handle)

    def _wake_complete(self) -> None:
        count = quick.quorate_completions_poll(self.handle, self._complete, _COMPLETIONS_MAX)
        for number in self._complete[: _errors.check(count)]:
            self._calls[number]._complete()


# By process and loop. Weak, so that a loop that is dropped with waiting tasks can be collected.
_queues: weakref.WeakValueDictionary[tuple[int, int], _Queue] = weakref.WeakValueDictionary()


def _new_queue() -> int:
    handle: int | None = quick.quorate_completions_new()
    if handle is None:
        raise _errors.last_error()
    return handle


class _Deferral(threading.local):
    """The arguments of this thread's `quorate_defer` for the call that is about to start."""

    arguments: tuple[int | None, int] = (None, 0)


_deferral = _Deferral()


def _start(
    queue: int, number: int, function: Callable[..., int], arguments: tuple[object, ...]
) -> int:
    # A destructor or a signal handler may start a call between the two steps of another one.
    interrupted = _deferral.arguments
    try:
        _deferral.arguments = queue, number
        quick.quorate_defer(queue, number)
        return function(*arguments)
    finally:
        _deferral.arguments = interrupted
        quick.quorate_defer(*interrupted)
