"""The threads of the blocking `Group.run`.

A `ThreadPoolExecutor` refuses work once the main thread has reached its last line.
"""

from __future__ import annotations

import queue
import threading
from concurrent.futures import Future
from typing import Callable


class HandlerThreads:
    """Starts a thread whenever all others are busy. The caller limits the calls that run."""

    def __init__(self) -> None:
        self._calls: queue.Queue[tuple[Callable[[], None], Future[None]] | None] = queue.Queue()
        self._idle = threading.Semaphore(0)
        self._threads: list[threading.Thread] = []

    def submit(self, call: Callable[[], None]) -> Future[None]:
        """`call` must not raise."""
        if not self._idle.acquire(blocking=False):
            # The thread that has called `run` decides whether the interpreter waits.
            name = f"quorate-handler_{len(self._threads)}"
            thread = threading.Thread(target=self._work, name=name, daemon=True)
            thread.start()
            self._threads.append(thread)

        done: Future[None] = Future()
        self._calls.put((call, done))
        return done

    def _work(self) -> None:
        for call, done in iter(self._calls.get, None):
            if done.set_running_or_notify_cancel():
                call()
                self._idle.release()
                done.set_result(None)

    def close(self) -> None:
        """Waits for the calls that are running."""
        for _ in self._threads:
            self._calls.put(None)
        for thread in self._threads:
            thread.join()
