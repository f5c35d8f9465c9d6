"""Iterators that can be used again after a cancellation or an error.

A generator ends with the first exception, so the next loop over it would end silently.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Callable, Generic, TypeVar

T = TypeVar("T")


class AsyncSteps(Generic[T]):
    """The results of `step`, until it returns None."""

    def __init__(self, step: Callable[[], Awaitable[T | None]]) -> None:
        self._step: Callable[[], Awaitable[T | None]] | None = step

    def __aiter__(self) -> AsyncSteps[T]:
        return self

    async def __anext__(self) -> T:
        item = None if self._step is None else await self._step()
        if item is None:
            self._step = None
            raise StopAsyncIteration
        return item

    async def aclose(self) -> None:
        """Ends the iteration, as for a generator."""
        self._step = None


class Steps(Generic[T]):
    """The results of `step`, until it returns None."""

    def __init__(self, step: Callable[[], T | None]) -> None:
        self._step: Callable[[], T | None] | None = step

    def __iter__(self) -> Steps[T]:
        return self

    def __next__(self) -> T:
        step = self._step
        item = None if step is None else step()
        if item is None:
            self._step = None
            raise StopIteration
        return item

    def close(self) -> None:
        """Ends the iteration, as for a generator."""
        self._step = None
