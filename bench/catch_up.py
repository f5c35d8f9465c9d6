"""Measures how fast a follower catches up over a slow link, and what is sent for it.

Usage: python3 bench/isolated.py python3 bench/catch_up.py QUORATE [MB_PER_SECOND PARTITIONS]

Without the numbers it runs nine combinations, which takes about ten minutes. It needs `ip` and
`tc`. The exit status is 1 if a target is missed.
"""

import json
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from runner import Cluster, Runner, temporary_runner, wait_for

MB = 1_000_000
MTU = 1_500
MESSAGE_BYTES = 10_000
# What the follower misses, by the rate of the link.
MISSED_MB = {1.0: 40, 5.0: 100, 12.5: 200}
FOLLOWER = 3
FOLLOWER_PEER_PORT = 4768
GAIN_MIN = 0.8
SENT_MAX = 1.2


def system(command: str) -> str:
    return subprocess.run(command.split(), check=True, stdout=subprocess.PIPE, text=True).stdout


def limit_link(rate: float) -> None:
    """Everything that is sent to the follower's peer port shares a queue of 50 ms."""
    system("tc qdisc add dev lo root handle 1: htb")
    system("tc class add dev lo parent 1: classid 1:1 htb rate 40gbit burst 1m quantum 65536")
    shape = f"rate {int(8 * rate * MB)}bit burst {int(rate * MB / 100)} latency 50ms"
    system(f"tc qdisc add dev lo parent 1:1 handle 2: tbf {shape}")
    port = f"match ip dport {FOLLOWER_PEER_PORT} 0xffff"
    system(f"tc filter add dev lo parent 1: protocol ip u32 {port} flowid 1:1")


def sent_bytes() -> int:
    """With headers, and with the datagrams that the queue has dropped."""
    queues = json.loads(system("tc -s -j qdisc show dev lo"))
    return sum(queue["bytes"] + MTU * queue["drops"] for queue in queues if queue["kind"] == "tbf")


def fill(cluster: Cluster, megabytes: int, partitions: int) -> None:
    count = megabytes * MB // MESSAGE_BYTES // partitions
    options = "--set producer.compression=none --set producer.batch_bytes_max=64KiB"

    def publish(partition: int) -> None:
        value = "x" * MESSAGE_BYTES
        cluster.json(f"pub large --partition {partition} --count {count} {options} {value}")

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(publish, range(partitions)))


def count_in_sync(cluster: Cluster, replicas: int) -> int:
    listed = cluster.json("topic describe large")["partition_list"]
    return sum(
        one["leader"] in one["in_sync"] and len(one["in_sync"]) == replicas for one in listed
    )


def prepare(cluster: Cluster, partitions: int) -> None:
    """The topic `small` needs the follower for its majority."""
    cluster.wait_until_ok()
    cluster.json(f"topic create large --partitions {partitions}")
    cluster.json("topic create small --replicas 2")
    cluster.json(f"cluster move small 0 1,{FOLLOWER} --yes")

    def is_moved() -> bool:
        (small,) = cluster.json("topic describe small")["partition_list"]
        return bool(small["leader"] == 1 and sorted(small["in_sync"]) == [1, FOLLOWER])

    wait_for("the move", is_moved)
    cluster.wait_until_ok()


def measure(runner: Runner, rate: float, partitions: int) -> bool:
    missed = MISSED_MB[rate]
    with runner.beside("dev --nodes 3 --data dev --respawn 0") as events:
        cluster = Cluster(runner, "dev", events)
        prepare(cluster, partitions)
        follower = cluster.pids()[FOLLOWER]
        os.kill(follower, signal.SIGSTOP)
        try:
            # Longer than the idle timeout, so that no connection still has data for the follower.
            time.sleep(12)
            fill(cluster, missed, partitions)
            limit_link(rate)
        finally:
            os.kill(follower, signal.SIGCONT)
        # The time begins when the brokers have connected again.
        wait_for("the first appends", lambda: sent_bytes() > MB // 10, pause=0.05)
        began, longest = time.monotonic(), 0.0

        def has_caught_up() -> bool:
            nonlocal longest
            longest = max(longest, runner.run("pub small x").seconds)
            return count_in_sync(cluster, 3) == partitions

        wait_for("the follower", has_caught_up, seconds=10 * missed / rate)
        gain = missed / (time.monotonic() - began) / rate
        sent = sent_bytes() / (missed * MB)
        system("tc qdisc del dev lo root")
    runner.remove("dev")
    print(f"| {rate:g} MB/s | {partitions} | {gain:.2f} | {sent:.2f} | {longest:.1f} s |")
    return gain >= GAIN_MIN and sent <= SENT_MAX


def main() -> None:
    if len(sys.argv) not in (2, 4):
        sys.exit(__doc__)
    if [link["ifname"] for link in json.loads(system("ip -j link show up"))] != ["lo"]:
        sys.exit("this changes the loopback interface; run it with bench/isolated.py")
    system(f"ip link set lo mtu {MTU}")
    rows = [(rate, partitions) for rate in MISSED_MB for partitions in (1, 8, 200)]
    if sys.argv[2:]:
        rows = [(float(sys.argv[2]), int(sys.argv[3]))]
    with temporary_runner(sys.argv[1]) as runner:
        results = [measure(runner, *row) for row in rows]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
