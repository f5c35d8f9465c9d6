"""Upgrades three brokers as the manual says, goes back, forward again, and finalizes."""

from contextlib import ExitStack
from pathlib import Path

from last_release.checks import expect, expect_equal, wait_for
from last_release.cluster import Cluster
from last_release.live_queues import LiveQueues
from last_release.resting_queue import RestingQueue
from last_release.versions import Version

# What an operator runs during an upgrade, each with a text that its output must have.
COMMANDS = {
    "cluster status": "broker-3",
    "cluster export": "resting-old",
    "cluster history": "resting-old",
    "topic describe resting-old": "resting-old",
    "group list": "resting-old",
    "group describe keys": "live",
    "group jobs resting-old": "later",
    "group parked resting-old": "bad",
}


class Upgrade:
    def __init__(self, stack: ExitStack, old: Version, new: Version, work: Path) -> None:
        self._old = old
        self._new = new
        self._cluster = Cluster(stack, work / "cluster", old, 3)
        self._live = LiveQueues(stack, self._cluster, old, new)
        self._resting: list[RestingQueue] = []
        self._level = self._cluster.level()

    def play(self) -> None:
        old, new = self._old, self._new
        self._check("old", [old, old, old])

        self._cluster.restart(new, only=1)
        self._check("mixed", [new, old, old])

        for phase, version in ("forward", new), ("back", old), ("again", new):
            self._cluster.restart(version)
            self._check(phase, [version] * 3)

        self._cluster.finalize(new)
        self._level = self._cluster.level()
        self._check("finalized", [new] * 3)

        self._cluster.restart(new)
        self._check("restarted", [new] * 3)

        self._live.finish()
        for queue in self._resting:
            queue.finish(self._cluster)
        self._cluster.expect_intact()

    def _check(self, phase: str, installed: list[Version]) -> None:
        print(f"checking the phase `{phase}`, at feature level {self._level}", flush=True)
        cluster = self._cluster
        expect_equal("the feature level", cluster.level(), self._level)
        numbers = [cluster.run(version, "--version").split()[1] for version in installed]
        wait_for(f"brokers of the versions {numbers}", lambda: self._running_versions() == numbers)

        self._resting.append(RestingQueue(cluster, installed[0], f"resting-{phase}"))
        for queue in self._resting:
            queue.expect_unchanged(cluster)

        for version in self._old, self._new:
            for words, text in COMMANDS.items():
                printed = cluster.run(version, words, "--json")
                expect(text in printed, f"the {version.name} `{words}` lacks `{text}`: {printed}")

        self._live.expect_progress()
        cluster.expect_intact()

    def _running_versions(self) -> list[str]:
        return [broker["version"] for broker in self._cluster.call("GET", "cluster")["brokers"]]


def run(old: Version, new: Version, work: Path) -> None:
    with ExitStack() as stack:
        Upgrade(stack, old, new, work).play()
