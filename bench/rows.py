"""The rows of the performance page, and the form in which their results are recorded."""

from dataclasses import dataclass
from typing import TypedDict

from long_link import LongLink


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
# Of fewer than 1,000 messages, this is the slowest.
ACK_P999 = Metric("ack_latency_us.p99_9", "ms", 1000)
ACK_GAP = Metric("failover.ack_gap_ms", "ms")
DISK = Metric("costs.disk_bytes_per_byte", "bytes per byte")
CPU = Metric("broker_cpu_s_per_million", "µs")
RATE_WITHOUT_IDS = Metric("ids.plain_msgs_per_s", "messages/s", more_is_better=True)


@dataclass(frozen=True)
class Rival:
    """A value of `--against`, and whether its acks follow an fsync."""

    product: str
    mode: str
    flushes: bool
    current: tuple[int, int]
    """The oldest version, major and minor, against which the README shows a result."""


RIVALS = {
    "rabbitmq": Rival("RabbitMQ", "quorum queue", True, (4, 2)),
    "rabbitmq:stream": Rival("RabbitMQ", "stream", False, (4, 2)),
    "nats": Rival("NATS", "", False, (2, 15)),
    "nats:batch": Rival("NATS", "batches", False, (2, 15)),
    "nats:fsync": Rival("NATS", "", True, (2, 15)),
}


ETHERNET, JUMBO = 1_500, 9_000
UNCOMPRESSED = "--set producer.compression=none"


@dataclass(frozen=True)
class Row:
    """A run of `quorate bench`, which alternates with the brokers of `against`, or with a run
    that lacks `change`. If that run is part of the command, `unchanged` is its value. With
    `uncompressed`, as many runs without compression follow. `in_memory` puts the data of all
    brokers into /dev/shm. A row that `is_long` runs once. With `python`, the row is that way of
    python/bench.py, which gets the arguments. With `link`, the clients are behind that link. If
    `may_time_out`, a message of another broker without an ack is the result, and no fault of the
    run."""

    name: str
    title: str
    arguments: str
    metric: Metric = RATE
    against: str = ""
    change: str = ""
    unchanged: Metric | None = None
    uncompressed: bool = False
    in_memory: bool = False
    is_long: bool = False
    python: str = ""
    link: LongLink | None = None
    may_time_out: bool = False

    def link_options(self) -> str:
        return self.link.options() if self.link else ""


@dataclass(frozen=True)
class Table:
    """Rows, and the options that they have unless their arguments say otherwise. `mtu` holds for
    all brokers and clients. With `veth` the clients are in a network namespace of their own. The
    `condition` follows the title of a row where that stands outside its table."""

    name: str
    usual: str
    rows: list[Row]
    mtu: int = ETHERNET
    veth: bool = False
    condition: str = ""

    def command(self, arguments: str) -> str:
        words = self.usual.split()
        pairs = zip(words[::2], words[1::2], strict=True)
        kept = [f"{flag} {value}" for flag, value in pairs if flag not in arguments.split()]
        return " ".join([arguments, *kept])


class CpuTime(TypedDict, total=False):
    cpu_us: float
    """Beside a rate: the median time of all brokers for a message, or that of Python's process."""


class Other(CpuTime):
    """What a row was compared with. `ratio` is Quorate's value, or the changed one, to this. Both
    `value` and `ratio` are empty if a message has timed out."""

    version: str
    value: float | None
    ratio: list[float]


class Result(CpuTime):
    """The result of a row. Lists have the median, the smallest and the largest of all runs."""

    command: str
    mtu: int
    link: str
    machine: str
    disk: str
    build: str
    program: str
    runs: int
    value: list[float]
    others: dict[str, Other]


