"""What `flush` and `close` tell the tasks and threads that share a producer."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from unittest import mock

import pytest

import quorate
from quorate import blocking
from quorate.testing import Cluster

# The topics have one partition, so a message for this one fails.
_MISSING = 7


@pytest.mark.parametrize("other_sends", [False, True])
@pytest.mark.parametrize("in_own_task", [False, True])
def test_flush_of_another_task_hides_no_failure(
    topic: str, in_own_task: bool, other_sends: bool
) -> None:
    async def flush_and_recover(producer: quorate.Producer) -> None:
        with pytest.raises(quorate.Error, match="UnknownPartition"):
            await (asyncio.ensure_future(producer.flush()) if in_own_task else producer.flush())
        producer.send("stored")
        await producer.flush()

    async def other(producer: quorate.Producer) -> None:
        if other_sends:
            await producer.send("stored")
        await flush_and_recover(producer)

    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            producer.send("lost", partition=_MISSING).cancel()
            await asyncio.ensure_future(other(producer))
            await flush_and_recover(producer)
            assert await producer.close() == (0, 0)

    asyncio.run(main())


def test_task_that_flushes_for_its_creator_gets_its_failure(topic: str) -> None:
    async def finish(producer: quorate.Producer) -> None:
        await producer.flush()

    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            unrelated = asyncio.ensure_future(finish(producer))
            producer.send("lost", partition=_MISSING).cancel()
            with pytest.raises(quorate.Error, match="UnknownPartition"):
                await unrelated
            with pytest.raises(quorate.Error, match="UnknownPartition"):
                await asyncio.ensure_future(finish(producer))
            await asyncio.ensure_future(finish(producer))

    asyncio.run(main())


def test_tasks_of_one_batch_each_hear_of_their_own(topic: str) -> None:
    async def main() -> None:
        flushed = asyncio.Event()

        async def send_and_flush(partition: int) -> None:
            producer.send("a", partition=partition).cancel()
            await flushed.wait()
            await producer.flush()

        async with quorate.Client() as client, client.producer(topic) as producer:
            tasks = map(send_and_flush, [0, _MISSING, 0, _MISSING])
            results = asyncio.gather(*tasks, return_exceptions=True)
            await asyncio.sleep(0)
            with pytest.raises(quorate.Error, match="UnknownPartition"):
                await producer.flush()
            flushed.set()

            assert [isinstance(one, quorate.Error) for one in await results] == [False, True] * 2

    asyncio.run(main())


def test_flush_of_another_thread_hides_no_failure(topic: str) -> None:
    def flush_and_recover() -> None:
        with pytest.raises(quorate.Error, match="UnknownPartition"):
            producer.flush()
        producer.send("stored")
        producer.flush()

    with blocking.Client() as client, client.producer(topic) as producer:
        producer.send_many([quorate.Message("lost", partition=_MISSING)], return_exceptions=True)
        with ThreadPoolExecutor(1) as thread:
            thread.submit(flush_and_recover).result()
        flush_and_recover()


def test_cancelled_flush_leaves_its_failure(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            producer.send("lost", partition=_MISSING).cancel()
            producer.send("stored")
            flushing = asyncio.ensure_future(producer.flush())
            await asyncio.sleep(0)
            assert flushing.cancel()
            await producer.send("stored")
            with pytest.raises(quorate.Error, match="UnknownPartition"):
                await producer.flush()

    asyncio.run(main())


def test_close_raises_unread_failures_once(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            producer.send("unread", partition=_MISSING).cancel()
            with pytest.raises(quorate.Error, match="UnknownPartition"):
                await producer.send("read", partition=_MISSING)
            producer.send("stored")
            with pytest.raises(quorate.ClosedError, match=r"1 message that has no receipt.*7"):
                await producer.close()
            assert await producer.close() == (0, 1)

    asyncio.run(main())


@pytest.mark.parametrize("count", [2, 3_000])
@pytest.mark.parametrize("is_read", [False, True])
def test_close_raises_only_futures_that_were_never_read(
    topic: str, count: int, is_read: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            producer = await client.producer(topic)
            futures = [producer.send("lost", partition=_MISSING) for _ in range(count)]
            await producer.send("stored")
            for future in futures if is_read else []:
                with pytest.raises(quorate.Error):
                    await future
            del producer, futures

    lost = pytest.raises(quorate.ClosedError, match=f"{count} messages")
    with caplog.at_level("CRITICAL", "asyncio"), nullcontext() if is_read else lost:
        asyncio.run(main())


def test_loss_replaces_no_exception_and_waits_for_the_client(topic: str) -> None:
    async def fail(client: quorate.Client) -> None:
        async with client.producer(topic) as producer:
            producer.send("lost", partition=_MISSING).cancel()
            raise KeyError("own")

    async def main() -> None:
        client = await quorate.Client()
        with pytest.raises(KeyError):
            await fail(client)
        with pytest.raises(quorate.ClosedError, match="no receipt"):
            await client.close()

    asyncio.run(main())


def test_close_fails_all_flushes_that_wait() -> None:
    async def main() -> None:
        async with Cluster() as cluster:
            producer = await (await cluster.client()).producer("orders")
            await cluster.kill(1)
            producer.send("lost").cancel()
            flushes = [asyncio.ensure_future(producer.flush()) for _ in range(3)]
            ends = await asyncio.gather(producer.close(), producer.close(0), return_exceptions=True)
            assert sorted(isinstance(end, quorate.ClosedError) for end in ends) == [False, True]
            for flush in flushes:
                with pytest.raises(quorate.ClosedError):
                    await flush

    asyncio.run(main())


def test_flush_can_be_mocked_like_any_coroutine_method() -> None:
    producer = mock.create_autospec(quorate.Producer, instance=True)

    asyncio.run(producer.flush())

    producer.flush.assert_awaited_once_with()
