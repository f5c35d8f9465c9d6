"""Reads the scenarios and the clients, and derives which client can play which scenario."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

SUITE = Path(__file__).resolve().parent.parent
ROOT = SUITE.parent.parent

ORDERS = ["partition", "none", "key"]
ANSWERS = ["ack", "ack_wait", "nack", "reject", "extend", "drop"]
# Steps, and answers in `serve`, that are a capability by the same name.
ACTIONS = [*ANSWERS, "commit", "leave", "kill", "raise", "cancel", "notices", "ends", "stop_broker"]
ACTIONS += ["result_id", "atomic", "flush", "close_client"]
# Settings whose values are a capability each.
CHOICES = {"order": ORDERS, "commit": ["on_ack", "on_next", "manual"]}
OTHER_CAPABILITIES = [
    "nack with delay",
    "nack with reason",
    "reject with reason",
    "hold",
    "hold several of a partition",
    "pull",
    "batch",
    "batch without waiting",
    "close without an answer",
    "first crash counts",
    "atomic with ids",
]

Step = dict[str, Any]


def capabilities() -> set[str]:
    """Every capability of a client. The settings come from the page that the SDK generates."""
    page = (ROOT / "docs/reference/client-options.md").read_text()
    settings = re.findall(r"^\| `(group\.\w+)` \|", page, re.MULTILINE)
    values = [f"group.{name}={value}" for name in CHOICES for value in CHOICES[name]]
    return {*settings, *values, *ACTIONS, *OTHER_CAPABILITIES}


def expand(values: str | list[str]) -> list[str]:
    """`job-{1..3}` expands to `job-1`, `job-2` and `job-3`."""
    expanded = []
    for value in [values] if isinstance(values, str) else values:
        if found := re.fullmatch(r"(.*)\{(\d+)\.\.(\d+)\}(.*)", value):
            numbers = range(int(found[2]), int(found[3]) + 1)
            expanded += [f"{found[1]}{number}{found[4]}" for number in numbers]
        else:
            expanded.append(value)
    return expanded


@dataclass(frozen=True)
class Scenario:
    """A scenario in one order of the group."""

    file: str
    name: str
    order: str
    says: str
    topics: dict[str, Any]
    settings: dict[str, Any]
    # Settings that make it faster or stricter, and that a client may lack.
    if_possible: dict[str, Any]
    steps: list[Step]
    brokers: int
    needs: frozenset[str]

    def __str__(self) -> str:
        return f"{self.file}/{self.name}/{self.order}"


@dataclass(frozen=True)
class Client:
    """A client has each capability for which clients.json gives no reason."""

    name: str
    title: str
    lacks: dict[str, str]

    def reasons(self, scenario: Scenario) -> list[str]:
        """Why the client cannot play the scenario; empty if it can."""
        return [*dict.fromkeys(why for what, why in self.lacks.items() if what in scenario.needs)]

    def adapt(self, scenario: Scenario) -> Scenario:
        """The scenario with those of its optional settings that the client has."""
        optional = scenario.if_possible.items()
        more = {name: value for name, value in optional if f"group.{name}" not in self.lacks}
        return replace(scenario, settings={**more, **scenario.settings})


def _flat(steps: list[Step]) -> Iterator[Step]:
    for step in steps:
        if "repeat" in step:
            yield from list(_flat(step["steps"])) * step["repeat"]
        else:
            yield step


def _settings_need(settings: dict[str, Any]) -> Iterator[str]:
    for name, value in settings.items():
        yield f"group.{name}"
        if name in CHOICES:
            yield f"group.{name}={value}"


def _step_needs(step: Step, order: str) -> Iterator[str]:
    verb, argument = next(iter(step.items()))
    action = step.get("then", verb)
    if action in ACTIONS:
        yield action
    if verb == "serve":
        yield from argument.values()
    if verb == "take" and "then" not in step:
        yield "hold"
    if verb == "batch":
        yield "batch" if step.get("waits", True) else "batch without waiting"
    if verb == "atomic" and step.get("ids"):
        yield "atomic with ids"
    if verb == "join":
        yield from _settings_need(step.get("settings", {}))
        if step.get("holds", 1) > 1 and order == "partition":
            yield "hold several of a partition"
    if action in ("nack", "reject") and "reason" in step:
        yield f"{action} with reason"
    if action == "nack" and "delay_ms" in step:
        yield "nack with delay"


def _in_orders(
    file: str,
    *,
    name: str,
    says: str,
    steps: list[Step],
    orders: list[str] = ORDERS,
    topics: dict[str, Any] | None = None,
    settings: dict[str, Any] | None = None,
    if_possible: dict[str, Any] | None = None,
    brokers: int = 1,
    needs: list[str] | None = None,
) -> Iterator[Scenario]:
    steps, topics, if_possible = list(_flat(steps)), topics or {"$jobs": {}}, if_possible or {}
    for order in orders:
        shared = {"order": order, **(settings or {})}
        derived = {need for step in steps for need in _step_needs(step, order)}
        needed = frozenset({*derived, *_settings_need(shared), *(needs or [])})
        yield Scenario(file, name, order, says, topics, shared, if_possible, steps, brokers, needed)


def load_scenarios() -> list[Scenario]:
    return [
        scenario
        for path in sorted(SUITE.glob("scenarios/*.json"))
        for written in json.loads(path.read_text())
        for scenario in _in_orders(path.stem, **written)
    ]


def load_clients() -> list[Client]:
    clients = []
    for name, client in json.loads((SUITE / "clients.json").read_text()).items():
        lacks = {what: why for why, lacking in client["lacks"].items() for what in lacking}
        clients.append(Client(name, client["title"], lacks))
    return clients


def gaps(scenarios: list[Scenario], clients: list[Client]) -> Iterator[str]:
    """Coverage gaps of the scenarios, and unknown names."""
    known = capabilities()
    for scenario in scenarios:
        for unknown in sorted(scenario.needs - known):
            yield f"{scenario} needs `{unknown}`, which is no capability"
    needed = {need for scenario in scenarios for need in scenario.needs}
    for unused in sorted(known - needed):
        yield f"no scenario has `{unused}`: add one"
    for client in clients:
        for unknown in sorted(client.lacks.keys() - known):
            yield f"{client.name} lacks `{unknown}`, which is no capability"
        played = {need for each in scenarios if not client.reasons(each) for need in each.needs}
        for unused in sorted((known & needed) - played - client.lacks.keys()):
            yield f"{client.name} has `{unused}`, but can play no scenario with it: add one"
