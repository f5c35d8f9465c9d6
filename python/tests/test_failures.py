"""A broker that ends while messages are in flight."""

from __future__ import annotations

import asyncio
import os
import time

import pytest

import quorate
from quorate.testing import Cluster


def test_messages_in_flight_get_receipts_after_a_restart() -> None:
    async def main() -> None:
        async with Cluster() as cluster:
            client = await cluster.client()
            async with client.producer("orders") as producer:
                sent = [producer.send(str(number)) for number in range(100)]
                await sent[0]
                await cluster.kill(1)
                sent += [producer.send(str(number)) for number in range(100, 200)]
                await cluster.restart(1)
                receipts = await asyncio.gather(*sent)
            assert [receipt.offset for receipt in receipts] == list(range(200))
            records = client.subscribe("orders", start="earliest", until="tail")
            assert [int(record.text()) async for record in records] == list(range(200))

    asyncio.run(main())


def test_messages_without_an_answer_have_an_unknown_outcome() -> None:
    async def main() -> None:
        async with Cluster() as cluster:
            await lose_broker(cluster)

    async def lose_broker(cluster: Cluster) -> None:
        client = await cluster.client()
        producer = await client.producer("orders", delivery_timeout_ms=300)
        slow, last = await client.producer("orders"), await client.producer("orders")
        await producer.send("stored")
        await cluster.kill(1)
        results = await producer.send_many(["lost", "lost too"], return_exceptions=True)
        for error in results:
            assert isinstance(error, quorate.TimeoutError)
            assert error.outcome in ("unknown", "not_applied")
            assert "orders/0" in str(error)
        with pytest.raises(quorate.TimeoutError):
            await producer.flush()
        # Closing does not wait for a broker that is gone.
        sent = slow.send("abandoned")
        with pytest.raises(quorate.ClosedError, match="1 message that has no receipt"):
            await slow.close(timeout=0.1)
        with pytest.raises(quorate.ClosedError) as abandoned:
            await sent
        assert abandoned.value.outcome == "unknown"
        # Nor does a cancelled task.
        began = time.monotonic()
        leaving = asyncio.ensure_future(_publish_and_wait(last))
        await asyncio.sleep(0)
        leaving.cancel()
        with pytest.raises(asyncio.CancelledError):
            await leaving
        assert time.monotonic() - began < 10
        with pytest.raises(quorate.ClosedError, match="1 message that has no receipt"):
            await client.close(timeout=0.1)

    asyncio.run(main())


def test_error_has_its_cause_while_events_are_read() -> None:
    async def main() -> None:
        async with Cluster() as cluster:
            client = await cluster.client()
            producer = await client.producer("orders", delivery_timeout_ms=300)
            await cluster.kill(1)

            async def cause() -> str:
                async for event in client.events():
                    if event["event"] == "delivery_failed":
                        return str(event["error"]["message"])
                raise AssertionError("the events have ended")

            reading = asyncio.ensure_future(cause())
            with pytest.raises(quorate.TimeoutError) as failed:
                await producer.send("lost")
            assert await reading in str(failed.value)

    asyncio.run(main())


async def _publish_and_wait(producer: quorate.Producer) -> None:
    async with producer:
        await producer.send("abandoned")


def test_revoked_client_learns_why_at_once() -> None:
    async def main() -> None:
        async with Cluster(3) as cluster:
            client = await cluster.client()
            producer = await client.producer("payments")
            await producer.send("stored")
            await (await client.producer("orders")).close()
            subscription = await client.subscribe("orders")
            member = await client.group("billing", ["orders"])
            revoke = [os.environ["QUORATE_BIN"], "cert", "revoke", "admin/admin"]
            # The command revokes its own certificate, so it may get no answer.
            await (await asyncio.create_subprocess_exec(*revoke, env=cluster.environment)).wait()
            for step in subscription.next, member.next, lambda: producer.send("refused"):
                with pytest.raises(quorate.ConnectError, match="was revoked"):
                    await asyncio.wait_for(step(), 8)

    asyncio.run(main())