USUAL = "--nodes 3 --size 128B --duration 4s --warmup 500ms"
STREAM = "rabbitmq:stream"
# A backlog that takes 4 s to read would take far longer to fill, so it is read repeatedly.
READ = "sub --rate 0 --consumers 2 --reread"
PUBLISH_1K = "pub --size 1KiB"
BACKLOG, BACKLOG_1K = f"{READ} --messages 2000000", f"{READ} --messages 250000 --size 1KiB"
STEADY = "e2e --rate 3000 --size 1KiB"
SINGLE, SINGLE_RIVALS = "pub --in-flight 1", f"rabbitmq,{STREAM},nats,nats:fsync"
BROKERS = Table(
    "brokers",
    USUAL,
    [
        Row("publish", "Publish", "pub", RATE, f"rabbitmq,{STREAM},nats:batch,nats:fsync"),
        Row("publish-1k", "Publish 1 KiB", PUBLISH_1K, RATE, f"{STREAM},nats:batch"),
        Row(
            "publish-1k-memory",
            "Publish 1 KiB into /dev/shm",
            PUBLISH_1K,
            RATE,
            STREAM,
            in_memory=True,
        ),
        Row("backlog", "Read a backlog", BACKLOG, RATE, STREAM),
        Row("backlog-1k", "Read 1 KiB", BACKLOG_1K, RATE, f"{STREAM},nats"),
        Row("queue", "Work queue", "queue --messages 0", RATE, "rabbitmq,nats"),
        Row("group", "Consumer group", "group --messages 0", RATE, "nats"),
        Row("latency", "Ack at 3,000/s, median", STEADY, ACK, "nats"),
        Row("latency-p99", "Ack at 3,000/s, p99", STEADY, ACK_P99, "nats"),
        Row("one-in-flight", "Ack of one in flight, median", SINGLE, ACK, SINGLE_RIVALS),
        Row("one-in-flight-p99", "Ack of one in flight, p99", SINGLE, ACK_P99, SINGLE_RIVALS),
        Row("failover", "Pause after the leader is killed", "failover", ACK_GAP),
    ],
)
# A publisher opens a stream, and perhaps a connection, with its first message for a partition.
FLEET_PHASES = {
    "fleet-start": ("First seconds", "e2e"),
    "fleet": ("After a warm-up", "e2e --warmup 6s"),
}
FLEET_METRICS = {
    "": ("median ack", ACK),
    "-p99": ("p99", ACK_P99),
    "-cpu": ("brokers' CPU time", CPU),
}
FLEET = Table(
    "many-publishers",
    f"--producers 200 --consumers 2 --rate 5000 --partitions 24 --keys 10000 {USUAL}",
    [
        Row(name + suffix, f"{phase}, {title}", arguments, metric, "nats,nats:fsync")
        for name, (phase, arguments) in FLEET_PHASES.items()
        for suffix, (title, metric) in FLEET_METRICS.items()
    ],
    condition=", with 200 publishers",
)
JUMBO_FRAMES = Table(
    "jumbo-frames",
    USUAL,
    [
        Row("jumbo-publish-1k", "Publish 1 KiB", PUBLISH_1K, RATE, STREAM),
        Row("jumbo-backlog-1k", "Read 1 KiB", BACKLOG_1K, RATE, STREAM),
    ],
    mtu=JUMBO,
    veth=True,
    condition=", with jumbo frames",
)
LOSSY, MOVING = LongLink(rtt_ms=40, loss_percent=1), LongLink(rtt_ms=40, move_s=4)
LONG_LINKS = Table(
    "long-links",
    "--nodes 3 --size 128B --duration 8s --warmup 500ms",
    [
        Row("loss", "Ack with loss, median", "pub --rate 100", ACK, "nats", link=LOSSY),
        Row("loss-p99", "Ack with loss, p99", "pub --rate 100", ACK_P99, "nats", link=LOSSY),
        Row(
            "new-address",
            "Slowest ack with new addresses",
            SINGLE,
            ACK_P999,
            "nats",
            link=MOVING,
            may_time_out=True,
        ),
    ],
    condition=", over 40 ms",
)
JSON = Table(
    "json",
    f"{USUAL} --payload json",
    [
        Row("json-publish", "Publish 1 KiB", PUBLISH_1K, RATE, STREAM, uncompressed=True),
        Row("json-backlog", "Read 1 KiB", BACKLOG_1K, RATE, STREAM),
    ],
    condition=" of JSON",
)

KEYS, PARTITIONS = "pub --keys 10000", "--partitions 48"
SHAPES = Table(
    "shapes",
    USUAL,
    [
        Row("keys-rate", "Keys at full speed", KEYS, change=PARTITIONS),
        Row("keys-disk", "Keys: written to the disk", KEYS, DISK, change=PARTITIONS),
        Row("ids", "Message ids", "pub", change="--ids=2000000", unchanged=RATE_WITHOUT_IDS),
        # Small messages, because three replicas of these take 25 GB.
        Row(
            "ids-full",
            "A full window of ids",
            "pub --size 32B --duration 30s",
            change="--ids=100000000",
            unchanged=RATE_WITHOUT_IDS,
            is_long=True,
        ),
        Row("python-run", "`run` in python/bench.py", "--count 100000", python="run"),
    ],
)
TABLES = [BROKERS, FLEET, JUMBO_FRAMES, LONG_LINKS, JSON, SHAPES]
