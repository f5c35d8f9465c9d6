"""What one run of a client does, and the files that it uses."""

import base64
import random
from dataclasses import dataclass
from functools import cache
from pathlib import Path

# In bytes. The smallest has space for the JSON around an ingested text, and the largest is below
# the default limit of a record.
PAYLOAD_SIZES = range(16, 1_000_001)
# As Base64, they are more than a batch holds, so that compression finds no repeated payloads.
RANDOM_BYTES = 3 << 20


class RowError(Exception):
    """A run has failed. The other rows can still be measured."""


@cache
def payload_text() -> bytes:
    """The text from which all payloads are cut. JSON needs no escapes for it."""
    return base64.b64encode(random.Random(0).randbytes(RANDOM_BYTES))


@dataclass(frozen=True)
class Task:
    """An operation on `count` messages of `size` bytes. A group has the name of its topic."""

    operation: str
    topic: str
    count: int
    size: int
    # Empty at the start of the run, and removed after it.
    directory: Path

    @property
    def spool(self) -> Path:
        return self.directory / "spool"

    @property
    def backup(self) -> Path:
        return self.directory / "backup"

    @property
    def restored_topic(self) -> str:
        return f"{self.topic}.restored"

    @property
    def standby(self) -> str:
        """The context of the cluster into which a mirror copies."""
        return f"{self.topic}-standby"

    def payload(self, number: int) -> bytes:
        text = payload_text()
        start = number * self.size % (len(text) - self.size)
        return text[start : start + self.size]


def expect(what: str, found: int, expected: int) -> None:
    if found != expected:
        raise RowError(f"{what}: found {found:,}, expected {expected:,}")
