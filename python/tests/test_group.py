"""Consumer groups and work queues."""

from __future__ import annotations

import asyncio

import pytest

import quorate


async def _publish(client: quorate.Client, topic: str, count: int) -> None:
    await client.admin.create_topic(topic)
    async with client.producer(topic) as producer:
        await producer.send_many(
            quorate.Message(str(number), key=str(number)) for number in range(count)
        )


def test_answers_decide_what_comes_again(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 4)
            seen = []
            async with client.group(topic, [topic]) as group:
                async for record in group:
                    seen.append((record.text(), record.attempt))
                    if record.text() == "1" and record.attempt == 1:
                        assert record.nack(0.01)
                    elif record.text() == "2":
                        assert record.reject("no price")
                    elif record.text() == "3":
                        assert record.extend()
                        await record.ack_wait()
                        assert not record.extend()
                        break
                    else:
                        assert record.ack()
                        assert record.is_answered
                        with pytest.raises(quorate.InvalidArgumentError, match="answered before"):
                            record.ack()
            assert seen == [("0", 1), ("1", 1), ("1", 2), ("2", 1), ("3", 1)]
            (partition,) = (await client.admin.describe_group(topic))["partitions"]
            assert (partition["committed"], partition["aside"]) == (4, 1)
            assert await client.admin.redrive_group(topic, dry_run=True) == 1
            assert (await client.admin.list_parked(topic))["total"] == 1
            assert not (await client.admin.create_group(topic))["changed"]
            altered = await client.admin.alter_group(topic, priority=True)
            assert altered["settings"]["priority"] == "true"

    asyncio.run(main())


def test_id_derived_from_a_record_is_the_same_in_all_languages() -> None:
    record = quorate.Record(
        "orders",
        1,
        42,
        None,
        None,
        (),
        None,
        timestamp_us=0,
        term=1,
        hlc=9000,
        broker="b",
        attempt=1,
    )
    assert str(record.derived_id(2)) == "c3dde4b0-7d10-569c-91f4-f6c6ad04b621"


def test_dropped_record_is_delivered_again(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 1)
            async with client.group(topic, [topic], retry_backoff_ms=10) as group:
                record = await group.__anext__()
                assert record.attempt == 1
                del record
                record = await group.__anext__()
                assert record.attempt == 2
                record.ack()
                await group.commit()
                assert group.lag == 0

    asyncio.run(main())


def test_next_member_continues_after_the_last_ack(topic: str) -> None:
    async def take(client: quorate.Client) -> str:
        async with client.group(topic, [topic]) as group:
            async for record in group:
                record.ack()
                return record.text()
        raise AssertionError("the group has ended")

    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 3)
            assert [await take(client) for _ in range(3)] == ["0", "1", "2"]

    asyncio.run(main())


def test_run_keeps_the_order_of_each_partition(
    topic: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic, partitions=4)
            handled: dict[int, list[int]] = {partition: [] for partition in range(4)}
            running: set[int] = set()
            all_at_once, progress = False, asyncio.Event()

            async def handle(record: quorate.GroupRecord) -> None:
                nonlocal all_at_once
                assert record.partition not in running
                running.add(record.partition)
                all_at_once |= len(running) == 4
                await asyncio.sleep(0.01)
                running.remove(record.partition)
                if record.offset == 2 and record.attempt == 1:
                    raise ValueError("the first attempt fails")
                handled[record.partition].append(record.offset)
                progress.set()

            async with client.group(topic, [topic], retry_backoff_ms=10) as group:
                working = asyncio.ensure_future(group.run(handle, parallel=4))
                published = 0
                async with client.producer(topic) as producer:
                    while not all_at_once or published < 3:
                        await producer.send_many(
                            quorate.Message(b"", partition=partition) for partition in range(4)
                        )
                        published += 1
                while min(map(len, handled.values())) < published:
                    progress.clear()
                    await progress.wait()
                group.stop()
                await working
            assert list(handled.values()) == [list(range(published))] * 4
            described = await client.admin.describe_group(topic)
            assert [partition["lag"] for partition in described["partitions"]] == [0] * 4

    asyncio.run(asyncio.wait_for(main(), 60))
    assert _logged(caplog, topic) == [
        f"{topic}/{n}@2 failed at attempt 1" for n in _partitions(caplog, topic)
    ]


