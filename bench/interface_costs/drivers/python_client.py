"""The driver of the Python package. Each operation returns how many of its results are correct."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

import quorate
from quorate import Client, blocking

from interface_costs.drivers.task import SUBSCRIBERS, Task, measured

HEADERS = {"type": "order.paid", "tenant": "north", "schema": "7", "source": "shop"}
ATOMIC_MESSAGES = 10
SPOOLED_MESSAGES = 100
PARALLEL_JOBS = 8


class Jobs:
    """Counts the jobs of a handler, and stops its group after the last. Threads may share it."""

    def __init__(self, task: Task, stop: Callable[[], None]) -> None:
        self._task = task
        self._stop = stop
        self._numbers = itertools.count(1)
        self._wrong: list[int] = []

    def handle(self, job: quorate.Record) -> None:
        if len(job.value or b"") != self._task.size:
            self._wrong.append(job.offset)
        if next(self._numbers) == self._task.count:
            self._stop()

    async def handle_async(self, job: quorate.Record) -> None:
        self.handle(job)

    def correct(self) -> int:
        """Call it once, when the group has stopped."""
        return next(self._numbers) - 1 - len(self._wrong)


async def publish(client: Client, task: Task) -> int:
    correct = 0
    for number in range(task.count):
        receipt = await client.publish(task.topic, task.payload(number))
        correct += receipt.offset == number
    return correct


async def conditional(client: Client, task: Task) -> int:
    correct = 0
    for number in range(task.count):
        receipt = await client.publish(task.topic, task.payload(number), expect_end=number)
        correct += receipt.offset == number
    return correct


async def send(client: Client, task: Task) -> int:
    headers = HEADERS if task.operation == "send-headers" else None
    has_ids = task.operation == "send-ids"
    async with client.producer(task.topic) as producer:
        for number in range(task.count):
            name = f"order-{number}" if has_ids else None
            last = producer.send(task.payload(number), headers=headers, id=name)
            await producer.drain()
        await producer.flush()

    # The topic was empty, so the last offset counts the messages before it.
    offset = (await last).offset
    return 0 if offset is None else offset + 1


async def send_many(client: Client, task: Task) -> int:
    async with client.producer(task.topic) as producer:
        return len(await producer.send_many(map(task.payload, range(task.count))))


async def atomic(client: Client, task: Task) -> int:
    receipts = 0
    async with client.producer(task.topic) as producer:
        for numbers in task.batches(ATOMIC_MESSAGES):
            receipts += len(await producer.publish_atomic(map(task.payload, numbers)))
    return receipts


async def spool(_client: Client, task: Task) -> int:
    written = 0
    async with quorate.Spool(task.spool, task.topic) as files:
        for numbers in task.batches(SPOOLED_MESSAGES):
            written += len(await files.send_many(map(task.payload, numbers)))
        await files.drain()
    return written


async def read(client: Client, task: Task) -> int:
    topics = f"{task.topic}.*" if task.operation == "pattern" else task.topic
    correct = 0
    async with client.subscribe(topics, start="earliest") as records:
        async for record in records:
            if len(record.value or b"") != task.size:
                break
            correct += 1
            if correct == task.count:
                break
    return correct


async def read_headers(client: Client, task: Task) -> int:
    correct = 0
    async with client.subscribe(task.topic, start="earliest") as records:
        async for record in records:
            if len(record.value or b"") != task.size or ("tenant", b"north") not in record.headers:
                break
            correct += 1
            if correct == task.count:
                break
    return correct


async def run_group(client: Client, task: Task, order: str, parallel: int) -> int:
    async with client.group(task.topic, [task.topic], order=order) as member:
        jobs = Jobs(task, member.stop)
        await member.run(jobs.handle_async, parallel=parallel)
    return jobs.correct()


async def group(client: Client, task: Task) -> int:
    return await run_group(client, task, "partition", parallel=1)


async def queue(client: Client, task: Task) -> int:
    return await run_group(client, task, "none", PARALLEL_JOBS)


async def get(client: Client, task: Task) -> int:
    correct = 0
    for key in task.shuffled_keys():
        record = await client.get(task.topic, key)
        correct += record is not None and len(record.value or b"") == task.size
    return correct


async def request(client: Client, task: Task) -> int:
    async def reply_with_size(question: quorate.Record) -> None:
        await client.reply(question, str(len(question.value or b"")))

    correct = 0
    async with client.group(task.topic, [task.topic], order="none") as member:
        replying = asyncio.create_task(member.run(reply_with_size, parallel=PARALLEL_JOBS))
        async with client.requester(f"{task.topic}.replies") as requester:
            for number in range(task.count):
                reply = await requester.request(task.topic, task.payload(number))
                correct += reply.text() == str(task.size)

        member.stop()
        await replying
    return correct


async def measure_fan_out(client: Client, task: Task) -> None:
    async with AsyncExitStack() as stack:
        subscriptions = []
        for _ in range(SUBSCRIBERS):
            subscriber = await stack.enter_async_context(Client())
            subscriptions.append(await stack.enter_async_context(subscriber.subscribe(task.topic)))

        with measured():
            correct = 0
            for number in range(task.count // SUBSCRIBERS):
                await client.publish(task.topic, task.payload(number))
                for subscription in subscriptions:
                    record = await subscription.next()
                    correct += record is not None and len(record.value or b"") == task.size
            task.check(correct)


def blocking_publish(client: blocking.Client, task: Task) -> int:
    receipts = (client.publish(task.topic, task.payload(number)) for number in range(task.count))
    return sum(receipt.offset == number for number, receipt in enumerate(receipts))


def blocking_queue(client: blocking.Client, task: Task) -> int:
    with client.group(task.topic, [task.topic], order="none") as member:
        jobs = Jobs(task, member.stop)
        member.run(jobs.handle, parallel=PARALLEL_JOBS)
    return jobs.correct()


OPERATIONS: dict[str, Callable[[Client, Task], Awaitable[int]]] = {
    "publish": publish,
    "conditional": conditional,
    "send": send,
    "send-headers": send,
    "send-ids": send,
    "send-many": send_many,
    "atomic": atomic,
    "spool": spool,
    "read": read,
    "read-headers": read_headers,
    "pattern": read,
    "group": group,
    "queue": queue,
    "get": get,
    "request": request,
}
BLOCKING_OPERATIONS = {"blocking-publish": blocking_publish, "blocking-queue": blocking_queue}


async def measure_with_asyncio(task: Task) -> None:
    async with Client() as client:
        if task.operation == "fan-out":
            await measure_fan_out(client, task)
        else:
            with measured():
                task.check(await OPERATIONS[task.operation](client, task))


def main() -> None:
    task = Task.from_arguments()
    if task.operation in BLOCKING_OPERATIONS:
        with blocking.Client() as client, measured():
            task.check(BLOCKING_OPERATIONS[task.operation](client, task))
    else:
        asyncio.run(measure_with_asyncio(task))


if __name__ == "__main__":
    main()
