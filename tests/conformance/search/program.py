"""A deployment and its steps, and their form as one line of text."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from search.dimensions import (
    CHOICES,
    FEATURES,
    NOT_SIMULATED,
    PARTITIONS,
    VALUES,
    conflicts,
    dimension_of,
)

# The steps that are a value of their own, and those that are one by another name.
_VALUE_OF_VERB = {"subscribe": "subscription", "follow": "subscription", "again": "id"}
NO_KEY = "-"

_HEAD = "Before its first `;`, a program has words such as `real partitions=2 python key-order`."
_NUMBER, _WORD, _ANSWER = r"\d+", r"[\w-]+", "(ack|nack|reject|crash|hold|failing)"
_PLAIN_VERBS = "commit release settle revive follow table redrive pause resume export restore crowd"
# The options of each verb, with a pattern for their values.
_VERBS: dict[str, dict[str, str]] = {
    "publish": {
        "name": _WORD,
        "keys": f"{_WORD}(,{_WORD})*",
        "writer": "[01]",
        "id": "yes",
        "delay": "near|far",
        "ttl": "brief|long",
        "condition": "right|stale",
        "how": "|".join(["atomic", "request", "spool", *FEATURES["ending"]]),
        "then": "kill",
        "fault": "|".join(FEATURES["fault"]),
        "broker": "[012]",
        "fate": f"{_ANSWER}(,{_ANSWER})*",
    },
    "again": {"of": _WORD, "writer": "[01]"},
    "join": {"member": "[01]"},
    "leave": {"member": "[01]"},
    "subscribe": {"topics": "[12]"},
    "grow": {"by": r"double|[1-9]"},
    "retry": {"pick": _NUMBER},
    "done": {"pick": _NUMBER},
    "reset": {"to": "earliest|latest"},
    "stranger": {"who": "reader|nobody|expired", "act": "join|publish|subscribe"},
    **{verb: {} for verb in _PLAIN_VERBS.split()},
}


@dataclass(frozen=True)
class Step:
    """`search.md` lists the verbs and their options."""

    verb: str
    options: dict[str, str] = field(default_factory=dict)

    def get(self, name: str, default: str = "") -> str:
        return self.options.get(name, default)

    def number(self, name: str, default: int = 0) -> int:
        return int(self.options.get(name, default))

    @property
    def keys(self) -> list[str]:
        """A publishing step has one message for each."""
        return self.get("keys", NO_KEY).split(",")

    @property
    def fate(self) -> list[str]:
        """The answers for the deliveries of the step's first message. Later ones get `ack`."""
        return [answer for answer in self.get("fate").split(",") if answer]

    def values(self) -> set[str]:
        """The values that occur when this step is played, besides those of its fate."""
        named = {_VALUE_OF_VERB.get(self.verb, self.verb), self.get("how"), self.get("fault")}
        named |= self.options.keys() & {"id", "delay", "ttl", "condition"}
        if self.verb == "publish" and set(self.keys) != {NO_KEY}:
            named.add("key")
        return named & set(VALUES)

    def mistakes(self) -> Iterator[str]:
        if self.verb not in _VERBS:
            yield f"`{self.verb}` is none of the steps {', '.join(_VERBS)}."
            return
        for name, value in self.options.items():
            pattern = _VERBS[self.verb].get(name)
            if pattern is None:
                yield f"`{self.verb}` has no option `{name}`."
            elif not re.fullmatch(pattern, value):
                yield f"`{name}={value}` does not match `{pattern}`."

        is_single = self.get("how") == "request" or (self.get("condition") and not self.get("how"))
        if is_single and len(self.keys) > 1:
            yield f"`{self}` takes one key."
        if self.get("how") and len(set(self.keys)) > 1:
            yield f"The messages of `{self}` need equal keys."
        if self.get("condition") and self.get("how") not in ("", "atomic"):
            yield f"`{self}` can have no condition."
        if self.get("then") and self.get("how") != "spool":
            yield f"`then` in `{self}` needs `how=spool`."

    def __str__(self) -> str:
        return " ".join([self.verb, *(f"{name}={value}" for name, value in self.options.items())])


