"""Turns what a handler of `Group.run` has done into the answer for its record."""

from __future__ import annotations

import inspect
import logging

from quorate import _arguments
from quorate._group_record import GroupRecord

logger = logging.getLogger("quorate")


class Reject(Exception):
    """Raised by a handler of `Group.run`: the record can never be handled and is set aside."""


def check(function: object, what: str, *, awaited: bool) -> None:
    """Refuses a function whose call would not run its body."""
    if not callable(function):
        raise _arguments.wrong_type(what, "a function", function)
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise _generator(what)
    if not awaited and inspect.iscoroutinefunction(function):
        raise _coroutine(what)


def check_result(result: object, what: str) -> None:
    """As `check`, for a function that hides another one, such as a lambda or a decorator."""
    if inspect.iscoroutine(result):
        result.close()
    if inspect.isawaitable(result):
        raise _coroutine(what)
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise _generator(what)


def _generator(what: str) -> TypeError:
    return TypeError(f"{what} is a generator, so its body would not run; remove `yield`")


def _coroutine(what: str) -> TypeError:
    return TypeError(
        f"{what} returns something that has to be awaited; await it there, or in the blocking "
        "client use `def` instead of `async def`"
    )


async def awaited(result: object) -> object:
    """The result of a function that may be a coroutine function."""
    return await result if inspect.isawaitable(result) else result


def succeed(record: GroupRecord, result: object) -> None:
    """Answers for a handler that has returned. Raises TypeError if it has not done its work."""
    if record.is_answered:
        return
    try:
        check_result(result, "the handler")
    except TypeError as error:
        record.nack(why=error)
        raise
    if not record.ack():
        logger.warning("%s was handled too late, and is delivered again", record.place)


def fail(record: GroupRecord, error: BaseException) -> None:
    """Answers for a handler that has raised an exception."""
    if isinstance(error, Reject):
        if not record.is_answered:
            record.reject(str(error))
        return
    logger.error("%s failed at attempt %d", record.place, record.attempt, exc_info=error)
    if not record.is_answered:
        record.nack(why=error)
