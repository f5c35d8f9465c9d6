"""Real brokers for tests.

    async with quorate.testing.Cluster(1) as cluster:
        client = await cluster.client()
        await client.publish("orders", "3 apples")

Each cluster has its own ports, and its own data in a temporary directory. It ends with the block,
and also if the tests are killed. `quorate.testing.blocking.Cluster` has the same methods for
programs without an event loop.

The variable `QUORATE_BIN` names the `quorate` program; without it, the one on the `PATH` runs,
or else the one that pip has installed with this package.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from types import TracebackType
from typing import Callable, TypeVar

import quorate
from quorate._options import Value
from quorate._resource import INTERRUPTED_SECONDS
from quorate.testing import blocking
from quorate.testing._brokers import BaseCluster, Brokers
from quorate.testing._fake_record import FakeRecord

__all__ = ["Cluster", "FakeRecord", "blocking"]

_T = TypeVar("_T")


class Cluster(BaseCluster):
    """A cluster on this machine: `async with Cluster(3) as cluster`.

    Args:
        brokers: how many there are. Their ids are 1, 2 and so on.
        settings: settings of all brokers, such as `{"limits.auto_create_partitions": 0}`.
    """

    def __init__(self, brokers: int = 1, *, settings: Mapping[str, Value] | None = None) -> None:
        super().__init__(brokers, settings)
        self._clients: list[quorate.Client] = []

    async def __aenter__(self) -> Cluster:
        self._brokers = await _in_thread(self._start, dispose=Brokers.close)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        brokers, self._brokers = self._running(), None
        clients, self._clients = self._clients, []
        try:
            await asyncio.gather(*map(_close, clients))
        finally:
            await _in_thread(brokers.close)

    async def client(self, settings: Mapping[str, Value] | None = None) -> quorate.Client:
        """A client with an administrator's certificate, which is closed with the cluster.

        Args:
            settings: options of any section, such as `{"producer.linger_us": 500}`.
        """
        client = await quorate.Client(settings=settings, **self.connection)
        self._clients.append(client)
        return client

    async def kill(self, *ids: int) -> None:
        """Kills brokers with SIGKILL; without an id, all."""
        brokers = self._running()
        await _in_thread(lambda: brokers.kill(ids or brokers.ids))

    async def restart(self, *ids: int) -> None:
        """Starts brokers with the data that they had, and waits until they are ready.

        Without an id, it starts all. It kills those that run. A broker becomes ready only together
        with a majority of the others.
        """
        brokers = self._running()
        await _in_thread(lambda: brokers.start(ids or brokers.ids))


async def _close(client: quorate.Client) -> None:
    if client._loop is asyncio.get_running_loop():
        await client.close(INTERRUPTED_SECONDS)
    else:
        # Under pytest-asyncio, each test has a loop of its own, which has ended by now.
        client._release()


async def _in_thread(work: Callable[[], _T], dispose: Callable[[_T], object] | None = None) -> _T:
    """Starts or stops processes. After a cancellation that goes on, and `dispose` undoes it."""
    thread = ThreadPoolExecutor(1, thread_name_prefix="quorate-cluster")
    running = thread.submit(work)

    def undo(done: Future[_T]) -> None:
        if dispose is not None and done.exception() is None:
            dispose(done.result())

    try:
        return await asyncio.shield(asyncio.wrap_future(running))
    except asyncio.CancelledError:
        thread.submit(undo, running)
        raise
    finally:
        thread.shutdown(wait=False)
