"""Runs a command in namespaces with only a loopback interface. All its processes end with it.

Usage: python3 bench/isolated.py [--mtu BYTES] COMMAND...

`quorate bench --against rabbitmq` needs this, because the replicas of a RabbitMQ stream listen on
every address of the machine. With `--mtu 1500` all programs have the packet size of Ethernet. It
uses `unshare` of util-linux.
"""

import fcntl
import os
import socket
import struct
import sys

UNSHARE = "unshare --map-root-user --net --uts --pid --fork --kill-child --mount-proc"
INSIDE = "--inside"
SIOCSIFFLAGS = 0x8914
SIOCSIFMTU = 0x8922
IFF_UP = 1
# From the smallest of IPv6 to the default of loopback.
MTUS = range(1_280, 65_537)


def configure_loopback(request: int, value: int) -> None:
    with socket.socket() as control:
        fcntl.ioctl(control, request, struct.pack("16si20x", b"lo", value))


def set_mtu(mtu: int) -> None:
    """Only for the first process of the namespaces: outside, it would change the machine."""
    if os.getpid() != 1:
        sys.exit("the MTU can be set only within bench/isolated.py")
    configure_loopback(SIOCSIFMTU, mtu)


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
            set_mtu(int(command[1]))
            command = command[2:]
    else:
        command = [*UNSHARE.split(), sys.executable, __file__, INSIDE, *arguments]
    try:
        os.execvp(command[0], command)
    except OSError as error:
        sys.exit(f"cannot run {command[0]}: {error.strerror}")


if __name__ == "__main__":
    main()
