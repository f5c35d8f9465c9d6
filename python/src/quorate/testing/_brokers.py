"""The brokers of a test cluster: certificates, configuration, processes."""

from __future__ import annotations

import errno
import json
import os
import random
import re
import select
import shutil
import socket
import subprocess
import sys
import sysconfig
import threading
import time
import weakref
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Callable, TypedDict, Union

from quorate._options import Value, as_text

# A broker is ready after less than a second, but machines that run tests may be busy.
_READY_SECONDS = 60.0
_LOG_LINES = 12
# Below the range from which Linux chooses ports. So no other program is given the port of a killed
# broker, and the broker gets it back.
_PORTS = range(20_000, 32_000)
# The variables that brokers get. Others may be settings: `PORT` starts an HTTP gateway.
_INHERITED = ("HOME", "LD_LIBRARY_PATH", "PATH", "TMPDIR")
# Variables that name a cluster or an option. Those with two underscores are settings.
_OPTION = re.compile(r"QUORATE_(\w+__\w+|(DEV_)?CONTEXT|GATEWAY_\w+)")

# `asked`, `starting`, `ready`, or the exit status of the process.
State = Union[str, int]


class Connection(TypedDict):
    """The arguments with which `quorate.Client` connects to one cluster."""

    servers: str
    ca_file: str
    cert_file: str
    key_file: str


def program() -> str:
    """The `quorate` program."""
    named = os.environ.get("QUORATE_BIN")
    found = shutil.which(named or "quorate")
    if found is None and not named:
        # pip has installed it in an environment that is not activated.
        found = shutil.which("quorate", path=sysconfig.get_path("scripts"))
    if found is None:
        missing = f"QUORATE_BIN names {named}, which" if named else "the program quorate"
        raise FileNotFoundError(
            f"{missing} is not an executable file{'' if named else ' on the PATH'}; build it with "
            "`cargo build --release -p quorate-cli`, and name target/release/quorate in QUORATE_BIN"
        )
    return os.path.abspath(found)


