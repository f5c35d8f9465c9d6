"""Small programs as users write them; ../programs.md says what each one does.

The first argument chooses the interface: `asyncio` or `blocking`.
"""

import asyncio
import os
import signal
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import quorate
import quorate.blocking

BATCH = [quorate.Message(value, id=value) for value in "ab"]


def block() -> None:
    """Blocks the thread until the runner lets it continue."""
    print("waiting", flush=True)
    sys.stdin.readline()


def source() -> Iterator[str]:
    yield "result"
    block()


def work(producer: quorate.Producer | quorate.blocking.Producer, job: quorate.GroupRecord) -> None:
    producer.send("result")
    if job.text() == "last":
        os.kill(os.getpid(), signal.SIGTERM)
    if job.text() != "quick":
        block()


def fail() -> None:
    block()
    raise OSError("the work has failed")


def answer_late(record: quorate.GroupRecord | None) -> None:
    assert record is not None
    block()
    record.ack()
    block()


HANDLERS: dict[str, Any] = {
    "future": lambda _: ThreadPoolExecutor().submit(fail),
    "callback": lambda _, done: ThreadPoolExecutor().submit(block).add_done_callback(done),
}


async def with_asyncio(program: str, name: str) -> None:
    client = await quorate.Client()
    producer = await client.producer(f"{name}-results")

    match program:
        case "source":
            producer.send("result")
            await producer.drain()
            block()
        case "exit":
            block()
            producer.send("result")
            return
        case "atomic":
            await producer.publish_atomic(BATCH)
        case "late":
            group = await client.group(name, [name], handle_timeout_ms=500)
            answer_late(await group.next())
        case "unanswered":
            async for batch_of_jobs in (await client.group(name, [name])).batches(10):
                if batch_of_jobs[0].attempt > 1:
                    block()
        case "worker":
            group = await client.group(name, [name])
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, group.stop)

            async def handle(job: quorate.GroupRecord) -> None:
                work(producer, job)

            await group.run(handle, parallel=8)
        case _:
            await (await client.group(name, [name])).run(HANDLERS[program])

    await client.close()


def with_blocking(program: str, name: str) -> None:
    client = quorate.blocking.Client()
    producer = client.producer(f"{name}-results")

    match program:
        case "source":
            producer.send_many(source())
        case "atomic":
            producer.publish_atomic(BATCH)
        case "late":
            group = client.group(name, [name], handle_timeout_ms=500)
            answer_late(group.next())
        case "unanswered":
            for batch_of_jobs in client.group(name, [name]).batches(10):
                if batch_of_jobs[0].attempt > 1:
                    block()
        case "worker":
            group = client.group(name, [name])
            signal.signal(signal.SIGTERM, lambda *_: group.stop())
            group.run(lambda job: work(producer, job))
        case _:
            client.group(name, [name]).run(HANDLERS[program])

    client.close()


if sys.argv[1] == "asyncio":
    asyncio.run(with_asyncio(*sys.argv[2:]))
else:
    with_blocking(*sys.argv[2:])
