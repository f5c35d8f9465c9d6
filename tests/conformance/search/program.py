"""A deployment and its steps, and their form as one line of text."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from search.dimensions import CHOICES, PARTITIONS, VALUES, dimension_of

# The steps that are a value of their own, and those that are one by another name.
_VALUE_OF_VERB = {"subscribe": "subscription", "follow": "subscription", "again": "id"}
NO_KEY = "-"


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
        if any(step.verb == "join" and step.number("member") for step in self.steps):
            planned.add("second-member")
        return planned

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
    """The reverse of `str`. Raises `ValueError` for a word that it does not know."""
    head, *lines = text.split(";")
    words, numbers = _words(head)
    chosen = {name: values[0] for name, values in CHOICES.items() if name != "partitions"}
    for word in words:
        if (dimension := dimension_of(word)) in chosen:
            chosen[dimension] = word
        elif word != "real":
            raise ValueError(f"`{word}` is no value of a deployment")

    steps = []
    for line in lines:
        verbs, options = _words(line)
        if len(verbs) != 1:
            raise ValueError(f"the step `{line.strip()}` must have one verb")
        steps.append(Step(verbs[0], options))

    seed, partitions = int(numbers.get("simulated", 0)), int(numbers.get("partitions", 1))
    deployment = frozenset(chosen.values())
    return Program("simulated" in numbers, seed, deployment, partitions, tuple(steps))
