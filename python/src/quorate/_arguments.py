"""Validates arguments that ctypes would silently truncate or misread.

ctypes does not check the range of integers, and the library reads a string up to its first NUL.
"""

from __future__ import annotations

import math
import operator
from datetime import timedelta
from typing import Union

# Seconds, or a `timedelta`.
Duration = Union[float, timedelta]

PARTITION_MAX = 2**32 - 1
OFFSET_MAX = 2**63 - 1
COUNT_MAX = 2**31 - 1
# A hundred years. Added to the current Unix time in microseconds, this fits every field.
SECONDS_MAX = 100 * 365 * 86400


def wrong_type(what: str, expected: str, value: object) -> TypeError:
    """The error for an argument of the wrong type."""
    return TypeError(f"{what} must be {expected}, not {type(value).__name__}")


def text(value: str, what: str) -> bytes:
    """Encodes a string for the library."""
    if not isinstance(value, str):
        raise wrong_type(what, "str", value)
    if "\0" in value:
        raise ValueError(f"{what} has a NUL character")
    return value.encode()


def optional_text(value: str | None, what: str) -> bytes | None:
    """Encodes a string for the library; None becomes NULL."""
    return None if value is None else text(value, what)


def integer(value: int, what: str, least: int, most: int) -> int:
    """An integer within inclusive bounds."""
    if isinstance(value, bool) or not hasattr(value, "__index__"):
        raise wrong_type(what, "int", value)
    number = operator.index(value)
    if not least <= number <= most:
        raise ValueError(f"{what} is {number}; it must be from {least} to {most}")
    return number


def count(value: int, what: str) -> int:
    """A number of records or handlers."""
    return integer(value, what, 1, COUNT_MAX)


def flag(value: bool, what: str) -> int:
    """1 or 0. A string such as "false" is an error."""
    if value not in (True, False):
        raise wrong_type(what, "True or False", value)
    return int(value)


def seconds(value: Duration, what: str) -> float:
    """A delay."""
    number = _seconds(value, what)
    if not 0 <= number <= SECONDS_MAX:
        raise ValueError(f"{what} is {value}; it must be from 0 to {SECONDS_MAX} seconds")
    return number


def milliseconds(value: Duration, what: str) -> int:
    """A time limit for the library, which takes 1 ms to about 24 days."""
    return math.ceil(min(max(_seconds(value, what) * 1000, 1), COUNT_MAX))


def time_limit(value: Duration | None) -> float | None:
    """The argument `timeout`, in seconds. None and infinity are no limit.

    A negative timeout has already expired, like the time until a past deadline.
    """
    number = math.inf if value is None else _seconds(value, "timeout")
    return None if number > SECONDS_MAX else max(number, 0)


def _seconds(value: Duration, what: str) -> float:
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, bool) or not hasattr(value, "__float__"):
        raise wrong_type(what, "a number of seconds or a timedelta", value)
    if math.isnan(value):
        raise ValueError(f"{what} is not a number")
    return float(value)
