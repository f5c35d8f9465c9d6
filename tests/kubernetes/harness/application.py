"""A client in another namespace, which publishes all the time and remembers its receipts."""

import itertools
import threading
import time
from pathlib import Path

from harness.terminal import CommandError, execute, wait_until

PAUSE_SECONDS = 0.3


class Application(threading.Thread):
    def __init__(self, binary: Path, home: Path) -> None:
        super().__init__(daemon=True)
        self.binary, self.home = binary, home
        self.acknowledged: list[str] = []
        self.errors: list[str] = []
        home.mkdir()

    def quorate(self, *arguments: str) -> str:
        return execute([str(self.binary), *arguments], self.home).decode()

    def run(self) -> None:
        for number in itertools.count():
            value = f"order-{number}"
            try:
                self.quorate("pub", "orders", value, "--key", value)
                self.acknowledged.append(value)
            except CommandError as error:
                self.errors.append(str(error))
            time.sleep(PAUSE_SECONDS)

    def check(self, hosts: list[str]) -> None:
        """Each broker leads a client to all acknowledged records, so they are one cluster."""
        before = len(self.acknowledged)
        wait_until("a message is acknowledged", lambda: len(self.acknowledged) > before)
        for host in hosts:
            expected = set(self.acknowledged)
            options = ["--from", "earliest", "--until", "tail", "--servers", f"{host}:4747"]
            found = self.quorate("sub", "orders", *options).split()
            assert not expected - set(found), f"{host} lacks {sorted(expected - set(found))}"
            assert len(found) == len(set(found)), f"{host} has duplicates"