class Brokers:
    """Running brokers. Every method may be called from any thread."""

    def __init__(self, count: int, settings: Mapping[str, Value]) -> None:
        self.ids = range(1, count + 1)
        self._program = program()
        self._settings = [f"{key}={as_text(value)}" for key, value in settings.items()]
        self._states: dict[int, State] = {}
        self._lock = threading.Lock()
        self._output = b""
        # In a session of its own, which Ctrl-C in the terminal of the tests does not reach.
        self._supervisor = subprocess.Popen(
            [sys.executable, "-I", "-S", str(Path(__file__).with_name("_supervisor.py"))],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            env=_inherited(),
            start_new_session=True,
        )
        _open.add(self)
        try:
            self.directory = Path(json.loads(self._read_lines(_deadline())[0]))
            ports = iter(_free_ports(2 * count))
            self._ports = [*zip(ports, ports)]
            self._make_certificates()
            for id in self.ids:
                self._configure(id)
            self.start(self.ids)
        except BaseException:
            self.close()
            raise

    def start(self, ids: Sequence[int]) -> None:
        """Starts brokers and waits until they are ready. Kills those that run."""
        for id in self._known(ids):
            command = [self._program, "serve", "--json", "--config", str(self._file(id, "toml"))]
            if not self._file(id, "data").exists():
                command.append("--init")
            for setting in self._settings:
                command += ["--set", setting]
            self._states[id] = "asked"
            self._command(id, command)
        self._wait(ids, lambda state: state not in ("asked", "starting"))
        for id in ids:
            if self._states[id] != "ready":
                raise RuntimeError(f"broker-{id} did not start: {self._failure(id)}")

    def kill(self, ids: Sequence[int]) -> None:
        """Kills brokers with SIGKILL, and waits until they have exited."""
        for id in self._known(ids):
            self._command(id, None)
        self._wait(ids, lambda state: isinstance(state, int))

    def close(self) -> None:
        """Kills all brokers and removes the directory. Closing again does nothing."""
        self.close_input()
        self._supervisor.wait()
        assert self._supervisor.stdout is not None
        with self._lock:
            self._supervisor.stdout.close()

    def close_input(self) -> None:
        """Closes the pipe that keeps the cluster running."""
        assert self._supervisor.stdin is not None
        self._supervisor.stdin.close()

    def log(self, id: int) -> str:
        """What a broker has logged."""
        self._known([id])
        return self._file(id, "log").read_text(errors="replace")

    @property
    def connection(self) -> Connection:
        """How clients connect, as an administrator."""
        admin = self.directory / "certificates/admins/admin"
        return {
            "servers": ",".join(f"127.0.0.1:{client}" for client, _ in self._ports),
            "ca_file": str(admin / "ca.pem"),
            "cert_file": str(admin / "cert.pem"),
            "key_file": str(admin / "key.pem"),
        }

    @property
    def environment(self) -> dict[str, str]:
        """The variables of this process, with those that name the cluster."""
        named = {
            f"QUORATE_CLIENT__{key.upper()}": str(text) for key, text in self.connection.items()
        }
        # Contexts of the user have options, too.
        others = {name: text for name, text in os.environ.items() if not _OPTION.fullmatch(name)}
        return {**others, **named, "XDG_CONFIG_HOME": str(self.directory / "config")}

    def _known(self, ids: Sequence[int]) -> Sequence[int]:
        for id in ids:
            if id not in self.ids:
                raise ValueError(f"there is no broker {id}; the ids are {[*self.ids]}")
        return ids

    def _file(self, id: int, kind: str) -> Path:
        return self.directory / f"broker-{id}.{kind}"

    def _make_certificates(self) -> None:
        command = [self._program, "cert", "init", "--cluster", "test"]
        command += ["--out", str(self.directory / "certificates")]
        for id in self.ids:
            command += ["--broker", f"broker-{id}=127.0.0.1"]
        made = subprocess.run(command, capture_output=True, text=True, env=_inherited())
        if made.returncode != 0:
            raise RuntimeError(f"{self._program} made no certificates: {made.stderr.strip()}")

    def _configure(self, id: int) -> None:
        identity = self.directory / f"certificates/brokers/broker-{id}"
        client, peer = self._ports[id - 1]
        sections: dict[str, dict[str, object]] = {
            "[node]": {
                "id": id,
                "name": f"broker-{id}",
                "cluster": "test",
                "data_dir": str(self._file(id, "data")),
                "initial_access": "open",
            },
            "[listeners]": {"client": f"127.0.0.1:{client}", "peer": f"127.0.0.1:{peer}"},
            "[tls]": {
                "peer_ca_file": str(identity / "ca.pem"),
                "client_ca_file": str(identity / "client-ca.pem"),
                "cert_file": str(identity / "cert.pem"),
                "key_file": str(identity / "key.pem"),
            },
            # As with `quorate dev`, a producer creates its topic.
            "[limits]": {"auto_create_partitions": 1},
            "[logging]": {"format": "text"},
        }
        lines = []
        for section, values in sections.items():
            lines += [section, *(f"{key} = {_toml(value)}" for key, value in values.items())]
        for other, (_, port) in zip(self.ids, self._ports):
            lines += ["[[peers]]", f"id = {other}", f'name = "broker-{other}"']
            lines += [f'addr = "127.0.0.1:{port}"']
        self._file(id, "toml").write_text("\n".join(lines), encoding="utf-8")

    def _command(self, id: int, command: list[str] | None) -> None:
        assert self._supervisor.stdin is not None
        # One write, so that those of several threads do not mix.
        self._supervisor.stdin.write(json.dumps([id, command]).encode() + b"\n")

    def _wait(self, ids: Sequence[int], reached: Callable[[State], bool]) -> None:
        """Waits until the state of all these brokers is one for which `reached` returns True."""
        deadline = _deadline()
        with self._lock:
            while not all(reached(self._states[id]) for id in ids):
                for line in self._read_lines(deadline):
                    self._note(json.loads(line))

    def _note(self, event: dict[str, Any]) -> None:
        id, name = event["id"], event["event"]
        # Events before `starting` are about the previous process.
        if name == "starting" or self._states[id] != "asked":
            self._states[id] = event["status"] if name == "exit" else name

    def _read_lines(self, deadline: float) -> list[bytes]:
        """Waits for complete lines of the supervisor."""
        assert self._supervisor.stdout is not None
        readable = select.poll()
        readable.register(self._supervisor.stdout, select.POLLIN)
        while b"\n" not in self._output:
            left = deadline - time.monotonic()
            if left <= 0 or not readable.poll(left * 1000):
                states = ", ".join(f"broker-{id}: {state}" for id, state in self._states.items())
                raise TimeoutError(
                    f"the test cluster did not answer within {_READY_SECONDS:.0f} s ({states}); "
                    "a broker becomes ready only together with a majority of the others"
                )
            chunk = self._supervisor.stdout.read(1 << 16)
            if not chunk:
                raise RuntimeError("the test cluster has ended")
            self._output += chunk
        complete, _, self._output = self._output.rpartition(b"\n")
        return complete.split(b"\n")

    def _failure(self, id: int) -> str:
        """Why a broker has exited."""
        lines = self.log(id).splitlines()
        try:
            error = json.loads(lines[-1])["error"]
            return f"{error['message']} (help: {error.get('help') or 'see the message'})"
        except (IndexError, KeyError, TypeError, ValueError):
            tail = "\n  ".join(lines[-_LOG_LINES:])
            return f"status {self._states[id]}; its log ends with\n  {tail}"


