"""Broker processes that can be killed, frozen and given wrong clocks, each by itself."""

import hashlib
import itertools
import os
import signal
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from runner.process import DEADLINE_S, Failure, Process
from search.certificates import CLUSTER, Certificates
from search.program import Program
from search.stage import Refusal
from search.strangers import DEVICES, EXPIRED

# Below the ports of the kernel, of `quorate dev` and of the Rust tests.
FIRST_PORT, BLOCKS, BLOCK_PORTS = 7000, 300, 9
ADMINISTRATOR = "administrator"
_blocks = itertools.count(os.getpid())


@contextmanager
def _reserved_ports() -> Iterator[int]:
    """The first of a block that no other search takes, in whichever process it runs."""
    for block in itertools.islice(_blocks, BLOCKS):
        first = FIRST_PORT + block % BLOCKS * BLOCK_PORTS
        with socket.socket(socket.AF_UNIX) as lock:
            try:
                lock.bind(f"\0quorate-search-ports-{first}")
            except OSError:
                continue
            if _bound_ports().isdisjoint(range(first, first + BLOCK_PORTS)):
                yield first
                return
    raise Failure("no block of ports is free")


def _bound_ports() -> set[int]:
    """Binding them for a test would race with the programs that other threads start."""
    tables = [Path("/proc/net", name) for name in ("udp", "udp6", "tcp", "tcp6")]
    lines = [line for table in tables if table.exists() for line in table.read_text().split("\n")]
    addresses = [line.split()[1] for line in lines if line.count(":") > 2]
    return {int(address.rpartition(":")[2], 16) for address in addresses}


def token_of(name: str) -> str:
    return f"token-of-the-search-for-{name}"


def _tokens() -> str:
    principals = {name: f"client/{name}" for name in DEVICES}
    principals[EXPIRED] = f"client/{EXPIRED} {round(time.time()) - 120}"
    principals[ADMINISTRATOR] = "admin/admin"
    digests = {name: hashlib.sha256(token_of(name).encode()).hexdigest() for name in principals}
    return "".join(f"{digests[name]} {principal}\n" for name, principal in principals.items())


class Brokers:
    def __init__(
        self,
        program: Program,
        quorate: Path,
        certificates: Certificates,
        directory: Path,
        environments: list[dict[str, str]],
    ) -> None:
        """Starts a broker with each environment."""
        self._quorate = quorate
        self._directory = directory
        self._environments = environments
        self._processes: dict[int, Process] = {}
        self._thaw: threading.Timer | None = None
        self._resources = ExitStack()
        self._first_port = self._resources.enter_context(_reserved_ports())

        directory.mkdir()
        (directory / "tokens").touch(0o600)
        (directory / "tokens").write_text(_tokens())
        for broker in self.all():
            tls = certificates.configuration(program.chosen("identity"), broker + 1)
            access = "open" if program.has("open") else "closed"
            (directory / f"{broker}.toml").write_text(self._configuration(broker, access) + tls)

    def all(self) -> range:
        return range(len(self._environments))

    def running(self) -> list[int]:
        return sorted(self._processes)

    def address(self, broker: int, of: str) -> str:
        port = self._first_port + 3 * broker + ["client", "peer", "gateway"].index(of)
        return f"127.0.0.1:{port}"

    def _configuration(self, broker: int, access: str) -> str:
        own = self._directory / str(broker)
        (own / "state").mkdir(parents=True)
        text = f'[node]\nid = {broker + 1}\ncluster = "{CLUSTER}"\ninitial_access = "{access}"\n'
        text += f'data_dir = "{own}/data"\nstate_dir = "{own}/state"\n[listeners]\n'
        text += "".join(f'{of} = "{self.address(broker, of)}"\n' for of in ("client", "peer"))
        text += f'[gateway]\nlisten = "{self.address(broker, "gateway")}"\n'
        text += f'tokens_file = "{self._directory}/tokens"\n'
        for peer in self.all():
            address = self.address(peer, "peer")
            text += f'[[peers]]\nid = {peer + 1}\nname = "broker-{peer + 1}"\naddr = "{address}"\n'
        return text

    def start(self, brokers: range | list[int], *arguments: str) -> None:
        """Returns when they serve."""
        self.await_thaw()
        for broker in brokers:
            command = [self._quorate, "serve", "--json", "--parent", os.getpid(), *arguments]
            command += ["--config", self._directory / f"{broker}.toml"]
            self._processes[broker] = Process(command, self._environments[broker])

        for broker in brokers:
            try:
                is_ready = self._processes[broker].line(2 * DEADLINE_S) is not None
            except Failure:
                is_ready = False
            if not is_ready:
                errors = self._processes[broker].errors()
                raise Refusal("-", f"broker {broker} does not start: {errors}")

    def kill(self, broker: int) -> None:
        self.await_thaw()
        self._processes.pop(broker).kill()

    def freeze(self, seconds: float) -> None:
        self.await_thaw()
        self._signal(signal.SIGSTOP)
        self._thaw = threading.Timer(seconds, self._signal, [signal.SIGCONT])
        self._thaw.start()

    def await_thaw(self) -> None:
        if self._thaw:
            self._thaw.join()

    def _signal(self, number: int) -> None:
        for process in self._processes.values():
            process.send_signal(number)

    def check(self) -> None:
        for broker, process in self._processes.items():
            if process.status() is not None:
                raise Refusal("-", f"broker {broker} has ended: {process.errors()}")

    def close(self) -> None:
        if self._thaw:
            self._thaw.cancel()
        for broker in self.running():
            self.kill(broker)
        self._resources.close()
