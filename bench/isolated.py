"""Runs a command in namespaces that reach no other machine. All its processes end with it.

Usage: python3 bench/isolated.py [--mtu BYTES] COMMAND...
       python3 bench/isolated.py --mtu BYTES --veth QUORATE bench ARGUMENTS...

`quorate bench --against rabbitmq` needs this, because the replicas of a RabbitMQ stream listen on
every address of the machine. With `--mtu 1500` all programs have the packet size of Ethernet.

With `--veth`, the brokers of `--nodes` listen on an address that is not a loopback address. The
load generators reach it from a second network namespace, over a veth pair. That link has the MTU,
and so has the local route between the brokers.

It uses `unshare` of util-linux, and for `--veth` also `nsenter` and `ip`.
"""

import fcntl
import os
import socket
import struct
import subprocess
import sys
from functools import cache

UNSHARE = "unshare --map-root-user --net --uts --pid --fork --kill-child --mount-proc"
INSIDE = "--inside"
SIOCSIFFLAGS = 0x8914
SIOCSIFMTU = 0x8922
IFF_UP = 1
# From the smallest of IPv6 to the default of loopback.
MTUS = range(1_280, 65_537)
VETH_MTU_MAX = 65_535
# `quorate bench` starts RabbitMQ beside no other interface than loopback and this one.
LINK = "quorate-bench"
BROKERS, CLIENTS = "10.9.1.1", "10.9.1.2"


def configure_loopback(request: int, value: int) -> None:
    with socket.socket() as control:
        fcntl.ioctl(control, request, struct.pack("16si20x", b"lo", value))


def set_mtu(mtu: int) -> None:
    """Only for the first process of the namespaces: outside, it would change the machine."""
    if os.getpid() != 1:
        sys.exit("the MTU can be set only within bench/isolated.py")
    configure_loopback(SIOCSIFMTU, mtu)


def run(line: str) -> None:
    try:
        subprocess.run(line.split(), check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"`{line}` failed: {error}")


def network_namespace() -> str:
    """Creates a further namespace, and returns its file. That stays open in this process."""
    holder = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as far:
        if not far.stdout or not far.stdout.readline():
            sys.exit("cannot create a second network namespace")
        descriptor = os.open(f"/proc/{far.pid}/ns/net", os.O_RDONLY)
        os.set_inheritable(descriptor, True)

    file = f"/proc/1/fd/{descriptor}"
    run(f"nsenter --net={file} ip link set lo up")
    return file


@cache
def clients_namespace() -> str:
    """Creates the namespace of the clients, and the veth pair to it."""
    file = network_namespace()
    run(f"ip link add {LINK} type veth peer name {LINK} netns {file}")
    run(f"ip address add {BROKERS}/24 dev {LINK}")
    run(f"nsenter --net={file} ip address add {CLIENTS}/24 dev {LINK}")
    return file


def use_veth(mtu: int) -> list[str]:
    """Gives every route this MTU. Returns the options with which `quorate bench` uses the link."""
    set_mtu(mtu)
    file = clients_namespace()
    for prefix in ("", f"nsenter --net={file}"):
        run(f"{prefix} ip link set {LINK} mtu {min(mtu, VETH_MTU_MAX)} up")
    return ["--address", BROKERS, "--load-namespace", file]


def main() -> None:
    arguments = sys.argv[1:]
    if not arguments or (arguments[0].startswith("-") and arguments[0] not in ("--mtu", INSIDE)):
        sys.exit(__doc__)
    if arguments[0] == INSIDE and os.getpid() == 1:
        configure_loopback(SIOCSIFFLAGS, IFF_UP)
        # Replicas connect to the addresses of the host's name.
        socket.sethostname("localhost")
        command = arguments[1:]
        if command[0] == "--mtu":
            if len(command) < 3 or not command[1].isdecimal() or int(command[1]) not in MTUS:
                sys.exit(f"--mtu needs a number from {MTUS[0]} to {MTUS[-1]}, and then a command")
            mtu, command = int(command[1]), command[2:]
            set_mtu(mtu)
            if command == ["--veth"]:
                sys.exit(__doc__)
            if command[0] == "--veth":
                command = [*command[1:], *use_veth(mtu)]
    else:
        command = [*UNSHARE.split(), sys.executable, __file__, INSIDE, *arguments]
    try:
        os.execvp(command[0], command)
    except OSError as error:
        sys.exit(f"cannot run {command[0]}: {error.strerror}")


if __name__ == "__main__":
    main()
