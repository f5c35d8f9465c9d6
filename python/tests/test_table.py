"""The newest records of a compacted topic, in memory."""

from __future__ import annotations

import asyncio
from datetime import datetime, timezone

import pytest

import quorate
from quorate import blocking


def test_table_follows_its_topic(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic, storage="compacted", partitions=2)
            for key, value in ("pears", "1"), ("apples", "2"), ("pears", "3"):
                await client.publish(topic, value, key=key)
            past = datetime(2000, 1, 1, tzinfo=timezone.utc)
            await client.publish(topic, "4", key="plums", expires_at=past)
            async with client.table(topic) as prices:
                assert [record.text() for record in prices.records()] == ["2", "3"]
                assert prices.get("plums") is None
                await client.publish(topic, None, key="pears")
                while "pears" in prices:
                    await prices.changed(timeout=30)
                await client.admin.delete_topic(topic)
                with pytest.raises(quorate.UnknownTopicError):  # noqa: PT012
                    while True:
                        await prices.changed(timeout=30)
                with pytest.raises(quorate.UnknownTopicError):
                    prices.get("apples")
            with pytest.raises(quorate.ClosedError):
                prices.get("apples")

    asyncio.run(main())


def test_blocking_table_waits_for_changes(topic: str) -> None:
    with blocking.Client() as client:
        client.admin.create_topic(f"{topic}.plain")
        with pytest.raises(quorate.InvalidArgumentError, match="not compacted"):
            client.table(f"{topic}.plain")
        client.admin.create_topic(topic, storage="compacted")
        prices = client.table(topic)
        prices.changed()
        with pytest.raises(quorate.TimeoutError):
            prices.changed(timeout=0.01)
        client.publish(topic, "2", key="pears")
        prices.changed()
        assert len(prices) == 1
        assert prices.records() == [prices.get(b"pears")]
