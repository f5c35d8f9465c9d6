"""What a correct handler or callback returns by the way neither ends nor slows `run`."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any

import pytest

import quorate
from quorate import blocking

Run = Callable[..., None]

_LARGE = 10_000


@pytest.fixture(params=["blocking", "asyncio"])
def run_returning(request: pytest.FixtureRequest, client: blocking.Client, topic: str) -> Run:
    """Runs one job with a handler that returns the given value."""

    def run(result: object, **options: Any) -> None:
        def handle(group: quorate.Group | blocking.Group) -> Any:
            group.stop()
            return result

        async def main() -> None:
            async with quorate.Client() as own, own.group(topic, [topic], **options) as group:
                await group.run(lambda _: handle(group))

        client.publish(topic, "job")
        if request.param == "asyncio":
            asyncio.run(main())
        else:
            with client.group(topic, [topic], **options) as member:
                member.run(lambda _: handle(member))

    return run


def test_handler_may_return_a_timer(run_returning: Run) -> None:
    watchdog = threading.Timer(600, print)
    watchdog.start()

    try:
        run_returning(watchdog)
        run_returning({"device": watchdog})
    finally:
        watchdog.cancel()


def test_callback_may_return_a_running_thread(run_returning: Run) -> None:
    run_returning(None, on_assigned=lambda _: threading.main_thread())


@pytest.mark.parametrize("kind", [dict, list, set, tuple])
def test_returned_state_is_not_walked(run_returning: Run, kind: Any) -> None:
    visited = []

    def visit(state: object) -> Iterator[object]:
        for entry in kind.__iter__(state):
            visited.append(entry)
            yield entry

    counting = type("Counting", (kind,), {"__iter__": visit})

    run_returning(counting((number, number) for number in range(_LARGE)))

    assert len(visited) < _LARGE / 10


def test_last_of_many_futures_is_still_seen(run_returning: Run) -> None:
    finished: Future[None] = Future()
    finished.set_result(None)

    with pytest.raises(TypeError, match="has not done its work"):
        run_returning([None, *[finished] * _LARGE, Future()])