@dataclass(frozen=True)
class Program:
    """`deployment` has one value of each dimension but the partitions."""

    is_simulated: bool
    # Only for what the simulator draws itself, such as the timing of datagrams.
    seed: int
    deployment: frozenset[str]
    partitions: int
    steps: tuple[Step, ...]

    def has(self, *values: str) -> bool:
        """Whether the deployment has one of these."""
        return not self.deployment.isdisjoint(values)

    def chosen(self, dimension: str) -> str:
        [value] = self.deployment & set(CHOICES[dimension])
        return value

    def deployed_values(self) -> set[str]:
        sizes = [name for name, counts in PARTITIONS.items() if self.partitions in counts]
        return {*self.deployment, *sizes}

    def planned_values(self) -> set[str]:
        """The values that occur unless the play has to skip a step."""
        of_steps = (value for step in self.steps for value in (*step.values(), *step.fate))
        planned = {*self.deployed_values(), *of_steps, "ack"}
        if any(step.verb == "join" and step.get("member") == "1" for step in self.steps):
            planned.add("second-member")
        return planned

    def mistakes(self) -> Iterator[str]:
        """Why the program cannot be played."""
        values = self.planned_values()
        yield from conflicts(values)
        if values.isdisjoint(PARTITIONS):
            yield "A topic begins with 1 to 12 partitions."
        if any(step.get("who") == "expired" for step in self.steps):
            values.add("http")
        if self.is_simulated and (lacking := values & NOT_SIMULATED):
            yield f"The simulator has no {', '.join(sorted(lacking))}."

        names = [step.get("name") for step in self.steps if step.verb == "publish"]
        if len(set(names) - {""}) < len(names):
            yield "Each `publish` needs a `name` of its own."
        for step in self.steps:
            yield from step.mistakes()
            if step.verb == "again" and step.get("of") not in names:
                yield f"`{step}` names no `publish`."
            if self.has("python") and step.values() >= {"request", "delay"}:
                yield "A request of Python has no delay."
            needs_key = self.has("compacted") or step.values() & {"atomic", "condition"}
            if step.verb == "publish" and needs_key and NO_KEY in step.keys:
                yield f"`{step}` needs keys."

    def _head(self) -> Iterator[str]:
        yield f"simulated={self.seed}" if self.is_simulated else "real"
        yield f"partitions={self.partitions}"
        yield from (value for values in CHOICES.values() for value in values[1:] if self.has(value))

    def __str__(self) -> str:
        return "; ".join([" ".join(self._head()), *map(str, self.steps)])


def _words(text: str) -> tuple[list[str], dict[str, str]]:
    words = text.split()
    options = dict(word.split("=", 1) for word in words if "=" in word)
    return [word for word in words if "=" not in word], options


def parse(text: str) -> Program:
    """The reverse of `str`. Raises `ValueError` for a program that cannot be played."""
    head, *lines = text.split(";")
    words, numbers = _words(head)
    chosen = {name: values[0] for name, values in CHOICES.items() if name != "partitions"}
    for word in words:
        if (dimension := dimension_of(word)) in chosen:
            chosen[dimension] = word
        elif word != "real" or "simulated" in numbers:
            raise ValueError(f"`{word}` does not fit. {_HEAD}")

    for name, number in numbers.items():
        if name not in ("simulated", "partitions") or not number.isdecimal():
            raise ValueError(f"`{name}={number}` does not fit. {_HEAD}")

    steps = []
    for line in lines:
        verbs, options = _words(line)
        if len(verbs) != 1:
            raise ValueError(f"the step `{line.strip()}` must have one verb. {_HEAD}")
        steps.append(Step(verbs[0], options))

    seed, partitions = int(numbers.get("simulated", 0)), int(numbers.get("partitions", 1))
    deployment = frozenset(chosen.values())
    program = Program("simulated" in numbers, seed, deployment, partitions, tuple(steps))
    if mistakes := list(program.mistakes()):
        raise ValueError(" ".join(mistakes))
    return program
