"""Reduces a failing program to the steps and values that its failure needs."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from search.dimensions import CHOICES
from search.program import Program, Step

# Tries programs in parallel, and returns the first that still fails, if any does.
FirstFailing = Callable[[list[Program]], Program | None]


def _without_steps(program: Program) -> Iterator[Program]:
    steps, size = program.steps, len(program.steps) // 2
    while size:
        for at in reversed(range(0, len(steps), size)):
            yield replace(program, steps=steps[:at] + steps[at + size :])
        size //= 2


def _plainer_deployments(program: Program) -> Iterator[Program]:
    if not program.is_simulated:
        yield replace(program, is_simulated=True)
    for plainest, *others in CHOICES.values():
        if program.has(*others):
            yield replace(program, deployment=program.deployment - set(others) | {plainest})
    for partitions in (count for count in (1, 2, 3) if count < program.partitions):
        yield replace(program, partitions=partitions)


def _plainer_step(step: Step) -> Iterator[Step]:
    for name, value in step.options.items():
        if name not in ("name", "of"):
            yield Step(step.verb, {key: text for key, text in step.options.items() if key != name})
        parts = value.split(",")
        for at in range(len(parts)) if len(parts) > 1 else []:
            yield Step(step.verb, step.options | {name: ",".join(parts[:at] + parts[at + 1 :])})


def _plainer_steps(program: Program) -> Iterator[Program]:
    steps = program.steps
    for at, step in enumerate(steps):
        for plainer in _plainer_step(step):
            yield replace(program, steps=(*steps[:at], plainer, *steps[at + 1 :]))


def shrink(program: Program, first_failing: FirstFailing, width: int) -> Program:
    """`width` programs are tried at a time."""
    tried = {str(program)}
    while True:
        before = program
        for candidates_of in _without_steps, _plainer_deployments, _plainer_steps:
            # Those that have passed are not tried again, so each round begins where the last ended.
            skip = 0
            while candidates := [it for it in candidates_of(program) if not any(it.mistakes())][
                skip:
            ]:
                batch = [each for each in candidates[:width] if str(each) not in tried]
                if smaller := first_failing(batch):
                    skip += candidates.index(smaller)
                    program = smaller
                else:
                    skip += width
                    tried.update(map(str, batch))
        if program == before:
            return program
