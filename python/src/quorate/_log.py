"""Passes the library's warnings to the logger `quorate`.

They come through a pipe. A log function would need the GIL, while the thread that holds the GIL
may be waiting for a lock of the library.
"""

from __future__ import annotations

import asyncio
import fcntl
import logging
import os
import selectors
import termios
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import suppress

from quorate._library import quick

logger = logging.getLogger("quorate")

# How long a log handler that blocks may delay a close or the exit.
_FLUSH_SECONDS = 1.0
_POLL_SECONDS = 0.001
# `Group.run` logs this itself, with the traceback.
_LOGGED_BY_RUN = "the handler failed"


class _Forwarder:
    """The pipe of one process, and the thread that reads it."""

    def __init__(self) -> None:
        self._process = os.getpid()
        self._reader, writer = os.pipe()
        os.set_blocking(writer, False)
        self._is_logging = False
        # Under gevent, this lets other greenlets run, which a plain read would not.
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._reader, selectors.EVENT_READ)

        # An interpreter that is ending may start no thread. Warnings then go to standard error.
        with suppress(RuntimeError):
            threading.Thread(target=self._forward, name="quorate-log", daemon=True).start()
            quick.quorate_set_warning_fd(writer)

    def is_busy(self) -> bool:
        # In this order, because the flag is set before the pipe is emptied.
        return any(fcntl.ioctl(self._reader, termios.FIONREAD, bytes(4))) or self._is_logging

    def _forward(self) -> None:
        rest = b""
        while True:
            is_readable = self._selector.select()
            # Unlike a thread, a greenlet survives a fork.
            if os.getpid() != self._process:
                return

            if is_readable:
                self._is_logging = True
                *lines, rest = (rest + os.read(self._reader, 1 << 16)).split(b"\n")
                for line in lines:
                    _emit(line.decode(errors="replace"))
                self._is_logging = False


def _emit(line: str) -> None:
    source, _, text = line.partition(": ")
    if text.startswith(_LOGGED_BY_RUN):
        return

    try:
        logger.log(logging.ERROR if source.startswith("ERROR") else logging.WARNING, text)
    except Exception:
        # A log handler that raises must not silence the later warnings.
        traceback.print_exc()


# By process. A child keeps its parent's, whose selector it must not close.
_forwarders: dict[int, _Forwarder | None] = {}


def start() -> None:
    """Called before a client or a spool opens."""
    process = os.getpid()
    if process not in _forwarders:
        _forwarders[process] = None
        _forwarders[process] = _Forwarder()


def _pauses() -> Iterator[float]:
    forwarder = _forwarders.get(os.getpid())
    deadline = time.monotonic() + _FLUSH_SECONDS
    while forwarder is not None and forwarder.is_busy() and time.monotonic() < deadline:
        yield _POLL_SECONDS


async def flush() -> None:
    """Waits until the warnings so far are logged."""
    for pause in _pauses():
        await asyncio.sleep(pause)


def flush_blocking() -> None:
    """As `flush`, without an event loop."""
    for pause in _pauses():
        time.sleep(pause)


os.register_at_fork(after_in_child=lambda: quick.quorate_set_warning_fd(-1))
