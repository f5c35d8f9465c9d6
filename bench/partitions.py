"""Measures what 5,000 idle partitions cost: CPU time, `cluster status`, and the loss of a broker.

Usage: python3 bench/partitions.py QUORATE [BROKERS [PARTITIONS]]

QUORATE is an optimized build, and the machine must be idle. The defaults are 3 and 5000.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from results import Json

PER_TOPIC = 1000
WAIT_S_MAX = 90
# Longer than a leader waits before it records its commit index, after which a partition is idle.
SETTLE_S = 8
IDLE_S = 5


class Cluster:
    """A development cluster that is stopped at the end of a `with` block."""

    def __init__(self, program: str, options: str, home: str) -> None:
        self.program = program
        self.env = {key: value for key, value in os.environ.items() if "QUORATE_" not in key}
        self.env |= {f"XDG_{kind}_HOME": home for kind in ("CONFIG", "DATA", "STATE")}
        command = f"dev --json --base-port 0 --respawn 0 {options}".split()
        self.dev = subprocess.Popen([program, *command], env=self.env, stdout=subprocess.PIPE)
        ready = json.loads(self.dev.stdout.readline() if self.dev.stdout else "")
        self.pids: dict[int, int] = {broker["id"]: broker["pid"] for broker in ready["brokers"]}

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.dev.terminate()
        self.dev.communicate()

    def run(self, line: str) -> subprocess.CompletedProcess[bytes]:
        command = [self.program, *line.split(), "--json"]
        return subprocess.run(command, env=self.env, stdout=subprocess.PIPE, check=False)

    def status(self) -> Json:
        """The command fails while the cluster is unhealthy, and prints nothing on a timeout."""
        deadline = time.monotonic() + WAIT_S_MAX
        while not (printed := self.run("cluster status").stdout):
            if time.monotonic() > deadline:
                sys.exit(f"no status within {WAIT_S_MAX} s")
        status: Json = json.loads(printed)
        return status

    def wait(self, holds: Callable[[Json], bool]) -> Json:
        deadline = time.monotonic() + WAIT_S_MAX
        while not holds(status := self.status()):
            if time.monotonic() > deadline:
                sys.exit(f"not reached within {WAIT_S_MAX} s: {status['partitions']}")
            time.sleep(0.25)
        return status

    def cpu_s(self) -> list[float]:
        """The CPU time of the thread that runs each broker's sessions and Raft groups."""
        files = [Path(f"/proc/{pid}/schedstat") for pid in self.pids.values()]
        return [int(file.read_text().split()[0]) / 1e9 for file in files]

    def cost(self, action: Callable[[], object]) -> tuple[list[float], float]:
        """The CPU time of each broker during an action, and its duration."""
        before, began = self.cpu_s(), time.monotonic()
        action()
        used = [now - then for now, then in zip(self.cpu_s(), before, strict=True)]
        return used, time.monotonic() - began

    def idle_share(self) -> float:
        """The share of a core that the busiest broker uses."""
        time.sleep(SETTLE_S)
        used, took = self.cost(lambda: time.sleep(IDLE_S))
        return max(used) / took


def measure_failover(cluster: Cluster) -> None:
    before = cluster.status()["partition_list"]
    began = time.monotonic()
    os.kill(cluster.pids.pop(1), signal.SIGKILL)
    # The killed broker is named as the leader until another one is elected.
    cluster.wait(lambda now: all(one["leader"] not in (None, 1) for one in now["partition_list"]))
    print(f"kill -9: all partitions lead again after {time.monotonic() - began:.1f} s")
    print(f"idle without that broker: {cluster.idle_share():.0%} of a core")
    pairs = zip(before, cluster.status()["partition_list"], strict=True)
    others = sum(old["leader"] != 1 and old["term"] != new["term"] for old, new in pairs)
    print(f"partitions of other brokers that elected: {others}")


def measure(cluster: Cluster, partitions: int) -> None:
    began = time.monotonic()
    for first in range(0, partitions, PER_TOPIC):
        count = min(PER_TOPIC, partitions - first)
        cluster.run(f"topic create t{first} --partitions {count}").check_returncode()
    cluster.wait(lambda now: now["health"] == "ok")
    print(f"{partitions} partitions created and ok after {time.monotonic() - began:.1f} s")
    idle = cluster.idle_share()
    print(f"idle: {idle:.0%} of a core")
    used, took = cluster.cost(cluster.status)
    extra = max(used) - idle * took
    print(f"cluster status: {took:.2f} s, and {extra:.2f} s of a broker's CPU beyond the idle load")
    measure_failover(cluster)


def main() -> None:
    if not 2 <= len(sys.argv) <= 4:
        sys.exit(__doc__)
    brokers, partitions = [*map(int, sys.argv[2:]), *[3, 5000][len(sys.argv) - 2 :]]
    options = f"--nodes {brokers}"
    with tempfile.TemporaryDirectory() as home, Cluster(sys.argv[1], options, home) as cluster:
        measure(cluster, partitions)


if __name__ == "__main__":
    main()