def _logged(caplog: pytest.LogCaptureFixture, topic: str) -> list[str]:
    """Leaves out late warnings about the clients of other tests."""
    return [message for message in caplog.messages if topic in message]


def _partitions(caplog: pytest.LogCaptureFixture, topic: str) -> list[str]:
    """The partitions that the messages name, each once."""
    named = [message.split("/")[1].split("@")[0] for message in _logged(caplog, topic)]
    assert sorted(named) == ["0", "1", "2", "3"]
    return named


@pytest.mark.parametrize("order", ["none", "key"])
def test_work_queue_runs_handlers_at_once(
    topic: str, order: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 12)
            handled: list[str] = []
            all_at_once = asyncio.Event()
            running = 0

            async def handle(record: quorate.GroupRecord) -> None:
                nonlocal running
                running += 1
                if running == 3:
                    # One member has all three records.
                    members = (await client.admin.describe_group(topic))["members"]
                    assert len(members) == 1
                    all_at_once.set()
                await all_at_once.wait()
                if record.text() == "3":
                    raise quorate.Reject("no price")
                if record.text() == "5" and record.attempt == 1:
                    raise ValueError("the first attempt fails")
                handled.append(record.text())
                if len(handled) == 11:
                    group.stop()

            async with client.group(topic, [topic], order=order, retry_backoff_ms=10) as group:
                await asyncio.wait_for(group.run(handle, parallel=3), 30)
            assert sorted(map(int, handled)) == [0, 1, 2, 4, 5, 6, 7, 8, 9, 10, 11]
            (partition,) = (await client.admin.describe_group(topic))["partitions"]
            assert partition["aside"] == 1

    asyncio.run(main())
    (message,) = _logged(caplog, topic)
    assert message == f"{topic}/0@5 failed at attempt 1"


def test_cancelled_run_gives_its_record_back(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 1)
            begun = asyncio.Event()

            async def handle(record: quorate.GroupRecord) -> None:
                begun.set()
                await asyncio.Event().wait()

            async with client.group(topic, [topic], retry_backoff_ms=10) as group:
                running = asyncio.ensure_future(group.run(handle))
                await begun.wait()
                running.cancel()
                with pytest.raises(asyncio.CancelledError):
                    await running
                assert (await group.__anext__()).attempt == 1

    asyncio.run(main())


def test_groups_are_administrated(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 3)
            async with client.group(topic, [topic]) as group:
                (await group.__anext__()).ack()
                await group.commit()
            moved = await client.admin.reset_group(topic, "earliest", topic=topic)
            assert moved["positions"][0].pop("counts")["repeated"] == 1
            assert moved["positions"] == [{"topic": topic, "partition": 0, "from": 1, "to": 0}]
            moved = await client.admin.reset_group(topic, "latest", topic=topic, partition=0)
            assert moved["warnings"] == ["skips 3 unfinished messages"]
            assert (await client.admin.replay_group(topic, "last:2"))["counts"]["repeated"] == 2
            assert topic in [known["name"] for known in await client.admin.list_groups()]
            await client.admin.delete_group(topic)
            with pytest.raises(quorate.UnknownGroupError):
                await client.admin.describe_group(topic)
            with pytest.raises(quorate.InvalidArgumentError, match=r"group\.order"):
                await client.group(topic, [topic], order="random")
            with pytest.raises(TypeError, match="list of names"):
                client.group(topic, topic)

    asyncio.run(main())


def test_deleted_group_ends_its_members(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 0)
            async with client.group(topic, [topic]) as group:
                waiting = asyncio.ensure_future(group.__anext__())
                await client.admin.delete_group(topic)
                with pytest.raises(quorate.UnknownGroupError):
                    await asyncio.wait_for(waiting, 20)

    asyncio.run(main())


def test_stop_ends_idle_handlers(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 0)
            async with client.group(topic, [topic]) as group:
                running = asyncio.ensure_future(group.run(print, parallel=3))
                await client.admin.describe_group(topic)
                group.stop()
                await asyncio.wait_for(running, 20)

    asyncio.run(main())


def test_member_is_told_what_it_inherits(topic: str, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _publish(client, topic, 1)
            await client.admin.create_group(topic, order="none")
            async with client.group(topic, [topic]) as group:
                assert group.inherited == [{"name": "order", "value": "none"}]

    caplog.set_level("INFO", "quorate")
    asyncio.run(main())
    assert _logged(caplog, topic) == [f"group {topic}: group.order = none is inherited"]
