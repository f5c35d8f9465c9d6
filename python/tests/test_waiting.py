"""Calls wait in the event loop: without threads, without delaying each other, and cancellably."""

from __future__ import annotations

import asyncio
import gc
import inspect
import os
import select
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, Callable
from unittest import mock

import pytest

import quorate
from quorate import _abi, _calls, blocking, testing
from quorate._library import quick
from quorate._subscription import Read
from quorate.testing.blocking import Cluster

# Far more than the library lets any kind of call do at once.
_CALLS = 500


def _held() -> set[str]:
    """The threads and descriptors of this process."""
    held = {f"thread {thread}" for thread in os.listdir("/proc/self/task")}
    for number in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):
            held.add(f"descriptor {number}: {os.readlink(f'/proc/self/fd/{number}')}")
    return held


async def _until(condition: Callable[[], Awaitable[object]]) -> None:
    """For what the library does in the background, of which no event tells."""
    deadline = time.monotonic() + 30
    while not await condition() and time.monotonic() < deadline:  # noqa: ASYNC110
        await asyncio.sleep(0.01)


@asynccontextmanager
async def _leaving_nothing() -> AsyncIterator[None]:
    """A client's thread runs until its last handle is closed, so this also finds handles."""
    # The first client of a process may create descriptors that all later ones share.
    blocking.Client().close()
    before = _held()
    yield

    async def is_clean() -> bool:
        return _held() <= before and len(asyncio.all_tasks()) == 1

    await _until(is_clean)
    assert _held() - before == set()
    assert asyncio.all_tasks() == {asyncio.current_task()}
    gc.collect()
    calls = [one for one in gc.get_objects() if type(one) is _calls.Call]
    assert all(call.has_ended for call in calls)


async def _cancel(awaitable: Awaitable[object], *, when_complete: bool) -> None:
    """Cancels at the first wait, or when the library has the result but the task does not."""
    task = asyncio.ensure_future(awaitable)
    await asyncio.sleep(0)
    if when_complete:
        for queue in list(_calls._queues.values()):
            assert select.select([queue._event_fd], [], [], 30)[0]
    task.cancel()
    await asyncio.wait([task])
    if not task.cancelled():
        # Some calls need not wait, and a change may have been made by an earlier one.
        with suppress(quorate.UnknownTopicError, quorate.UnknownGroupError):
            task.result()


def _public_coroutines() -> set[str]:
    classes = [getattr(quorate, name) for name in quorate.__all__] + [Read]
    return {
        f"{kind.__name__}.{name}"
        for kind in classes
        if inspect.isclass(kind)
        for name, method in inspect.getmembers(kind)
        if not name.startswith("_")
        and inspect.isfunction(method)
        and (
            inspect.iscoroutinefunction(method)
            or method.__annotations__.get("return", "").startswith("AsyncIterator")
        )
    }


