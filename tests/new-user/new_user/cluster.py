"""What the cluster has, as its administrator sees it."""

import json
from dataclasses import dataclass
from typing import Any

from new_user.checks import eventually, expect, expect_equal
from new_user.hosts import Terminal

BROKERS = ["host1", "host2", "host3"]


@dataclass
class Cluster:
    admin: Terminal

    def ask(self, arguments: str) -> Any:
        return json.loads(self.admin.output(f"quorate {arguments} --json"))

    def topics(self) -> list[str]:
        return [topic["name"] for topic in self.ask("topic list")["topics"]]

    def records(self, topic: str) -> list[dict[str, Any]]:
        page = self.ask(f"read {topic}")
        expect_equal(f"the cursor after the first page of {topic}", page["next"], None)
        return list(page["records"])

    def values(self, topic: str) -> list[str]:
        return [record["value"] for record in self.records(topic)]

    def rules(self) -> list[tuple[int, str]]:
        """Each rule's number, and a text like `allow client/billing publish orders`."""
        return [
            (rule["id"], "{effect} {principals} {0} {on}".format(",".join(rule["actions"]), **rule))
            for rule in self.ask("acl list")["rules"]
        ]

    def await_whole(self) -> None:
        """Waits until three brokers have all replicas, and each knows the latest change."""
        eventually(self._expect_whole)

    def _expect_whole(self) -> None:
        applied = set()
        for host in BROKERS:
            # The exit status and the health also depend on alarms, which a busy machine raises.
            ran = self.admin.run(f"quorate cluster status --json --servers {host}:4747")
            expect(ran.stdout, f"{host} gives no status:\n{ran}")
            status = json.loads(ran.stdout)

            brokers = [(broker["client"], broker["state"]) for broker in status["brokers"]]
            expect_equal("the brokers", brokers, [(f"{name}:4747", "up") for name in BROKERS])
            for lack in "leaderless", "under_replicated":
                expect_equal(f"partitions that are {lack}", status["partitions"][lack], 0)
            applied.add(status["metadata"]["applied"])

        expect(len(applied) == 1, f"the brokers have applied different changes: {applied}")
