"""Atomic batches."""

from __future__ import annotations

import asyncio

import pytest

import quorate
from quorate import Message, blocking


def test_batch_is_stored_whole_or_not_at_all(topic: str) -> None:
    with blocking.Client() as client:
        client.admin.create_topic(topic, partitions=4)
        producer = client.producer(topic)
        a, b, c, d = (Message(name, key="k", id=name) for name in "abcd")
        partition = producer.partition_of("k")
        receipts = producer.publish_atomic([a, b], expect_end=0)
        assert [one[1:3] for one in receipts] == [(partition, 0), (partition, 1)]
        assert [one.duplicate for one in producer.publish_atomic([a, b])] == [True, True]
        for wrong in ([], [c, Message("e", id="e", partition=(partition + 1) % 4)]):
            with pytest.raises(quorate.InvalidArgumentError):
                producer.publish_atomic(wrong)
        with pytest.raises(quorate.MessageTooLargeError):
            producer.publish_atomic([bytes(100_000)] * 100)
        producer.flush()
        with pytest.raises(quorate.PreconditionFailedError):
            producer.publish_atomic([c, d], expect_end=1)
        with pytest.raises(quorate.Error, match="PartialDuplicate"):
            producer.publish_atomic([b, c])
        assert producer.publish_atomic([c, d])[0].offset == 2
        assert producer.close() == (0, 0)


def test_cancelled_batch_keeps_its_place_in_full_buffers(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            producer = await client.producer(topic, in_flight_bytes_max=1 << 16)
            for _ in range(20):
                producer.send(bytes(10_000))
            publishing = asyncio.ensure_future(producer.publish_atomic([bytes(10_000)] * 3))
            await asyncio.sleep(0)
            assert publishing.cancel()
            last = producer.send("last")
            await producer.flush()
            assert (last.result().offset, producer.in_flight) == (23, 0)

    asyncio.run(main())
