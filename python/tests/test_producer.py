"""Publishing from an event loop."""

from __future__ import annotations

import asyncio
import time
import uuid
from collections.abc import Iterator
from datetime import datetime, timezone
from typing import Any

import pytest

import quorate


async def _stored(client: quorate.Client, topic: str) -> list[quorate.Record]:
    return [record async for record in client.subscribe(topic, start="earliest", until="tail")]


def test_receipt_names_the_stored_record(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            before = datetime.now(timezone.utc)
            receipt = await producer.send(b"3 apples", key="customer-1")
            assert receipt[:3] == (topic, 0, 0)
            assert receipt.level == "quorum"
            assert not receipt.duplicate
            assert receipt.term is not None
            assert receipt.timestamp is not None
            assert abs((receipt.timestamp - before).total_seconds()) < 60
            (record,) = await _stored(client, topic)
            assert record.timestamp == receipt.timestamp
            assert (record.value, record.key, record.term) == (
                b"3 apples",
                b"customer-1",
                receipt.term,
            )

    asyncio.run(main())


def test_all_fields_of_a_message_arrive(topic: str) -> None:
    number = uuid.uuid4()
    sent = [
        quorate.Message(
            "grüße", key=b"\0", headers=[("a", "1"), ("b", b"")], id=number, partition=1
        ),
        quorate.Message(memoryview(b"xyz")[1:], headers={"a": "1"}, partition=1),
        quorate.Message(None, key="gone", id="order-1", partition=1),
        quorate.Message(b"", key=b"", partition=1),
    ]

    async def main() -> list[quorate.Record]:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic, partitions=2)
            async with client.producer(topic) as producer:
                await producer.send_many(sent)
            return await _stored(client, topic)

    first, second, third, fourth = asyncio.run(main())
    assert first.text() == "grüße"
    assert (first.key, first.headers, first.id) == (b"\0", (("a", b"1"), ("b", b"")), number)
    assert (second.value, second.key, second.id) == (b"yz", None, None)
    assert second.headers == (("a", b"1"),)
    assert (third.value, third.key, third.text()) == (None, b"gone", "")
    assert third.id == uuid.uuid5(uuid.NAMESPACE_OID, "order-1")
    assert (fourth.value, fourth.key) == (b"", b"")
    assert [record.offset for record in (first, second, third, fourth)] == [0, 1, 2, 3]
    assert {record.partition for record in (first, second, third, fourth)} == {1}


