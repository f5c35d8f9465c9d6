"""Tells a helper task, as under `shield` or `gather`, of the failure of the task that started it.

The library tells each caller of its own failures, but does not know which task has started which.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from weakref import WeakKeyDictionary, WeakSet

from quorate._caller import Caller, creators_of
from quorate._errors import Error


class HelperFailures:
    """The failures of one producer or member that neither their task nor a helper has raised."""

    def __init__(self) -> None:
        # Has each caller that has sent or answered, for as long as it or a helper lives.
        self._untold: WeakKeyDictionary[Caller, Error | None] = WeakKeyDictionary()
        # Those of them with a failure that no call was waiting for.
        self._unnoticed: WeakSet[Caller] = WeakSet()

    def note_caller(self, caller: Caller) -> None:
        """Precedes a message or an answer, in any thread."""
        self._untold.setdefault(caller, None)

    def note_unnoticed(self, caller: Caller) -> None:
        """For a failure of this caller that no call returns."""
        self._unnoticed.add(caller)

    def add(self, caller: Caller, error: Error) -> None:
        """Keeps the first failure of a caller."""
        if self._untold.get(caller) is None:
            # The original gets a traceback, which would keep the caller alive.
            self._untold[caller] = error.copy(error.outcome)

    def add_for_all(self, error: Error) -> None:
        """For a failure that may be that of any caller."""
        for reference in self._untold.keyrefs():
            if (caller := reference()) is not None:
                self._untold[caller] = error.copy(error.outcome)
                self.note_unnoticed(caller)

    @contextmanager
    def reporting(self, caller: Caller) -> Iterator[None]:
        """Surrounds the library's flush or commit. A cancellation changes nothing."""
        creator = next((one for one in creators_of(caller) if one in self._untold), None)
        own = self._failure_of(caller)
        # Another helper may raise it while this one waits.
        inherited = self._inherited(caller, creator)

        try:
            yield
            if error := inherited or self._inherited(caller, creator):
                raise error.copy(error.outcome)
        except Error:
            self._clear(caller)
            self._clear(creator)
            raise

        # The library would have raised an earlier failure that the caller does not know.
        if self._failure_of(caller) is own:
            self._clear(caller)

    def _inherited(self, caller: Caller, creator: Caller | None) -> Error | None:
        # A task that flushes messages of its own must not fail for what its creator has caught.
        if caller in self._untold and creator not in self._unnoticed:
            return None
        return self._failure_of(creator)

    def _failure_of(self, caller: Caller | None) -> Error | None:
        return None if caller is None else self._untold.get(caller)

    def _clear(self, caller: Caller | None) -> None:
        if caller is not None and caller in self._untold:
            self._untold[caller] = None
            self._unnoticed.discard(caller)
