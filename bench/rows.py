"""The rows of the performance page, and the form in which their results are recorded."""

from dataclasses import dataclass
from typing import TypedDict


@dataclass(frozen=True)
class Metric:
    """One value of a report, and how it is shown."""

    name: str
    unit: str
    divisor: int = 1
    more_is_better: bool = False


RATE = Metric("msgs_per_s", "messages/s", more_is_better=True)
ACK = Metric("ack_latency_us.p50", "ms", 1000)
ACK_P99 = Metric("ack_latency_us.p99", "ms", 1000)
ACK_GAP = Metric("failover.ack_gap_ms", "ms")
BYTES = Metric("mb_per_s", "MB/s", more_is_better=True)
BUSIEST = Metric("costs.busiest_thread_us_per_message", "µs")


@dataclass(frozen=True)
class Rival:
    """A value of `--against`, and whether its acks follow an fsync."""

    title: str
    flushes: bool


RIVALS = {
    "rabbitmq": Rival("RabbitMQ quorum queue", True),
    "rabbitmq:stream": Rival("RabbitMQ stream", False),
    "nats:batch": Rival("NATS batch ingest", False),
    "nats": Rival("NATS", False),
    "nats:fsync": Rival("NATS", True),
}


ETHERNET, LOOPBACK = 1_500, 65_536


@dataclass(frozen=True)
class Row:
    """A run of `quorate bench`, which alternates with the brokers of `against`, or with a run
    that lacks `change`. `mtu` holds for all brokers and clients."""

    name: str
    title: str
    arguments: str
    metric: Metric = RATE
    against: str = ""
    change: str = ""
    mtu: int = ETHERNET


@dataclass(frozen=True)
class Table:
    """Rows, and the options that they have unless their arguments say otherwise."""

    name: str
    usual: str
    rows: list[Row]

    def command(self, arguments: str) -> str:
        words = self.usual.split()
        pairs = zip(words[::2], words[1::2], strict=True)
        kept = [f"{flag} {value}" for flag, value in pairs if flag not in arguments.split()]
        return " ".join([arguments, *kept])


class Other(TypedDict):
    """What a row was compared with. `ratio` is Quorate's value, or the changed one, to this."""

    version: str
    value: float | None
    ratio: list[float]


class Result(TypedDict):
    """The result of a row. Lists have the median, the smallest and the largest of all runs."""

    command: str
    mtu: int
    machine: str
    build: str
    runs: int
    value: list[float]
    others: dict[str, Other]


BATCHED = "rabbitmq,rabbitmq:stream,nats:batch"
STREAM = "rabbitmq:stream"
# With one reader, a backlog that takes over a second to read would take far longer to fill.
READ = "sub --rate 0 --consumers 2"
BACKLOG = f"{READ} --messages 5000000"
STEADY = "e2e --rate 3000 --size 1KiB --duration 8s"
SINGLE = "pub --in-flight 1 --duration 1s"
ALL = "rabbitmq,rabbitmq:stream,nats,nats:fsync"
BROKERS = Table(
    "brokers",
    "--nodes 3 --size 128B --duration 2s --warmup 500ms",
    [
        Row("publish", "Publish", "pub", RATE, BATCHED),
        Row("publish-1k", "Publish 1 KiB", "pub --size 1KiB", RATE, BATCHED),
        Row("backlog", "Read a backlog", BACKLOG, RATE, STREAM),
        Row("backlog-1k", "Read 1 KiB", f"{READ} --messages 800000 --size 1KiB", RATE, STREAM),
        Row("queue", "Work queue", "queue --messages 0 --duration 3s", RATE, "rabbitmq,nats"),
        Row("group", "Consumer group", "group --messages 0 --duration 3s", RATE, "nats"),
        Row("latency", "Ack at 3,000/s, median", STEADY, ACK, "nats"),
        Row("latency-p99", "Ack at 3,000/s, p99", STEADY, ACK_P99, "nats"),
        Row("one-in-flight", "Ack of one in flight, median", SINGLE, ACK, ALL),
        Row("one-in-flight-p99", "Ack of one in flight, p99", SINGLE, ACK_P99, ALL),
        Row("failover", "Pause after the leader is killed", "failover --duration 3s", ACK_GAP),
    ],
)
LARGE_PACKETS = Table(
    "large-packets",
    BROKERS.usual,
    [
        Row("publish-loopback", "publishes", "pub", RATE, STREAM, mtu=LOOPBACK),
        Row("backlog-loopback", "reads", BACKLOG, RATE, STREAM, mtu=LOOPBACK),
    ],
)

KEYS = "pub --warmup 2s --rate 2000 --keys 10000"
AWAITING = "pub --warmup 3s --producers 200 --in-flight 1"
BUSY = "pub --producers 16 --in-flight 4096"
DISTANT = "pub --client-rtt 80ms"
THREADS = "--set node.threads=4"
SOME, MANY = "--partitions 48", "--partitions 500"
SHAPES = Table(
    "shapes",
    "--nodes 3 --size 128B --duration 3s --warmup 1s",
    [
        Row("keys-500", "Keys: median ack", KEYS, ACK, change=MANY),
        Row("keys-rate", "Keys at full speed", "pub --keys 10000", change=SOME),
        Row("awaiting", "Clients that await each ack", AWAITING, RATE, "nats"),
        Row("awaiting-48", "Clients that await each ack", AWAITING, change=SOME),
        Row("threads-busiest", "CPU per message, busiest thread", BUSY, BUSIEST, change=THREADS),
        Row("distant", "Distant client", f"{DISTANT} --warmup 3s", BYTES),
        Row(
            "distant-brokers",
            "Distant brokers",
            "pub --warmup 3s --rtt 80ms",
            BYTES,
            change="--set limits.producer_credit_bytes=8MiB",
        ),
        Row(
            "loss",
            "Loss",
            "pub --warmup 2s --client-rtt 20ms --loss 0.1",
            BYTES,
            change="--set client.congestion=bbr",
        ),
    ],
)
TABLES = [BROKERS, LARGE_PACKETS, SHAPES]
