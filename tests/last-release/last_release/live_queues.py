"""Publishers and workers of both versions, which run throughout an upgrade."""

import json
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from last_release.checks import DEADLINE_S, expect, expect_equal, wait_for
from last_release.cluster import Cluster
from last_release.processes import run_shown, started
from last_release.versions import HERE, Version

TOPIC = "live"
# Each publisher sends one job a second, so most restarts meet a running job of each group.
JOB_S = {"none": 1.5, "key": 0.5, "partition": 0.5}
KINDS = ("command", "python", "node")
# Feeds a command until a file exists. A signal could leave the last message without a receipt.
FEED = 'n=0; until [ -e "$END" ]; do echo "$NAME $((n += 1))"; sleep 1; done | "$@"'


def _worker(kind: str, version: Version, group: str, seconds: float) -> list[object]:
    arguments = [TOPIC, group, seconds]
    match kind:
        case "command":
            handler = ["--", "sh", "-c", f'echo "$(cat)" && sleep {seconds}']
            return [version.quorate, "work", TOPIC, "--group", group, "--parallel=8", *handler]
        case "python":
            return [sys.executable, HERE / "workers/worker.py", *arguments]
        case _:
            return ["node", HERE / "workers/worker.mjs", version.node_package, *arguments]


class LiveQueues:
    """All groups consume one topic. The workers of a group append its jobs to one file."""

    def __init__(self, stack: ExitStack, cluster: Cluster, old: Version, new: Version) -> None:
        self._stack = stack
        self._cluster = cluster
        self._versions = (old, new)
        self._orders: dict[str, str] = {}
        self._children: dict[str, subprocess.Popen[str]] = {}

        run_shown([new.node_package / "build.sh"])
        cluster.run(old, f"topic create {TOPIC} --partitions 3")

        # In a shared group, the other workers would hide one that gets no jobs.
        for version in self._versions:
            for kind in KINDS:
                self._start_group(f"{version.name}-{kind}", "none", [kind], [version])
        self._start_group("keys", "key", KINDS, self._versions)
        # Behind a gateway, a job in partition order ends with its connection, and runs again.
        self._start_group("partitions", "partition", ["command", "python"], self._versions)

        for partition, version in enumerate(self._versions):
            feed = ["env", f"END={self._file('end')}", f"NAME={version.name}", "sh", "-c", FEED]
            command = [*feed, "sh", version.quorate, "pub", TOPIC, "--stdin-lines", "--json"]
            command += [f"--partition={partition}", f"--key={version.name}"]
            self._start(f"{version.name}-publisher", command, version, f"{version.name}-receipts")

    def expect_progress(self) -> None:
        """Waits until each group has started a job of each publisher that is not stored yet."""
        keys = [record["key"] for record in self._cluster.records(self._versions[0], TOPIC)]
        coming = {f"{it.name} {keys.count(it.name) + 1}" for it in self._versions}
        for group in self._orders:
            self._wait_for_jobs(group, coming)

    def finish(self) -> None:
        """Checks that each job is stored once, and that each group has run it once."""
        self._file("end").touch()
        for version in self._versions:
            self._expect_success(f"{version.name}-publisher")

        records = self._cluster.records(self._versions[0], TOPIC)
        stored = [record["value"] for record in records]
        acknowledged = [job for version in self._versions for job in self._acknowledged(version)]
        expect_equal("the stored jobs", stored, acknowledged)

        for group in self._orders:
            self._wait_for_jobs(group, set(stored))
        for child in self._children.values():
            child.terminate()
        for name in list(self._children):
            self._expect_success(name)

        for group, order in self._orders.items():
            ran = self._lines(group)
            expect_equal(f"the jobs that {group} has started", sorted(ran), sorted(stored))
            if order != "none":
                by_key = [job for it in self._versions for job in ran if job.startswith(it.name)]
                expect_equal(f"the order of the jobs of {group}", by_key, stored)

            partitions = self._cluster.call("GET", f"groups/{group}")["partitions"]
            done = sum(partition["committed"] - partition["aside"] for partition in partitions)
            expect_equal(f"the jobs that are stored as done for {group}", done, len(stored))
        print(f"{len(self._orders)} groups have run each of {len(stored)} jobs once")

    def _acknowledged(self, version: Version) -> list[str]:
        offsets = [json.loads(line)["offset"] for line in self._lines(f"{version.name}-receipts")]
        return [f"{version.name} {offset + 1}" for offset in offsets]

    def _start_group(
        self, group: str, order: str, kinds: Sequence[str], versions: Sequence[Version]
    ) -> None:
        self._cluster.run(versions[0], f"group create {group} order={order} --topic {TOPIC}")
        self._orders[group] = order

        for version in versions:
            for kind in kinds:
                command = _worker(kind, version, group, JOB_S[order])
                self._start(f"{version.name}-{kind}-in-{group}", command, version, group)

    def _start(self, name: str, command: Sequence[object], version: Version, output: str) -> None:
        variables = {**self._cluster.variables, **version.python_variables}
        with self._file(output).open("a") as out, self._file(name).open("w") as errors:
            child = self._stack.enter_context(
                started(command, variables, stdout=out, stderr=errors)
            )

        # After a failure, a clean stop could wait for brokers that are gone.
        self._stack.callback(child.kill)
        self._children[name] = child

    def _expect_success(self, name: str) -> None:
        status = self._children.pop(name).wait(DEADLINE_S)
        expect(status == 0, f"{name} has ended with status {status}: {self._lines(name)[-10:]}")

    def _wait_for_jobs(self, group: str, jobs: set[str]) -> None:
        def has_started() -> bool:
            for name, child in self._children.items():
                expect(child.poll() is None, f"{name} has ended: {self._lines(name)[-10:]}")
            return jobs <= set(self._lines(group))

        wait_for(f"the group {group} to start its jobs", has_started)

    def _file(self, name: str) -> Path:
        return self._cluster.directory / f"{name}.txt"

    def _lines(self, name: str) -> list[str]:
        return self._file(name).read_text().splitlines()
