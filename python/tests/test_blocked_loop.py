"""A program that blocks its event loop delays no message and no signal beyond one step."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import AsyncIterable
from typing import Any

import pytest

import quorate
from quorate import blocking


@pytest.mark.parametrize("size", [1, 20_000])
def test_messages_leave_without_a_turn_of_the_loop(
    client: blocking.Client, topic: str, size: int
) -> None:
    async def main() -> None:
        async with quorate.Client() as own:
            producer = await own.producer(topic, in_flight_bytes_max=1 << 16)
            subscription = client.subscribe(topic)

            refused = producer.send("refused", partition=7)
            sent = [producer.send(bytes(size), key=str(number)) for number in range(20)]
            for number in range(20):
                record = subscription.next(30)
                assert record is not None
                assert record.key == b"%d" % number

            for failing in producer.flush(), refused:
                with pytest.raises(quorate.Error, match="UnknownPartition"):
                    await failing
            assert [one.result().offset for one in sent] == list(range(20))

    asyncio.run(main())


@pytest.mark.parametrize("way", ["run", "group", "batches", "subscribe", "read", "drain"])
def test_signal_is_handled_before_the_next_step(
    client: blocking.Client, topic: str, way: str
) -> None:
    events: list[str] = []

    def step() -> bool:
        events.append("step")
        # A new member still waits for its first records, which gives the loop its turns.
        if len(events) == 170:
            signal.raise_signal(signal.SIGUSR1)
            # The work, which takes longer than a time slice.
            time.sleep(0.011)
        return len(events) > 175

    async def main() -> None:
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, events.append, "signal")
        async with quorate.Client() as own:
            group = own.group(topic, [topic])
            if way == "run":
                await group.run(lambda _: group.stop() if step() else None, parallel=8)
            elif way == "drain":
                producer = await own.producer(topic)
                while not step():
                    await producer.drain()
            else:
                sources: dict[str, AsyncIterable[Any]] = {
                    "group": group,
                    "batches": group.batches(1),
                    "subscribe": own.subscribe(topic, start="earliest"),
                    "read": own.read(topic),
                }
                async for taken in sources[way]:
                    if way in ("group", "batches"):
                        (taken if way == "group" else taken[0]).ack()
                    if step():
                        break

    client.producer(topic).send_many(["job"] * 500)
    asyncio.run(main())

    assert events[170] == "signal"
