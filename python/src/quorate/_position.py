"""Positions of subscriptions that can be stored."""

from __future__ import annotations

from quorate._records import Record

# "p1-" and a UUID.
_TOPIC_LENGTH = 39


class SubscriptionPosition:
    """Where a subscription continues in each partition of its topic. `str` serializes it.

    Advance it past each record that was processed, and pass it, or its text, to
    `Client.subscribe(.., position=..)`.
    """

    def __init__(self, text: str) -> None:
        """`text` is that of an earlier position."""
        self._topic, rest = text[:_TOPIC_LENGTH], text[_TOPIC_LENGTH + 1 :]
        parts = rest.split(",") if rest else []
        # The star matches partitions that are added to the topic later.
        self._follows_all = "*" in parts
        try:
            self._next = {
                int(partition): int(offset)
                for partition, offset in (part.split(":") for part in parts if part != "*")
            }
        except ValueError:
            raise ValueError(f"{text!r} is no position of a subscription") from None

    def advance(self, record: Record) -> None:
        """Moves past a record."""
        self._next[record.partition] = record.offset + 1

    def _back_to(self, record: Record) -> None:
        """Moves back to a record that the program does not have yet."""
        self._next[record.partition] = record.offset

    def __str__(self) -> str:
        parts = [f"{partition}:{offset}" for partition, offset in sorted(self._next.items())]
        if self._follows_all:
            parts.append("*")
        return f"{self._topic}-{','.join(parts)}" if parts else self._topic

    def __repr__(self) -> str:
        return f"SubscriptionPosition({str(self)!r})"
