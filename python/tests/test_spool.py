"""What only the Python spool has. The conformance suite has what all clients share."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

import quorate
from quorate import blocking


def test_concurrent_sends_keep_their_order(topic: str, tmp_path: Path) -> None:
    async def main() -> None:
        async with quorate.Spool(tmp_path, topic) as spool:
            sends = (spool.send(str(number), key="k", headers={"a": "b"}) for number in range(50))
            assert await asyncio.gather(*sends) == list(range(50))
            await spool.drain(timeout=30)
        async with quorate.Client() as client:
            records = [r async for r in client.subscribe(topic, start="earliest", until="tail")]
        assert [record.text() for record in records] == [str(number) for number in range(50)]
        assert (records[0].key, records[0].headers) == (b"k", (("a", b"b"),))

    asyncio.run(main())


def test_waits_end_with_their_timeout_or_task(topic: str, tmp_path: Path, silent: str) -> None:
    async def main() -> None:
        async with quorate.Spool(tmp_path, topic, servers=silent, bytes_max="64KiB") as spool:
            large = [bytes(30_000)]
            assert [await spool.send_many(large) for _ in range(2)] == [range(1), range(1, 2)]
            with pytest.raises(quorate.SpoolFullError):
                await spool.send_many(large, timeout=0.3)
            with pytest.raises(quorate.TimeoutError):
                await spool.drain(timeout=0)
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(spool.drain(), 0.01)
            assert (await spool.status())["waiting"] == 2

    asyncio.run(main())


def test_wrong_use_is_refused(topic: str, tmp_path: Path) -> None:
    with blocking.Spool(tmp_path, topic) as spool:
        with pytest.raises(quorate.Error, match="open already"):
            blocking.Spool(tmp_path, topic)
        with pytest.raises(TypeError):
            spool.send_many("one message")
        assert spool.send_many([]) == range(0)
    with pytest.raises(quorate.ClosedError):
        spool.send("late")
    with pytest.raises(quorate.InvalidArgumentError, match=r"spool\.bytes_max"):
        blocking.Spool(tmp_path, topic, byte_max=1)
