"""Remembers the failed messages of a producer for each task or thread that shares it."""

from __future__ import annotations

import asyncio
import sys
import weakref
from collections.abc import Iterable
from contextvars import ContextVar
from types import CodeType, CoroutineType

from quorate._errors import Error


class Caller:
    """The identity of a task, or of a thread that uses a blocking producer."""

    __slots__ = ("__weakref__", "creator")

    def __init__(self, creator: Caller | None = None) -> None:
        # Weak, so that a chain of tasks that start each other does not grow.
        self.creator = None if creator is None else weakref.ref(creator)


# A task and its caller. Other tasks inherit the value with their context. Without a task, the
# caller is a thread, and holds for them too.
_acting: ContextVar[tuple[weakref.ref[object] | None, Caller]] = ContextVar("quorate_caller")


def lend(caller: Caller) -> None:
    """Makes the tasks that start from the current context act for a thread."""
    _acting.set((None, caller))


def current_caller(method: CodeType | None = None) -> Caller:
    """A task that runs nothing but `method`, as `wait_for` makes one, acts for its creator."""
    task = asyncio.current_task()
    running: object = task or asyncio.get_running_loop()
    if (acting := _acting.get(None)) is not None:
        owner, caller = acting
        if owner is None or owner() is running:
            return caller
        if task and method and getattr(task.get_coro(), "cr_code", None) is method:
            return caller
    caller = Caller(None if acting is None else acting[1])
    _acting.set((weakref.ref(running), caller))
    return caller


def waiting_task(task: object, candidates: Iterable[object]) -> object:
    """The candidate that awaits `task` through `wait_for`, or else `task` itself.

    Before Python 3.12, `wait_for` runs its argument in a new task.
    """
    for candidate in candidates if sys.version_info < (3, 12) else ():
        step = candidate.get_coro() if isinstance(candidate, asyncio.Task) else None
        while isinstance(step, CoroutineType) and (frame := step.cr_frame) is not None:
            is_wait = frame.f_code is asyncio.wait_for.__code__
            if is_wait and any(value is task for value in frame.f_locals.values()):
                return candidate
            step = step.cr_await
    return task


class Failures:
    """What `flush` has to raise, and `close` has to count."""

    def __init__(self) -> None:
        # Of all failed messages.
        self.count = 0
        self.latest: Error | None = None
        # The first failure that no flush has raised.
        self._unraised: Error | None = None
        # The first failure of each caller since its own flush.
        self._own: weakref.WeakKeyDictionary[Caller, Error] = weakref.WeakKeyDictionary()
        # The same for a task that the caller has started, which may flush in its place.
        self._delegated: weakref.WeakKeyDictionary[Caller, Error] = weakref.WeakKeyDictionary()
        # How many errors the program has not got: in all, and of each caller.
        self._unread = 0
        self._own_unread: weakref.WeakKeyDictionary[Caller, int] = weakref.WeakKeyDictionary()
        # The `count` when closing began.
        self._before_close: int | None = None

    def add(self, error: Error, count: int, callers: Iterable[Caller]) -> None:
        """Records failed messages of a batch that `callers` have sent."""
        # The original gets a traceback, which would keep the program's objects alive.
        self.latest = error = error.copy(error.outcome)
        self.count += count
        self._unraised = self._unraised or error
        for caller in callers:
            self._own.setdefault(caller, error)
            self._delegated.setdefault(caller, error)

    def add_unread(self, count: int, callers: Iterable[Caller]) -> None:
        """Records that no call waits for the errors of some failed messages."""
        if count and self._before_close is None:
            self._unread += count
            for caller in callers:
                self._own_unread[caller] = self._own_unread.get(caller, 0) + count

    def pending(self, caller: Caller) -> Error | None:
        """The failure for a flush that begins now."""
        creator = caller.creator() if caller.creator else None
        delegated = self._delegated.get(creator) if creator else None
        return self._own.get(caller) or delegated or self._unraised

    def note_raised(self, caller: Caller) -> None:
        """Called when a flush raises, so that a cancelled one changes nothing."""
        self._unraised = None
        self._own.pop(caller, None)
        self._delegated.pop(caller, None)
        if caller.creator and (creator := caller.creator()):
            self._delegated.pop(creator, None)
        if self._before_close is None:
            self._unread = 0
            self._own_unread.pop(caller, None)

    def note_close(self, caller: Caller | None = None) -> None:
        """From here on, every failure counts as abandoned."""
        if self._before_close is None:
            self._before_close = self.count
        if caller is not None:
            self._unread = max(self._unread, self._own_unread.get(caller, 0))

    @property
    def abandoned(self) -> int:
        """The unread failures before closing began, and all since."""
        closing = 0 if self._before_close is None else self.count - self._before_close
        return self._unread + closing
