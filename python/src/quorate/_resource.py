"""The base class of clients, producers, subscriptions, groups and tables: opening and closing."""

from __future__ import annotations

import asyncio
import ctypes
import sys
import warnings
from collections.abc import Generator
from types import TracebackType
from typing import Any, Callable, TypeVar

from quorate import _errors
from quorate._calls import Call
from quorate._library import fork_depth

Self = TypeVar("Self", bound="Resource")


# How long `close` waits for receipts, unless the program says otherwise. By default, each message
# has a receipt or an error within the same time (`producer.delivery_timeout_ms`), unless its link
# is saturated.
CLOSE_SECONDS = 30.0
# The same after an interrupt or a cancellation.
INTERRUPTED_SECONDS = 2.0


class Resource:
    """Opens with `await` or `async with`, and belongs to the event loop that opened it."""

    _kind = "object"

    def __init__(self) -> None:
        self._handle: int | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._fork_depth: int | None = None
        self._opening: Call | None = None
        self._opened_handle = ctypes.c_void_p()
        self._closed = False

    async def _prepare_open(self) -> None:
        """Waits for whatever has to be open first."""

    def _start_open(self, out: object) -> Call:
        """Starts the library's function that writes the handle to `out`."""
        raise NotImplementedError

    def _opened(self, handle: int) -> None:
        """Called once, with the new handle. If it raises, the handle is closed."""

    def _release(self) -> None:
        """Closes without waiting; the library does the rest in the background."""
        raise NotImplementedError

    async def _ensure_open(self) -> None:
        self._refuse_if_inherited()
        if self._handle is None and not self._closed:
            await self._prepare_open()
        if self._handle is None and not self._closed:
            await self._attempt_to_open()
        if self._handle is None and not self._closed:
            self._handle = self._opened_handle.value or 0
            try:
                self._opened(self._handle)
            except BaseException:
                self._release()
                raise
        self._check()

    def _attempt_to_open(self) -> Call:
        """Tasks that use this first at the same time share one attempt, and its time limit."""
        if self._opening is None or self._opening.has_ended:
            self._loop, self._fork_depth = asyncio.get_running_loop(), fork_depth.value
            self._opening = self._start_open(ctypes.byref(self._opened_handle))
        elif asyncio.get_running_loop() is not self._loop:
            raise self._other_loop()
        return self._opening

    def _is_inherited(self) -> bool:
        """Whether this process was forked from the one that has opened it."""
        return self._fork_depth not in (None, fork_depth.value)

    def _refuse_if_inherited(self) -> None:
        if self._is_inherited():
            raise _errors.forked()

    def _open_handle(self) -> int:
        """The handle, for any thread. Raises if this process or state does not allow its use."""
        self._refuse_if_inherited()
        if self._closed:
            raise _errors.closed(self._kind)
        if self._handle is None:
            raise RuntimeError(
                f"the {self._kind} is not open; write `async with {self._kind}` "
                f"or `await {self._kind}`"
            )
        return self._handle

    def _check(self) -> int:
        """The handle, for the event loop that has opened it."""
        handle = self._handle
        if handle is None or self._closed or self._fork_depth != fork_depth.value:
            handle = self._open_handle()
        if asyncio.get_running_loop() is not self._loop:
            raise self._other_loop()
        return handle

    def _other_loop(self) -> RuntimeError:
        return RuntimeError(
            f"the {self._kind} belongs to another event loop; open one in each loop"
        )

    def _take_handle(self) -> int | None:
        """Marks this as closed. Returns the handle if this process has to close one."""
        handle, self._handle = self._handle, None
        self._closed = True
        if self._is_inherited():
            return None
        if self._opening is not None and not self._opening.has_ended:
            self._opening.abort(_errors.closed(self._kind))
        return handle

    def __await__(self: Self) -> Generator[Any, None, Self]:
        yield from self._ensure_open().__await__()
        return self

    async def __aenter__(self: Self) -> Self:
        await self._ensure_open()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if error is not None and not self._is_inherited():
            self._record_failure(error)
        await self._close_on_exit(interrupted=kind is not None and not issubclass(kind, Exception))

        is_success = error is None or (isinstance(error, SystemExit) and not error.code)
        if is_success:
            self._raise_losses()
        else:
            # The program's own exception must reach its handler.
            self._log_losses()

    def _raise_losses(self) -> None:
        """After a close: raises an error if messages were lost and no call has said so."""

    def _log_losses(self) -> None:
        """In place of `_raise_losses`, if that is the last chance to tell of them."""

    def _record_failure(self, error: BaseException) -> None:
        """Called with the exception that leaves `async with`."""

    async def _close_on_exit(self, *, interrupted: bool) -> None:
        """Closes at the end of `async with`, with a short timeout after an interrupt or cancel."""
        await self.close()

    async def close(self) -> object:
        """Frees everything. Closing again does nothing, and neither does it in a forked child."""
        raise NotImplementedError

    def __repr__(self) -> str:
        state = "closed" if self._closed else "open" if self._handle is not None else "not open"
        named = " ".join(filter(None, (type(self).__name__, self._name())))
        return f"<quorate.{named}, {state}>"

    def _name(self) -> str:
        return ""

    def _release_unclosed(self, close: Callable[[int], object]) -> None:
        """For a destructor: reports a forgotten `close`, as Python does for files and sockets."""
        handle = getattr(self, "_handle", None)
        if handle is None or self._is_inherited():
            return
        warnings.warn(f"unclosed {self!r}", ResourceWarning, stacklevel=2, source=self)
        # The end of the process frees everything.
        if not sys.is_finalizing():
            close(handle)
