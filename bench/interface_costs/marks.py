"""Runs a driver, and measures the time between its two marks.

A driver gets the arguments `OPERATION TOPIC COUNT BYTES PAYLOADS SPOOL`. It cuts its payloads from
the file PAYLOADS as `Task.payload` does, and may create the directory SPOOL. Once it is connected,
and again when its work is done, it prints `mark PID` and waits for a line on its standard input.
It fails unless it has got COUNT receipts, or COUNT records of BYTES bytes.

The mark has the process id because a profiler may stand between this script and the driver.
"""

from collections.abc import Sequence

from interface_costs.cpu import Meter, Times, cpu_seconds
from interface_costs.process import Client, started
from interface_costs.programs import Interface
from interface_costs.stage import Stage
from interface_costs.task import RowError, Task

MARK = b"mark "


def run_driver(stage: Stage, interface: Interface, task: Task, wrap: Sequence[str] = ()) -> Times:
    arguments = [task.operation, task.topic, str(task.count), str(task.size)]
    arguments += [str(stage.programs.payloads), str(task.spool)]
    meter = stage.meter()

    with started(stage.launch(interface, task.topic, arguments, wrap)) as client:
        pid = next_mark(client)
        meter.wait_until_quiet()
        before = read_and_answer(client, pid, meter)
        after = read_and_answer(client, next_mark(client), meter)
        client.wait()
    return after.since(before)


def next_mark(client: Client) -> int:
    """Waits for a mark, and returns the id of the process that has printed it."""
    for line in client.lines():
        if line.startswith(MARK):
            return int(line.removeprefix(MARK))

    client.wait()
    raise RowError("the driver has ended without a mark")


def read_and_answer(client: Client, pid: int, meter: Meter) -> Times:
    times = meter.read(cpu_seconds(pid))
    client.answer()
    return times
