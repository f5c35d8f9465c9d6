"""The configuration of brokers on loopback, which keep their ports when they restart."""

import errno
import random
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from last_release.checks import Failure

HOST = "127.0.0.1"
# Above the default ports of Quorate and of common servers.
PORT_MIN = 10_000


@dataclass(frozen=True)
class Addresses:
    client: str
    peer: str
    gateway: str


def _free_addresses() -> Iterator[str]:
    """Avoids the kernel's own range, where a client could get the port of a stopped broker."""
    low, high = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    ports = [*range(PORT_MIN, low), *range(high + 1, 1 << 16)]
    random.shuffle(ports)

    for port in ports:
        try:
            with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
                tcp.bind((HOST, port))
                udp.bind((HOST, port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
        else:
            yield f"{HOST}:{port}"
    raise Failure("no port outside net.ipv4.ip_local_port_range is free; narrow that range")


def write_configurations(directory: Path, brokers: range) -> dict[int, Addresses]:
    free = _free_addresses()
    addresses = {broker: Addresses(next(free), next(free), next(free)) for broker in brokers}
    peers = ", ".join(
        f'{{ id = {broker}, name = "broker-{broker}", addr = "{own.peer}" }}'
        for broker, own in addresses.items()
    )

    for broker, own in addresses.items():
        home = directory / f"broker-{broker}"
        certificates = directory / "certs/brokers" / home.name
        home.mkdir()
        (home / "quorate.toml").write_text(f"""
            peers = [{peers}]
            [node]
            id = {broker}
            name = "{home.name}"
            cluster = "test"
            data_dir = "{home}/data"
            initial_access = "open"
            [listeners]
            client = "{own.client}"
            peer = "{own.peer}"
            [gateway]
            listen = "{own.gateway}"
            [tls]
            peer_ca_file = "{certificates}/ca.pem"
            client_ca_file = "{certificates}/client-ca.pem"
            cert_file = "{certificates}/cert.pem"
            key_file = "{certificates}/key.pem"
            # With these, little data makes sealed segments, checkpoints and tables of ids.
            [storage]
            segment_bytes = "1MiB"
            dedup_table_ids = 16
        """)
    return addresses
