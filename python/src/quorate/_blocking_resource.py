"""What the classes of `quorate.blocking` share: each wraps an asynchronous object."""

from __future__ import annotations

from collections.abc import Coroutine
from functools import wraps
from types import TracebackType
from typing import TYPE_CHECKING, Any, Callable, TypeVar

from quorate._portal import Portal
from quorate._resource import Resource

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    P = ParamSpec("P")

T = TypeVar("T")
Self = TypeVar("Self", bound="_Resource")


def _waiting(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    """The same method, with the same arguments, for callers without an event loop."""

    @wraps(method)
    def wait(self: Any, /, *arguments: P.args, **options: P.kwargs) -> T:
        returned: T = self._call(method(self._inner, *arguments, **options))
        return returned

    return wait


def _attribute(name: str) -> Any:
    """An attribute of the asynchronous object that any thread may read."""
    return property(lambda self: getattr(self._inner, name))


class _Resource:
    """An open resource, which closes at the end of `with`."""

    def __init__(self, portal: Portal, inner: Resource) -> None:
        self._portal = portal
        self._inner = inner
        self._call(inner._ensure_open())

    def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return self._portal.call(work)

    def _needs_close(self) -> bool:
        return not (self._inner._closed or self._inner._is_inherited())

    def close(self) -> object:
        """Frees everything. Closing again does nothing, and neither does it in a forked child."""
        return self._call(self._inner.close()) if self._needs_close() else None

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._needs_close():
            self._close_with(self._inner.__aexit__(kind, error, trace))

    def _close_with(self, closing: Coroutine[Any, Any, None]) -> None:
        self._call(closing)

    def __repr__(self) -> str:
        return repr(self._inner).replace("quorate.", "quorate.blocking.", 1)
