"""Child processes whose output is read with a deadline."""

import contextlib
import queue
import subprocess
import tempfile
import threading
from collections.abc import Mapping, Sequence

# The timeout for expected events. Only a failing scenario waits this long.
DEADLINE_S = 30.0


class Failure(Exception):
    """The product did not do what the scenario says."""


class Ended(Failure):
    """A member was refused, or has ended with an error."""


class Process:
    """A child process that reads and writes lines."""

    def __init__(self, command: Sequence[object], environment: Mapping[str, str]) -> None:
        self._errors = tempfile.TemporaryFile("a+", errors="replace")  # noqa: SIM115
        self._child = subprocess.Popen(
            [str(word) for word in command],
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            text=True,
        )
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self._child.stdout is not None
        with self._child.stdout as lines:
            for line in lines:
                self._lines.put(line.rstrip("\n"))
        self._lines.put(None)

    def write(self, line: str) -> None:
        assert self._child.stdin is not None
        try:
            print(line, file=self._child.stdin, flush=True)
        except BrokenPipeError:
            raise self._ended() from None

    def line(self, seconds: float) -> str | None:
        """The next line of the output; None if there is none in time."""
        try:
            line = self._lines.get(timeout=seconds)
        except queue.Empty:
            return None
        if line is None:
            self._lines.put(None)
            raise self._ended()
        return line

    def status(self) -> int | None:
        return self._child.poll()

    def check_running(self) -> None:
        if self._child.poll() is not None:
            raise self._ended()

    def _ended(self) -> Failure:
        status = self.wait()
        kind = Ended if status > 0 else Failure
        return kind(f"the process has ended with status {status}: {self.errors()}")

    def errors(self) -> str:
        """The end of what the process wrote to standard error."""
        self._errors.seek(0)
        return self._errors.read()[-1000:].strip()

    def wait(self) -> int:
        try:
            return self._child.wait(DEADLINE_S)
        except subprocess.TimeoutExpired:
            raise Failure("the process does not end") from None

    def expect_success(self) -> None:
        if self.wait() != 0:
            raise Failure(str(self._ended()))

    def send_signal(self, number: int) -> None:
        self._child.send_signal(number)

    def terminate(self) -> None:
        self._child.terminate()

    def kill(self) -> None:
        self._child.kill()
        self._child.wait()
        assert self._child.stdin is not None
        with contextlib.suppress(BrokenPipeError):
            self._child.stdin.close()
