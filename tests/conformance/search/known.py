"""The faults of the product that the search has found, and that are not repaired yet."""

import json
from dataclasses import dataclass

from runner.scenario import SUITE
from search.model.findings import Finding
from search.program import Program, parse

FILE = SUITE / "known-failures.json"


@dataclass(frozen=True)
class KnownFailure:
    says: str
    # The rules that the fault can break. Its program breaks one of them.
    rules: list[str]
    # A finding must have one fact of each entry, such as `c|cpp`.
    facts: list[str]
    program: Program

    def explains(self, finding: Finding) -> bool:
        has_facts = all(not finding.facts.isdisjoint(each.split("|")) for each in self.facts)
        return finding.rule in self.rules and has_facts


def load_known_failures() -> list[KnownFailure]:
    return [
        KnownFailure(each["says"], each["rules"], each["facts"], parse(each["program"]))
        for each in json.loads(FILE.read_text())
    ]
