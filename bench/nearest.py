"""Measures what `client.zone` changes in three zones that are 20 ms apart.

Usage: python3 bench/nearest.py QUORATE

The client is next to all brokers, so its latency shows what a follower adds, and not what the
shorter way saves. The exit status is 1 if less than 95 % of the delivered bytes stay in the zone.
"""

import io
import sys
import tarfile

from runner import Cluster, Runner, temporary_runner

LOAD = "bench e2e --topic data --rate 5000 --warmup 1s --duration 10s"


def delivered_bytes(cluster: Cluster) -> list[int]:
    """Of each broker, in the order of their names."""
    cluster.json("debug bundle --out bundle.tar.gz")
    bundle = cluster.runner.directory / "bundle.tar.gz"
    totals = []
    with tarfile.open(bundle) as files:
        for name in sorted(name for name in files.getnames() if "metrics" in name):
            lines = (files.extractfile(name) or io.BytesIO()).read().splitlines()
            counters = [line for line in lines if line.startswith(b"quorate_deliver_bytes_total")]
            totals.append(sum(int(line.split()[-1]) for line in counters))
    bundle.unlink()
    return totals


def measure(runner: Runner, setting: str) -> float:
    """Returns the share of the delivered bytes that came from zone a, which is the first broker."""
    with runner.cluster("--nodes 3 --zones 3 --rtt 20ms --respawn 0") as cluster:
        cluster.json("topic create data --partitions 12")
        cluster.wait_until_ok()
        latency = cluster.json(f"{LOAD} {setting}")["results"]["e2e_latency_us"]
        delivered = delivered_bytes(cluster)
    share = delivered[0] / sum(delivered)
    p50, p99 = latency["p50"] / 1000, latency["p99"] / 1000
    print(f"{setting or 'no zone'}: {share:.1%} from zone a; p50 {p50:.1f} ms, p99 {p99:.1f} ms")
    return share


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with temporary_runner(sys.argv[1]) as runner:
        measure(runner, "")
        share = measure(runner, "--set client.zone=a")
    sys.exit(0 if share >= 0.95 else 1)


if __name__ == "__main__":
    main()
