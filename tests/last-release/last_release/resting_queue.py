"""A work queue without workers, whose jobs rest in each state that a broker stores."""

from collections import Counter
from typing import Any
from unittest.mock import ANY

from last_release.checks import expect_equal, wait_for
from last_release.cluster import Cluster
from last_release.versions import Version

# No lease and no delay ends during a run.
HOUR_MS = 3_600_000
# Jobs in each state. Neighbours have different states, so that no position alone describes them.
EACH = 3
TAKEN_STATES = ("done", "parked", "retrying", "running")
STORED_FIELDS = ("record", "state", "attempts", "reason", "key", "appended")


class RestingQueue:
    """The topic and the group have the same name."""

    def __init__(self, cluster: Cluster, version: Version, name: str) -> None:
        self.name = name
        cluster.run(version, f"topic create {name}")
        cluster.run(version, f"group create {name} order=none retry_attempts_max=5 --topic {name}")
        cluster.run(version, f"pub {name} delayed --sequence --count {EACH} --delay 24h")
        count = EACH * len(TAKEN_STATES)
        cluster.run(version, f"pub {name} job --sequence --count {count} --key customer")

        taken = self._take(cluster, count)
        jobs = {state: taken[at :: len(TAKEN_STATES)] for at, state in enumerate(TAKEN_STATES)}
        receipts = {state: [job["receipt"] for job in jobs[state]] for state in jobs}
        self._leases = receipts["running"]

        later = {"why": "later", "delay_ms": HOUR_MS}
        self._settle(cluster, "ack", receipts["done"])
        self._settle(
            cluster, "reject", [{"receipt": it, "why": "bad"} for it in receipts["parked"]]
        )
        self._settle(cluster, "nack", [{"receipt": it, **later} for it in receipts["retrying"]])

        self._jobs = self._list_jobs(cluster)
        states = Counter(job["state"] for job in self._jobs)
        expected = dict.fromkeys(["delayed", "parked", "retrying", "running"], EACH)
        expect_equal(f"the states of the new jobs of {name}", dict(states), expected)

    def expect_unchanged(self, cluster: Cluster) -> None:
        for broker in cluster.brokers:
            expect_equal(f"the jobs of {self.name}", self._list_jobs(cluster, broker), self._jobs)
            self._settle(cluster, "extend", self._leases, broker)

    def expect_restored(self, cluster: Cluster) -> None:
        """In a restored group, a job that was running waits until its lease would have ended."""
        interrupted = {"state": "retrying", "attempts": 1, "due": ANY}
        expected = [job | interrupted if job["state"] == "running" else job for job in self._jobs]
        expect_equal(f"the restored jobs of {self.name}", self._list_jobs(cluster), expected)

        self._run(cluster, [job["record"] for job in self._jobs])

    def finish(self, cluster: Cluster) -> None:
        self._settle(cluster, "ack", self._leases)
        self._run(cluster, [job["record"] for job in self._jobs if job["state"] != "running"])

    def _run(self, cluster: Cluster, waiting: list[str]) -> None:
        """Shows that the listed jobs can be delivered, and that there are no others."""
        for record in waiting:
            cluster.call("POST", f"groups/{self.name}/retry", {"record": record})

        taken = self._take(cluster, len(waiting))
        records = [f"{self.name}/0@{job['offset']}" for job in taken]
        expect_equal(f"the last jobs of {self.name}", sorted(records), sorted(waiting))

        self._settle(cluster, "ack", [job["receipt"] for job in taken])
        expect_equal(f"the unfinished jobs of {self.name}", self._list_jobs(cluster), [])

    def _take(self, cluster: Cluster, count: int) -> list[Any]:
        # Each request has room for more, so that a finished job would be seen if it came again.
        request = {"topics": [self.name], "max": 100, "hold_ms": HOUR_MS, "name": "keeper"}
        taken: list[Any] = []

        def has_all() -> bool:
            taken.extend(cluster.call("POST", f"groups/{self.name}/take", request)["records"])
            return len(taken) >= count

        wait_for(f"{count} jobs of {self.name}", has_all)
        expect_equal(f"the number of delivered jobs of {self.name}", len(taken), count)
        return taken

    def _settle(self, cluster: Cluster, answer: str, jobs: list[Any], broker: int = 1) -> None:
        result = cluster.call("POST", f"groups/{self.name}/settle", {answer: jobs}, broker)
        found = (result["settled"], result["lost"])
        expect_equal(f"settled and lost jobs at `{answer}` in {self.name}", found, (len(jobs), []))

    def _list_jobs(self, cluster: Cluster, broker: int = 1) -> list[Any]:
        jobs = cluster.call("GET", f"groups/{self.name}/jobs", broker=broker)["jobs"]
        # The end of a lease moves whenever it is extended.
        return [
            {field: job[field] for field in STORED_FIELDS}
            | {"due": None if job["state"] == "running" else job["due"]}
            for job in jobs
        ]
