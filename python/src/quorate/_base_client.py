"""The part of a client that its producers, subscriptions, groups and tables use."""

from __future__ import annotations

import ctypes
import json
import weakref
from collections import OrderedDict, deque
from functools import cached_property
from typing import Any

from quorate import _abi, _errors
from quorate._errors import Error, Outcome
from quorate._library import quick
from quorate._losses import Losses
from quorate._options import Value, first_host
from quorate._resource import Resource

# As many as the library keeps.
_EVENTS_MAX = 256


class ConnectingResource(Resource):
    """A client or a spool, which has its own options for the connection."""

    _context: str | None
    _options: dict[str, Value]

    @cached_property
    def _host(self) -> str | None:
        return first_host(self._context, self._options)


class BaseClient(ConnectingResource):
    """The connection to a cluster, and the objects that were opened on it."""

    _kind = "client"

    def __init__(self) -> None:
        super().__init__()
        self._children: weakref.WeakSet[Resource] = weakref.WeakSet()
        # Also those of producers that are closed or dropped.
        self._producer_losses: set[Losses] = set()
        # Events that a producer has read before the program has asked for them.
        self._events: deque[dict[str, Any]] = deque(maxlen=_EVENTS_MAX)
        # The errors of the latest `delivery_failed` events, by partition, code and outcome.
        self._causes: OrderedDict[tuple[str, str, str], dict[str, Any]] = OrderedDict()

    def _read_events(self) -> None:
        """Takes the events that have arrived."""
        text = ctypes.c_void_p()
        while quick.quorate_next_event(self._handle, 0, ctypes.byref(text)) == _abi.OK:
            self._add_event(text)

    def _delivery_error(self, topic: str, partition: int, status: int, outcome: Outcome) -> Error:
        """The error of a failed message. Its report has only a status; the cause is in an event."""
        self._read_events()
        plain = _errors.error(status)
        place = f"{topic}/{partition}"
        cause = self._causes.get((place, plain.code, outcome), {})
        message = cause.get("message", plain.message).removeprefix(f"{place}: ")
        help = cause.get("help") or ""
        return _errors.error(status, f"{place}: {message}", help=help, outcome=outcome)

    def _add_event(self, text: ctypes.c_void_p) -> None:
        try:
            event = json.loads(ctypes.string_at(text))
        finally:
            quick.quorate_string_free(text)
        self._events.append(event)
        if event["event"] == "delivery_failed":
            error = event["error"]
            key = (f"{event['topic']}/{event['partition']}", error["code"], error["outcome"])
            self._causes.pop(key, None)
            self._causes[key] = error
            if len(self._causes) > _EVENTS_MAX:
                self._causes.popitem(last=False)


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
