"""Inspects the caller's stack frames to find an unanswered record that was skipped or failed."""

from __future__ import annotations

import dis
import sys
import traceback
from types import FrameType

from quorate._group_record import GroupRecord

_LOOP_STEPS = {dis.opmap["FOR_ITER"], dis.opmap["GET_ANEXT"]}


def nack_if_skipped(latest: list[GroupRecord], caller: FrameType) -> None:
    """Empties `latest`, and nacks its record if the loop in `caller` is about to drop it.

    After `continue`, the loop variable keeps a record until the next one arrives, which may be
    never, or out of order. A record that the program keeps anywhere else stays with the program.
    """
    if latest and _is_skipped(latest, caller):
        latest[0]._batch.free()
    latest.clear()


def _is_skipped(latest: list[GroupRecord], caller: FrameType) -> bool:
    if latest[0].is_answered or latest[0]._has_copies:
        return False
    if caller.f_code.co_code[caller.f_lasti] not in _LOOP_STEPS:
        return False
    # How references are counted depends on the interpreter's version, so the count is compared
    # with that of an object that has exactly two.
    sample = [object()] * 2
    if sys.getrefcount(latest[0]) != sys.getrefcount(sample[0]):
        return False
    return any(value is latest[0] for value in list(caller.f_locals.values()))


def record_of_failure(error: BaseException, group: object) -> GroupRecord | None:
    """The record of a group that the code which raised `error` was handling, if that is clear.

    It is the only one without an answer in the variables of the innermost function that has any.
    """
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    # The first failure of a task group has cancelled the other tasks.
    if sys.version_info >= (3, 11) and isinstance(error, BaseExceptionGroup):  # noqa: F821
        return record_of_failure(error.exceptions[0], group)
    for frame in reversed(frames):
        found = {
            id(value): value
            for value in list(frame.f_locals.values())
            if issubclass(type(value), GroupRecord)
            and value._batch.group is group
            and value._batch.handle is not None
            and not value.is_answered
        }
        if found:
            return found.popitem()[1] if len(found) == 1 else None
    return None
