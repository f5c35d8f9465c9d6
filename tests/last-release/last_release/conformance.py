"""Plays the release's conformance suite with the clients of one version on brokers of the other.

The suite is the release's in both directions, because it asks for nothing that the release lacks.
"""

import json
import re
import shlex
import shutil
from pathlib import Path

from last_release.checks import expect_equal
from last_release.processes import run_shown
from last_release.selection import Selection
from last_release.versions import Version

# The commands and the C library contain the Rust client, and both Python clients share their calls.
CLIENTS = ("work", "sub", "pub", "asyncio", "node", "c", "cpp")
# The suite itself is these clients, so they exist only in the release's version.
GATEWAY_CLIENTS = ("http", "websocket")
ORDERS = ("none", "key", "partition")


def _filters(suite: Path) -> dict[str, str]:
    """The text that selects each scenario. Those of outages mostly wait without a broker."""
    filters = {}
    for file in suite.glob("scenarios/*.json"):
        for number, scenario in enumerate(json.loads(file.read_text())):
            # The orders take turns, which saves CPU time.
            orders = scenario.get("orders", ORDERS)
            name = f"{file.stem}/{scenario['name']}"
            filters[name] = f"{name}/{orders[number % len(orders)]}"

    for kind in "spool", "programs":
        for scenario in json.loads((suite / f"{kind}.json").read_text()):
            name = f"{kind}/{scenario['name']}"
            filters[name] = name
    return filters


def _copy_suite(release: Version, clients: Version, work: Path) -> Path:
    """The suite takes headers and packages from the tree in which it stands."""
    suite = work / "tests/conformance"
    shutil.copytree(release.tree / "tests/conformance", suite)
    (work / "docs").symlink_to(release.tree / "docs")
    for directory in "include", "python", "node":
        (work / directory).symlink_to(clients.tree / directory)
    return suite


def _write_command(clients: Version, brokers: Version, work: Path) -> Path:
    """The suite has one option for the program that runs the brokers and all other commands."""
    command = work / "quorate"
    command.write_text(
        "#!/bin/sh\n"
        f'[ "$1" != dev ] || exec {shlex.quote(str(brokers.quorate))} "$@"\n'
        f'exec {shlex.quote(str(clients.quorate))} "$@"\n'
    )
    command.chmod(0o755)
    return command


def _play(release: Version, clients: Version, brokers: Version, work: Path) -> None:
    suite = _copy_suite(release, clients, work)
    filters = _filters(suite)
    selection = Selection(f"{clients.name}-clients", filters)
    names = CLIENTS + GATEWAY_CLIENTS if clients is release else CLIENTS

    # The suite reads only the end of an error, which the long paths of the release would fill.
    command: list[str | Path] = ["env", "NODE_OPTIONS=--stack-trace-limit=1", suite / "run"]
    command += [*(filters[name] for name in selection.required), "--verbose"]
    # The suite cannot backdate certificates through a script, so Node would refuse them if behind.
    command += ["--clock=ahead"]
    command += ["--broker", _write_command(clients, brokers, work), "--library", clients.library]
    printed = run_shown([*command, *(f"--client={name}" for name in names)], hidden="ok ")

    played = re.findall(r"^ok .* --client (\w+)$", printed, re.MULTILINE)
    expect_equal("the clients that have played", set(played), set(names))


def old_clients(old: Version, new: Version, work: Path) -> None:
    _play(old, clients=old, brokers=new, work=work)


def new_clients(old: Version, new: Version, work: Path) -> None:
    _play(old, clients=new, brokers=old, work=work)
