"""A directory that accepts messages without a broker, and forwards each exactly once."""

from __future__ import annotations

import asyncio
import ctypes
import math
import os
import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Callable, TypeVar

from quorate import _arguments, _errors, _options
from quorate._admin import Json, call_json
from quorate._arguments import Duration
from quorate._library import waiting
from quorate._message import Columns, Data, Headers, Id, Message, Packed, encode
from quorate._options import Value
from quorate._resource import Resource
from quorate._workers import Workers

T = TypeVar("T")

# How long `send` waits for room, in seconds.
FULL_SECONDS = 30.0
# The longest call of the library. A longer wait consists of several, so that it can be cancelled.
_STEP_SECONDS = 0.25


class Spool(Resource):
    """A directory that accepts messages for one topic: `async with quorate.Spool(dir, topic)`.

    It needs no broker. An accepted message survives a crash and a power cut, and is forwarded
    exactly once while the spool is open and a broker answers. `status` counts the exceptions.

    Args:
        directory: is created if it is missing. Only one process can have it open.
        topic: the same each time the directory is opened.
        context, servers, ca_file, cert_file, key_file, settings: as for `Client`.
        options: those of the section `spool`, such as `bytes_max="100MiB"`.
    """

    _kind = "spool"

    def __init__(
        self,
        directory: str | os.PathLike[str],
        topic: str,
        *,
        context: str | None = None,
        servers: str | Sequence[str] | None = None,
        ca_file: Value | None = None,
        cert_file: Value | None = None,
        key_file: Value | None = None,
        settings: Mapping[str, Value] | None = None,
        **options: Value | None,
    ) -> None:
        super().__init__()
        self.topic = topic
        self._directory = os.fsdecode(directory)
        self._context = context
        named = dict(zip(_options.IDENTITY, (servers, ca_file, cert_file, key_file)))
        self._options = {
            **_options.of_section("client", named),
            **_options.of_section("spool", options),
            **(settings or {}),
        }
        if "spool.full_timeout_ms" in self._options:
            raise ValueError("spool.full_timeout_ms is not used; give `timeout` to `send`")
        self._workers = Workers()
        self._turn: asyncio.Lock | None = None

    def _name(self) -> str:
        return f"{self._directory!r} for {self.topic!r}"

    async def _open(self) -> int:
        names = _arguments.text(self._directory, "directory"), _arguments.text(self.topic, "topic")

        def open() -> int:
            handle = ctypes.c_void_p()
            with _options.client_config(self._context, self._options) as config:
                opened = waiting.quorate_spool_open(config.handle, *names, ctypes.byref(handle))
                _errors.check(opened)
            return handle.value or 0

        self._turn = asyncio.Lock()
        return await self._workers.run(open, dispose=waiting.quorate_spool_close)

    async def send(
        self,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        id: Id | None = None,
        partition: int | None = None,
        timestamp: datetime | None = None,
        expires_at: datetime | None = None,
        delay: Duration | None = None,
        deliver_at: datetime | None = None,
        timeout: Duration | None = FULL_SECONDS,
    ) -> int:
        """Writes a message to the disk, and returns its number in the spool, counted from 0.

        The arguments are those of `Producer.send`. Raises `SpoolFullError` if the spool has no room
        for `timeout` seconds. If the call is cancelled, the message may be accepted.
        """
        times = timestamp, expires_at, delay, deliver_at
        message = Message(value, key, headers, id, partition, *times)
        return (await self.send_many([message], timeout=timeout)).start

    async def send_many(
        self, messages: Iterable[Data | Message], *, timeout: Duration | None = FULL_SECONDS
    ) -> range:
        """Writes all messages or none, with one flush, and returns their numbers.

        They may take half of `spool.bytes_max`, and at most 64 MiB. Calls are accepted in order.
        """
        if isinstance(messages, (str, bytes, bytearray, memoryview, Message)):
            raise _arguments.wrong_type("messages", "an iterable of messages", messages)
        deadline = _deadline(timeout)
        columns = Columns.empty()
        for message in messages:
            columns.add(encode(message if isinstance(message, Message) else Message(message)))
        packed = Packed(columns)
        await self._ensure_open()
        handle = self._check()
        assert self._turn is not None

        def send(timeout_ms: int) -> range:
            first = ctypes.c_uint64()
            arguments = packed.address(0), packed.count, timeout_ms, ctypes.byref(first)
            _errors.check(waiting.quorate_spool_send(handle, *arguments))
            return range(first.value, first.value + packed.count)

        async with self._turn:
            return await self._until(deadline, send, "SpoolFull")

    async def drain(self, timeout: Duration | None = None) -> None:
        """Waits until the messages so far are in the topic, except for those that `status` counts.

        Raises `TimeoutError` after `timeout` seconds, or the error that blocks the spool. The
        messages then stay in the spool. An error of the kind `SpoolLost` means that nothing waits,
        but `lost_by_cluster` has grown since the spool was opened or this error was last raised.
        """
        deadline = _deadline(timeout)
        end = (await self.send_many(())).start
        handle = self._check()

        def drain(timeout_ms: int) -> None:
            try:
                _errors.check(waiting.quorate_spool_drain(handle, max(timeout_ms, 1)))
            except _errors.TimeoutError:
                # Messages that other tasks have sent meanwhile do not count.
                status = call_json(waiting.quorate_spool_status, handle)
                if status["accepted"] - status["waiting"] < end:
                    raise

        await self._until(deadline, drain, "WaitTimeout")

    async def _until(self, deadline: float, call: Callable[[int], T], kind: str) -> T:
        """Repeats a call with short time limits while it fails with an error of this kind."""
        while True:
            left = max(deadline - time.monotonic(), 0)
            try:
                return await self._workers.run(partial(call, int(min(left, _STEP_SECONDS) * 1000)))
            except _errors.Error as error:
                if error.kind != kind or time.monotonic() >= deadline:
                    raise

    async def status(self) -> Json:
        """What waits and why, with the fields of `quorate spool status --json`."""
        await self._ensure_open()
        handle = self._check()
        return await self._workers.run(lambda: call_json(waiting.quorate_spool_status, handle))

    async def close(self) -> None:
        """Flushes and unlocks the directory. Waiting messages stay in it: call `drain` first."""
        handle = self._take_handle()
        if handle is not None:
            await self._workers.run(
                lambda: _errors.check(waiting.quorate_spool_close(handle)), urgent=True
            )

    def __del__(self) -> None:
        self._release_unclosed(waiting.quorate_spool_close)


def _deadline(timeout: Duration | None) -> float:
    limit = _arguments.time_limit(timeout)
    return math.inf if limit is None else time.monotonic() + limit
