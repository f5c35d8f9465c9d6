"""The commands `clients` and `run`: their options, their parts and their exit status."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from last_release import c_tests, conformance, package_tests, speed, stored, torture, upgrade
from last_release.checks import Failure
from last_release.processes import run_shown
from last_release.versions import HERE, ROOT, Version

CLIENTS = {"python": package_tests.python, "node": package_tests.node, "c": c_tests.run}
RUN = {
    "data": stored.data_directory,
    "backup": stored.backup,
    "spool": stored.spool,
    "upgrade": upgrade.run,
    "old-clients": conformance.old_clients,
    "new-clients": conformance.new_clients,
    "torture": torture.run,
    "speed": speed.run,
}


def parse_arguments(command: str, parts: list[str]) -> argparse.Namespace:
    debug = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"
    parser = argparse.ArgumentParser(prog=f"tests/last-release/{command}")
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help=f"{', '.join(parts)}; default: all checks")
    add("--broker", type=Path, default=debug / "quorate", help="`quorate` of this checkout")
    add("--library", type=Path, default=debug / "libquorate.so", help="its C library")
    if command == "clients":
        add("--changed", action="store_true", help="only tests that differ from this checkout's")
    arguments = parser.parse_intermixed_args(sys.argv[2:])

    for part in arguments.parts:
        if part not in parts:
            parser.error(f"there is no part {part}; choose from {', '.join(parts)}")
    for file in arguments.broker, arguments.library:
        if not file.is_file():
            parser.error(f"{file} does not exist; run cargo build --workspace")

    arguments.parts = arguments.parts or [part for part in parts if part != "speed"]
    return arguments


def run_parts(parts: Mapping[str, Callable[[Path], None]]) -> None:
    """Runs each part in a directory of its own. A failure does not hide later ones."""
    failed = []
    for name, part in parts.items():
        print(f"-- {name}", flush=True)
        began = time.monotonic()
        work = Path(tempfile.mkdtemp(prefix=f"last-release-{name}-")).resolve()

        try:
            part(work)
            print(f"ok {name}, in {time.monotonic() - began:.0f} s", flush=True)
        except Exception as error:
            failed.append(name)
            reason = error if isinstance(error, Failure) else traceback.format_exc()
            print(f"FAILED {name}: {reason}\nIts files are kept in {work}", flush=True)
        finally:
            if name not in failed:
                shutil.rmtree(work)

    if failed:
        raise Failure(f"these parts have failed: {', '.join(failed)}")


def main(command: str) -> None:
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, signal.default_int_handler)

    arguments = parse_arguments(command, list(CLIENTS if command == "clients" else RUN))
    new = Version.of_checkout(arguments.broker, arguments.library)

    if command == "clients":
        changed = arguments.changed
        run_parts({name: partial(CLIENTS[name], new, changed) for name in arguments.parts})
    else:
        old = Version.of_release(Path(run_shown([HERE / "build"], seconds=None).strip()))
        run_parts({name: partial(RUN[name], old, new) for name in arguments.parts})


if __name__ == "__main__":
    try:
        main(sys.argv[1])
    except Failure as failure:
        sys.exit(f"last-release: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
