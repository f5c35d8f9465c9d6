"""Reads the files of Callgrind, written with `--compress-strings=no --collect-systime=yes`."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

# A kind of count, and the function that it belongs to.
Key = tuple[str, str]
OWN, INCLUSIVE, CALLS, SYSTEM_CALLS = "own", "inclusive", "calls", "system calls"


@dataclass
class Profile:
    """The counts of one process in one period. The last ones of a process have no period."""

    pid: int = 0
    command: str = ""
    period: int | None = None
    counts: Counter[Key] = field(default_factory=Counter)


def read(path: Path) -> Profile:
    profile = Profile()
    function = callee = ""
    is_call = False
    for line in path.read_text(errors="replace").splitlines():
        name, _, value = line.partition("=")
        if line[:1].isdigit():
            _, instructions, system_calls, *_ = map(int, [*line.split(), "0", "0"])
            profile.counts[INCLUSIVE, function] += instructions
            if not is_call:
                profile.counts[OWN, function] += instructions
                profile.counts[SYSTEM_CALLS, function] += system_calls
            is_call = False
        elif name == "fn":
            function = value
        elif name == "cfn":
            callee = value
        elif name == "calls":
            profile.counts[CALLS, callee] += int(value.split()[0])
            is_call = True
        elif line.startswith("pid:"):
            profile.pid = int(line.split()[1])
        elif line.startswith("desc: Trigger: Client Request: period"):
            profile.period = int(line.split()[-1])
        elif line.startswith("cmd:"):
            profile.command = line.removeprefix("cmd:").strip()
    return profile


def total(profiles: Iterable[Profile]) -> Counter[Key]:
    return sum((profile.counts for profile in profiles), Counter())
