"""A PostgreSQL server with temporary data, on a Unix socket in a private directory."""

import os
import pwd
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import psycopg

from local.process import Process


class Postgres:
    def __init__(self, cleanup: ExitStack, log: Path) -> None:
        # TMPDIR may be too long for the path of a socket, or closed to the user `nobody`.
        self.directory = cleanup.enter_context(TemporaryDirectory(prefix="shop-db-", dir="/tmp"))
        options: dict[str, Any] = {"cwd": self.directory}
        if os.geteuid() == 0:
            # PostgreSQL refuses to run as root.
            nobody = pwd.getpwnam("nobody")
            os.chown(self.directory, nobody.pw_uid, nobody.pw_gid)
            options.update(user=nobody.pw_uid, group=nobody.pw_gid, extra_groups=[])

        initdb = ["initdb", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "-N"]
        subprocess.run([*initdb, "data"], check=True, stdout=subprocess.DEVNULL, **options)

        command = ["postgres", "-D", "data", "-k", self.directory, "-c", "listen_addresses="]
        self.server = Process(log, command, **options)
        cleanup.callback(self.server.stop, signal.SIGQUIT)
        self.server.wait_until(self.is_ready)

    def address(self, user: str) -> str:
        return f"host={self.directory} dbname=postgres user={user}"

    def is_ready(self) -> bool:
        return psycopg.pq.PGconn.ping(self.address("postgres").encode()) == psycopg.pq.Ping.OK

    def connect(self) -> psycopg.Connection:
        return psycopg.connect(self.address("postgres"), autocommit=True)

    def query(self, sql: str, *values: object) -> list[tuple[Any, ...]]:
        with self.connect() as database:
            cursor = database.execute(sql, values or None)
            return cursor.fetchall() if cursor.description else []
