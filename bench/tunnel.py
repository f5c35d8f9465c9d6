"""Compares `client.tunnel` with UDP, on loopback and on a link of 40 ms and 50 Mbit/s.

Usage: python3 bench/isolated.py python3 bench/tunnel.py QUORATE [SECONDS [RUNS]]

Needs the Python package, iproute2, util-linux and access to /dev/net/tun. Both paths have an MTU of
1,500. The exit status is 1 unless, on the link, the tunnel has at least 0.7 of the direct rate, and
a small message beside a saturating producer of the same client takes at most three times as long.
"""

import asyncio
import fcntl
import multiprocessing
import os
import select
import statistics
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import quorate

from runner import Cluster, Runner, temporary_runner, wait_for

BROKERS, CLIENT = "10.9.0.1", "10.9.0.2"
DELAY_S = 0.020
BYTES_PER_SECOND = 50e6 / 8
# The buffer of the link's router holds one round trip.
BUFFER_S = 2 * DELAY_S
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
WAYS = {
    "direct": {},
    "tunnel": {"client.tunnel": f"{BROKERS}:4750", "client.transport": "tcp"},
}


def shell(line: str) -> None:
    subprocess.run(line.split(), check=True)


def open_device(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    return device


def carry(source: int, target: int) -> None:
    """One direction of the link. It delays TCP like UDP, which `--client-rtt` does not."""
    packets: deque[tuple[float, bytes]] = deque()
    busy_until = 0.0
    while True:
        wait = max(0.0, packets[0][0] - time.monotonic()) if packets else None
        if select.select([source], [], [], wait)[0]:
            packet, now = os.read(source, 2048), time.monotonic()
            if busy_until - now <= BUFFER_S:
                busy_until = max(busy_until, now) + len(packet) / BYTES_PER_SECOND
                packets.append((busy_until + DELAY_S, packet))
        while packets and packets[0][0] <= time.monotonic():
            os.write(target, packets.popleft()[1])


@contextmanager
def long_link() -> Iterator[str]:
    """Yields the command prefix that runs a program at the far end."""
    holder = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as far:
        if far.stdout:
            far.stdout.readline()
        enter = f"nsenter --net --target {far.pid}"
        devices = open_device("near"), open_device("far")
        shell(f"ip link set far netns {far.pid}")
        for prefix, name, address in (("", "near", BROKERS), (enter, "far", CLIENT)):
            shell(f"{prefix} ip address add {address}/24 dev {name}")
            shell(f"{prefix} ip link set {name} mtu 1500 up")
        fork = multiprocessing.get_context("fork")
        directions = [fork.Process(target=carry, args=ends) for ends in (devices, devices[::-1])]
        for direction in directions:
            direction.start()
        try:
            yield enter
        finally:
            for direction in directions:
                direction.terminate()


def states(cluster: Cluster) -> list[str]:
    return [broker["state"] for broker in cluster.status()["brokers"]]


@contextmanager
def three_brokers(runner: Runner) -> Iterator[Cluster]:
    with ExitStack() as running:
        for number in range(3):
            setup = "cluster create bench --dir"
            if number > 0:
                setup = f"join {runner.json('cert token --role broker')['token']} --out"
            made = runner.json(
                f"{setup} b{number} --advertise {BROKERS} --port {4747 + 10 * number}"
            )
            serve = f"serve --config {made['config']} --init --set logging.level=error"
            running.enter_context(runner.beside(serve))
        cluster = Cluster(runner, runner.json("ctx list")["current"], [])
        wait_for("three brokers", lambda: states(cluster) == ["up"] * 3)
        yield cluster


def options(way: str) -> str:
    return " ".join(f"--set {key}={value}" for key, value in WAYS[way].items())


def reading_rate(runner: Runner, way: str) -> float:
    """MB/s of a new subscriber that reads 20 MB, with the time to connect."""
    return 20 / runner.run(f"sub stored --from earliest --count 200 {options(way)}").seconds


def rate(runner: Runner, way: str, seconds: int) -> float:
    """MB/s of one producer with messages of 1 KiB."""
    load = (
        f"bench pub --replicas 3 --in-flight 4096 --warmup 2s --duration {seconds}s {options(way)}"
    )
    return float(runner.json(load)["results"]["mb_per_s"])


async def small_beside_large(way: str, seconds: float) -> float:
    """The median milliseconds of a small message. Both producers share one connection."""
    async with quorate.Client(settings=WAYS[way]) as client:
        async with client.producer("shared") as large, client.producer("shared") as small:

            async def saturate() -> None:
                while True:
                    await large.send(bytes(128 << 10))

            load = [asyncio.ensure_future(saturate()) for _ in range(32)]
            await asyncio.sleep(2)
            times, end = [], time.monotonic() + seconds
            while (began := time.monotonic()) < end:
                await small.send(b"small")
                times.append(time.monotonic() - began)
            for task in load:
                task.cancel()
                with suppress(asyncio.CancelledError):
                    await task
    return 1000 * statistics.median(times)


def latency(runner: Runner, enter: str, way: str, seconds: int) -> float:
    line = [*enter.split(), sys.executable, __file__, "--latency", way, str(seconds)]
    environment = {k: v for k, v in os.environ.items() if not k.startswith("QUORATE_")}
    environment["XDG_CONFIG_HOME"] = str(runner.directory / "home")
    return float(subprocess.check_output(line, env=environment))


def compare(what: str, runs: int, measure: Callable[[str], float]) -> float:
    """Measures both ways by turns. Prints the medians, and returns the median ratio."""
    pairs = [(measure("direct"), measure("tunnel")) for _ in range(runs)]
    direct, tunnel = (statistics.median(values) for values in zip(*pairs, strict=True))
    ratios = [through / without for without, through in pairs]
    ratio = statistics.median(ratios)
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    print(f"{what}: direct {direct:.1f}, tunnel {tunnel:.1f}, ratio {ratio:.2f} ({spread})")
    return ratio


def far_runner(runner: Runner, enter: str) -> Runner:
    script = Path(runner.directory, "far")
    script.write_text(f'#!/bin/sh\nexec {enter} "{runner.program}" "$@"\n')
    script.chmod(0o700)
    return Runner(str(script), runner.directory, runner.echo)


def main() -> None:
    if sys.argv[1:2] == ["--latency"]:
        print(asyncio.run(small_beside_large(sys.argv[2], float(sys.argv[3]))))
        return
    # Only in the namespaces of isolated.py may this change the network.
    if not 2 <= len(sys.argv) <= 4 or os.getpid() != 1:
        sys.exit(__doc__)
    seconds = int(sys.argv[2]) if len(sys.argv) > 2 else 4
    runs = int(sys.argv[3]) if len(sys.argv) > 3 else 3
    shell("ip link set lo mtu 1500")
    with temporary_runner(sys.argv[1]) as runner, long_link() as enter:
        with three_brokers(runner) as cluster:
            far = far_runner(runner, enter)
            compare("loopback, publishing, MB/s", runs, lambda way: rate(runner, way, seconds))
            share = compare("40 ms, publishing, MB/s", runs, lambda way: rate(far, way, seconds))
            cluster.json("topic create stored --partitions 1 --replicas 3")
            runner.run(f"pub stored {'x' * 100_000} --count 200")
            compare("40 ms, reading, MB/s", runs, lambda way: reading_rate(far, way))
            cluster.json("topic create shared --partitions 1 --replicas 3")
            what = "40 ms, ms of a small message beside a saturating producer"
            delay = compare(what, runs, lambda way: latency(runner, enter, way, seconds))
    sys.exit(0 if share >= 0.7 and delay <= 3 else 1)


if __name__ == "__main__":
    main()
