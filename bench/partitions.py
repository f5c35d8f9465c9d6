"""Measures what 5,000 idle partitions cost: CPU time, `cluster status`, and the loss of a broker.

Usage: python3 bench/partitions.py QUORATE [BROKERS [PARTITIONS]]

QUORATE is an optimized build, and the machine must be idle. The defaults are 3 and 5000.
"""

import os
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path

from runner import Cluster, temporary_runner, wait_for

PER_TOPIC = 1000
# Longer than a leader waits before it records its commit index, after which a partition is idle.
SETTLE_S = 8
IDLE_S = 5


def cpu_s(pids: list[int]) -> list[float]:
    """The CPU time of the thread that runs each broker's sessions and Raft groups."""
    return [int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9 for pid in pids]


def cost(pids: list[int], action: Callable[[], object]) -> tuple[list[float], float]:
    """The CPU time of each broker during an action, and its duration."""
    before, began = cpu_s(pids), time.monotonic()
    action()
    used = [now - then for now, then in zip(cpu_s(pids), before, strict=True)]
    return used, time.monotonic() - began


def idle_share(pids: list[int]) -> float:
    """The share of a core that the busiest broker uses."""
    time.sleep(SETTLE_S)
    used, took = cost(pids, lambda: time.sleep(IDLE_S))
    return max(used) / took


def measure_failover(cluster: Cluster) -> None:
    def has_other_leaders() -> bool:
        # The killed broker is named as the leader until another one is elected.
        return all(row["leader"] not in (None, 1) for row in cluster.status()["partition_list"])

    before, pids = cluster.status()["partition_list"], cluster.pids()
    began = time.monotonic()
    os.kill(pids.pop(1), signal.SIGKILL)
    wait_for("new leaders", has_other_leaders)
    print(f"kill -9: all partitions lead again after {time.monotonic() - began:.1f} s")
    print(f"idle without that broker: {idle_share(list(pids.values())):.0%} of a core")
    pairs = zip(before, cluster.status()["partition_list"], strict=True)
    others = sum(old["leader"] != 1 and old["term"] != new["term"] for old, new in pairs)
    print(f"partitions of other brokers that elected: {others}")


def measure(cluster: Cluster, partitions: int) -> None:
    began = time.monotonic()
    for first in range(0, partitions, PER_TOPIC):
        count = min(PER_TOPIC, partitions - first)
        cluster.json(f"topic create t{first} --partitions {count}")
    cluster.wait_until_ok()
    print(f"{partitions} partitions created and ok after {time.monotonic() - began:.1f} s")
    pids = list(cluster.pids().values())
    idle = idle_share(pids)
    print(f"idle: {idle:.0%} of a core")
    used, took = cost(pids, cluster.status)
    extra = max(used) - idle * took
    print(f"cluster status: {took:.2f} s, and {extra:.2f} s of a broker's CPU beyond the idle load")
    measure_failover(cluster)


def main() -> None:
    if not 2 <= len(sys.argv) <= 4:
        sys.exit(__doc__)
    brokers, partitions = [*map(int, sys.argv[2:]), *[3, 5000][len(sys.argv) - 2 :]]
    options = f"--nodes {brokers} --respawn 0"
    with temporary_runner(sys.argv[1]) as runner, runner.cluster(options) as cluster:
        measure(cluster, partitions)


if __name__ == "__main__":
    main()
