"""Child processes, and waiting for them."""

import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

# Above the longest pause between two attempts of a job, with room for a busy machine.
PATIENCE_SECONDS = 180
STOP_SECONDS = 20


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {PATIENCE_SECONDS} s for {what}")
        time.sleep(0.2)


class Process:
    """A command that can be started again. The options are those of `subprocess.Popen`."""

    def __init__(self, log: Path, command: list[str], **options: Any) -> None:
        self.log = log
        self._command = command
        self._options = options
        self.start()

    def start(self) -> None:
        with self.log.open("a") as log:
            # In a group of its own, so that Ctrl-C reaches only the program that stops it.
            options = {"stdout": log, "stderr": log, "process_group": 0, **self._options}
            self.child = subprocess.Popen(self._command, stdin=subprocess.DEVNULL, **options)

    def has_ended(self) -> bool:
        return self.child.poll() is not None

    def wait_until(self, is_ready: Callable[[], object]) -> None:
        wait_for(f"the start of {self.log.stem}", lambda: self.has_ended() or is_ready())
        if self.has_ended():
            raise RuntimeError(f"{self.log.stem} did not start:\n{self.log.read_text()}")

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        self.child.send_signal(how)
        try:
            self.child.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self.child.kill()
            self.child.wait()
