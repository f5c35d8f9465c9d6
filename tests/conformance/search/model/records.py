"""Messages and the records that store them. Times are seconds of the play's clock."""

import math
from dataclasses import dataclass, field
from enum import Enum

# A client is behind the cluster's clock by at most a round trip (T4), which takes this long on a
# busy machine.
SKEW_S = 1.5
DEDUP_WINDOW_S = 3600

Place = tuple[int, int]


class Outcome(Enum):
    UNKNOWN = "may be stored"
    STORED = "must be stored"
    REFUSED = "must not be stored"


@dataclass(eq=False)
class Message:
    """Its value is unique in the program."""

    value: str
    key: str
    id: str
    delay: float
    ttl: float
    publisher: str
    # The messages of one step are sent in the order of `number`.
    step: str
    number: int
    # The answers for its next deliveries.
    fate: list[str]
    sent: float
    # The time at which a client has accepted it, and so has resolved its durations, at the latest.
    accepted: float = math.inf
    outcome: Outcome = Outcome.UNKNOWN
    records: list["Record"] = field(default_factory=list)
    # How many records it may have, with the copies that a redrive makes.
    records_max: int = 1
    receipts: list[Place] = field(default_factory=list)
    rejections: int = 0
    # A restored topic knows only the ids of the records that it has (Y3).
    is_remembered: bool = True

    def is_duplicate_at(self, now: float) -> bool:
        """Whether a repeat with its id must be recognised (P8)."""
        is_known = bool(self.id) and self.outcome is Outcome.STORED and self.is_remembered
        # The repeat itself may take minutes.
        return is_known and now < self.sent + DEDUP_WINDOW_S - 300


@dataclass(frozen=True)
class Seen:
    """A record as a reader got it."""

    place: Place
    key: str
    value: str
    # None if the client does not pass it on.
    publisher: str | None
    # Only the log has these. The time of the append is a Unix time of the cluster.
    headers: dict[str, str] = field(default_factory=dict)
    appended: float = 0.0

    def __str__(self) -> str:
        return f"{self.value} at {self.place[0]}@{self.place[1]}"


@dataclass(eq=False)
class Record:
    seen: Seen
    message: Message
    # When the model has first seen it.
    known: float
    # A redrive has published it, without the times of the original.
    is_copy: bool
    # By how much its delay and its time to live begin too late.
    clock_error: float = 0.0

    @property
    def partition(self) -> int:
        return self.seen.place[0]

    @property
    def key(self) -> str:
        return self.message.key

    @property
    def due_from(self) -> float:
        if self.is_copy or not self.message.delay:
            return -math.inf
        return self.message.sent + self.message.delay + self.clock_error - SKEW_S

    def may_have_expired(self, now: float) -> bool:
        earliest = self.message.sent + self.message.ttl + self.clock_error - SKEW_S
        return not self.is_copy and now > earliest

    def has_expired(self, now: float) -> bool:
        latest = self.message.accepted + self.message.ttl + self.clock_error + SKEW_S
        return not self.is_copy and now > latest

    def precedes(self, other: "Record") -> bool:
        """In its partition, or as an older record of a key that has moved (P22)."""
        if self.partition == other.partition:
            return self.seen.place < other.seen.place
        if not self.key or self.key != other.key or self.is_copy or other.is_copy:
            return False
        if self.message.step == other.message.step:
            return self.message.number < other.message.number
        return self.known <= other.message.sent

    def __str__(self) -> str:
        return str(self.seen)


def partition_of(key: str, partitions: int) -> int:
    """The CRC32C of the key, mixed by the finalizer of MurmurHash3 (P13)."""
    crc = 0xFFFFFFFF
    for byte in key.encode():
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)

    mixed = crc ^ 0xFFFFFFFF
    for shift, factor in (16, 0x85EBCA6B), (13, 0xC2B2AE35), (16, 1):
        mixed = (mixed ^ (mixed >> shift)) * factor & 0xFFFFFFFF
    return mixed % partitions
