"""Threads for the calls of the library that wait for a broker.

Sending, receiving and acknowledging need no thread: they use the library's event descriptors.
"""

from __future__ import annotations

import asyncio
import queue
import threading
from contextlib import suppress
from functools import partial
from typing import Callable, TypeVar

T = TypeVar("T")

_THREADS_MAX = 32
_IDLE_SECONDS = 10.0


class Workers:
    """Daemon threads, which start when they are needed and end when they are idle.

    The interpreter does not wait for them at its exit, unlike for those of `concurrent.futures`.
    """

    def __init__(self) -> None:
        self._jobs: queue.SimpleQueue[Callable[[], object]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._threads = 0
        self._idle = 0

    async def run(
        self,
        work: Callable[[], T],
        *,
        dispose: Callable[[T], object] | None = None,
        urgent: bool = False,
    ) -> T:
        """Waits for `work` in a thread.

        If the task is cancelled meanwhile, `work` still runs to completion, and `dispose` frees its
        result. `urgent` work gets a thread although others are waiting for one.
        """
        loop = asyncio.get_running_loop()
        done: asyncio.Future[None] = loop.create_future()
        results: list[T] = []
        abandoned = False

        def job() -> None:
            failure: BaseException | None = None
            try:
                result = work()
            except BaseException as error:
                failure = error
            else:
                with self._lock:
                    if not abandoned:
                        results.append(result)
                if abandoned and dispose is not None:
                    dispose(result)
            # The loop may have been closed meanwhile.
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(_settle, done, failure)

        self.start(job, urgent=urgent)
        try:
            await done
        except asyncio.CancelledError:
            with self._lock:
                abandoned = True
            if results and dispose is not None:
                self.start(partial(dispose, results[0]), urgent=True)
            raise
        return results[0]

    def start(self, job: Callable[[], object], *, urgent: bool) -> None:
        """Runs `job` in a thread, without waiting for it."""
        with self._lock:
            needs_thread = self._jobs.qsize() >= self._idle
            if needs_thread and (urgent or self._threads < _THREADS_MAX):
                self._threads += 1
                thread = threading.Thread(target=self._work, name="quorate", daemon=True)
            else:
                thread = None
            self._jobs.put(job)
        if thread is not None:
            thread.start()

    def _work(self) -> None:
        while True:
            with self._lock:
                self._idle += 1
            try:
                job = self._jobs.get(timeout=_IDLE_SECONDS)
            except queue.Empty:
                job = None
            with self._lock:
                self._idle -= 1
                if job is None and self._jobs.empty():
                    self._threads -= 1
                    return
            if job is not None:
                job()
            # Keeps no result alive while the thread is idle.
            job = None


def _settle(done: asyncio.Future[None], failure: BaseException | None) -> None:
    if done.done():
        return
    if failure is None:
        done.set_result(None)
    else:
        done.set_exception(failure)
