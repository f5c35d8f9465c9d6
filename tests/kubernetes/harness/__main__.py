"""Plays the scenarios of a page. After a failure it prints the end of each broker's log."""

import os
import sys
import threading
import time
import traceback
from pathlib import Path
from typing import NoReturn

from harness import networks, own_ca
from harness.container import ENTRYPOINT, build_image
from harness.scenarios import Scenarios

LOG_LINES = 15
ORDER = [
    Scenarios.first_start,
    Scenarios.second_start,
    Scenarios.rollout,
    Scenarios.eviction,
    Scenarios.reload,
    Scenarios.gateway,
    Scenarios.debug_bundle,
    Scenarios.one_lost_volume,
    Scenarios.two_lost_volumes,
    Scenarios.three_to_five,
    Scenarios.five_to_three,
    Scenarios.removed_numbers_again,
]


def main(binary: Path, work: Path, page: str) -> None:
    def fail(error: BaseException | None) -> NoReturn:
        for log in sorted(work.glob("logs/*")):
            lines = [line for line in log.read_text().splitlines() if "::session::" not in line]
            print(f"\n-- {log.name}", *lines[-LOG_LINES:], sep="\n")
        traceback.print_exception(error)
        # Also from another thread. The end of process 1 ends all pods.
        os._exit(1)

    threading.excepthook = lambda failure: fail(failure.exc_value)
    os.umask(0o022)
    build_image(binary, work / "image")
    if play := {"own-ca": own_ca.play, "networks": networks.play}.get(page):
        print(page)
        try:
            play(work / "image" / ENTRYPOINT[1:], work)
        except Exception as error:
            fail(error)
        print("  ok")
        return
    scenarios = Scenarios(work / "image" / ENTRYPOINT[1:], work)
    for scenario in ORDER:
        began = time.monotonic()
        print(scenario.__name__)
        try:
            scenario(scenarios)
            scenarios.check()
        except Exception as error:
            fail(error)
        records = len(scenarios.application.acknowledged)
        print(f"  ok after {time.monotonic() - began:.0f} s: one cluster with {records} records")


main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3])
