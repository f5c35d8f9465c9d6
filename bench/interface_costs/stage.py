"""The cluster on which rows run, and how a client reaches it."""

import json
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from interface_costs.cpu import Meter, broker_pids, idle_share
from interface_costs.process import Launch
from interface_costs.programs import Interface, Programs
from runner import Cluster, Runner, wait_for

CLUSTER_OPTIONS = "--nodes 3 --quiet"


@dataclass(frozen=True)
class Stage:
    """Clients connect to the first of the clusters. The CPU time of all is measured."""

    programs: Programs
    timeout_s: float
    clusters: Sequence[Cluster]
    idle_share: float

    @property
    def cluster(self) -> Cluster:
        return self.clusters[0]

    def with_clusters(self, *clusters: Cluster) -> "Stage":
        """Measures anew what the brokers use while they are idle."""
        return replace(self, clusters=clusters, idle_share=idle_share(clusters))

    def meter(self) -> Meter:
        return Meter(broker_pids(self.clusters), self.idle_share)

    def launch(
        self, interface: Interface, topic: str, arguments: Sequence[str], wrap: Sequence[str]
    ) -> Launch:
        program = self.programs.by_interface[interface]
        inherited = os.environ.items()
        environment = {name: value for name, value in inherited if not name.startswith("QUORATE_")}
        environment |= program.environment
        environment |= self._gateway(topic) if interface.uses_gateway else self._context()

        command = [*wrap, *program.command, *arguments]
        return Launch(command, environment, self.timeout_s, shows_errors=bool(wrap))

    def clear(self) -> None:
        """Deletes all groups and topics, which would add to the brokers' idle time."""
        for kind in ("group", "topic"):
            for each in self.cluster.json(f"{kind} list")[f"{kind}s"]:
                self.cluster.json(f"{kind} delete {each['name']} --yes")

    def _context(self) -> dict[str, str]:
        home = str(self.cluster.runner.directory / "home")
        directories = {f"XDG_{kind}_HOME": home for kind in ("CONFIG", "DATA", "STATE")}
        return {**directories, "QUORATE_CONTEXT": self.cluster.context}

    def _gateway(self, topic: str) -> dict[str, str]:
        """That of the topic's leader, so that the choice of a leader does not change a figure."""

        def leader() -> int | None:
            partition = self.cluster.json(f"topic describe {topic}")["partition_list"][0]
            broker: int | None = partition["leader"]
            return broker

        ready = json.loads(self.cluster.events[0])
        addresses = {broker["id"]: broker["gateway"] for broker in ready["brokers"]}
        directory = self.cluster.runner.directory
        return {
            "QUORATE_GATEWAY_URL": f"https://{addresses[wait_for('a leader', leader)]}",
            "QUORATE_GATEWAY_TOKEN_FILE": str(directory / self.cluster.context / "gateway/token"),
            "QUORATE_CLIENT__CA_FILE": str(directory / ready["ca_file"]),
        }


@contextmanager
def new_stage(runner: Runner, programs: Programs, timeout_s: float) -> Iterator[Stage]:
    with runner.cluster(CLUSTER_OPTIONS) as cluster:
        yield Stage(programs, timeout_s, [cluster], idle_share([cluster]))
