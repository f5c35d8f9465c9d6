"""Turns a seed into a program."""

import random
from collections.abc import Callable

from search.dimensions import CHOICES, FEATURES, NOT_SIMULATED, PARTITIONS, complete, fits
from search.program import NO_KEY, Program, Step

KEYS = "abcdef"
# Simulated steps are cheap, so those programs are longer.
FURTHER_STEPS = {False: 4, True: 16}
WAYS_TO_PUBLISH = ["atomic", "request", "spool", *FEATURES["ending"]]


class _Author:
    """Writes steps that use each of the given features, and no others."""

    def __init__(self, values: set[str], draw: random.Random, is_simulated: bool) -> None:
        self._values = values
        self._draw = draw
        self._is_simulated = is_simulated
        self._published = 0

    def steps(self) -> list[Step]:
        features = [each for group in FEATURES.values() for each in group if each in self._values]
        features += self._draw.choices(features, k=FURTHER_STEPS[self._is_simulated])
        phrases = [self._phrase(feature) for feature in features]
        phrases += [[Step("settle")] for _ in range(len(phrases) // 5)]
        if "manual-commit" in self._values:
            phrases += [[Step("commit")] for _ in range(self._draw.randint(0, 2))]
        self._draw.shuffle(phrases)

        # An early member sees each step as it happens, and a late one finds a backlog.
        at = self._draw.choice([0, 0, self._draw.randint(0, len(phrases))])
        phrases.insert(at, [Step("join")])
        if "created-by-member" in self._values and at > 0:
            phrases.insert(0, [Step("join"), Step("leave")])
        return self._interleaved(phrases)

    def _interleaved(self, phrases: list[list[Step]]) -> list[Step]:
        """The later steps of a phrase may slip behind the first of later phrases."""
        placed = []
        for number, phrase in enumerate(phrases):
            at = float(number)
            for step in phrase:
                placed.append((at, step))
                at += self._draw.choice([0.01, 0.01, 1.1, 2.1])
        return [step for _, step in sorted(placed, key=lambda each: each[0])]

    def _step(self, verb: str, **choices: list[object]) -> Step:
        drawn = {name: str(self._draw.choice(values)) for name, values in choices.items()}
        return Step(verb, {name: value for name, value in drawn.items() if value})

    def _phrase(self, feature: str) -> list[Step]:
        step, publish = self._step, self._publish
        keyed = self._keyed_publish
        pick: list[object] = [*range(6)]
        phrases: dict[str, Callable[[], list[Step]]] = {
            "id": lambda: self._repeated(publish("id")),
            "subscription": lambda: [
                publish(),
                self._draw.choice([Step("follow"), step("subscribe", topics=self._topics())]),
            ],
            "table": lambda: [publish(), Step("table")],
            "second-member": lambda: [
                step("join", member=[1]),
                publish(),
                *self._sometimes(step("leave", member=["", 1])),
            ],
            "hold": lambda: [publish("hold"), *self._sometimes(Step("release"))],
            "failing": lambda: [publish("failing"), *self._sometimes(Step("release"))],
            "grow": lambda: [keyed(), step("grow", by=["double", "double", 1, 3]), keyed()],
            "redrive": lambda: [publish("reject"), keyed(), Step("settle"), Step("redrive")],
            "retry": lambda: [publish(self._unfinished()), step("retry", pick=pick)],
            "done": lambda: [publish(self._unfinished()), step("done", pick=pick)],
            "reset": lambda: [publish(), step("reset", to=["earliest", "earliest", "latest"])],
            "pause": lambda: [Step("pause"), publish(), Step("resume")],
            "export": lambda: [Step("export"), publish()],
            "restore": lambda: [publish(), Step("restore"), publish()],
            "crowd": lambda: [Step("crowd")],
            "stranger": lambda: [self._stranger()],
            "kill": lambda: [publish("kill"), *self._sometimes(Step("revive"))],
        }
        return phrases.get(feature, lambda: [publish(feature)])()

    def _sometimes(self, step: Step) -> list[Step]:
        return [step] if self._draw.random() < 0.5 else []

    def _one_of(self, *features: str) -> str:
        return self._draw.choice([each for each in features if each in self._values] or [""])

    def _unfinished(self) -> str:
        return self._one_of("hold", "failing", "delay", "reject")

    def _topics(self) -> list[object]:
        return [""] if self._values & {"node", "http"} else ["", 2]

    def _stranger(self) -> Step:
        who: list[object] = ["reader", "reader", "reader", "nobody"]
        if not self._is_simulated:
            who.append("expired")
        return self._step("stranger", who=who, act=["join", "join", "publish", "subscribe"])

    def _repeated(self, first: Step) -> list[Step]:
        return [first, self._step("again", of=[first.get("name")], writer=["", 1])]

    def _keyed_publish(self) -> Step:
        return self._publish(self._one_of("key"))

    def _publish(self, feature: str = "") -> Step:
        """A step that has `feature`, and by chance further ones."""
        draw = self._draw

        def has(name: str, chance: float) -> bool:
            return name == feature or (name in self._values and draw.random() < chance)

        def among(names: list[str], chance: float) -> str:
            if feature in names:
                return feature
            return self._one_of(*names) if draw.random() < chance else ""

        self._published += 1
        options = {"name": f"m{self._published}", "writer": draw.choice(["", "1"])}
        is_conditional = feature == "condition"
        options["how"] = among(["atomic"] if is_conditional else WAYS_TO_PUBLISH, 0.3)
        is_conditional |= options["how"] in ("", "atomic") and has("condition", 0.2)
        options["fault"] = among(FEATURES["fault"], 0.25 if options["how"] else 0.05)
        if options["fault"] == "kill":
            options["broker"] = draw.choice(["", "1", "2"])
        if options["how"] == "spool":
            options["then"] = draw.choice(["", "kill"])
        answer = among(FEATURES["answer"], 0.3)
        if answer not in ("", "ack"):
            then = self._one_of(answer, "nack", "reject") if draw.random() < 0.4 else ""
            options["fate"] = ",".join(filter(None, [answer, then]))

        if has("id", 0.3):
            options["id"] = "yes"
        takes_delay = options["how"] != "request" or "python" not in self._values
        if has("delay", 0.15) and takes_delay:
            # A delay beyond the retention is refused, and a requester waits for its reply.
            is_short = "short-retention" in self._values or options["how"] == "request"
            options["delay"] = draw.choice(["near"] if is_short else ["near", "far"])
        if has("ttl", 0.15) and options["how"] != "request":
            options["ttl"] = "long" if "delay" in options else draw.choice(["brief", "long"])
        if is_conditional:
            options["condition"] = draw.choice(["right", "stale"])

        needs_key = is_conditional or options["how"] == "atomic" or "compacted" in self._values
        keys = KEYS if needs_key or has("key", 0.9) else NO_KEY
        count = 1 if options["how"] == "request" else draw.choice([1, 2, 3, 6])
        if options["how"]:
            options["keys"] = ",".join(draw.choice(keys) * count)
        else:
            options["keys"] = ",".join(draw.choices(keys, k=1 if is_conditional else count))
        return Step("publish", {name: value for name, value in options.items() if value})


def generate(seed: int, is_simulated: bool) -> Program:
    draw = random.Random(f"{seed} {is_simulated}")
    without = NOT_SIMULATED if is_simulated else frozenset()
    values = complete(set(), draw, without)
    assert values is not None, "some deployment is possible"

    # With few features, two of them meet often. With many, more pairs occur.
    share = draw.choice([0.15, 0.3, 0.5])
    for feature in (each for group in FEATURES.values() for each in group):
        is_drawn = draw.random() < (0.9 if feature == "key" else share) or feature == "ack"
        if is_drawn and feature not in without and fits(feature, values):
            values.add(feature)

    [size] = values & PARTITIONS.keys()
    deployment = values & {each for options in CHOICES.values() for each in options} - {size}
    partitions = draw.choice(PARTITIONS[size])
    steps = _Author(values, draw, is_simulated).steps()
    return Program(is_simulated, seed, frozenset(deployment), partitions, tuple(steps))
