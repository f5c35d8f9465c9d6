"""Runs `quorate` and development clusters for the measuring scripts."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

Json = dict[str, Any]
Found = TypeVar("Found")

WAIT_S_MAX = 120


class CommandError(SystemExit):
    """Ends the script with its text, unless the script catches it."""


@dataclass(frozen=True)
class Finished:
    """A command that has ended."""

    output: str
    seconds: float
    peak_memory_mib: float

    def json(self) -> Json:
        last: Json = json.loads(self.output.splitlines()[-1])
        return last


def wait_for(
    what: str, find: Callable[[], Found | None], seconds: float = WAIT_S_MAX, pause: float = 0.25
) -> Found:
    """Returns the first result of `find` that is true."""
    deadline = time.monotonic() + seconds
    while not (found := find()):
        if time.monotonic() > deadline:
            sys.exit(f"waited {seconds} s for {what}")
        time.sleep(pause)
    return found


@dataclass(frozen=True)
class Runner:
    """The program, and a directory for its contexts and data. Commands get `--json`."""

    program: str
    directory: Path
    echo: bool
    in_memory: bool = field(default=False, kw_only=True)

    def start(self, arguments: str) -> subprocess.Popen[str]:
        if self.echo:
            print(f"quorate {arguments}", file=sys.stderr, flush=True)
        environment = {k: v for k, v in os.environ.items() if not k.startswith("QUORATE_")}
        for kind in ("CONFIG", "DATA", "STATE"):
            environment[f"XDG_{kind}_HOME"] = str(self.directory / "home")
        if self.in_memory:
            environment["TMPDIR"] = "/dev/shm"
        return subprocess.Popen(
            [self.program, *arguments.split(), "--json"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            cwd=self.directory,
            env=environment,
            text=True,
        )

    def run(self, arguments: str, check: bool = True) -> Finished:
        began = time.monotonic()
        with self.start(arguments) as process:
            output = process.stdout.read() if process.stdout else ""
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        if check and process.returncode != 0:
            raise CommandError(f"quorate {arguments}: exit status {process.returncode}\n{output}")
        return Finished(output, time.monotonic() - began, usage.ru_maxrss / 1024)

    def json(self, arguments: str) -> Json:
        return self.run(arguments).json()

    def bench(self, arguments: str) -> Json:
        """The report of a run whose figures are published."""
        report = self.json(f"bench {arguments}")
        if report["tool"]["opt_level"] != "3":
            sys.exit(f"{self.program} is not an optimized build")
        return report

    @contextmanager
    def beside(self, arguments: str) -> Iterator[list[str]]:
        """Runs a command from its first line until the block ends. The list gains its lines."""
        with self.start(arguments) as process:
            output = process.stdout or iter(())
            lines: list[str] = []

            # A command whose pipe is full would stop working.
            def collect() -> None:
                for line in output:
                    lines.append(line)

            reader = threading.Thread(target=collect)
            reader.start()
            try:
                wait_for(arguments, lambda: bool(lines) or not reader.is_alive(), pause=0.01)
                if lines:
                    yield lines
                if not lines or process.poll() is not None:
                    sys.exit(f"quorate {arguments} has ended")
            finally:
                process.terminate()
                reader.join()

    @contextmanager
    def cluster(self, options: str, name: str = "dev", keep: bool = False) -> Iterator["Cluster"]:
        """Runs `quorate dev`. `name` is its directory and its context, which is selected."""
        with self.beside(f"dev --base-port 0 --data {name} --context {name} {options}") as events:
            yield Cluster(self, name, events)
        if not keep:
            self.remove(name)

    def remove(self, name: str) -> None:
        shutil.rmtree(self.directory / name)


@dataclass(frozen=True)
class Cluster:
    """A running development cluster."""

    runner: Runner
    context: str
    events: list[str]

    def json(self, arguments: str) -> Json:
        return self.runner.json(f"{arguments} --context {self.context}")

    def pids(self) -> dict[int, int]:
        """The newest process of each broker."""
        ready, *later = map(json.loads, self.events)
        restarted = [event for event in later if event["event"] == "broker_start"]
        return {broker["id"]: broker["pid"] for broker in ready["brokers"] + restarted}

    def status(self) -> Json:
        # The command fails while the cluster is unhealthy, and prints nothing on a timeout.
        command = f"cluster status --context {self.context}"
        printed = wait_for("a status", lambda: self.runner.run(command, check=False).output)
        status: Json = json.loads(printed)
        return status


@contextmanager
def temporary_runner(
    program: str, parent: str | None = None, echo: bool = False
) -> Iterator[Runner]:
    """A runner whose directory is removed at the end."""
    # Leaves the `with` blocks, which stop the brokers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    path = os.path.abspath(shutil.which(program) or program)
    with tempfile.TemporaryDirectory(prefix="quorate-bench-", dir=parent) as directory:
        yield Runner(path, Path(directory).resolve(), echo)
