"""Puts the clients of `quorate bench` behind a link with delay, loss and changing addresses.

Usage: python3 bench/isolated.py --mtu 1500 python3 bench/long_link.py
           --rtt-ms MS [--loss-percent PERCENT] [--move-s SECONDS] QUORATE bench ARGUMENTS...

The link carries IP packets between two TUN devices, so it treats the TCP of other brokers like
Quorate's UDP. It loses packets in both directions. With `--move-s`, the clients get a new address
after that time, again and again, and lose the old one, like a device that changes its network.

The relay is written in Python. It suits latencies at a few thousand packets a second, not rates.
"""

import argparse
import fcntl
import itertools
import os
import random
import select
import struct
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from isolated import network_namespace, run

TUNSETIFF = 0x400454CA
IFF_TUN, IFF_NO_PI = 0x0001, 0x1000
DEVICE = "long-link"
NETWORK = "10.9.2"
BROKERS = f"{NETWORK}.1"
CLIENT_HOSTS = range(2, 255)
PACKET_BYTES_MAX = 65_535
# How soon the relay notices that it should stop.
IDLE_S = 0.1


@dataclass(frozen=True)
class LongLink:
    """The properties of a link. A `move_s` of 0 keeps the address."""

    rtt_ms: float
    loss_percent: float = 0
    move_s: float = 0

    def options(self) -> str:
        """The arguments of this script that give the link."""
        given = {name: value for name, value in vars(self).items() if value}
        return " ".join(f"--{name.replace('_', '-')} {value:g}" for name, value in given.items())


def open_device(files: ExitStack) -> int:
    """Creates the device in this process's namespace. It exists until its file is closed."""
    try:
        descriptor = os.open("/dev/net/tun", os.O_RDWR)
        files.callback(os.close, descriptor)
        request = struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI)
        fcntl.ioctl(descriptor, TUNSETIFF, request)
    except OSError as error:
        sys.exit(f"cannot create a TUN device: {error}; the link needs access to /dev/net/tun")
    return descriptor


def relay(link: LongLink, ends: tuple[int, int], stop: threading.Event) -> None:
    """Delays or drops each packet. All have the same delay, so one queue keeps them in order."""
    other_end = dict([ends, ends[::-1]])
    on_the_way: deque[tuple[float, int, bytes]] = deque()

    while not stop.is_set():
        wait = on_the_way[0][0] - time.monotonic() if on_the_way else IDLE_S
        readable, _, _ = select.select(ends, [], [], max(wait, 0))
        for end in readable:
            packet = os.read(end, PACKET_BYTES_MAX)
            if random.random() * 100 >= link.loss_percent:
                on_the_way.append((time.monotonic() + link.rtt_ms / 2_000, other_end[end], packet))

        while on_the_way and on_the_way[0][0] <= time.monotonic():
            _, end, packet = on_the_way.popleft()
            os.write(end, packet)


def move(link: LongLink, clients: str, stop: threading.Event) -> None:
    for old, new in itertools.pairwise(itertools.cycle(CLIENT_HOSTS)):
        if stop.wait(link.move_s or None):
            return

        # Without any address, the device would lose its route.
        run(f"{clients} ip address add {NETWORK}.{new}/32 dev {DEVICE}")
        run(f"{clients} ip address del {NETWORK}.{old}/32 dev {DEVICE}")


@contextmanager
def connected(link: LongLink) -> Iterator[list[str]]:
    """Runs the link, and gives the options with which `quorate bench` uses it."""
    if os.getpid() != 1:
        sys.exit("the link can be made only within bench/isolated.py")
    namespace = network_namespace()
    clients = f"nsenter --net={namespace}"

    with ExitStack() as files, ThreadPoolExecutor() as threads:
        far = open_device(files)
        run(f"ip link set {DEVICE} netns {namespace}")
        run(f"{clients} ip address add {NETWORK}.{CLIENT_HOSTS[0]}/32 dev {DEVICE}")
        run(f"{clients} ip link set {DEVICE} up")
        run(f"{clients} ip route add default dev {DEVICE}")

        near = open_device(files)
        run(f"ip address add {BROKERS}/24 dev {DEVICE}")
        run(f"ip link set {DEVICE} up")

        stop = threading.Event()
        relaying = threads.submit(relay, link, (near, far), stop)
        moving = threads.submit(move, link, clients, stop)
        try:
            yield ["--address", BROKERS, "--load-namespace", namespace]
        finally:
            stop.set()
            relaying.result()
            moving.result()


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--rtt-ms", type=float, required=True)
    parser.add_argument("--loss-percent", type=float, default=0)
    parser.add_argument("--move-s", type=float, default=0)
    parser.add_argument("command", nargs=argparse.REMAINDER)
    arguments = parser.parse_args()

    link = LongLink(arguments.rtt_ms, arguments.loss_percent, arguments.move_s)
    if not (link.rtt_ms >= 0 and 0 <= link.loss_percent < 100 and link.move_s >= 0):
        parser.error("times must not be negative, and the loss must be from 0 to below 100")
    if not arguments.command:
        parser.error("the command is missing")

    with connected(link) as options:
        status = subprocess.run([*arguments.command, *options], check=False).returncode
    sys.exit(status)


if __name__ == "__main__":
    main()
