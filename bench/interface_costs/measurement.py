"""Measures the cost of one message in a row."""

import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from interface_costs.commands import run_command
from interface_costs.cpu import Times
from interface_costs.marks import run_driver
from interface_costs.programs import Interface
from interface_costs.report import Cost
from interface_costs.stage import Stage
from interface_costs.table import Feature, Row
from interface_costs.task import Task

MICROSECONDS = 1e6


@dataclass(frozen=True)
class Settings:
    sizes: Sequence[int]
    scale: float
    rounds: int
    wrap: Sequence[str]


def measure(stage: Stage, feature: Feature, row: Row, size: int, settings: Settings) -> Cost:
    count = feature.count(row, size, settings.scale)
    runs = []
    for _ in range(settings.rounds):
        # Not afterwards: when Ctrl-C ends a run, the brokers have ended too.
        stage.clear()
        with tempfile.TemporaryDirectory(prefix="run-", dir=stage.cluster.runner.directory) as name:
            directory = Path(name)
            task = Task(row.operation, directory.name, count, size, directory)
            with (row.setup or feature.setup)(stage, task) as prepared:
                runs.append(run(prepared, row.interface, task, settings.wrap))

    client_us = median(times.client for times in runs) * MICROSECONDS / count
    return Cost(
        client_us=None if row.interface.is_plain_http else client_us,
        brokers_us=median(times.brokers for times in runs) * MICROSECONDS / count,
        messages_per_s=count / median(times.elapsed for times in runs),
    )


def run(stage: Stage, interface: Interface, task: Task, wrap: Sequence[str]) -> Times:
    if interface is Interface.COMMAND:
        return run_command(stage, task, wrap)
    return run_driver(stage, interface, task, wrap)
