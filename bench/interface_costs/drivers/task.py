"""The task of a driver in Python, as its command line gives it."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

SUBSCRIBERS = 100
# A prime, so that its multiples visit all keys out of order.
KEY_STRIDE = 7_919


@dataclass(frozen=True)
class Task:
    operation: str
    topic: str
    count: int
    size: int
    text: bytes
    spool: Path

    @staticmethod
    def from_arguments() -> "Task":
        operation, topic, count, size, payloads, spool = sys.argv[1:]
        text = Path(payloads).read_bytes()
        return Task(operation, topic, int(count), int(size), text, Path(spool))

    def payload(self, number: int) -> bytes:
        start = number * self.size % (len(self.text) - self.size)
        return self.text[start : start + self.size]

    def batches(self, length: int) -> Iterator[range]:
        """The numbers of all messages, in ranges of at most this length."""
        for first in range(0, self.count, length):
            yield range(first, min(first + length, self.count))

    def shuffled_keys(self) -> Iterator[str]:
        return (f"key-{number * KEY_STRIDE % self.count}" for number in range(self.count))

    def check(self, correct: int) -> None:
        """Ends the driver unless each message has a correct receipt or record."""
        if correct != self.count:
            sys.exit(f"{correct} receipts or records are correct, and not {self.count}")


def mark() -> None:
    print(f"mark {os.getpid()}", flush=True)
    sys.stdin.readline()


@contextmanager
def measured() -> Iterator[None]:
    mark()
    yield
    mark()
