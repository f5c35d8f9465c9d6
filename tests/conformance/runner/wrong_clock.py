"""Gives the programs of a play a wall clock that is wrong."""

import os
import subprocess
from pathlib import Path

from runner.scenario import SUITE

# The plays take turns. The values are seconds ahead of the cluster's clock.
CLOCKS = {"right": 0, "ahead": 600, "behind": -600}


class WrongClock:
    def __init__(self, directory: Path) -> None:
        self._library = directory / "wrong_clock.so"
        command = [os.environ.get("CC", "cc"), "-Wall", "-Werror", "-shared", "-fPIC"]
        source = SUITE / "drivers/wrong_clock.c"
        subprocess.run([*command, str(source), "-o", str(self._library)], check=True)

    def variables(self, clock: str) -> dict[str, str]:
        seconds = CLOCKS[clock]
        if seconds == 0:
            return {}
        return {
            "LD_PRELOAD": str(self._library),
            "WRONG_CLOCK_S": str(seconds),
            "ASAN_OPTIONS": "verify_asan_link_order=0",
        }

    def for_older_certificates(self) -> dict[str, str]:
        """For `quorate dev`. Node's TLS refuses a certificate that is not valid yet."""
        return self.variables("behind") | {"WRONG_CLOCK_ALONE": "1"}
