"""Real brokers for tests without an event loop.

    with quorate.testing.blocking.Cluster(1) as cluster:
        client = cluster.client()
        client.publish("orders", "3 apples")

`quorate.testing` describes the cluster.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import TracebackType

import quorate
from quorate._options import Value
from quorate._resource import INTERRUPTED_SECONDS
from quorate.blocking import GroupRecord
from quorate.testing import _fake_record
from quorate.testing._brokers import BaseCluster


# mypy allows one base that is a tuple, also if both derive from the same one.
class FakeRecord(_fake_record.FakeRecord, GroupRecord):  # type: ignore[misc]
    """A record for unit tests of blocking handlers; see `quorate.testing.FakeRecord`."""

    def ack_wait(self) -> None:  # type: ignore[override]
        self.ack()


class Cluster(BaseCluster):
    """A cluster on this machine: `with Cluster(3) as cluster`; see `quorate.testing.Cluster`."""

    def __init__(self, brokers: int = 1, *, settings: Mapping[str, Value] | None = None) -> None:
        super().__init__(brokers, settings)
        self._clients: list[quorate.blocking.Client] = []

    def __enter__(self) -> Cluster:
        self._brokers = self._start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        brokers, self._brokers = self._running(), None
        clients, self._clients = self._clients, []
        try:
            for client in clients:
                client.close(INTERRUPTED_SECONDS)
        finally:
            brokers.close()

    def client(self, settings: Mapping[str, Value] | None = None) -> quorate.blocking.Client:
        """A client that is closed with the cluster; see `quorate.testing.Cluster.client`."""
        client = quorate.blocking.Client(settings=settings, **self.connection)
        self._clients.append(client)
        return client

    def kill(self, *ids: int) -> None:
        """Kills brokers with SIGKILL; without an id, all."""
        brokers = self._running()
        brokers.kill(ids or brokers.ids)

    def restart(self, *ids: int) -> None:
        """Starts brokers with the data that they had; see `quorate.testing.Cluster.restart`."""
        brokers = self._running()
        brokers.start(ids or brokers.ids)
