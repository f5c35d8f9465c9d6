"""The newest record of every key of a compacted topic, in memory."""

from __future__ import annotations

from quorate import _arguments, _errors
from quorate._arguments import Duration
from quorate._base_client import BaseClient, ClientResource
from quorate._calls import Call
from quorate._library import quick, waiting
from quorate._message import Data, as_bytes
from quorate._poller import Poller
from quorate._records import Record, call_records


class Table(ClientResource):
    """The newest record of every key of a compacted topic. `Client.table` creates it.

    When it is open, it has everything that was acknowledged before. The library's thread keeps it
    up to date. Lookups are local, and work from any thread. While the topic cannot be read, because
    it was deleted or the cluster refuses this client, lookups raise the cause. The table reads the
    topic again once that is possible.
    """

    _kind = "table"

    def __init__(self, client: BaseClient, topic: str) -> None:
        super().__init__()
        self.topic = topic
        self._client = client
        self._poller: Poller | None = None

    def _name(self) -> str:
        return repr(self.topic)

    def _start_open(self, out: object) -> Call:
        topic = _arguments.text(self.topic, "topic")
        return Call(quick.quorate_table_open, self._client._check(), topic, -1, out)

    def _opened(self, handle: int) -> None:
        super()._opened(handle)
        self._poller = Poller(quick.quorate_table_event_fd(handle))

    def get(self, key: Data) -> Record | None:
        """The newest record of a key. None if it has none, is deleted or has expired."""
        wanted = as_bytes(key, "key")
        found = call_records(quick.quorate_table_get, self._open_handle(), wanted, len(wanted))
        return found[0] if found else None

    def records(self) -> list[Record]:
        """All records, in the order of their keys."""
        return call_records(waiting.quorate_table_records, self._open_handle())

    def __contains__(self, key: Data) -> bool:
        return self.get(key) is not None

    def __len__(self) -> int:
        """The number of keys, with those that have expired."""
        keys: int = quick.quorate_table_len(self._open_handle())
        return keys

    async def changed(self, timeout: Duration | None = None) -> None:
        """Waits until the table has changed since the last call. Changes may be coalesced.

        Raises `TimeoutError` after `timeout` seconds. Any other error means that the table does not
        follow the topic at present, for example because the topic was deleted.
        """
        limit = _arguments.time_limit(timeout)
        await self._ensure_open()
        handle = self._check()
        assert self._poller is not None
        if not await self._poller.call(lambda: quick.quorate_table_changed(handle, 0), limit):
            raise _errors.closed(self._kind)

    async def close(self) -> None:
        """Frees the records."""
        self._release()

    def _release(self) -> None:
        handle = self._take_handle()
        if handle is not None:
            if self._poller is not None:
                self._poller.close()
            _close(handle)

    def __del__(self) -> None:
        # As for a subscription, nothing is lost without a close.
        handle = getattr(self, "_handle", None)
        if handle is not None:
            _close(handle)


def _close(handle: int) -> None:
    waiting.quorate_table_close(handle)
