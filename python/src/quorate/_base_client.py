"""The part of a client that its producers, subscriptions, groups and tables use."""

from __future__ import annotations

import weakref

from quorate import _errors
from quorate._resource import Resource


class BaseClient(Resource):
    """The connection to a cluster, and the objects that were opened on it."""

    _kind = "client"

    def __init__(self) -> None:
        super().__init__()
        self._children: weakref.WeakSet[Resource] = weakref.WeakSet()


class ClientResource(Resource):
    """Something that is opened on a client, and closed with it."""

    _client: BaseClient

    async def _prepare_open(self) -> None:
        await self._client._ensure_open()

    def _opened(self, handle: int) -> None:
        if self._client._closed:
            raise _errors.closed(self._client._kind)
        self._client._children.add(self)

    def _take_handle(self) -> int | None:
        self._client._children.discard(self)
        return super()._take_handle()
