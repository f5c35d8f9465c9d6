"""Numbers tasks and threads, so that the library can tell whose message or answer has failed."""

from __future__ import annotations

import asyncio
import itertools
import threading
import weakref
from contextvars import ContextVar
from types import CodeType, FunctionType
from typing import Any, Callable, TypeVar, cast

from quorate._library import quick

F = TypeVar("F", bound=Callable[..., Any])

_numbers = itertools.count(1)
# A task and its number. Other tasks inherit the value with their context. Without a task, the
# number was lent, and holds for them too.
_acting: ContextVar[tuple[weakref.ref[object] | None, int]] = ContextVar("quorate_caller")

# Names the caller of this thread's next calls. No `await` may lie between it and them.
set_caller: Callable[[int], None] = quick.quorate_set_caller


class _ThreadState(threading.local):
    def __init__(self) -> None:
        self.caller = next(_numbers)


this_thread = _ThreadState()


def lend(caller: int) -> None:
    """Makes the current context, and the tasks that start from it, act for another caller."""
    _acting.set((None, caller))


def current_caller(method: CodeType | None = None) -> int:
    """A task that runs nothing but `method`, as `wait_for` makes one, acts for its creator."""
    acting = _acting.get(None)
    if acting is not None and acting[0] is None:
        return acting[1]

    loop = asyncio._get_running_loop()
    if loop is None:
        return this_thread.caller

    task = asyncio.current_task(loop)
    running: object = task or loop
    if acting is not None:
        owner, caller = acting
        if owner is not None and owner() is running:
            return caller
        if task and method and getattr(task.get_coro(), "cr_code", None) is method:
            return caller

    caller = next(_numbers)
    _acting.set((weakref.ref(running), caller))
    return caller


class _NumberingMethod:
    # Lets `mock.create_autospec` recognise a method.
    __class__: Any = FunctionType

    def __init__(self, method: Callable[..., Any]) -> None:
        self.__func__ = method

    def __getattr__(self, name: str) -> object:
        return getattr(self.__func__, name)

    def __get__(self, instance: object, owner: type | None = None) -> object:
        if instance is not None:
            current_caller()
        return self.__func__.__get__(instance, owner)


def numbering(method: F) -> F:
    """Gives the task that looks up a coroutine method its own number.

    Otherwise the task of `wait_for` would inherit the number of an ancestor, and take its failure.
    """
    return cast(F, _NumberingMethod(method))
