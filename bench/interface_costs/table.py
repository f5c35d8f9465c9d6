"""The rows: each feature, and the interfaces that have it."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from interface_costs import setups
from interface_costs.programs import Interface
from interface_costs.setups import Setup

RUST, C, CPP = Interface.RUST, Interface.C, Interface.CPP
PYTHON, NODE, COMMAND = Interface.PYTHON, Interface.NODE, Interface.COMMAND
HTTP, SSE, WEBSOCKET = Interface.HTTP, Interface.SSE, Interface.WEBSOCKET

# A run with large payloads has fewer messages, so that its time and its files stay small.
BYTES_MAX = 64_000_000
# About 10,000 messages of 16 KiB, for runs whose start would otherwise be much of their time. Node
# compiles its hot functions during the first thousands.
MORE_BYTES = 160_000_000
MEGABYTE = 1_000_000
# As many as the drivers have.
SUBSCRIBERS = 100


@dataclass(frozen=True)
class Row:
    """`operation` belongs to the driver of the interface, or is a key of `COMMANDS`."""

    interface: Interface
    operation: str
    # The messages of a run with small payloads, at scale 1.
    count: int
    variant: str = ""
    bytes_max: int = field(default=BYTES_MAX, kw_only=True)
    # Replaces that of the feature.
    setup: Setup | None = field(default=None, kw_only=True)

    @property
    def name(self) -> str:
        return f"{self.interface.value}, {self.variant}" if self.variant else self.interface.value


@dataclass(frozen=True)
class Feature:
    """Work that is the same in each of its rows."""

    name: str
    setup: Setup
    rows: Sequence[Row]
    # Replace the sizes of the command line.
    sizes: Sequence[int] = ()
    # Each number of messages is a multiple of it.
    step: int = 1

    @property
    def baseline(self) -> Row:
        return self.rows[0]

    def name_of(self, row: Row) -> str:
        return f"{self.name}: {row.name}"

    def count(self, row: Row, size: int, scale: float) -> int:
        wanted = scale * min(row.count, row.bytes_max / size)
        return max(1, round(wanted / self.step)) * self.step


FEATURES = [
    Feature(
        "publish one and wait",
        setups.empty_topic,
        [
            Row(RUST, "publish", 1_000),
            Row(C, "publish", 1_000),
            Row(PYTHON, "publish", 1_000),
            Row(PYTHON, "blocking-publish", 1_000, "blocking"),
            Row(NODE, "publish", 1_000),
            Row(HTTP, "publish", 1_000),
        ],
    ),
    Feature(
        "publish many",
        setups.empty_topic,
        [
            Row(RUST, "send", 400_000),
            Row(C, "send", 400_000),
            Row(C, "send-callback", 400_000, "callback"),
            Row(C, "send-batch", 400_000, "batch"),
            Row(CPP, "send", 400_000),
            Row(PYTHON, "send", 60_000),
            Row(PYTHON, "send-many", 100_000, "send_many"),
            Row(NODE, "send", 50_000),
            Row(COMMAND, "pub", 200_000),
            Row(COMMAND, "pub-json", 200_000, "--json"),
        ],
    ),
    Feature(
        "publish 100 and wait",
        setups.empty_topic,
        [
            Row(RUST, "publish-100", 50_000),
            Row(HTTP, "publish-100", 50_000),
            Row(HTTP, "ingest", 50_000, "ingest"),
            Row(WEBSOCKET, "socket-publish-100", 30_000),
        ],
    ),
    Feature(
        "publish with headers",
        setups.empty_topic,
        [
            Row(RUST, "send-headers", 300_000),
            Row(C, "send-headers", 300_000),
            Row(CPP, "send-headers", 300_000),
            Row(PYTHON, "send-headers", 30_000),
            Row(NODE, "send-headers", 30_000),
        ],
    ),
    Feature(
        "publish with ids",
        setups.empty_topic,
        [
            Row(RUST, "send-ids", 300_000),
            Row(C, "send-ids", 300_000),
            Row(PYTHON, "send-ids", 40_000),
            Row(NODE, "send-ids", 30_000),
        ],
    ),
    Feature(
        "conditional publish",
        setups.empty_topic,
        [
            Row(RUST, "conditional", 1_000),
            Row(C, "conditional", 1_000),
            Row(PYTHON, "conditional", 1_000),
        ],
    ),
    Feature(
        "atomic batches of 10",
        setups.empty_topic,
        [
            Row(RUST, "atomic", 6_000),
            Row(C, "atomic", 6_000),
            Row(PYTHON, "atomic", 6_000),
            Row(NODE, "atomic", 6_000),
        ],
    ),
    Feature(
        "spool, 100 at a time",
        setups.empty_topic,
        [
            Row(RUST, "spool", 60_000),
            Row(C, "spool", 60_000),
            Row(PYTHON, "spool", 60_000),
            Row(COMMAND, "pub-spool", 100_000),
        ],
    ),
    Feature(
        "read",
        setups.records,
        [
            Row(RUST, "read", 500_000),
            Row(C, "read", 500_000),
            Row(C, "read-positions", 300_000, "position"),
            Row(CPP, "read", 500_000),
            Row(PYTHON, "read", 200_000),
            Row(NODE, "read", 60_000),
            Row(HTTP, "read", 100_000),
            Row(SSE, "events", 100_000),
            Row(WEBSOCKET, "socket-read", 100_000),
            Row(COMMAND, "sub", 300_000),
            Row(COMMAND, "sub-json", 300_000, "--json"),
        ],
    ),
    Feature(
        "read with headers",
        setups.records_with_headers,
        [
            Row(RUST, "read-headers", 300_000),
            Row(C, "read-headers", 300_000),
            Row(PYTHON, "read-headers", 200_000),
            Row(NODE, "read-headers", 60_000),
            Row(SSE, "events", 60_000),
            Row(COMMAND, "sub-json", 200_000, "--json"),
        ],
    ),
    Feature(
        "group",
        setups.jobs,
        [
            Row(RUST, "group", 300_000),
            Row(C, "group", 300_000),
            Row(CPP, "group", 100_000, "run"),
            Row(PYTHON, "group", 60_000, "run"),
            Row(NODE, "group", 20_000, "run", bytes_max=MORE_BYTES),
            Row(NODE, "group-batches", 100_000, "runBatches", bytes_max=MORE_BYTES),
            Row(COMMAND, "sub-group", 200_000),
        ],
    ),
    Feature(
        "work queue",
        setups.jobs,
        [
            Row(RUST, "queue", 100_000),
            Row(C, "queue", 300_000),
            Row(CPP, "queue", 100_000, "run"),
            Row(PYTHON, "queue", 30_000, "run"),
            Row(PYTHON, "blocking-queue", 10_000, "blocking"),
            Row(NODE, "queue", 20_000, "run", bytes_max=MORE_BYTES),
            Row(HTTP, "queue", 3_000, "10 at a time"),
            Row(COMMAND, "work", 500),
        ],
    ),
    Feature(
        "delayed jobs",
        setups.delayed_jobs,
        [
            Row(RUST, "queue", 50_000, "no delay", setup=setups.jobs),
            Row(RUST, "queue", 50_000),
            Row(C, "queue", 50_000),
        ],
    ),
    Feature(
        "get",
        setups.keys,
        [
            Row(RUST, "get", 2_000),
            Row(C, "get", 2_000),
            Row(PYTHON, "get", 2_000),
            Row(NODE, "get", 2_000),
            Row(HTTP, "get", 2_000),
        ],
    ),
    Feature(
        "request and reply",
        setups.request_topics,
        [
            Row(RUST, "request", 300),
            Row(PYTHON, "request", 300),
        ],
    ),
    Feature(
        "fan-out to 100",
        setups.fan_out_topic,
        [
            Row(RUST, "fan-out", 10_000, bytes_max=MORE_BYTES),
            Row(PYTHON, "fan-out", 10_000, bytes_max=MORE_BYTES),
            Row(WEBSOCKET, "socket-fan-out", 10_000, bytes_max=MORE_BYTES),
        ],
        step=SUBSCRIBERS,
    ),
    Feature(
        "pattern of 100 topics",
        setups.hundred_topics,
        [
            Row(RUST, "pattern", 200_000),
            Row(PYTHON, "pattern", 100_000),
            Row(COMMAND, "sub-pattern", 200_000),
        ],
    ),
    Feature(
        "copy out",
        setups.records,
        [
            Row(RUST, "read", 500_000),
            Row(COMMAND, "backup", 500_000, "backup", setup=setups.records_to_back_up),
        ],
    ),
    Feature(
        "copy in",
        setups.empty_topic,
        [
            Row(RUST, "send", 500_000),
            Row(COMMAND, "restore", 500_000, "restore", setup=setups.backup),
            Row(COMMAND, "mirror", 500_000, "mirror", setup=setups.standby),
        ],
    ),
    Feature(
        "publish 1 MB",
        setups.empty_topic,
        [
            Row(RUST, "send", 60),
            Row(C, "send", 60),
            Row(PYTHON, "send", 60),
            Row(NODE, "send", 60),
            Row(HTTP, "publish", 60),
            Row(COMMAND, "pub", 60),
        ],
        sizes=[MEGABYTE],
    ),
    Feature(
        "read 1 MB",
        setups.records,
        [
            Row(RUST, "read", 60),
            Row(C, "read", 60),
            Row(PYTHON, "read", 60),
            Row(NODE, "read", 60),
            Row(SSE, "events", 60),
            Row(COMMAND, "sub-json", 60, "--json"),
        ],
        sizes=[MEGABYTE],
    ),
]
