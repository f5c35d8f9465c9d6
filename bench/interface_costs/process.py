"""Runs a client for a limited time, and ends all its processes."""

import os
import signal
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import IO

from interface_costs.cpu import cpu_seconds
from interface_costs.task import RowError

# How much of the end of a client's standard error is shown as the cause of its failure.
CAUSE_BYTES_MAX = 2_000


@dataclass(frozen=True)
class Launch:
    """How a client is started."""

    command: list[str]
    environment: Mapping[str, str]
    timeout_s: float
    # A profiler reports on the standard error.
    shows_errors: bool


class Client:
    """A running client, with a process group of its own."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    def lines(self) -> Iterator[bytes]:
        assert self._process.stdout, "the output of this client is a pipe"
        return iter(self._process.stdout)

    def answer(self) -> None:
        assert self._process.stdin, "the input of a client is a pipe"
        # If the client has ended, `wait` reports that.
        with suppress(BrokenPipeError):
            os.write(self._process.stdin.fileno(), b"\n")

    def signal(self, number: signal.Signals) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, number)

    def wait(self) -> float:
        """Waits until the client has succeeded, and returns its CPU time in seconds."""
        # It stays a zombie, which keeps its clock, and whose id no other process can get.
        ended = os.waitid(os.P_PID, self._process.pid, os.WEXITED | os.WNOWAIT)
        assert ended, "without WNOHANG, waitid has a result"
        if ended.si_code != os.CLD_EXITED:
            raise RowError(f"signal {ended.si_status} has ended the client")
        if ended.si_status != 0:
            raise RowError(f"the client has ended with status {ended.si_status}")
        return cpu_seconds(self._process.pid)


@contextmanager
def started(launch: Launch, output: IO[bytes] | None = None) -> Iterator[Client]:
    """Runs a client until the block ends. Without `output`, `Client.lines` has what it prints."""
    with tempfile.TemporaryFile() as errors:
        try:
            with spawn(launch, output, errors) as process:
                client = Client(process)
                with ended_in_time(client, launch.timeout_s):
                    yield client
        except RowError as error:
            raise RowError(f"{error}\n{last_text(errors)}".strip()) from error


def spawn(launch: Launch, output: IO[bytes] | None, errors: IO[bytes]) -> subprocess.Popen[bytes]:
    try:
        return subprocess.Popen(
            launch.command,
            env=launch.environment,
            stdin=subprocess.PIPE,
            stdout=output or subprocess.PIPE,
            stderr=None if launch.shows_errors else errors,
            start_new_session=True,
        )
    except OSError as error:
        raise RowError(f"cannot run {launch.command[0]}: {error.strerror}") from error


@contextmanager
def ended_in_time(client: Client, seconds: float) -> Iterator[None]:
    """Kills the client after this time, which ends each wait for it, and when the block ends."""
    is_late = threading.Event()

    def time_out() -> None:
        is_late.set()
        client.signal(signal.SIGKILL)

    timer = threading.Timer(seconds, time_out)
    try:
        timer.start()
        yield
    except RowError as error:
        if is_late.is_set():
            raise RowError(f"the client has not finished in {seconds:g} s") from error
        raise
    finally:
        timer.cancel()
        client.signal(signal.SIGKILL)


def last_text(file: IO[bytes]) -> str:
    length = file.seek(0, os.SEEK_END)
    file.seek(max(0, length - CAUSE_BYTES_MAX))
    return file.read().decode(errors="replace")
