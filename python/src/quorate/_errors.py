"""Errors: what failed, whether it took effect, and what to do."""

from __future__ import annotations

import builtins
from typing import Literal

from quorate import _abi
from quorate._library import quick

Outcome = Literal["applied", "not_applied", "unknown"]

OUTCOMES: dict[int, Outcome] = {
    _abi.OUTCOME_NOT_APPLIED: "not_applied",
    _abi.OUTCOME_APPLIED: "applied",
    _abi.OUTCOME_UNKNOWN: "unknown",
}


class Error(Exception):
    """A failed operation.

    Attributes:
        code: the stable code, such as `QRT-0201`. `quorate explain` describes it.
        kind: its name, such as `NotLeader`; the same as in the Rust client.
        message: what failed, without code and help.
        help: what to do; empty if the library has no advice.
        outcome: whether the operation took effect: `applied`, `not_applied` or `unknown`. After
            `unknown`, publishing again with the same message id is safe.
        retryable: whether the same call may succeed later without a change by the caller.
    """

    code: str = "QRT-0F01"
    kind: str = "Internal"
    message: str = ""
    help: str = ""
    outcome: Outcome = "not_applied"
    retryable: bool = False

    def copy(self, outcome: Outcome) -> Error:
        """A copy of this error for another operation, with that operation's outcome."""
        instance = type(self)(*self.args)
        instance.__dict__.update(self.__dict__, outcome=outcome)
        return instance

    def __str__(self) -> str:
        text = f"{self.code} {self.kind}: {self.message}"
        return f"{text} (help: {self.help})" if self.help else text


class TimeoutError(Error, builtins.TimeoutError):
    """No response arrived in time. `outcome` says whether the operation took effect."""


class ConnectError(Error, ConnectionError):
    """No broker was reachable, or it and this client did not accept each other's certificates."""


class ClosedError(Error):
    """The client, producer, subscription, group or table is closed."""


class ForkedError(Error):
    """A forked child has used something that its parent had opened. Open a new client there."""


class BufferFullError(Error):
    """Too many messages wait for space. `await producer.drain()` waits for it."""


class InvalidArgumentError(Error, ValueError):
    """An option or argument has a wrong name or value."""


class MessageTooLargeError(Error, ValueError):
    """The message exceeds the limit of the topic or of the producer's batches."""


class UnknownTopicError(Error, LookupError):
    """The topic does not exist."""


class UnknownGroupError(Error, LookupError):
    """The consumer group does not exist."""


class AlreadyExistsError(Error):
    """The name is already in use."""


class PreconditionFailedError(Error):
    """Another message has the offset that `expect_end` names."""


class AuthorizationError(Error, PermissionError):
    """This client is not allowed to do this."""


class OffsetOutOfRangeError(Error, LookupError):
    """The position is not in the log, or not any more."""


class SpoolFullError(Error):
    """The spool has no room for more messages."""


class GapError(Error):
    """Records are missing in a subscription. Iterating it again continues after them."""


_CLASSES: dict[str, type[Error]] = {
    "Timeout": TimeoutError,
    "WaitTimeout": TimeoutError,
    "Connect": ConnectError,
    "Tls": ConnectError,
    "IdentityFiles": ConnectError,
    "IdentityRejected": ConnectError,
    "CertificateExpired": ConnectError,
    "Revoked": ConnectError,
    "Closed": ClosedError,
    "Forked": ForkedError,
    "WouldBlock": BufferFullError,
    "InvalidArgument": InvalidArgumentError,
    "BatchTooLarge": MessageTooLargeError,
    "UnknownTopic": UnknownTopicError,
    "UnknownGroup": UnknownGroupError,
    "AlreadyExists": AlreadyExistsError,
    "PreconditionFailed": PreconditionFailedError,
    "AuthorizationFailed": AuthorizationError,
    "OffsetOutOfRange": OffsetOutOfRangeError,
    "Gap": GapError,
    "SpoolFull": SpoolFullError,
}


def _kind(status: int) -> str:
    """`NotLeader` for the status that the header calls `QUORATE_E_NOT_LEADER`."""
    name: bytes = quick.quorate_status_name(status)
    words = name.decode().replace("QUORATE_E_", "", 1).split("_")
    return "".join(word.capitalize() for word in words)


def error(
    status: int,
    message: str = "",
    *,
    help: str = "",
    outcome: Outcome = "not_applied",
) -> Error:
    """The error of a status. Without a message, it has the library's explanation of the status."""
    kind = _kind(status)
    if not message:
        explained: bytes = quick.quorate_strerror(status)
        message = explained.decode()
    instance = _CLASSES.get(kind, Error)(message)
    instance.code = f"QRT-{-status:04X}"
    instance.kind = kind
    instance.message = message
    instance.help = help
    instance.outcome = outcome
    instance.retryable = bool(quick.quorate_status_retryable(status))
    return instance


def status_of(code: str) -> int:
    """The status of a code such as `QRT-0201`."""
    return -int(code.removeprefix("QRT-"), 16)


def last_error() -> Error:
    """The error of this thread's last failed call."""
    text: bytes = quick.quorate_last_error()
    # "QRT-0201 NotLeader: message (help: advice)", cut after 511 bytes.
    start, _, message = text.decode(errors="replace").partition(": ")
    message, _, help = message.partition(" (help: ")
    status = status_of(start.split(" ")[0])
    if status == _abi.E_FORKED:
        return forked()
    outcome = OUTCOMES.get(quick.quorate_last_error_outcome(), "unknown")
    return error(status, message, help=help.removesuffix(")"), outcome=outcome)


def check(status: int) -> int:
    """Raises the error of a negative status, which the last call in this thread returned."""
    if status < 0:
        raise last_error()
    return status


def closed(what: str) -> Error:
    """The error of a call on something that was closed."""
    return error(_abi.E_CLOSED, f"the {what} is closed", help=f"open a new {what}")


def forked() -> Error:
    """The error for a forked child that uses an object of its parent."""
    return error(
        _abi.E_FORKED,
        "this was opened by the process from which this one was forked",
        help="connect after the fork: each process needs a client of its own",
    )