@pytest.mark.parametrize("when_complete", [False, True])
def test_each_coroutine_can_be_cancelled(topic: str, tmp_path: Path, when_complete: bool) -> None:
    cancelled: set[str] = set()
    empty, missing = f"{topic}.empty", f"{topic}.missing"

    async def cancel(method: Any, *arguments: object, ends: bool = True, **named: object) -> None:
        """`ends`: the call has a result although nothing else happens."""
        cancelled.add(f"{type(method.__self__).__name__}.{method.__name__}")
        called = method(*arguments, **named)
        awaitable = called.__anext__() if isinstance(called, AsyncIterator) else called
        await _cancel(awaitable, when_complete=when_complete and ends)

    async def of_client(client: quorate.Client) -> None:
        await cancel(client.publish, topic, "kept", key="k")
        await cancel(client.get, topic, "k")
        await cancel(client.read(topic).page)
        await cancel(client.events, ends=False)
        for name in {"ping"} & set(dir(client)):
            await cancel(getattr(client, name))
        admin = client.admin
        await cancel(admin.create_topic, f"{topic}.new")
        await cancel(admin.alter_topic, empty, retention_time_ms="30d")
        await cancel(admin.delete_records, empty, before="earliest")
        await cancel(admin.create_group, f"{topic}.new")
        await cancel(admin.alter_group, missing, retry_attempts_max=3)
        await cancel(admin.reset_group, missing, "earliest")
        await cancel(admin.replay_group, missing, "earliest")
        await cancel(admin.drop_parked, missing, f"{topic}/0@0")
        for listing in (admin.list_topics, admin.list_groups, admin.cluster_status):
            await cancel(listing)
        for of_name in (
            admin.describe_topic,
            admin.delete_topic,
            admin.describe_group,
            admin.list_parked,
            admin.redrive_group,
            admin.redrive_dead_letters,
            admin.delete_group,
        ):
            await cancel(of_name, missing)

    async def of_readers(client: quorate.Client) -> None:
        subscription, table = await client.subscribe(empty), await client.table(topic)
        await cancel(subscription.next)
        await cancel(subscription.batches)
        await cancel(subscription.seek, "earliest")
        await cancel(subscription.position)
        await cancel(table.changed)
        requests = await client.subscribe(f"{topic}.requests")
        requester = await client.requester(empty)
        await cancel(requester.request, requests.topic, "question", ends=False)
        asking = asyncio.ensure_future(requester.request(requests.topic, "question", timeout=60))
        await cancel(client.reply, await requests.next(), "answer")
        await _cancel(asking, when_complete=False)
        for reader in (subscription, table, requester):
            await cancel(reader.close)

    async def of_producer(client: quorate.Client) -> None:
        producer = await client.producer(topic)
        await cancel(producer.send_many, (quorate.Message("a", key="k") for _ in range(3)))
        await cancel(producer.publish_atomic, [quorate.Message("a", key="k")])
        await cancel(producer.drain)
        await cancel(producer.flush)
        sent = producer.send("b", key="k")
        await cancel(producer.close)
        with suppress(quorate.ClosedError):
            await sent

    async def of_groups(client: quorate.Client) -> None:
        group = await client.group(topic, [topic])
        await cancel((await group.__anext__()).ack_wait)
        await cancel(group.commit, ends=False)
        await cancel(group.close)
        idle = await client.group(empty, [f"{missing}*"])
        await cancel(idle.next, ends=False)
        await cancel(idle.batches, ends=False)
        await cancel(idle.run, print, ends=False)
        await cancel(idle.leave)

    async def of_spool() -> None:
        spool = await quorate.Spool(tmp_path, f"{topic}.spooled")
        await cancel(spool.send, "a")
        await cancel(spool.send_many, ["b", "c"])
        await cancel(spool.status)
        await cancel(spool.drain)
        await cancel(spool.close)

    async def main() -> None:
        async with _leaving_nothing():
            client = await quorate.Client()
            await client.admin.create_topic(topic, partitions=1, storage="compacted")
            await client.admin.create_topic(empty, partitions=1)
            await client.admin.create_topic(f"{topic}.requests", partitions=1)
            await client.publish(topic, "first", key="first")
            for part in (of_client, of_readers, of_producer, of_groups):
                await part(client)
            await of_spool()
            # Closing has work to do when it is cancelled.
            unclosed = await client.producer(topic), await client.group(topic, [topic])
            await cancel(client.close, ends=False)
            assert all("closed" in repr(one) for one in (client, *unclosed))

    asyncio.run(main())
    assert _public_coroutines() - cancelled == set()


@pytest.mark.parametrize("when_complete", [False, True])
def test_cancelled_open_leaves_no_handle(topic: str, tmp_path: Path, when_complete: bool) -> None:
    async def cancel(resource: Any) -> None:
        await _cancel(resource._ensure_open(), when_complete=when_complete)
        assert "not open" in repr(resource)

    async def main() -> None:
        async with _leaving_nothing():
            await cancel(quorate.Client())
            await cancel(quorate.Spool(tmp_path, topic))
        async with _leaving_nothing(), quorate.Client() as client, quorate.Spool(tmp_path, topic):
            await client.admin.create_topic(topic, storage="compacted")
            await client.admin.create_group(topic)
            for opening in (client.producer, client.subscribe, client.table, client.requester):
                await cancel(opening(topic))
            await cancel(client.group(topic, [topic]))

            async def has_no_member() -> bool:
                return not (await client.admin.describe_group(topic))["members"]

            await _until(has_no_member)
            assert await has_no_member()

    asyncio.run(main())


def test_iterators_go_on_after_a_cancellation(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic, partitions=1)
            subscription = await client.subscribe(topic)
            group = await client.group(topic, [topic], order="none")
            batches, jobs, events = subscription.batches(), group.batches(), client.events()
            history = client.read(topic, limit=1).__aiter__()
            client._read_events()
            client._events.clear()
            for iterator in (batches, jobs, events, history):
                await _cancel(iterator.__anext__(), when_complete=False)
            await client.publish(topic, "a")
            assert [record.text() for record in await batches.__anext__()] == ["a"]
            assert [job.ack() for job in await jobs.__anext__()] == [True]
            await client.publish(topic, "b")
            assert [record.text() async for record in history] == ["a", "b"]
            await client.publish(f"{topic}.new", "creates the topic")
            assert "event" in await events.__anext__()

    asyncio.run(main())


