"""Grows a cluster from 3 to 6 brokers under load, and checks what the balancer does.

Usage: python3 bench/growth.py QUORATE [TOPICS SETTLE_SECONDS]

With the defaults, 200 topics and 60 s, it takes about six minutes and 3 GB in the temporary
directory. QUORATE is an optimized build, and the machine must be idle. The exit status is 1 if a
target is missed.
"""

import os
import signal
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from statistics import median

from runner import Cluster, CommandError, Json, temporary_runner, wait_for

ADDED = range(4, 7)
SETTINGS = "--set storage.disk_warn_percent=5"
MIB = 1 << 20
RATE = 5 * MIB
# Each topic has 2 MiB. The load goes to one more topic.
FILL = "--count 128 " + "x" * 16_384
LOAD_PARTITIONS = 12
LOAD = "bench pub --topic load --size 256B --rate 1000 --warmup 1s --duration 8s"


def free_port_pair() -> int:
    """A free UDP port whose successor is free too: a broker that joins takes both."""

    def find() -> int | None:
        first, second = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(2))
        with first, second, suppress(OSError, OverflowError):
            first.bind(("127.0.0.1", 0))
            port: int = first.getsockname()[1]
            second.bind(("127.0.0.1", port + 1))
            return port
        return None

    return wait_for("two free ports", find)


class AddedBroker(ExitStack):
    """A broker that joins the development cluster with a token. `close` stops it."""

    def __init__(self, cluster: Cluster, number: int) -> None:
        super().__init__()
        self.runner, self.name, self.port = cluster.runner, f"added-{number}", free_port_pair()
        token = cluster.json("cert token --role broker")["token"]
        place = f"--out {self.name} --data {self.name}/data --context {self.name}"
        address = f"--advertise 127.0.0.1 --port {self.port} --no-gateway"
        self.runner.run(f"join {token} {place} {address}")

    def start(self, options: str = "") -> None:
        command = f"serve --config {self.name}/quorate.toml {SETTINGS} {options}"
        command += " --set logging.level=error"
        # The certificates of a development cluster are refused on other addresses.
        for listener, port in (("client", self.port), ("peer", self.port + 1)):
            command += f" --set listeners.{listener}=127.0.0.1:{port}"
        self.enter_context(self.runner.beside(command))


def restart(cluster: Cluster, number: int) -> None:
    """Stops one of the first brokers, and waits until `quorate dev` has started it again."""
    pid = cluster.pids()[number]
    os.kill(pid, signal.SIGTERM)
    wait_for(f"broker {number}", lambda: cluster.pids()[number] != pid)


def rounds(cluster: Cluster) -> list[Json]:
    """The balancer's lines in the history."""
    changes: list[Json] = cluster.json("cluster history balancer")["changes"]
    return changes


