"""Child processes that end with the code that has started them."""

import os
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import IO, Any

from last_release.checks import Failure, expect

# How long a script gets to end the process groups that it has made.
CLEANUP_S = 30
# Several times what the longest suite takes on a busy machine.
SUITE_S = 1800

Variables = Mapping[str, object]


def environment(variables: Variables) -> dict[str, str]:
    """Leaves out the caller's settings, which could name a real cluster or another library."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("QUORATE_") and name not in ("PYTHONPATH", "FORCE_COLOR")
    }
    # As in the other tests, brokers do not see the free space of this machine.
    own = {"QRT_FIXED_SPACE": 1, "PYTHONDONTWRITEBYTECODE": 1, **variables}
    return inherited | {name: str(value) for name, value in own.items()}


@contextmanager
def started(
    command: Sequence[object], variables: Variables, **options: Any
) -> Iterator[subprocess.Popen[str]]:
    """Runs a command in a process group of its own, and ends that group afterwards."""
    child = subprocess.Popen(
        [str(word) for word in command],
        env=environment(variables),
        stdin=subprocess.DEVNULL,
        errors="replace",
        start_new_session=True,
        **options,
    )
    try:
        yield child
    finally:
        with suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(child.pid, signal.SIGTERM)
            child.wait(CLEANUP_S)
        with suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
        child.wait()


def _show(stream: IO[str], hidden: str | None) -> str:
    lines = []
    for line in stream:
        if hidden is None or not line.startswith(hidden):
            print(line, end="", flush=True)
        lines.append(line)
    return "".join(lines)


def run_shown(
    command: Sequence[object],
    variables: Variables | None = None,
    seconds: float | None = SUITE_S,
    hidden: str | None = None,
    **options: Any,
) -> str:
    """Returns the output of a command that must succeed. Shows its lines, unless they begin with
    `hidden`."""
    with ThreadPoolExecutor(1) as reader:
        with started(command, variables or {}, stdout=subprocess.PIPE, **options) as child:
            assert child.stdout is not None
            printed = reader.submit(_show, child.stdout, hidden)
            try:
                status = child.wait(seconds)
            except subprocess.TimeoutExpired:
                raise Failure(f"{command[0]} has not ended within {seconds} s") from None

    expect(status == 0, f"{command[0]} has ended with status {status}")
    return printed.result()