def test_blocking_batches_go_on_after_an_error(topic: str) -> None:
    with blocking.Client() as client:
        client.publish(topic, "a")
        subscription = client.subscribe(topic, start="earliest")
        readers: list[Any] = [subscription, client.group(topic, [topic])]
        for reader in readers:
            batches = reader.batches()
            with mock.patch.object(type(reader._inner), "_take", side_effect=quorate.Error):
                with pytest.raises(quorate.Error):
                    next(batches)
            assert [record.text() for record in next(batches)] == ["a"]


@pytest.mark.parametrize("when_complete", [False, True])
def test_spool_opens_at_once_after_a_cancel(
    topic: str, tmp_path: Path, when_complete: bool
) -> None:
    async def main() -> None:
        spool = quorate.Spool(tmp_path, topic)
        await _cancel(spool._ensure_open(), when_complete=when_complete)
        assert await asyncio.gather(*(spool.send("x") for _ in range(5))) == list(range(5))
        with pytest.raises(quorate.Error, match="open already"):
            await quorate.Spool(tmp_path, topic)
        await spool.close()

    asyncio.run(main())


def test_wait_for_a_cancelled_spool_ends(
    topic: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate._spool._UNLOCK_SECONDS", 0.05)

    async def main() -> None:
        async with quorate.Spool(tmp_path, topic):
            second = quorate.Spool(tmp_path, topic)
            await _cancel(second._ensure_open(), when_complete=False)
            with pytest.raises(quorate.Error, match="open already"):
                await second

    asyncio.run(main())


def test_close_waits_for_a_cancelled_publish(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await _cancel(client.publish(topic, "first"), when_complete=False)
        async with quorate.Client() as client:
            records = client.subscribe(topic, start="earliest", until="tail")
            assert [record.text() async for record in records] == ["first"]

    asyncio.run(main())


def test_close_raises_for_an_abandoned_publish(topic: str, silent: str) -> None:
    async def main() -> None:
        client = await quorate.Client(servers=silent, connect="lazy")
        await _cancel(client.publish(topic, "first"), when_complete=False)
        with pytest.raises(quorate.ClosedError, match="1 message that has no receipt"):
            await client.close(0)

    asyncio.run(main())


def test_refused_seek_loses_no_record(topic: str) -> None:
    with blocking.Client() as client:
        client.admin.create_topic(topic, partitions=1)
        client.producer(topic).send_many(["a", "b", "c"])
        several = client.subscribe(f"{topic},{topic}.*", start="earliest")
        assert next(several).text() == "a"
        with pytest.raises(quorate.InvalidArgumentError, match="several topics"):
            several.seek("latest")
        assert [next(several).text() for _ in range(2)] == ["b", "c"]


def test_close_ends_an_open_in_progress(topic: str) -> None:
    async def main() -> None:
        async with _leaving_nothing(), quorate.Client() as client:
            for resource in (client.producer(topic), quorate.Client()):
                opening = asyncio.ensure_future(resource)
                while resource._opening is None:  # noqa: ASYNC110
                    await asyncio.sleep(0)
                await resource.close()
                with pytest.raises(quorate.ClosedError):
                    await opening

    asyncio.run(main())


def test_cancelled_waits_lose_no_event_and_no_message(topic: str) -> None:
    async def main() -> None:
        async with _leaving_nothing(), quorate.Client() as client:
            for _ in range(50):
                await _cancel(client.events().__anext__(), when_complete=False)
            waiting = asyncio.ensure_future(client.events().__anext__())
            publishing = asyncio.ensure_future(client.publish(topic, "creates the topic"))
            await asyncio.sleep(0)
            publishing.cancel()
            await asyncio.wait([publishing])
            await _cancel(waiting, when_complete=not waiting.done())
            async for event in client.events():
                if event["event"] == "topic_created":
                    break
            record = await client.subscribe(topic, start="earliest").next(30)
            assert record is not None
            assert record.text() == "creates the topic"

    asyncio.run(main())


def test_first_calls_share_one_attempt_to_connect(cluster: Cluster, silent: str) -> None:
    async def main() -> None:
        options: dict[str, Any] = {**cluster.connection, "servers": silent}
        client = quorate.Client(**options, connect_timeout_ms=300)
        calls = [asyncio.ensure_future(client.publish("a", "x")) for _ in range(_CALLS)]
        await asyncio.sleep(0)
        calls.pop(0).cancel()
        # One after the other, they would take 150 s.
        errors = await asyncio.wait_for(asyncio.gather(*calls, return_exceptions=True), 30)
        assert {type(error) for error in errors} == {quorate.ConnectError}

    asyncio.run(main())


def test_burst_of_calls_opens_few_connections(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client(request_timeout_ms=60_000) as client:
            await client.admin.create_topic(topic, partitions=1, storage="compacted")
            sends = (client.publish(topic, "x", key="k") for _ in range(_CALLS))
            receipts = await asyncio.gather(*sends)
            assert [receipt.offset for receipt in receipts] == list(range(_CALLS))
            await asyncio.gather(
                *(client.get(topic, "k") for _ in range(_CALLS)),
                *(client.read(topic, limit=1).page() for _ in range(_CALLS)),
                *(client.admin.list_topics() for _ in range(_CALLS)),
            )
            await client.publish(f"{topic}.end", "the last event")
            connections = 0
            async for event in client.events():
                connections += event["event"] == "connected"
                if event["event"] == "topic_created":
                    break
            # 32 reads, 32 admin requests and the producer need the streams of three.
            assert 1 <= connections <= 3

    asyncio.run(main())


def test_unavailable_topic_delays_no_other_topic() -> None:
    def calls(client: quorate.Client, topic: str) -> Iterator[Awaitable[object]]:
        yield client.publish(topic, "x", key="k")
        yield client.get(topic, "k")
        yield client.read(topic).page()

    def burst(client: quorate.Client, topic: str) -> list[asyncio.Future[object]]:
        return [asyncio.ensure_future(one) for _ in range(_CALLS) for one in calls(client, topic)]

    def timeouts(milliseconds: int) -> dict[str, int]:
        names = "producer.delivery_timeout_ms", "client.request_timeout_ms"
        return dict.fromkeys(names, milliseconds)

    async def main() -> None:
        async with testing.Cluster(3) as cluster:
            client = await cluster.client(timeouts(120_000))
            hasty = await cluster.client(timeouts(500))
            leaders = {}
            for topic in "abc":
                await client.admin.create_topic(
                    topic, partitions=1, replicas=1, storage="compacted"
                )
                await client.publish(topic, "first", key="k")
                described = await client.admin.describe_topic(topic)
                leaders[topic] = described["partition_list"][0]["leader"]
            healthy = next(topic for topic in "bc" if leaders[topic] != leaders["a"])
            await cluster.kill(leaders["a"])
            threads = set(os.listdir("/proc/self/task"))
            waiting = burst(client, "a")
            await asyncio.gather(*calls(client, healthy))
            assert not any(call.done() for call in waiting)
            assert set(os.listdir("/proc/self/task")) <= threads
            # With 32 at a time, these would take 23 s.
            ended = asyncio.gather(*burst(hasty, "a"), return_exceptions=True)
            assert all(isinstance(one, quorate.Error) for one in await asyncio.wait_for(ended, 15))
            await asyncio.gather(client.close(0), hasty.close(0), *waiting, return_exceptions=True)

    asyncio.run(main())


def test_dropped_producers_deliver_and_then_close(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.publish(topic, "first")
            async with _leaving_nothing():
                sent = [(await client.producer(topic)).send("a") for _ in range(5)]
                assert len(await asyncio.gather(*sent)) == 5

    asyncio.run(main())


def test_waiting_generators_share_one_thread(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            threads = set(os.listdir("/proc/self/task"))
            started: set[str] = set()

            def messages() -> Iterator[str]:
                started.update(one.name for one in threading.enumerate())
                yield from ["x"] * 2
                # A thread that is ending may overlap with its successor.
                assert len(set(os.listdir("/proc/self/task")) - threads) <= 2

            await asyncio.gather(*(producer.send_many(messages()) for _ in range(100)))
            assert "quorate" in started

    asyncio.run(main())


def test_destructor_does_not_take_the_place_of_a_call(topic: str) -> None:
    """The garbage collector may close a subscription just before a function is called."""

    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic)
            dropped = [await client.subscribe(topic)]

            def delete(*arguments: object) -> int:
                dropped.clear()
                status: int = quick.quorate_topic_delete(*arguments)
                assert status == _abi.PENDING
                return status

            await _calls.Call(delete, client._handle, topic.encode(), -1)

    asyncio.run(main())