class Publisher(threading.Thread):
    """Publishes in consecutive runs, and keeps the start, the end and the p99 in ms of each."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.cluster, self.ends = cluster, threading.Event()
        self.runs: list[tuple[float, float, float]] = []
        self.failures = 0

    def stop(self) -> None:
        self.ends.set()
        self.join()

    def run(self) -> None:
        while not self.ends.is_set():
            began = time.monotonic()
            try:
                results = self.cluster.json(LOAD)["results"]
            except CommandError:
                self.failures += 1
                continue
            self.failures += results["errors"] + results["lost"]
            self.runs.append((began, time.monotonic(), results["ack_latency_us"]["p99"] / 1000))


def prepare(cluster: Cluster, topics: int, settle: int) -> None:
    cluster.wait_until_ok()
    cluster.json(f"cluster balance set rate={RATE} settle={settle}s")

    def fill(name: str) -> None:
        cluster.json(f"topic create {name}")
        cluster.json(f"pub {name} {FILL}")

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(fill, (f"topic-{number}" for number in range(topics))))
    cluster.json(f"topic create load --partitions {LOAD_PARTITIONS}")


def watch_growth(cluster: Cluster) -> list[tuple[float, Json]]:
    """Returns a report of each second until the cluster is balanced."""
    reports: list[tuple[float, Json]] = []

    def is_balanced() -> bool:
        report = cluster.json("cluster balance")
        reports.append((time.monotonic(), report))
        return report["balanced"] and all(broker["replicas"] for broker in report["brokers"])

    wait_for("the balancer", is_balanced, 300, pause=1)
    return reports


def check(holds: bool, text: str) -> bool:
    print(f"{'ok    ' if holds else 'MISSED'} {text}", flush=True)
    return holds


def check_growth(cluster: Cluster, reports: list[tuple[float, Json]]) -> list[bool]:
    (began, _), (ended, last) = reports[0], reports[-1]
    results = [check(ended - began <= 180, f"balanced after {ended - began:.0f} s (at most 180)")]
    for field in ("replicas", "leaders", "bytes"):
        values = [broker[field] for broker in last["brokers"]]
        skew = max(abs(value * len(values) / sum(values) - 1) for value in values)
        results.append(check(skew <= 0.1, f"{field} {values}: within {skew:.1%} (at most 10%)"))
    lines = [line["detail"] for line in rounds(cluster) if line["do"] == "balance.replicas"]
    moves = sum(int(detail.split(": ")[1].split()[0]) for detail in lines)
    fewest = sum(broker["replicas"] for broker in last["brokers"]) // 2
    results.append(check(moves <= 1.1 * fewest, f"{moves} moves; an even share is {fewest}"))
    rates = [max(broker["copying"] for broker in report["brokers"]) for _, report in reports]
    ratio = median([rate for rate in rates if rate > 0] or [0]) / RATE
    text = f"the busiest broker copies at {ratio:.2f} times the throttle (0.8 to 1.2)"
    return [*results, check(0.8 <= ratio <= 1.2, text)]


def check_latency(publisher: Publisher, reports: list[tuple[float, Json]]) -> list[bool]:
    first = next((at for at, report in reports if report["moves_total"]), reports[-1][0])
    before = [p99 for _, end, p99 in publisher.runs if end < first]
    during = [p99 for start, end, p99 in publisher.runs if end >= first and start < reports[-1][0]]
    if not before or not during:
        return [check(False, "too few runs of the publisher to compare its latency")]
    ratio = median(during) / median(before)
    text = f"publish p99 in ms, per 8 s: before {before}, during {during}"
    return [
        check(ratio <= 2, f"{text}; ratio of the medians {ratio:.2f} (at most 2)"),
        check(publisher.failures == 0, f"{publisher.failures} failed or lost messages"),
    ]


def check_rest(cluster: Cluster, taken: list[Json], when: str) -> bool:
    further = [line["detail"] for line in rounds(cluster) if line not in taken]
    return check(not further, "\n  ".join([f"no step {when}", *further]))


def measure(cluster: Cluster, running: ExitStack, topics: int, settle: int) -> list[bool]:
    prepare(cluster, topics, settle)
    publisher = Publisher(cluster)
    publisher.start()
    running.callback(publisher.stop)
    wait_for("the publisher", lambda: bool(publisher.runs), 60)
    added = []
    for number in ADDED:
        added.append(running.enter_context(AddedBroker(cluster, number)))
        added[-1].start("--init")
    reports = watch_growth(cluster)
    results = check_growth(cluster, reports)
    taken = rounds(cluster)
    time.sleep(settle)
    results.append(check_rest(cluster, taken, f"in the next {settle} s"))
    for number in cluster.pids():
        restart(cluster, number)
        cluster.wait_until_ok()
    for broker in added:
        broker.close()
        broker.start()
        cluster.wait_until_ok()
    time.sleep(settle + 10)
    results.append(check_rest(cluster, taken, f"in a rolling restart and {settle + 10} s after it"))
    publisher.stop()
    return results + check_latency(publisher, reports)


def main() -> None:
    if len(sys.argv) not in (2, 4):
        sys.exit(__doc__)
    topics, settle = map(int, sys.argv[2:] or (200, 60))
    with (
        temporary_runner(sys.argv[1]) as runner,
        runner.cluster(f"--nodes 3 --respawn 1ms {SETTINGS}") as cluster,
        ExitStack() as running,
    ):
        results = measure(cluster, running, topics, settle)
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