def test_messages_in_flight_keep_their_order(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            some = [producer.send(str(number)) for number in range(3000)]
            many = asyncio.ensure_future(producer.send_many(str(n) for n in range(3000, 6000)))
            receipts = await asyncio.gather(*some) + await many
            assert producer.in_flight == 0
            records = await _stored(client, topic)
            assert [int(record.text()) for record in records] == list(range(6000))
            assert [receipt.offset for receipt in receipts] == list(range(6000))

    asyncio.run(main())


def test_each_message_gets_its_own_receipt(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic, partitions=4)
            async with client.producer(topic) as producer:
                values = [str(number) for number in range(5000)]
                some = [producer.send(value, key=value) for value in values[:2000]]
                receipts = await producer.send_many(
                    quorate.Message(value, key=value) for value in values[2000:]
                )
                receipts = await asyncio.gather(*some) + receipts
            places = {(r.partition, r.offset): value for r, value in zip(receipts, values)}
            assert len({partition for partition, _ in places}) == 4
            stored = await _stored(client, topic)
            assert {(r.partition, r.offset): r.text() for r in stored} == places

    asyncio.run(main())


def test_duplicate_beside_a_new_message_invents_no_term(topic: str) -> None:
    async def main() -> None:
        known, new = quorate.Message("a", id="a"), quorate.Message("b", id="b")
        async with quorate.Client() as client, client.producer(topic) as producer:
            (first,) = await producer.send_many([known])
            again, _ = await producer.send_many([known, new])
        assert (again.duplicate, again.offset) == (True, first.offset)
        # The broker reports term and time only for a duplicate in a batch of its own.
        assert (again.term, again.timestamp) in [(None, None), (first.term, first.timestamp)]

    asyncio.run(main())


def test_second_message_with_an_id_is_a_duplicate(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            first = await producer.send("3 apples", id="order-1")
            again = await producer.send("3 apples", id="order-1")
            assert (again.duplicate, again.offset) == (True, first.offset)

    asyncio.run(main())


def test_generator_waits_for_space(topic: str) -> None:
    taken = 0

    def values() -> Iterator[bytes]:
        nonlocal taken
        for _ in range(500):
            taken += 1
            yield bytes(10_000)

    async def main() -> None:
        async with quorate.Client() as client:
            # Space for few messages at a time.
            async with client.producer(topic, in_flight_bytes_max=1 << 16) as producer:
                sending = asyncio.ensure_future(producer.send_many(values()))
                await producer.send("other")
                assert taken < 500
                assert len(await sending) == 500
                await producer.drain()

    asyncio.run(main())


@pytest.mark.parametrize("loop_blocks", [False, True])
def test_sending_without_waiting_is_refused_at_last(
    topic: str, monkeypatch: pytest.MonkeyPatch, loop_blocks: bool
) -> None:
    monkeypatch.setattr("quorate._producer._QUEUED_BYTES_MAX", 1 << 20)

    async def main() -> None:
        async with quorate.Client() as client:
            async with client.producer(topic, in_flight_bytes_max=1 << 16) as producer:
                sent: list[asyncio.Future[quorate.Receipt]] = []

                def send_all() -> None:
                    while len(sent) < 10_000:
                        sent.append(producer.send(bytes(1000)))
                        if loop_blocks and len(sent) % 200 == 0:
                            # Blocks until the watcher's thread has taken these messages.
                            while producer._singles is not None:
                                time.sleep(0.01)

                with pytest.raises(quorate.BufferFullError, match=r"producer\.drain") as full:
                    send_all()
                assert full.value.retryable
                assert full.value.outcome == "not_applied"
                await producer.drain()
                sent.append(producer.send("again"))
                receipts = await asyncio.gather(*sent)
                assert receipts[-1].offset == len(sent) - 1

    asyncio.run(main())


def test_wrong_message_is_refused_at_once(topic: str) -> None:
    refusals: list[tuple[dict[str, Any], type[Exception], str]] = [
        ({"value": 5}, TypeError, "value must be bytes, str or memoryview, not int"),
        ({"value": b"", "key": 5}, TypeError, "key must be"),
        ({"value": b"", "headers": {"a": 5}}, TypeError, "header a must be"),
        ({"value": b"", "headers": {5: "a"}}, TypeError, "name of a header must be str"),
        ({"value": b"", "headers": {"a\0": "a"}}, ValueError, "NUL"),
        ({"value": b"", "partition": -1}, ValueError, "partition is -1"),
        ({"value": b"", "timestamp": datetime(2026, 1, 1)}, ValueError, "no time zone"),
        ({"value": b"", "id": 5.0}, TypeError, "id must be UUID, int, str or bytes, not float"),
    ]

    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            for arguments, error, text in refusals:
                with pytest.raises(error, match=text):
                    producer.send(**arguments)
            with pytest.raises(TypeError, match="value must be"):
                await producer.send_many([b"a", 5])  # type: ignore[list-item]
            assert (await producer.send("next")).offset == 0

    asyncio.run(main())


def test_refused_message_does_not_stop_others(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            messages = [quorate.Message(b"a"), quorate.Message(bytes(9 << 20))]
            messages += [quorate.Message(b"b", partition=7), quorate.Message(b"c")]
            results = await producer.send_many(messages, return_exceptions=True)
            first, large, elsewhere, last = results
            assert isinstance(first, quorate.Receipt)
            assert isinstance(last, quorate.Receipt)
            assert (first.offset, last.offset) == (0, 1)
            assert isinstance(large, quorate.MessageTooLargeError)
            assert (large.code, large.outcome, large.retryable) == (
                "QRT-0409",
                "not_applied",
                False,
            )
            assert isinstance(elsewhere, quorate.Error)
            assert elsewhere.kind == "UnknownPartition"
            with pytest.raises(quorate.MessageTooLargeError):
                await producer.send_many(messages)
            with pytest.raises(quorate.MessageTooLargeError):
                await producer.send(bytes(9 << 20))

    asyncio.run(main())


def test_message_above_the_limit_of_its_topic_fails(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic, record_bytes_max=2000)
            async with client.producer(topic) as producer:
                with pytest.raises(quorate.MessageTooLargeError) as refused:
                    await producer.send(bytes(3000))
                assert refused.value.outcome == "not_applied"
                with pytest.raises(quorate.MessageTooLargeError):
                    await producer.flush()
                await producer.flush()

    asyncio.run(main())


def test_cancelled_task_leaves_its_message_in_order(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            waiting = asyncio.ensure_future(_send(producer, "first"))
            await asyncio.sleep(0)
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            assert (await producer.send("second")).offset == 1
            assert [record.text() for record in await _stored(client, topic)] == ["first", "second"]

    asyncio.run(main())


async def _send(producer: quorate.Producer, value: str) -> quorate.Receipt:
    return await producer.send(value)


def test_flush_ends_lingering(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            async with client.producer(topic, linger_us="25s") as producer:
                sent = producer.send("a")
                await asyncio.wait_for(producer.flush(), 10)
                assert sent.result().offset == 0
                producer.send("b")
                report = await asyncio.wait_for(producer.close(), 10)
                assert report == (1, 0)

    asyncio.run(main())


def test_closed_producer_refuses_messages(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            producer = await client.producer(topic)
            await producer.close()
            with pytest.raises(quorate.ClosedError, match="the producer is closed"):
                producer.send("a")
            with pytest.raises(quorate.ClosedError):
                await producer.send_many(["a"])
            assert await producer.close() == (0, 0)

    asyncio.run(main())


def test_single_message_needs_no_producer(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            receipt = await client.publish(topic, "a", key="k", id="order-1")
            again = await client.publish(topic, "a", key="k", id="order-1")
            assert (receipt.offset, again.offset, again.duplicate) == (0, 0, True)
            (record,) = await _stored(client, topic)
            assert (record.value, record.key) == (b"a", b"k")

    asyncio.run(main())
