"""Measures the commands of `quorate`. They print no marks, so their times include their start."""

import itertools
import json
import signal
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from interface_costs.cpu import Meter, Times
from interface_costs.process import Launch, started
from interface_costs.programs import Interface
from interface_costs.stage import Stage
from interface_costs.task import Task, expect

LineCheck = Callable[[Task, bytes], bool]


def is_receipt(_task: Task, line: bytes) -> bool:
    return json.loads(line)["offset"] is not None


def is_payload(task: Task, line: bytes) -> bool:
    # With a pattern of topics, the line begins with the name of its topic.
    return len(line.split()[-1]) == task.size


def is_record(task: Task, line: bytes) -> bool:
    return len(json.loads(line)["value"]) == task.size


def is_finished_job(_task: Task, line: bytes) -> bool:
    return bool(json.loads(line)["result"] == "done")


@dataclass(frozen=True)
class Command:
    """Its arguments may name the fields of the `task`, the file of `lines` and the `context`."""

    arguments: str
    # For a command that prints a line for each message.
    is_right_line: LineCheck | None = None
    runs_until_stopped: bool = False


PUB = "pub {task.topic} --file {lines}"
SUB = "sub {task.topic} --from earliest --count {task.count}"
COMMANDS = {
    "pub": Command(PUB),
    "pub-json": Command(f"{PUB} --json", is_receipt),
    "pub-spool": Command(PUB + " --spool {task.spool}"),
    "sub": Command(SUB, is_payload),
    "sub-json": Command(f"{SUB} --json", is_record),
    "sub-group": Command("sub {task.topic} --group {task.topic} --count {task.count}", is_payload),
    "sub-pattern": Command("sub {task.topic}.* --from earliest --count {task.count}", is_payload),
    "work": Command(
        "work {task.topic} --group {task.topic} --parallel 8 --json -- true",
        is_finished_job,
        runs_until_stopped=True,
    ),
    "backup": Command("backup create {task.backup} --topics {task.topic}"),
    "restore": Command(
        "backup restore {task.backup} --topics {task.topic} --as {task.restored_topic} --yes"
    ),
    "mirror": Command("mirror --from {context} --to {task.standby} --topics {task.topic} --once"),
}


def run_command(stage: Stage, task: Task, wrap: Sequence[str] = ()) -> Times:
    command = COMMANDS[task.operation]
    lines = task.directory / "lines"
    if "{lines}" in command.arguments:
        with lines.open("wb") as file:
            file.writelines(task.payload(number) + b"\n" for number in range(task.count))

    names = {"task": task, "lines": lines, "context": stage.cluster.context}
    arguments = [word.format_map(names) for word in command.arguments.split()]
    launch = stage.launch(Interface.COMMAND, task.topic, arguments, wrap)
    meter = stage.meter()
    meter.wait_until_quiet()

    run = run_and_stop if command.runs_until_stopped else run_to_end
    return run(command, task, launch, meter)


def run_to_end(command: Command, task: Task, launch: Launch, meter: Meter) -> Times:
    # The reader of a pipe would compete with the command for the cores.
    with (task.directory / "printed").open("w+b") as printed:
        before = meter.read(0)
        with started(launch, printed) as client:
            after = meter.read(client.wait())

        printed.seek(0)
        check_lines(command, task, printed)
    return after.since(before)


def run_and_stop(command: Command, task: Task, launch: Launch, meter: Meter) -> Times:
    before = meter.read(0)
    with started(launch) as client:
        printed = list(itertools.islice(client.lines(), task.count))
        client.signal(signal.SIGTERM)
        after = meter.read(client.wait())

    check_lines(command, task, printed)
    return after.since(before)


def check_lines(command: Command, task: Task, printed: Iterable[bytes]) -> None:
    if command.is_right_line:
        right = sum(command.is_right_line(task, line) for line in printed)
        expect("correct lines of the command", right, task.count)
