"""A thread that passes accepted messages to the library while the program blocks."""

from __future__ import annotations

import os
import threading
import time
from contextlib import suppress
from typing import Callable

# How long messages linger while the program blocks.
PAUSE_SECONDS = 0.01
# The thread stays this long without work, so that not every message starts one.
_IDLE_SECONDS = 1.0


class _Watcher:
    """One thread for all producers."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Also for a forked child, which does not have the thread."""
        self._steps: set[Callable[[], object]] = set()
        self._lock = threading.RLock()
        self._added = threading.Event()
        self._thread: threading.Thread | None = None

    def add(self, step: Callable[[], object]) -> None:
        """Calls `step` periodically until it is discarded, and perhaps once after that."""
        with self._lock:
            self._steps.add(step)
            if self._thread is None or not self._thread.is_alive():
                # Created late, because gevent may have replaced the class since the import.
                self._added = threading.Event()
                self._thread = threading.Thread(target=self._watch, name="quorate", daemon=True)
                # An interpreter that is ending may start no thread. The event loop still sends.
                with suppress(RuntimeError):
                    self._thread.start()

            if not self._added.is_set():
                self._added.set()

    def discard(self, step: Callable[[], object]) -> None:
        self._steps.discard(step)

    def _watch(self) -> None:
        while True:
            self._added.wait(_IDLE_SECONDS)
            time.sleep(PAUSE_SECONDS)

            with self._lock:
                if not self._added.is_set():
                    self._thread = None
                    return
                steps = self._steps.copy()
                if not steps:
                    self._added.clear()

            while steps:
                steps.pop()()


watcher = _Watcher()
os.register_at_fork(after_in_child=watcher.reset)
