"""Expectations whose failures say what was expected, and the count of the checks."""

import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager

# Only a failing check waits this long.
DEADLINE_S = 90.0
POLL_S = 0.2


class Failure(Exception):
    """A check has failed."""


class Abandoned(Exception):
    """A check has failed, and the later ones need its result."""


class Checks:
    def __init__(self) -> None:
        self.passed = 0
        self.failures: list[str] = []

    @contextmanager
    def check(self, name: str) -> Iterator[None]:
        """Records a failure, and lets the run go on."""
        print(f"\n-- {name}", flush=True)
        began = time.monotonic()
        try:
            yield
        except Exception as error:
            # Other errors come from output that has another form, such as JSON without a field.
            reason = str(error) if isinstance(error, Failure) else traceback.format_exc()
            self.failures.append(f"FAILED: {name}\n{reason}")
            print(f"FAILED: {reason}", flush=True)
        else:
            self.passed += 1
            print(f"ok, {time.monotonic() - began:.1f} s", flush=True)

    @contextmanager
    def needed(self, name: str) -> Iterator[None]:
        """As `check`, but a failure ends the run."""
        failed_before = len(self.failures)
        with self.check(name):
            yield

        if len(self.failures) > failed_before:
            raise Abandoned(f"the later checks were left out, because they need this one: {name}")


def expect(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failure(otherwise)


def expect_equal(what: str, found: object, expected: object) -> None:
    expect(found == expected, f"{what}:\n  expected {expected!r}\n  found    {found!r}")


def eventually(check: Callable[[], object]) -> None:
    """Waits until a check passes. After the deadline, its failure is that of the wait."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        try:
            check()
        except Failure:
            if time.monotonic() > deadline:
                raise
            time.sleep(POLL_S)
        else:
            return
