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
# Limits what a chain of tasks that start each other keeps alive.
_CREATORS_MAX = 8


class Caller:
    """A task or a thread."""

    __slots__ = ("__weakref__", "number")

    def __init__(self) -> None:
        self.number = next(_numbers)


# A task, its caller, and those of its creators. Other tasks inherit the value with their context.
# Without a task, the caller was lent, and holds for them too.
_acting: ContextVar[tuple[weakref.ref[object] | None, Caller, tuple[Caller, ...]]] = ContextVar(
    "quorate_caller"
)


def set_caller(caller: Caller | None) -> None:
    """Names the caller of this thread's next calls. No `await` may lie between it and them."""
    quick.quorate_set_caller(0 if caller is None else caller.number)


class _ThreadState(threading.local):
    def __init__(self) -> None:
        self.caller = Caller()


this_thread = _ThreadState()


def lend(caller: Caller) -> None:
    """Makes the current context, and the tasks that start from it, act for another caller."""
    _acting.set((None, caller, ()))


def current_caller(method: CodeType | None = None) -> Caller:
    """A task that runs nothing but `method`, as `wait_for` makes one, acts for its creator."""
    acting = _acting.get(None)
    if acting is not None and acting[0] is None:
        return acting[1]

    loop = asyncio._get_running_loop()
    if loop is None:
        return this_thread.caller

    task = asyncio.current_task(loop)
    running: object = task or loop
    creators: tuple[Caller, ...] = ()
    if acting is not None:
        owner, caller, creators = acting
        if owner is not None and owner() is running:
            return caller
        if task and method and getattr(task.get_coro(), "cr_code", None) is method:
            return caller
        creators = (caller, *creators)[:_CREATORS_MAX]

    caller = Caller()
    _acting.set((weakref.ref(running), caller, creators))
    return caller


def creators_of(caller: Caller) -> tuple[Caller, ...]:
    """The tasks from which the current caller descends, the nearest first. A thread has none."""
    acting = _acting.get(None)
    return acting[2] if acting is not None and acting[1] is caller else ()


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
