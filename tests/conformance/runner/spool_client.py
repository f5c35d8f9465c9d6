"""A program with a spool: a driver of a library, or the `quorate` command."""

import json
import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from runner.process import DEADLINE_S, Failure, Process

# Messages that share one flush.
GROUP = 200


class LibrarySpool:
    """Results are `ok` or the code of an error."""

    def __init__(
        self, driver: Sequence[object], directory: Path, topic: str, environment: Mapping[str, str]
    ) -> None:
        self._process = Process([*driver, directory, topic], environment)
        self.opened = self.result()

    def result(self) -> str:
        line = self._process.line(4 * DEADLINE_S)
        if line is None:
            raise Failure(f"the program does not answer: {self._process.errors()}")
        return line

    def begin_send(self, end: int, keys: int) -> None:
        self._process.write(f"send\t{end}\t{GROUP}\t{keys}")

    def drain(self, milliseconds: int) -> str:
        self._process.write(f"drain\t{milliseconds}")
        return self.result()

    def status(self) -> Any:
        self._process.write("status")
        return json.loads(self.result())

    def close(self) -> None:
        self._process.write("close")
        self._process.expect_success()

    def kill(self) -> None:
        self._process.kill()


class CommandSpool:
    """Runs a command for each step. All messages of a command have the same key."""

    opened = "ok"

    def __init__(
        self, quorate: Path, directory: Path, topic: str, environment: Mapping[str, str]
    ) -> None:
        self._quorate, self._directory, self._topic = quorate, directory, topic
        self._environment = {**environment, "QUORATE_SPOOL__FULL_TIMEOUT_MS": "0"}
        self._running: subprocess.Popen[str] | None = None

    def _start(self, *arguments: object) -> None:
        self._running = subprocess.Popen(
            [str(word) for word in (self._quorate, *arguments)],
            env=self._environment,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        )

    def result(self) -> str:
        assert self._running is not None
        _, errors = self._running.communicate(timeout=4 * DEADLINE_S)
        code = re.search(r"error\[(QRT-\w+)\]", errors)
        if code is None and self._running.returncode not in (0, 3):
            raise Failure(f"the command has failed: {errors[-1000:]}")
        return code[1] if code else "ok"

    def begin_send(self, end: int, keys: int) -> None:
        # A command that was killed early may have left no state.
        accepted = (self.status() or {"accepted": 0})["accepted"]
        lines = self._directory.with_suffix(".lines")
        lines.write_text("".join(f"{number}\n" for number in range(accepted, end)))
        options = ["--spool", self._directory, "--drain-timeout", "200ms"]
        self._start("pub", self._topic, "--file", lines, *options, *["--key", "0"] * (keys > 0))

    def drain(self, milliseconds: int) -> str:
        self._start("spool", "drain", self._directory, "--timeout", f"{milliseconds}ms")
        return self.result()

    def status(self) -> Any:
        command = [str(self._quorate), "spool", "status", "--json", str(self._directory)]
        printed = subprocess.run(command, env=self._environment, capture_output=True, check=False)
        return json.loads(printed.stdout or "null")

    def close(self) -> None:
        """Each command has closed the spool."""

    def kill(self) -> None:
        if self._running is not None and self._running.poll() is None:
            self._running.kill()
            self._running.communicate()


Spool = LibrarySpool | CommandSpool
Open = Callable[[Path, str, Mapping[str, str]], Spool]
