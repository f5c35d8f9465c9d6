"""Runs the brokers of a test cluster, as a process of its own.

The brokers and their directory must be cleaned up even if the tests are killed, which takes a
separate process. Its input is a pipe from the tests, which the kernel closes however they exit.

Each line of the input is a broker's id and the command that starts it, or null to kill it. The
output has the id and a state: `starting`, what the broker itself prints when it is ready, or its
exit status. The first line is the path of the directory.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from contextlib import suppress
from pathlib import Path


def _write(line: object) -> None:
    # The tests may have ended meanwhile.
    with suppress(BrokenPipeError):
        os.write(sys.stdout.fileno(), json.dumps(line).encode() + b"\n")


class _Broker:
    """A running broker, which shares the output of this process."""

    def __init__(self, id: int, command: list[str], log: Path) -> None:
        self._id = id
        _write({"event": "starting", "id": id})
        with log.open("ab") as errors:
            self._process = subprocess.Popen(
                [*command, "--parent", str(os.getpid())], stdin=subprocess.DEVNULL, stderr=errors
            )
        self._waiting = threading.Thread(target=self._wait)
        self._waiting.start()

    def _wait(self) -> None:
        _write({"event": "exit", "id": self._id, "status": self._process.wait()})

    def kill(self) -> None:
        """Returns when the process has ended."""
        self._process.kill()
        self._waiting.join()


def main() -> None:
    """Executes commands until the end of the input."""
    # The machine may be shutting down.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    directory = Path(tempfile.mkdtemp(prefix="quorate-test-"))
    brokers: dict[int, _Broker] = {}
    try:
        _write(str(directory))
        for line in sys.stdin:
            id, command = json.loads(line)
            if id in brokers:
                brokers.pop(id).kill()
            if command is not None:
                brokers[id] = _Broker(id, command, directory / f"broker-{id}.log")
    finally:
        for broker in brokers.values():
            broker.kill()
        shutil.rmtree(directory)


if __name__ == "__main__":
    main()
