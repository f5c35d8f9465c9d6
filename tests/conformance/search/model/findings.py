"""The rules that a play has broken."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Finding:
    rule: str
    text: str
    # The values that have occurred so far, and what the rule knows about this case.
    facts: frozenset[str]

    def __str__(self) -> str:
        return f"{self.rule}: {self.text}"


class GivenUp(Exception):
    """After a finding, the model no longer knows what must happen."""


class Findings:
    """A play continues after most findings, so that a known failure hides no other."""

    def __init__(self, values: set[str]) -> None:
        self.occurred = values
        self.found: list[Finding] = []
        # The steps and calls of the play, with the findings between them.
        self.trace: list[str] = []

    def add(self, rule: str, text: str, *facts: str) -> None:
        self.found.append(Finding(rule, text, frozenset({*self.occurred, *filter(None, facts)})))
        self.trace.append(f"FOUND {self.found[-1]}")

    def give_up(self, rule: str, text: str, *facts: str) -> GivenUp:
        self.add(rule, text, *facts)
        return GivenUp()
