"""Gives the programs of a play a wall clock that is wrong."""

import os
import subprocess
import sys
from pathlib import Path

from runner.scenario import SUITE

# The plays take turns. The values are seconds ahead of the cluster's clock.
CLOCKS = {"right": 0, "ahead": 600, "behind": -600}


class Clock:
    """The wall clock of all programs that are started with `variables`."""

    def __init__(self, library: Path, file: Path, seconds: int) -> None:
        self._file = file
        self._seconds = 0
        file.touch()
        self.advance(seconds)
        self.variables = {
            "LD_PRELOAD": str(library),
            "WRONG_CLOCK_FILE": str(file),
            "ASAN_OPTIONS": "verify_asan_link_order=0",
        }

    def advance(self, seconds: int) -> None:
        self._seconds += seconds
        # In place, because the programs have mapped the file.
        with self._file.open("r+b") as file:
            file.write(self._seconds.to_bytes(8, sys.byteorder, signed=True))


class WrongClock:
    def __init__(self, directory: Path) -> None:
        self._library = directory / "wrong_clock.so"
        command = [os.environ.get("CC", "cc"), "-Wall", "-Werror", "-shared", "-fPIC"]
        source = SUITE / "drivers/wrong_clock.c"
        subprocess.run([*command, str(source), "-o", str(self._library)], check=True)
        self._fixed = {
            name: self.new(directory / f"{name}.s", ahead) for name, ahead in CLOCKS.items()
        }

    def new(self, file: Path, seconds: int) -> Clock:
        return Clock(self._library, file, seconds)

    def variables(self, clock: str) -> dict[str, str]:
        return self._fixed[clock].variables if CLOCKS[clock] else {}

    def for_older_certificates(self) -> dict[str, str]:
        """For `quorate dev`. Node's TLS refuses a certificate that is not valid yet."""
        return self.variables("behind") | {"WRONG_CLOCK_ALONE": "1"}
