"""Finds the failed messages whose error the program has not got, so that `close` raises it.

The library cannot tell: the producer takes every report, and passes it to a future or a call.
"""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Iterable
from typing import Any

from quorate import _abi, _errors
from quorate._errors import Error

# So many futures are kept before any is looked at again.
_SWEEP_MIN = 1024


class Losses:
    """The losses of one producer. They are in its client's set for as long as there may be any."""

    def __init__(self, of_client: set[Losses]) -> None:
        self._of_client = of_client
        self._count = 0
        self._cause: Error | None = None
        # Failed futures that the program may still await, each with its error.
        self._unread: list[tuple[asyncio.Future[Any], Error]] = []
        self._sweep_at = _SWEEP_MIN

    def add(self, error: Error, count: int = 1) -> None:
        """For messages whose error no call or future will get."""
        if count:
            self._count += count
            # The original may get a traceback, which would keep the producer alive.
            self._cause = self._cause or error.copy(error.outcome)
            self._of_client.add(self)

    def add_unless_read(self, future: asyncio.Future[Any], error: Error) -> None:
        """For a future that has failed with this error."""
        if not _is_unread(future):
            return

        self._unread.append((future, error))
        self._of_client.add(self)
        if len(self._unread) >= self._sweep_at:
            self._sweep()

    def _sweep(self) -> None:
        """Keeps only the futures that the program has too, and counts the other unread ones."""
        unread = [(weakref.ref(one), error) for one, error in self._unread if _is_unread(one)]
        self._unread = []
        for reference, error in unread:
            if (future := reference()) is None:
                self.add(error)
            else:
                self._unread.append((future, error))
        self._sweep_at = max(_SWEEP_MIN, 2 * len(self._unread))

    def take(self) -> tuple[int, Error | None]:
        """Their number and a cause, for a call that is about to raise an error."""
        for future, error in self._unread:
            self.add(error, _is_unread(future))

        taken = self._count, self._cause
        self._count = 0
        self._cause = None
        self._unread = []
        self._of_client.discard(self)
        return taken


def close_error(of_producers: Iterable[Losses]) -> Error | None:
    """Takes the losses, and returns the error of a close if there are any."""
    taken = [losses.take() for losses in list(of_producers)]
    cause = next((cause for _, cause in taken if cause is not None), None)
    if cause is None:
        return None

    count = sum(count for count, _ in taken)
    messages = "1 message that has" if count == 1 else f"{count} messages that have"
    return _errors.error(
        _abi.E_CLOSED,
        f"closed with {messages} no receipt: {cause.message}",
        help="some may be stored, so send them again with the same ids",
        outcome="unknown",
    )


def _is_unread(future: asyncio.Future[Any]) -> bool:
    # asyncio has no public way to ask. Without the attribute, `close` raises too often.
    return bool(getattr(future, "_log_traceback", True))
