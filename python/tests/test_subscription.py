"""Reading: subscriptions, ranges and positions."""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta, timezone

import pytest

import quorate
import quorate.blocking
from quorate.testing.blocking import Cluster


async def _publish(client: quorate.Client, topic: str, count: int) -> list[quorate.Receipt]:
    async with client.producer(topic) as producer:
        return await producer.send_many(str(number) for number in range(count))


def test_subscription_goes_on_with_later_records(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 3)
            subscription = await client.subscribe(topic, start="last:1")
            assert subscription.lag == 1
            texts = []
            async for record in subscription:
                texts.append(record.text())
                if len(texts) == 1:
                    await client.publish(topic, "later")
                else:
                    break
            assert texts == ["2", "later"]
            assert subscription.lag == 0
            await subscription.close()

    asyncio.run(main())


def test_pattern_includes_a_topic_that_is_created_later(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            async with client.subscribe(f"{topic}*", ordered_within_ms=5_000) as subscription:
                await subscription
                later = f"{topic}.later"
                await client.admin.create_topic(later)
                for name in (topic, later):
                    await client.publish(name, "first")
                topics = []
                async for record in subscription:
                    topics.append(record.topic)
                    if len(topics) == 2:
                        break
                assert topics == [topic, later]

    asyncio.run(main())


def test_record_of_a_topic_that_joins_afterwards_is_late() -> None:
    first, second, crowd = "p.first", "p.second", "p.crowd"
    # A broker of its own, because so many partitions would delay other tests.
    with Cluster() as cluster, quorate.blocking.Client(**cluster.connection) as client:
        client.admin.create_topic(first)
        with client.subscribe("p.*", ordered_within_ms=50) as subscription:
            # While too many partitions match, no topic joins.
            client.admin.create_topic(
                crowd, partitions=1024, storage="memory", retention_bytes="1KiB"
            )
            with pytest.raises(quorate.Error, match="at most 1024"):
                next(subscription)
            client.publish(second, "earlier")
            client.publish(first, "later")
            records = [next(subscription)]
            client.admin.delete_topic(crowd)
            records.append(next(subscription))
    assert [(one.text(), one.late) for one in records] == [("later", False), ("earlier", True)]


def test_expired_messages_are_skipped(topic: str) -> None:
    past = datetime(2020, 1, 1, tzinfo=timezone.utc)
    future = datetime(2200, 1, 1, tzinfo=timezone.utc)
    with quorate.blocking.Client() as client, client.producer(topic) as producer:
        client.publish(topic, "old", expires_at=past)
        producer.send(b"old", expires_at=past)
        producer.send_many([quorate.Message("old", expires_at=past), "plain"])
        producer.send("fresh", headers={"origin": "till-7"}, expires_at=future)
        plain, fresh = client.subscribe(topic, start="earliest", until="tail")
    assert (plain.offset, plain.headers) == (3, ())
    assert fresh.headers == (("origin", b"till-7"), ("quorate-expires", b"7258118400000000"))


def test_positions_select_a_range(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            receipts = await _publish(client, topic, 10)

            async def offsets(start: str | datetime, until: str | datetime) -> list[int]:
                subscription = client.subscribe(topic, start=start, until=until)
                return [record.offset async for record in subscription]

            assert await offsets("earliest", "offset:4") == [0, 1, 2, 3]
            assert await offsets("last:2", "tail") == [8, 9]
            assert await offsets("time:-1h", "offset:2") == [0, 1]
            first = receipts[0].timestamp
            assert first is not None
            assert await offsets(first, "offset:1") == [0]
            before = first - timedelta(hours=1)
            assert await offsets("earliest", before) == []
            elsewhere = before.astimezone(timezone(timedelta(hours=5)))
            assert await offsets(elsewhere, "offset:1") == [0]
            with pytest.raises(ValueError, match="no time zone"):
                client.subscribe(topic, start=datetime(2026, 1, 1))

    asyncio.run(main())


def test_range_is_read_in_pages(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 10)
            page = await client.read(topic, start="offset:2", until="offset:8", limit=4)
            assert [record.offset for record in page.records] == [2, 3, 4, 5]
            assert page.next is not None
            page = await client.read(topic, until="offset:8", limit=4, cursor=page.next)
            assert [record.offset for record in page.records] == [6, 7]
            assert page.next is None
            offsets = [record.offset async for record in client.read(topic, limit=3)]
            assert offsets == list(range(10))

    asyncio.run(main())


def test_batches_have_the_records_in_order(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 5000)
            subscription = client.subscribe(topic, start="earliest", until="tail")
            first = await subscription.__anext__()
            batches = [batch async for batch in subscription.batches(700)]
            assert max(map(len, batches[1:])) <= 700
            offsets = [record.offset for batch in batches for record in batch]
            assert [first.offset, *offsets] == list(range(5000))

    asyncio.run(main())


def test_slow_reader_does_not_fill_the_memory(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            async with client.producer(topic) as producer:
                await producer.send_many(bytes(100_000) for _ in range(200))
            subscription = client.subscribe(topic, start="earliest", prefetch_bytes=1 << 17)
            await subscription.__anext__()
            # Waits for another round trip, in which brokers would send more.
            await client.admin.describe_topic(topic)
            taken = 200 - subscription.lag
            assert taken < 50
            for _ in range(199):
                await subscription.__anext__()
            assert subscription.lag == 0

    asyncio.run(main())


def test_seek_that_a_partition_refuses_skips_no_record(topic: str) -> None:
    with quorate.blocking.Client() as client:
        client.admin.create_topic(topic, partitions=2)
        for value in "abc":
            client.publish(topic, value, partition=0)

        with client.subscribe(topic, start="earliest") as subscription:
            next(subscription)
            with pytest.raises(quorate.OffsetOutOfRangeError):
                subscription.seek("offset:2")

            assert [next(subscription).text() for _ in "bc"] == ["b", "c"]


def test_seek_continues_elsewhere(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 10)
            subscription = client.subscribe(topic, start="earliest")
            assert (await subscription.__anext__()).offset == 0
            await subscription.seek("offset:7")
            assert (await subscription.__anext__()).offset == 7
            with pytest.raises(quorate.OffsetOutOfRangeError):
                await subscription.seek("offset:99")

    asyncio.run(main())


def test_several_tasks_share_a_subscription(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic)
            subscription = await client.subscribe(topic)
            offsets: list[int] = []

            async def read() -> None:
                async for record in subscription:
                    offsets.append(record.offset)
                    if len(offsets) == 100:
                        await subscription.close()

            readers = [asyncio.ensure_future(read()) for _ in range(3)]
            await _publish(client, topic, 100)
            await asyncio.gather(*readers)
            assert sorted(offsets) == list(range(100))

    asyncio.run(main())


def test_cancelled_reader_loses_no_record(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic)
            subscription = await client.subscribe(topic)
            for number in range(20):
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(subscription.__anext__(), 0.001)
                await client.publish(topic, str(number))
                assert (await subscription.__anext__()).text() == str(number)

    asyncio.run(main())


def test_gap_is_reported_in_its_place(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic, storage="memory", retention_bytes=1 << 20)
            async with client.producer(topic) as producer:
                await producer.send("first")
                subscription = client.subscribe(topic, start="earliest", prefetch_bytes=1 << 16)
                assert (await subscription.__anext__()).offset == 0
                removed = 0
                while removed < 20:
                    await producer.send_many([bytes(1 << 18)] * 4)
                    described = await client.admin.describe_topic(topic)
                    removed = described["partition_list"][0]["start_offset"]
                await producer.send("last")

            async def read_until_last() -> None:
                async for record in subscription:
                    if record.value == b"last":
                        return

            with pytest.raises(quorate.GapError, match="retention removed them"):
                await read_until_last()
            await asyncio.wait_for(read_until_last(), 20)

    asyncio.run(main())


@pytest.mark.parametrize("storage", ["file", "compacted"])
def test_record_expires_while_it_waits_for_the_program(
    client: quorate.blocking.Client, topic: str, storage: str
) -> None:
    client.admin.create_topic(topic, storage=storage)
    messages = [quorate.Message("first", "a"), quorate.Message("brief", "b", ttl=2)]
    with client.producer(topic) as producer:
        producer.send_many([*messages, quorate.Message("last", "c")])
    rest = [None, b"last"] if storage == "compacted" else [b"last"]

    async def main() -> None:
        async with quorate.Client() as other:
            loop, lists = [await other.subscribe(topic, start="earliest") for _ in range(2)]
            blocking = client.subscribe(topic, start="earliest")
            firsts = [await loop.next(), await lists.next(), blocking.next()]
            assert [first and first.text() for first in firsts] == ["first"] * 3
            await asyncio.sleep(2.1)

            assert [(await loop.__anext__()).value for _ in rest] == rest
            assert [next(blocking).value for _ in rest] == rest
            assert (await lists.batches().__anext__())[0].value == rest[0]

    asyncio.run(main())


def test_record_has_its_publisher_and_the_time_of_its_producer(
    client: quorate.blocking.Client, topic: str
) -> None:
    client.admin.create_topic(topic, store_publisher=True)
    times = [datetime(2020, 1, day, tzinfo=timezone.utc) for day in range(1, 29)]
    for time in times:
        client.publish(topic, "7", headers={"publisher": "client/lathe"}, timestamp=time)

    jobs: list[quorate.Record] = []
    with client.group(topic, [topic]) as group:

        def handle(job: quorate.Record) -> None:
            jobs.append(job)
            if len(jobs) == len(times):
                group.stop()

        group.run(handle)

    for records in (jobs, client.read(topic).records):
        assert [record.producer_timestamp for record in records] == times
        assert {record.publisher for record in records} == {"admin/admin"}
