"""The network of the pods: a bridge, an address that is never used again, and a name server."""

import ipaddress
import itertools
import socket
import struct
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

NODE = "10.88.0.1"
NODE_IPV6 = "fd88::1"
DOMAIN = "cluster.local"
HEADER_BYTES = 12
TYPE_A, TYPE_AAAA = 1, 28


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def resolv_conf(namespace: str, server: str) -> str:
    search = f"{namespace}.svc.{DOMAIN} svc.{DOMAIN} {DOMAIN}"
    return f"search {search}\nnameserver {server}\noptions ndots:5\n"


def answer(query: bytes, lookup: Callable[[str], str | None]) -> bytes:
    """The response to a query with one question (RFC 1035, section 4)."""
    labels, at = [], HEADER_BYTES
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode())
        at += 1 + length
    address = lookup(".".join(labels).lower())
    record = b""
    kind = int.from_bytes(query[at + 1 : at + 3], "big")
    if address and kind == (TYPE_AAAA if ":" in address else TYPE_A):
        packed = ipaddress.ip_address(address).packed
        record = struct.pack("!HHHIH", 0xC000 | HEADER_BYTES, kind, 1, 5, len(packed)) + packed
    flags = 0x8580 if address else 0x8583  # The second is NXDOMAIN.
    header = query[:2] + struct.pack("!5H", flags, 1, 1 if record else 0, 0, 0)
    return header + query[HEADER_BYTES : at + 5] + record


class Network:
    """Changes the mount and network namespaces of this process, which `run` has made for it."""

    def __init__(self, work: Path, lookup: Callable[[str], str | None], ipv6: bool = False) -> None:
        self.numbers = itertools.count(2)
        self.node, self.prefix = (NODE_IPV6, "/64 nodad") if ipv6 else (NODE, "/24")
        # The addresses of what is not a pod.
        self.names: dict[str, str] = {}
        (work / "resolv.conf").write_text(resolv_conf("applications", self.node))
        subprocess.run(["mount", "--bind", work / "resolv.conf", "/etc/resolv.conf"], check=True)
        Path("/run/netns").mkdir(exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run/netns"], check=True)
        ip("link set lo up")
        # Without an address of its own, a bridge changes it when a pod leaves.
        ip("link add pods address 02:00:00:00:00:01 type bridge")
        ip(f"address add dev pods {self.node}{self.prefix}")
        ip("link set pods up")
        server = socket.socket(socket.AF_INET6 if ipv6 else socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((self.node, 53))

        def address(name: str) -> str | None:
            return self.names.get(name) or lookup(name)

        def serve() -> None:
            while True:
                query, sender = server.recvfrom(512)
                server.sendto(answer(query, address), sender)

        threading.Thread(target=serve, daemon=True).start()

    def attach(self) -> tuple[str, str]:
        """The name of a new network namespace, and its address."""
        number = next(self.numbers)
        name, address = f"pod{number}", f"{self.node[:-1]}{number}"
        ip(f"netns add {name}")
        ip(f"link add {name} type veth peer name eth0 netns {name}")
        ip(f"link set {name} master pods up")
        ip(f"-n {name} address add dev eth0 {address}{self.prefix}")
        ip(f"-n {name} link set lo up")
        ip(f"-n {name} link set eth0 up")
        return name, address

    def detach(self, name: str) -> None:
        ip(f"link delete {name}")
        ip(f"netns delete {name}")
