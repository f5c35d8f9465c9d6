"""A development cluster on this machine, and requests to its HTTP gateways."""

import copy
import http.client
import json
import os
import shutil
import signal
import ssl
import subprocess
import time
from pathlib import Path
from typing import Any

from runner.process import DEADLINE_S, Failure, Process

# The gateway closes a connection that is idle for 30 s.
IDLE_MAX_S = 10.0
MEMORY = Path("/dev/shm")


def data_directory() -> Path | None:
    """A tmpfs, if it has enough space: no scenario depends on a flush, and a busy disk delays
    all."""
    return MEMORY if MEMORY.is_dir() and shutil.disk_usage(MEMORY).free > 4 << 30 else None


class Refused(Failure):
    """The gateway has answered with an error."""

    def __init__(self, status: int, what: str) -> None:
        super().__init__(f"status {status} for {what}")
        self.status = status


class Cluster:
    """Runs `quorate dev` on free ports, with data and context in a new directory."""

    def __init__(
        self,
        quorate: Path,
        dev_variables: dict[str, str],
        directory: Path,
        brokers: int,
        respawn: str = "0",
    ) -> None:
        self._quorate = quorate
        inherited = os.environ.items()
        self.environment = {
            name: value for name, value in inherited if not name.startswith("QUORATE_")
        }
        self.environment["XDG_CONFIG_HOME"] = str(directory / "config")
        for limit in ("CONNECT", "REQUEST"):
            self.environment[f"QUORATE_CLIENT__{limit}_TIMEOUT_MS"] = str(int(DEADLINE_S * 1000))
        # Without the variables of `with_variables`: a CA needs the right time.
        self._operator = self.environment
        command = [quorate, "dev", "--json", "--base-port", 0, "--respawn", respawn]
        command += ["--nodes", brokers]
        # As in production, publishing creates no topic.
        command += ["--set", "limits.auto_create_partitions=0"]
        command += ["--data", directory / "data"]
        self._process = Process(command, self.environment | dev_variables)
        line = self._process.line(2 * DEADLINE_S)
        if line is None:
            self.stop()
            raise Failure(f"the cluster does not start: {self._process.errors()}")
        ready = json.loads(line)
        self.brokers: list[dict[str, Any]] = ready["brokers"]
        self.authorization = f"Bearer {ready['gateway_token']}"
        self.tls = ssl.create_default_context(cafile=ready["ca_file"])
        self._ca_file: str = ready["ca_file"]
        self.authority = directory / "data/certs"
        self._token_file = directory / "data/gateway/token"

    def with_variables(self, variables: dict[str, str]) -> "Cluster":
        """The same cluster, whose clients also get these variables."""
        view = copy.copy(self)
        view.environment = self.environment | variables
        return view

    def gateway_environment(self, broker: int) -> dict[str, str]:
        """What `quorate dev -- COMMAND` sets for a client of a gateway."""
        return {
            "QUORATE_GATEWAY_URL": f"https://{self.brokers[broker]['gateway']}",
            "QUORATE_GATEWAY_TOKEN_FILE": str(self._token_file),
            "QUORATE_CLIENT__CA_FILE": self._ca_file,
        }

    def run(self, *arguments: str, lines: str | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command of `quorate` with this cluster."""
        command = [str(self._quorate), *arguments]
        return subprocess.run(
            command, env=self._operator, input=lines, capture_output=True, text=True, check=False
        )

    def crash(self, broker_id: int) -> None:
        """Kills a broker of a cluster with `respawn`, and waits until it was started again."""
        broker = self.brokers[broker_id - 1]
        os.kill(broker["pid"], signal.SIGKILL)
        while (line := self._process.line(DEADLINE_S)) is not None:
            event = json.loads(line)
            if event["event"] == "broker_start" and event["name"] == broker["name"]:
                broker["pid"] = event["pid"]
                return
        raise Failure(f"{broker['name']} is not started again")

    def stop(self) -> None:
        self._process.terminate()
        self._process.wait()


class Gateway:
    """One connection to the gateway of a broker."""

    def __init__(self, cluster: Cluster, broker: int = 0) -> None:
        self._authorization = cluster.authorization
        self._connection = http.client.HTTPSConnection(
            cluster.brokers[broker]["gateway"], timeout=3 * DEADLINE_S, context=cluster.tls
        )
        self._used = 0.0

    def call(self, method: str, path: str, body: object = None) -> Any:
        if time.monotonic() - self._used > IDLE_MAX_S:
            self._connection.close()
        headers = {"Authorization": self._authorization, "Content-Type": "application/json"}
        text = None if body is None else json.dumps(body).encode()
        self._connection.request(method, f"/v1/{path}", text, headers)
        response = self._connection.getresponse()
        answer = response.read().decode()
        self._used = time.monotonic()
        if response.status not in (200, 201):
            raise Refused(response.status, f"{method} {path}: {answer[:500]}")
        return json.loads(answer)

    def insist(self, method: str, path: str, body: object = None) -> Any:
        """Repeats a request while a new partition has no leader, or the broker is too busy."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                return self.call(method, path, body)
            except Refused as refused:
                if refused.status not in (503, 504) or time.monotonic() > deadline:
                    raise
                time.sleep(0.2)

    def describe(self, group: str) -> Any:
        """As `quorate group describe --json`; None if there is no such group."""
        try:
            return self.insist("GET", f"groups/{group}")
        except Refused as refused:
            if refused.status != 404:
                raise
            return None

    def close(self) -> None:
        self._connection.close()
