"""Measures what many waiting calls cost, and whether they delay others: `bench_waiting.py [N]`.

It starts three brokers, and kills the one that has the only replica of a topic. `QUORATE_BIN` names
the `quorate` program.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections import Counter
from collections.abc import Awaitable
from pathlib import Path
from typing import Callable

import quorate
from quorate.testing import Cluster

TIMEOUT_MS = 5000
Start = Callable[[str], Awaitable[object]]


def usage() -> str:
    """The threads, descriptors and memory of this process."""
    threads, descriptors = (len(os.listdir(f"/proc/self/{name}")) for name in ("task", "fd"))
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    memory = pages * os.sysconf("SC_PAGE_SIZE") >> 20
    return f"{threads} threads, {descriptors} descriptors, {memory} MiB"


async def timed(call: Awaitable[object]) -> tuple[float, str]:
    """How long a call took, and how it ended."""
    began, result = time.monotonic(), "ok"
    try:
        await call
    except quorate.Error as error:
        result = error.kind
    return time.monotonic() - began, result


def summary(ended: list[tuple[float, str]]) -> str:
    times = [seconds for seconds, _ in ended]
    results = dict(Counter(result for _, result in ended))
    return f"{results} after {min(times):.2f} to {max(times):.2f} s"


async def wait_for_topic(name: str, start: Start, count: int, down: str, healthy: str) -> None:
    waiting = [asyncio.ensure_future(timed(start(down))) for _ in range(count)]
    await asyncio.sleep(1.5)
    meanwhile = usage()
    seconds, result = await timed(start(healthy))
    print(f"{count} x {name}: {meanwhile}; another topic: {result} after {seconds * 1000:.0f} ms")
    print(f"  {summary(await asyncio.gather(*waiting))}")


async def main(count: int) -> None:
    async with Cluster(3) as cluster:
        names = "producer.delivery_timeout_ms", "client.request_timeout_ms"
        client = await cluster.client(dict.fromkeys(names, TIMEOUT_MS))
        calls: dict[str, Start] = {
            "publish": lambda topic: client.publish(topic, "x", key="k"),
            "get": lambda topic: client.get(topic, "k"),
            "read": lambda topic: client.read(topic, limit=1).page(),
        }
        leaders = {}
        for topic in "abc":
            await client.admin.create_topic(topic, partitions=1, replicas=1, storage="compacted")
            await client.publish(topic, "first", key="k")
            described = await client.admin.describe_topic(topic)
            leaders[topic] = described["partition_list"][0]["leader"]
        healthy = next(topic for topic in "bc" if leaders[topic] != leaders["a"])
        for name, start in {**calls, "describe_topic": client.admin.describe_topic}.items():
            ended = await asyncio.gather(*(timed(start(healthy)) for _ in range(count)))
            print(f"{count} x {name} of a healthy topic: {summary(ended)}")
        await cluster.kill(leaders["a"])
        print(f"One broker is down. Calls time out after {TIMEOUT_MS} ms.")
        await wait_for_topic("publish", calls["publish"], 1, "a", healthy)
        for name, start in calls.items():
            await wait_for_topic(name, start, count, "a", healthy)
        for _ in range(3):
            cancelled = [asyncio.ensure_future(calls["read"]("a")) for _ in range(count)]
            await asyncio.sleep(1)
            for call in cancelled:
                call.cancel()
            await asyncio.wait(cancelled)
            del cancelled
            print(f"{count} x read, cancelled: {usage()}")


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]) if sys.argv[1:] else 10_000))
