"""Lets the brokers change their version under load and faults."""

import json
from pathlib import Path

from last_release.checks import expect, expect_equal
from last_release.processes import run_shown
from last_release.versions import Version

# Three brokers go forward, back and forward.
CHANGES_OF_VERSION = 9


def run(old: Version, new: Version, work: Path) -> None:
    command = [new.quorate, "torture", "--json", "--other-version", old.quorate]
    command += ["--for", "40s", "--rate", "200"]
    printed = run_shown(command, {"TMPDIR": work, "XDG_CONFIG_HOME": work})

    result = json.loads(printed.splitlines()[-1])
    expect(result["ok"] and result["acked"] > 0, "torture has confirmed no message")
    expect_equal("changes of version", result["faults"]["version"], CHANGES_OF_VERSION)
