"""Starts the database, the cluster, and each service with its own credentials."""

import os
import signal
import socket
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from local.cluster import Cluster
from local.postgres import Postgres
from local.process import Process

SOURCE = Path(__file__).parents[1]
WEBHOOK = "/v1/topics/payments/ingest?id_field=id&id_scope=sender"


class Shop:
    """`cleanup` stops all processes, and deletes their data."""

    def __init__(self, cleanup: ExitStack) -> None:
        for ending in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(ending, signal.default_int_handler)

        self._cleanup = cleanup
        self.directory = Path(cleanup.enter_context(TemporaryDirectory(prefix="shop-")))
        for name in ("scans.txt", "bouncing.txt", "mail.jsonl", "spans.jsonl"):
            (self.directory / name).touch()

        # The user's settings could lead a service to another cluster or database.
        for name in list(os.environ):
            if name.startswith(("QUORATE_", "PG", "OTEL_")) and name != "QUORATE_LIBRARY":
                del os.environ[name]
        os.environ["XDG_CONFIG_HOME"] = str(self.directory / "config")

        # The web service inherits this socket, and so keeps its port through a restart.
        self._listener = cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"

        self.postgres = Postgres(cleanup, self.directory / "postgres.log")
        self.postgres.query((SOURCE / "schema.sql").read_text())

        self.cluster = Cluster(cleanup, self.directory, self.url)
        self.cluster.run("apply", "--yes", str(SOURCE / "cluster.toml"))
        self.tokens = {name: self.cluster.token_file(name) for name in ("bank", "mail", "page")}

        self.services: dict[str, Process] = {}
        self._start_web()
        self._start_workers()

    def _start_web(self) -> None:
        feed = {
            "QUORATE_GATEWAY_URL": ",".join(self.cluster.gateways),
            "SHOP_PAGE_TOKEN": self.tokens["page"].read_text(),
        }
        listener = self._listener.fileno()
        command = [sys.executable, "-m", "uvicorn", "--fd", str(listener), "orders.web:app"]
        self._start("web", 1, command, feed, pass_fds=[listener])

    def _start_workers(self) -> None:
        for name, instances, command in [
            ("relay", 2, [sys.executable, "-m", "orders.relay"]),
            ("fulfilment", 1, [sys.executable, "-m", "orders.fulfilment"]),
            ("billing", 2, ["shop-billing"]),
            ("scanner", 1, ["scanner", "scans.txt", "spool"]),
        ]:
            self._start(name, instances, command, self.cluster.certificate(name))

        gateway = {
            "QUORATE_GATEWAY_URL": ",".join(self.cluster.gateways),
            "QUORATE_GATEWAY_TOKEN_FILE": str(self.tokens["mail"]),
            "QUORATE_CLIENT__CA_FILE": self.cluster.ca_file,
        }
        self._start("mail", 1, ["node", str(SOURCE / "mail/worker.js")], gateway)

    def _start(
        self, name: str, instances: int, command: list[str], env: dict[str, str], **options: Any
    ) -> None:
        env = os.environ | env | {"SHOP_DATABASE": self.postgres.address(name)}
        for number in range(1, instances + 1):
            log = self.directory / f"{name}-{number}.log"
            service = Process(log, command, cwd=self.directory, env=env, **options)
            self._cleanup.callback(service.stop)
            self.services[log.stem] = service
