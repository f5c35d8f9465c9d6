"""Grows a cluster from 3 to 6 brokers under load, and checks what the balancer does.

Usage: python3 bench/growth.py QUORATE [TOPICS SETTLE_SECONDS]

With the defaults, 200 topics and 60 s, it takes about six minutes and 3 GB in the temporary
directory. QUORATE is an optimized build, and the machine must be idle. The exit status is 1 if a
target is missed.
"""

import json
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from results import Json

OLD, ALL = range(1, 4), range(1, 7)
MIB = 1 << 20
RATE = 5 * MIB
# Each topic has 2 MiB. The load goes to one more topic.
FILL = ["--count", "128", "x" * 16_384]
LOAD_PARTITIONS = 12
LOAD = "bench pub --topic load --size 256B --rate 1000 --warmup 1s --duration 8s"


def free_ports(count: int) -> list[int]:
    sockets = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(count)]
    for one in sockets:
        one.bind(("127.0.0.1", 0))
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


class Cluster:
    """Certificates and addresses for six brokers, and the processes of those that run."""

    def __init__(self, program: str, root: Path) -> None:
        self.program, self.root = program, root
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        ports = iter(free_ports(2 * len(ALL)))
        self.client = {n: f"127.0.0.1:{next(ports)}" for n in ALL}
        self.peer = {n: f"127.0.0.1:{next(ports)}" for n in ALL}
        init = [program, "cert", "init", "--cluster", "growth", "--out", str(root / "pki")]
        init += [f"--broker=broker-{n}=127.0.0.1" for n in ALL]
        self.issued = json.loads(subprocess.check_output([*init, "--json"]))

    def run(self, *arguments: str) -> Json:
        admin = self.issued["admin"]
        target = [f"--{name}-file={admin[f'{name}_file']}" for name in ("ca", "cert", "key")]
        target.append("--servers=" + ",".join(self.client[n] for n in OLD))
        printed = subprocess.check_output([self.program, *arguments, *target, "--json"])
        last: Json = json.loads(printed.splitlines()[-1])
        return last

    def start(self, number: int, *arguments: str) -> None:
        files = self.issued["brokers"][number - 1]
        settings = {
            "node.id": number,
            "node.name": f"broker-{number}",
            "node.cluster": "growth",
            "storage.disk_warn_percent": 5,
            "node.data_dir": str(self.root / f"data-{number}"),
            "listeners.client": self.client[number],
            "listeners.peer": self.peer[number],
            "tls.peer_ca_file": files["ca_file"],
            "tls.client_ca_file": self.issued["client_ca"],
            "tls.cert_file": files["cert_file"],
            "tls.key_file": files["key_file"],
        }
        lines = [f"{key} = {json.dumps(value)}" for key, value in settings.items()]
        lines += [f"[[peers]]\nid = {n}\nname = 'broker-{n}'\naddr = '{self.peer[n]}'" for n in OLD]
        config = self.root / f"{number}.toml"
        config.write_text("\n".join(lines))
        with (self.root / f"{number}.log").open("ab") as log:
            command = [self.program, "serve", "--config", str(config), *arguments]
            self.processes[number] = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self, number: int) -> None:
        process = self.processes.pop(number)
        process.terminate()
        process.wait()

    def wait_until_ok(self) -> None:
        def is_ok() -> bool:
            try:
                return bool(self.run("cluster", "status")["health"] == "ok")
            except subprocess.CalledProcessError:
                return False

        wait_for("a healthy cluster", is_ok, 120)

    def rounds(self) -> list[Json]:
        """The balancer's lines in the history."""
        changes: list[Json] = self.run("cluster", "history", "balancer")["changes"]
        return changes


class Publisher(threading.Thread):
    """Publishes in consecutive runs, and keeps the start, the end and the p99 in ms of each."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.cluster, self.ends = cluster, threading.Event()
        self.runs: list[tuple[float, float, float]] = []
        self.failures = 0

    def run(self) -> None:
        while not self.ends.is_set():
            began = time.monotonic()
            try:
                results = self.cluster.run(*LOAD.split())["results"]
            except subprocess.CalledProcessError:
                self.failures += 1
                continue
            self.failures += results["errors"] + results["lost"]
            self.runs.append((began, time.monotonic(), results["ack_latency_us"]["p99"] / 1000))


def wait_for(what: str, holds: Callable[[], bool], seconds: float) -> None:
    end = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > end:
            sys.exit(f"waited {seconds} s for {what}")
        time.sleep(1)


def prepare(cluster: Cluster, topics: int, settle: int) -> None:
    for number in OLD:
        cluster.start(number, "--init")
    cluster.wait_until_ok()
    cluster.run("cluster", "balance", "set", f"rate={RATE}", f"settle={settle}s")

    def fill(name: str) -> None:
        cluster.run("topic", "create", name)
        cluster.run("pub", name, *FILL)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(fill, (f"topic-{number}" for number in range(topics))))
    cluster.run("topic", "create", "load", "--partitions", str(LOAD_PARTITIONS))


def grow(cluster: Cluster) -> list[tuple[float, Json]]:
    """Adds the brokers, and returns a report of each second until the cluster is balanced."""
    for number in ALL[len(OLD) :]:
        cluster.run("cluster", "add", str(number), "--peer", cluster.peer[number])
        cluster.start(number, "--init")
    reports: list[tuple[float, Json]] = []

    def is_balanced() -> bool:
        report = cluster.run("cluster", "balance")
        reports.append((time.monotonic(), report))
        return report["balanced"] and all(broker["replicas"] for broker in report["brokers"])

    wait_for("the balancer", is_balanced, 300)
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
    lines = [one["detail"] for one in cluster.rounds() if one["do"] == "balance.replicas"]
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
    further = [one["detail"] for one in cluster.rounds() if one not in taken]
    return check(not further, "\n  ".join([f"no step {when}", *further]))


def measure(cluster: Cluster, topics: int, settle: int) -> list[bool]:
    prepare(cluster, topics, settle)
    publisher = Publisher(cluster)
    publisher.start()
    wait_for("the publisher", lambda: bool(publisher.runs), 60)
    reports = grow(cluster)
    results = check_growth(cluster, reports)
    taken = cluster.rounds()
    time.sleep(settle)
    results.append(check_rest(cluster, taken, f"in the next {settle} s"))
    for number in ALL:
        cluster.stop(number)
        cluster.start(number)
        cluster.wait_until_ok()
    time.sleep(settle + 10)
    results.append(check_rest(cluster, taken, f"in a rolling restart and {settle + 10} s after it"))
    publisher.ends.set()
    publisher.join()
    return results + check_latency(publisher, reports)


def main() -> None:
    if len(sys.argv) not in (2, 4):
        sys.exit(__doc__)
    # Stop the brokers in this case too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    topics, settle = map(int, sys.argv[2:] or (200, 60))
    with tempfile.TemporaryDirectory(prefix="quorate-growth-") as root:
        cluster = Cluster(sys.argv[1], Path(root))
        try:
            results = measure(cluster, topics, settle)
        finally:
            for process in cluster.processes.values():
                process.kill()
                process.wait()
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
