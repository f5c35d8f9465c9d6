"""Comparisons and waits whose failures say what was expected."""

import difflib
import pprint
import time
from collections.abc import Callable

# Only a failing check waits this long.
DEADLINE_S = 90.0
POLL_S = 0.2
DIFFERENT_LINES_MAX = 40


class Failure(Exception):
    """A check has failed."""


def expect(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failure(otherwise)


def expect_equal(what: str, found: object, expected: object) -> None:
    if found == expected:
        return

    before, after = (pprint.pformat(value).splitlines() for value in (expected, found))
    lines = list(difflib.unified_diff(before, after, "expected", "found", lineterm=""))
    raise Failure("\n".join([f"{what}:", *(line[:200] for line in lines[:DIFFERENT_LINES_MAX])]))


def wait_for(what: str, holds: Callable[[], object], seconds: float = DEADLINE_S) -> None:
    """Waits until a condition holds. An exception of the condition ends the wait."""
    deadline = time.monotonic() + seconds
    while not holds():
        expect(time.monotonic() < deadline, f"waited {seconds:.0f} s in vain for {what}")
        time.sleep(POLL_S)
