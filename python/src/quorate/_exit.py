"""Delays the end of the interpreter until brokers have confirmed its messages and answers.

The library would wait at the exit of the process. By then, the messages that wait for space in its
buffers are gone, and so is the logger.
"""

from __future__ import annotations

import atexit
import os
import sys
import time
import weakref
from typing import Protocol

from quorate import _log
from quorate._library import waiting

# As long as the library waits.
_WAIT_SECONDS = 5.0
_SPACE_RETRY_SECONDS = 0.005


class Sender(Protocol):
    """A producer, with the messages that the library has not accepted yet."""

    def _offer_at_exit(self) -> int:
        """Passes them on as far as there is space, and returns how many are left."""


senders: weakref.WeakSet[Sender] = weakref.WeakSet()
# The process for which `start` has run.
_started: int | None = None


def start() -> None:
    """Called before a client opens."""
    global _started
    if _started == os.getpid():
        return

    _started = os.getpid()
    # A forked child of `multiprocessing` ends with `os._exit`, after these functions only.
    processes = sys.modules.get("multiprocessing")
    if processes is not None and processes.parent_process() is not None:
        from multiprocessing.util import Finalize

        Finalize(None, _wait, exitpriority=0)


@atexit.register
def _wait() -> None:
    deadline = time.monotonic() + _WAIT_SECONDS
    while left := sum(sender._offer_at_exit() for sender in list(senders)):
        if time.monotonic() >= deadline:
            text = "%d accepted messages were not delivered before the program ended"
            _log.logger.warning(text, left)
            break
        time.sleep(_SPACE_RETRY_SECONDS)

    waiting.quorate_wait_before_exit(max(0, int((deadline - time.monotonic()) * 1000)))
    _log.flush_blocking()
