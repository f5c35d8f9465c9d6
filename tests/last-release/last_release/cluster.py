"""Brokers whose installed program can be exchanged, and commands and requests to them."""

import http.client
import json
import shutil
import signal
import ssl
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from last_release.broker_files import HOST, write_configurations
from last_release.checks import DEADLINE_S, Failure, expect, expect_equal, wait_for
from last_release.processes import environment, started
from last_release.versions import Version

# With this status a broker asks its supervisor to start it again.
RESTART_STATUS = 75
LOG_TAIL_CHARACTERS = 1500


class Cluster:
    """A new cluster. Its processes end when `stack` is closed."""

    def __init__(self, stack: ExitStack, directory: Path, version: Version, size: int) -> None:
        self.directory = directory
        self.brokers = range(1, size + 1)
        self._stack = stack
        self._running: dict[int, subprocess.Popen[str]] = {}
        self.variables: dict[str, object] = {"XDG_CONFIG_HOME": directory / "config"}

        directory.mkdir()
        names = [f"--broker=broker-{broker}={HOST}" for broker in self.brokers]
        self.run(version, "cert init --cluster test --out", directory / "certs", *names)
        self._addresses = write_configurations(directory, self.brokers)

        admin = directory / "certs/admins/admin"
        addresses = self._addresses.values()
        self._tls = ssl.create_default_context(cafile=admin / "ca.pem")
        self.variables |= {
            "QUORATE_CLIENT__SERVERS": ",".join(own.client for own in addresses),
            "QUORATE_CLIENT__CA_FILE": admin / "ca.pem",
            "QUORATE_CLIENT__CERT_FILE": admin / "cert.pem",
            "QUORATE_CLIENT__KEY_FILE": admin / "key.pem",
            "QUORATE_CLIENT__CONNECT_TIMEOUT_MS": 30_000,
            "QUORATE_CLIENT__REQUEST_TIMEOUT_MS": 30_000,
            "QUORATE_GATEWAY_URL": ",".join(f"https://{own.gateway}" for own in addresses),
        }

        self.start(version, "--init")
        # The cluster stores this token, so each request also checks that it still has it.
        self._token = self.query(version, "gateway token admin/admin")["token"]

    def home(self, broker: int) -> Path:
        return self.directory / f"broker-{broker}"

    def start(self, version: Version, *options: str) -> None:
        for broker in self.brokers:
            self._install(broker, version)
            self._serve(broker, *options)

        self._wait_until_ready()

    def stop(self, how: signal.Signals) -> None:
        self.expect_intact()
        for child in self._running.values():
            child.send_signal(how)

        expected = 0 if how == signal.SIGTERM else -how
        for broker, child in self._running.items():
            expect_equal(f"the exit status of broker {broker}", child.wait(DEADLINE_S), expected)

    def restart(self, version: Version, only: int | None = None) -> None:
        """Installs a version and runs `cluster restart`, with this process as the supervisor."""
        waiting = set(self.brokers) if only is None else {only}
        for broker in waiting:
            self._install(broker, version)

        def supervise(command: subprocess.Popen[str]) -> bool:
            for broker in sorted(waiting):
                if self._running[broker].poll() == RESTART_STATUS:
                    waiting.remove(broker)
                    self._serve(broker)
            self.expect_intact(RESTART_STATUS)
            return command.poll() is not None

        words = [version.quorate, "cluster", "restart", "--quiet", only or "--rolling"]
        with started(words, self.variables, stdout=subprocess.DEVNULL) as command:
            wait_for("the restart", lambda: supervise(command), len(waiting) * DEADLINE_S)

        expect_equal("the exit status of `cluster restart`", command.returncode, 0)
        expect(not waiting, f"the brokers {waiting} have not restarted")
        self._wait_until_ready()

    def finalize(self, version: Version) -> None:
        self.run(version, "cluster finalize --yes")

        # A new cluster has the highest level that its version knows.
        with ExitStack() as stack:
            highest = Cluster(stack, self.directory / "fresh", version, 1).level()
        wait_for(f"feature level {highest}", lambda: self.level() == highest)

    def level(self) -> int:
        return int(self.call("GET", "cluster")["feature_level"])

    def expect_intact(self, *allowed_statuses: int) -> None:
        for broker, child in self._running.items():
            if child.poll() not in (None, *allowed_statuses):
                log = (self.home(broker) / "log").read_text()[-LOG_TAIL_CHARACTERS:]
                raise Failure(f"broker {broker} has ended with status {child.returncode}:\n{log}")

            # A broker that cannot read a replica fetches it again, and clients notice nothing.
            replaced = [path.name for path in self.home(broker).glob("data/g/*.damaged-*")]
            expect(not replaced, f"broker {broker} has given up the replicas {replaced}")

    def run(
        self, version: Version, words: str, *more: object, lines: str = "", status: int = 0
    ) -> str:
        """Runs a command of `quorate`, and returns its output. Only `words` is split at spaces."""
        ended = subprocess.run(
            [version.quorate, *words.split(), *map(str, more)],
            env=environment(self.variables),
            input=lines,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
        )

        command = f"the {version.name} `quorate {words}`"
        said = ended.stderr or ended.stdout
        expect(ended.returncode == status, f"{command} has status {ended.returncode}: {said}")
        return ended.stdout

    def query_all(self, version: Version, words: str, *more: object, lines: str = "") -> list[Any]:
        printed = self.run(version, words, *more, "--json", lines=lines)
        return [json.loads(line) for line in printed.splitlines()]

    def query(self, version: Version, words: str, *more: object) -> Any:
        return json.loads(self.run(version, words, *more, "--json"))

    def records(self, version: Version, topic: str) -> list[Any]:
        records = self.query_all(version, f"sub {topic} --from earliest --until tail")
        for record in records:
            # The replica that has answered is no part of the record.
            record.pop("broker", None)
        return sorted(records, key=lambda record: (record["partition"], record["offset"]))

    def call(self, method: str, path: str, body: object = None, broker: int = 1) -> Any:
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        with closing(self._connection(broker)) as connection:
            text = None if body is None else json.dumps(body)
            connection.request(method, f"/v1/{path}", text, headers)
            response = connection.getresponse()
            answer = response.read().decode()

        expect(response.status == 200, f"{method} {path} has status {response.status}: {answer}")
        return json.loads(answer)

    def _connection(self, broker: int) -> http.client.HTTPSConnection:
        gateway = self._addresses[broker].gateway
        return http.client.HTTPSConnection(gateway, timeout=DEADLINE_S, context=self._tls)

    def _install(self, broker: int, version: Version) -> None:
        # As a package does it, because a broker checks the program at its own path before it stops.
        staged = self.home(broker) / "quorate.new"
        shutil.copy(version.quorate, staged)
        staged.replace(self.home(broker) / "quorate")

    def _serve(self, broker: int, *options: str) -> None:
        home = self.home(broker)
        command = [home / "quorate", "serve", "--config", home / "quorate.toml", *options]
        with (home / "log").open("a") as log:
            child = self._stack.enter_context(started(command, {}, stdout=log, stderr=log))

        # In a clean stop, the last brokers would wait for a majority.
        self._stack.callback(child.kill)
        self._running[broker] = child

    def _is_ready(self, broker: int) -> bool:
        self.expect_intact()
        with closing(self._connection(broker)) as connection:
            try:
                connection.request("GET", "/readyz/synced")
            except ConnectionRefusedError:
                return False
            return connection.getresponse().status == 200

    def _wait_until_ready(self) -> None:
        what = "all replicas to be open and in sync"
        wait_for(what, lambda: all(map(self._is_ready, self.brokers)))