class BaseCluster:
    """The base class of the asyncio cluster and the blocking one."""

    def __init__(self, brokers: int, settings: Mapping[str, Value] | None) -> None:
        if brokers < 1:
            raise ValueError(f"a cluster of {brokers} brokers; it needs at least 1")
        self._count = brokers
        self._settings = settings or {}
        self._brokers: Brokers | None = None

    def _start(self) -> Brokers:
        return Brokers(self._count, self._settings)

    def _running(self) -> Brokers:
        if self._brokers is None:
            raise RuntimeError("the cluster is not running; use it in the block of its `with`")
        return self._brokers

    @property
    def connection(self) -> Connection:
        """The arguments for a client of your own: `quorate.Client(**cluster.connection)`."""
        return self._running().connection

    @property
    def environment(self) -> dict[str, str]:
        """The environment for other programs: `subprocess.run(.., env=cluster.environment)`.

        It has the variables of this process. Clients in any language, and the `quorate` command,
        find this cluster and no other one.
        """
        return self._running().environment

    def log(self, id: int) -> str:
        """What a broker has logged."""
        return self._running().log(id)


# A forked child keeps no cluster running.
_open: weakref.WeakSet[Brokers] = weakref.WeakSet()


def _close_in_child() -> None:
    for brokers in _open:
        brokers.close_input()


os.register_at_fork(after_in_child=_close_in_child)


def _deadline() -> float:
    return time.monotonic() + _READY_SECONDS


def _inherited() -> dict[str, str]:
    return {name: os.environ[name] for name in _INHERITED if name in os.environ}


def _toml(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


def _free_ports(count: int) -> list[int]:
    """Ports for UDP that no program uses."""
    found: list[int] = []
    # Tests may set the seed of `random`.
    ports = iter(random.SystemRandom().sample(_PORTS, len(_PORTS)))
    with ExitStack() as sockets:
        while len(found) < count:
            port = next(ports)
            udp = sockets.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
            try:
                udp.bind(("127.0.0.1", port))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                found.append(port)
    return found
