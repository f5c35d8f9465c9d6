"""A directory that accepts messages without a broker, and forwards each exactly once."""

from __future__ import annotations

import asyncio
import ctypes
import os
import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime

from quorate import _abi, _arguments, _errors, _log, _options, _telemetry
from quorate._admin import Json, take_json
from quorate._arguments import Duration
from quorate._base_client import ConnectingResource
from quorate._calls import Call, close_in_background
from quorate._library import quick
from quorate._message import Columns, Data, Headers, Id, Message, Packed, encode
from quorate._options import Value

# How long `send` waits for room, in seconds.
FULL_SECONDS = 30.0
# How long an opening that was cancelled may still hold the lock, and how often it is tried.
_UNLOCK_SECONDS = 10.0
_UNLOCK_PAUSE_SECONDS = 0.01

# The directories whose opening was cancelled, and until when they may be locked by it.
_unlocking: dict[str, float] = {}


class Spool(ConnectingResource):
    """A directory that accepts messages for one topic: `async with quorate.Spool(dir, topic)`.

    It needs no broker. An accepted message survives a crash and a power cut, and is forwarded
    exactly once while the spool is open and a broker answers. `status` counts the exceptions.

    Args:
        directory: is created if it is missing. Only one process can have it open.
        topic: the same each time the directory is opened.
        context, servers, ca_file, cert_file, key_file, settings: as for `Client`.
        options: those of the section `spool`, such as `bytes_max="100MiB"`; and `ca_pem`,
            `cert_pem` and `key_pem` as for `Client`.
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
        named.update((key, options.pop(key, None)) for key in _options.IDENTITY_TEXTS)
        self._options = {
            **_options.of_section("client", named),
            **_options.of_section("spool", options),
            **(settings or {}),
        }
        if "spool.full_timeout_ms" in self._options:
            raise ValueError("spool.full_timeout_ms is not used; give `timeout` to `send`")
        # One for each send in progress; done when it has ended.
        self._sends: set[asyncio.Future[None]] = set()
        # Keeps the order of the calls that wait for a cancelled opening.
        self._reopening = asyncio.Lock()

    def _name(self) -> str:
        return f"{self._directory!r} for {self.topic!r}"

    def _path(self) -> str:
        return os.path.abspath(self._directory)

    async def _ensure_open(self) -> None:
        try:
            await super()._ensure_open()
        except (asyncio.CancelledError, _errors.ClosedError):
            if self._opening is not None and not self._opened_handle.value:
                # The library cannot interrupt the disk; it unlocks the directory afterwards.
                now = time.monotonic()
                for directory, until in list(_unlocking.items()):
                    if until < now:
                        _unlocking.pop(directory, None)
                _unlocking[self._path()] = now + _UNLOCK_SECONDS
            raise

    async def _prepare_open(self) -> None:
        directory = self._path()
        until = _unlocking.get(directory, 0)
        if until < time.monotonic():
            return
        async with self._reopening:
            while not self._opened_handle.value and not self._closed:
                try:
                    await self._attempt_to_open()
                except _errors.Error as error:
                    if error.kind != "SpoolLocked" or until < time.monotonic():
                        raise
                    await asyncio.sleep(_UNLOCK_PAUSE_SECONDS)
                else:
                    _unlocking.pop(directory, None)
            if self._handle is None and not self._closed:
                self._handle = self._opened_handle.value

    def _start_open(self, out: object) -> Call:
        _log.start()
        names = _arguments.text(self._directory, "directory"), _arguments.text(self.topic, "topic")
        with _options.client_config(self._context, self._options) as config:
            return Call(quick.quorate_spool_open, config.handle, *names, out)

    async def send(
        self,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        id: Id | None = None,
        partition: int | None = None,
        timestamp: datetime | None = None,
        ttl: Duration | None = None,
        expires_at: datetime | None = None,
        delay: Duration | None = None,
        deliver_at: datetime | None = None,
        timeout: Duration | None = FULL_SECONDS,
    ) -> int:
        """Writes a message to the disk, and returns its number in the spool, counted from 0.

        The arguments are those of `Producer.send`. Raises `SpoolFullError` if the spool has no room
        for `timeout` seconds. If the call is cancelled, the message may be accepted.
        """
        times = timestamp, expires_at, delay, deliver_at, ttl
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
        limit = _arguments.time_limit(timeout)
        columns = Columns.empty()
        for message in messages:
            columns.add(encode(message if isinstance(message, Message) else Message(message)))

        with _telemetry.sending(self, self.topic, columns):
            return await self._write(Packed(columns), limit)

    async def _write(self, packed: Packed, limit: float | None) -> range:
        await self._ensure_open()
        first = ctypes.c_uint64()
        arguments = packed.address(0), packed.count, _timeout_ms(limit), ctypes.byref(first)
        ended = asyncio.get_running_loop().create_future()
        self._sends.add(ended)
        try:
            await Call(quick.quorate_spool_send, self._check(), *arguments)
        finally:
            self._sends.remove(ended)
            ended.set_result(None)
        return range(first.value, first.value + packed.count)

    async def drain(self, timeout: Duration | None = None) -> None:
        """Waits until the messages so far are in the topic, except for those that `status` counts.

        Raises `TimeoutError` after `timeout` seconds, or the error that blocks the spool. The
        messages then stay in the spool. An error of the kind `SpoolLost` means that nothing waits,
        but `lost_by_cluster` has grown since the spool was opened or this error was last raised.
        """
        limit = _arguments.time_limit(timeout)
        await self._ensure_open()
        if self._sends:
            clock = asyncio.get_running_loop().time
            began = clock()
            _, unfinished = await asyncio.wait(set(self._sends), timeout=limit)
            if unfinished:
                message = f"messages still wait to be written to the spool after {limit} s"
                raise _errors.error(_abi.E_WAIT_TIMEOUT, message, outcome="unknown")
            limit = None if limit is None else limit - (clock() - began)
        await Call(quick.quorate_spool_drain, self._check(), _timeout_ms(limit))

    async def status(self) -> Json:
        """What waits and why, with the fields of `quorate spool status --json`."""
        await self._ensure_open()
        status = ctypes.c_void_p()
        await Call(quick.quorate_spool_status, self._check(), ctypes.byref(status))
        return take_json(status)

    async def close(self) -> None:
        """Flushes and unlocks the directory. Waiting messages stay in it: call `drain` first."""
        handle = self._take_handle()
        if handle is not None:
            await Call(quick.quorate_spool_close, handle)
            await _log.flush()

    def _release(self) -> None:
        if (handle := self._take_handle()) is not None:
            _close(handle)

    def __del__(self) -> None:
        self._release_unclosed(_close)


def _timeout_ms(limit: float | None) -> int:
    return -1 if limit is None else _arguments.milliseconds(limit, "timeout")


def _close(handle: int) -> None:
    close_in_background(quick.quorate_spool_close, handle)
