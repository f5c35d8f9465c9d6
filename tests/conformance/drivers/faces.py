"""Lets a driver use both faces of the package, `asyncio` and `blocking`, with the same code."""

import inspect
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


async def result(returned: Any) -> Any:
    """The result of a call of either face of the package."""
    return await returned if inspect.isawaitable(returned) else returned


def run_without_loop(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that makes only blocking calls, and so never suspends."""
    try:
        work.send(None)
    except StopIteration as end:
        value: T = end.value
        return value
    raise RuntimeError("the coroutine needs an event loop")
