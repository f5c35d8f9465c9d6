"""The part of a client that its producers, subscriptions, groups and tables use."""

from __future__ import annotations

import weakref

from quorate._resource import Resource
from quorate._workers import Workers


class BaseClient(Resource):
    """The connection to a cluster, its worker threads, and the objects that were opened on it."""

    _kind = "client"

    def __init__(self) -> None:
        super().__init__()
        self._workers = Workers()
        self._children: weakref.WeakSet[Resource] = weakref.WeakSet()
