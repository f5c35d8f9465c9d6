"""What the search varies, and which of these values cannot occur together."""

import random
from collections.abc import Iterable, Iterator
from itertools import product

# A deployment has one value of each. The first is the plainest, toward which a failure shrinks.
CHOICES = {
    "client": ["rust", "c", "cpp", "python", "node", "http", "command"],
    "storage": ["log", "compacted"],
    "publisher": ["no-publisher", "store-publisher"],
    "retention": ["forever", "short-retention"],
    "partitions": ["one-partition", "few-partitions", "many-partitions"],
    "producers": ["unnamed-producers", "named-producers"],
    "order": ["partition-order", "no-order", "key-order"],
    "commit": ["on-ack", "on-next", "manual-commit"],
    "style": ["single", "batches", "handlers"],
    "rejected": ["parked", "dead-letters"],
    "creator": ["created-by-member", "created-by-administrator"],
    "brokers": ["one-broker", "three-brokers"],
    "access": ["open", "closed", "shared"],
    "identity": ["one-certificate", "several-certificates", "capitals", "namespaces"],
    "clock": ["right-clocks", "clients-ahead", "clients-behind", "broker-ahead", "broker-behind"],
}
PARTITIONS = {"one-partition": [1], "few-partitions": [2, 3, 4], "many-partitions": [*range(5, 13)]}

# The steps of a program have any number of these.
FEATURES = {
    "message": ["key", "id", "delay", "ttl", "condition", "atomic", "request", "spool"],
    "reader": ["subscription", "table", "second-member"],
    "answer": ["ack", "nack", "reject", "crash", "hold", "failing"],
    "operator": ["grow", "redrive", "retry", "done", "reset", "pause", "export", "restore"],
    "callers": ["crowd", "stranger"],
    "fault": ["kill", "outage", "jump", "hibernation"],
    "ending": ["end-close", "end-return", "end-exit", "end-static", "end-signal"],
}
VALUES = [value for values in (*CHOICES.values(), *FEATURES.values()) for value in values]

# Each reason has combinations: `a|b c` stands for `a` with `c`, and for `b` with `c`.
_CANNOT = {
    "Work queues refuse a compacted topic.": ["compacted no-order|key-order"],
    "A compacted topic gets no further partitions.": ["compacted grow"],
    "A table needs a compacted topic.": ["table log"],
    "Work queues refuse manual commits.": ["manual-commit no-order|key-order"],
    "With `on_next`, asking for a record acknowledges the earlier ones.": ["on-next hold|handlers"],
    "A wrong clock needs a majority of right ones.": ["one-broker broker-ahead|broker-behind"],
    "The client commits by itself.": ["node|http|command on-next|manual-commit"],
    "Only the libraries have tables and requesters.": ["node|http|command table|request"],
    "The gateway has no spool and no named producer.": ["node|http spool|named-producers"],
    "The client calls no handler.": ["c|http handlers"],
    "Node passes records only to handlers.": ["node single"],
    "Node has one batch at a time, which ends with its last answer.": ["node batches hold"],
    "The client passes on one record at a time.": [
        "command batches",
        "http batches partition-order",
    ],
    "`sub --group` acknowledges each record.": ["command single nack|reject|redrive|hold|failing"],
    "Nothing is open after a request or a command.": [
        "http end-close|end-signal",
        "http|command end-return|end-exit|end-static",
    ],
    "Nothing destroys a client in C or Node, so each is like a static one.": ["c|node end-static"],
}
CANNOT = {
    frozenset(combination): reason
    for reason, patterns in _CANNOT.items()
    for pattern in patterns
    for combination in product(*(word.split("|") for word in pattern.split()))
}
# The simulator runs the Rust client without a gateway, a command or a process that exits.
NOT_SIMULATED = frozenset(
    [
        *CHOICES["client"][1:],
        *("capitals", "namespaces", "crowd", "export", "restore"),
        *("end-return", "end-exit", "end-static"),
    ]
)

_DIMENSION = {value: name for name, values in CHOICES.items() for value in values}
_CANNOT_WITH = {value: [each for each in CANNOT if value in each] for value in VALUES}


def dimension_of(value: str) -> str | None:
    """None for a feature."""
    return _DIMENSION.get(value)


def conflicts(values: Iterable[str]) -> Iterator[str]:
    """Why these values cannot occur together."""
    present = set(values)
    return (reason for combination, reason in CANNOT.items() if combination <= present)


def fits(value: str, others: set[str]) -> bool:
    return not any(combination - {value} <= others for combination in _CANNOT_WITH[value])


def complete(
    values: set[str], draw: random.Random, without: frozenset[str] = frozenset()
) -> set[str] | None:
    """Adds a value of each dimension that has none yet. None if no deployment has these values."""
    open_choices = [options for options in CHOICES.values() if values.isdisjoint(options)]
    candidates = [
        [value for value in options if value not in without and fits(value, values)]
        for options in open_choices
    ]
    if not candidates:
        return values
    if not all(candidates):
        return None

    for value in draw.sample(candidates[0], len(candidates[0])):
        if completed := complete(values | {value}, draw, without):
            return completed
    return None


def why_impossible(first: str, second: str) -> str | None:
    """None if some program can have both values."""
    pair = {first, second}
    if reason := next(conflicts(pair), None):
        return reason
    if complete(pair, random.Random(0)):
        return None

    # Each value of some further dimension conflicts with one of the two.
    for options in CHOICES.values():
        reasons = [next(conflicts(pair | {value}), None) for value in options]
        if pair.isdisjoint(options) and all(reasons):
            return " ".join(dict.fromkeys(map(str, reasons)))
    return "Several of the other reasons apply together."
