"""One member of a consumer group, controlled through standard input; ../README.md has the commands.

The first argument chooses the interface: `asyncio` or `blocking`.
"""

import asyncio
import itertools
import os
import sys
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Generic, TypeVar

import quorate
import quorate.blocking

Record = TypeVar("Record", bound=quorate.GroupRecord)

# A message of such a producer expires before it is sent.
EXPIRING = {"linger_us": 3_600_000_000, "delivery_timeout_ms": 50}
FLUSHES = 4

notices: list[str] = []


class Records(Generic[Record]):
    """The records without an answer, and the commands that both interfaces have in common."""

    def __init__(self) -> None:
        self.held: dict[str, Record] = {}
        self._ids = map(str, itertools.count())

    def add(self, record: Record | None) -> str:
        if record is None:
            raise RuntimeError("the group has ended")
        id = next(self._ids)
        self.held[id] = record
        fields = ["record", id, record.topic, record.partition, record.offset, record.attempt]
        fields += [(record.key or b"").decode(), record.text()]
        fields += [f"{name}={(value or b'').decode()}" for name, value in record.headers]
        return "\t".join(map(str, fields))

    def add_batch(self, records: Sequence[Record | None]) -> str:
        return "\n".join([f"batch\t{len(records)}", *map(self.add, records)])

    def execute(self, words: list[str]) -> str:
        match words:
            case ["ack", id, _, _]:
                taken = self.held.pop(id).ack()
            case ["nack", id, delay, reason]:
                seconds = int(delay) / 1000 if delay else None
                taken = self.held.pop(id).nack(seconds, why=reason or None)
            case ["reject", id, _, reason]:
                taken = self.held.pop(id).reject(reason)
            case ["drop", id, _, _]:
                del self.held[id]
                taken = True
            case ["extend", id]:
                taken = self.held[id].extend()
            case ["result_id", id]:
                return str(self.held[id].result_id())
            case ["raise"]:
                raise RuntimeError("the handler has failed")
            case _:
                raise ValueError(f"unknown command {words}")
        return "ok" if taken else "lost"


def reply(line: str) -> None:
    print(line, flush=True)


def command() -> list[str]:
    return (sys.stdin.readline().rstrip("\n") or "close").split("\t")


def note(notice: quorate.PartitionNotice) -> None:
    notices.append(f"{notice.change}\t{notice.topic}/{notice.partition}")


def after_timeout(command: str) -> str:
    """The callbacks for notices run while the program waits for a record."""
    return notices.pop(0) if command == "notice" and notices else "none"


async def cancel_run(group: quorate.Group) -> quorate.GroupRecord:
    """Returns the record that the handler had."""
    started: asyncio.Future[quorate.GroupRecord] = asyncio.Future()

    async def handle(record: quorate.GroupRecord) -> None:
        started.set_result(record)
        await asyncio.Event().wait()

    running = asyncio.ensure_future(group.run(handle))
    record = await started
    running.cancel()
    await asyncio.wait([running])
    return record


def messages_of(letters: str, ids: str) -> list[quorate.Message]:
    return [quorate.Message(each, id=each.encode() * 16 if ids else None) for each in letters]


async def flush_in_tasks(producer: quorate.Producer) -> str:
    async def send_and_flush() -> None:
        with suppress(quorate.Error):
            await producer.send("expires")
            raise RuntimeError("the message has not expired")
        await producer.flush()

    flushes = [send_and_flush() for _ in range(FLUSHES)]
    results = await asyncio.gather(*flushes, return_exceptions=True)
    await producer.close()
    return str(sum(not isinstance(result, quorate.Error) for result in results))


def flush_in_threads(producer: quorate.blocking.Producer) -> str:
    expired = threading.Barrier(FLUSHES, timeout=30)

    def send_and_flush() -> None:
        with suppress(quorate.Error):
            producer.send("expires")
            raise RuntimeError("the message has not expired")
        expired.wait()
        producer.flush()

    with ThreadPoolExecutor(FLUSHES) as threads:
        flushes = [threads.submit(send_and_flush) for _ in range(FLUSHES)]
    producer.close()
    return str(sum(not isinstance(flush.exception(), quorate.Error) for flush in flushes))


async def with_asyncio(name: str, topics: list[str], options: dict[str, Any]) -> None:
    records = Records[quorate.GroupRecord]()
    async with quorate.Client() as client, client.group(name, topics, **options) as group:
        reply("ok")
        while (words := await asyncio.to_thread(command)) != ["close"]:
            match words:
                case ["take" | "notice", wait]:
                    try:
                        reply(records.add(await group.next(timeout=int(wait) / 1000)))
                    except TimeoutError:
                        reply(after_timeout(words[0]))
                case ["batch", "1", "0"]:
                    try:
                        reply(records.add_batch([await group.next(timeout=0)]))
                    except TimeoutError:
                        reply(records.add_batch([]))
                case ["batch", most, _]:
                    reply(records.add_batch(await anext(group.batches(int(most)))))
                case ["cancel"]:
                    reply(records.add(await cancel_run(group)))
                case ["ack_wait", id, _, _]:
                    await records.held.pop(id).ack_wait()
                    reply("ok")
                case ["commit"]:
                    await group.commit()
                    reply("ok")
                case ["stop"]:
                    group.stop()
                    reply("ok")
                case ["leave"]:
                    await group.leave()
                    break
                case ["close_client"]:
                    await client.close()
                    break
                case ["atomic", topic, letters, end, ids]:
                    messages, offset = messages_of(letters, ids), int(end) if end else None
                    producer = await client.producer(topic)
                    try:
                        await producer.publish_atomic(messages, expect_end=offset)
                        reply("ok")
                    except quorate.Error as error:
                        reply(str(error.code))
                    await producer.close()
                case ["flush", topic]:
                    reply(await flush_in_tasks(await client.producer(topic, **EXPIRING)))
                case _:
                    reply(records.execute(words))


def with_blocking(name: str, topics: list[str], options: dict[str, Any]) -> None:
    records = Records[quorate.blocking.GroupRecord]()
    with quorate.blocking.Client() as client, client.group(name, topics, **options) as group:
        reply("ok")
        while (words := command()) != ["close"]:
            match words:
                case ["take" | "notice", wait]:
                    try:
                        reply(records.add(group.next(timeout=int(wait) / 1000)))
                    except TimeoutError:
                        reply(after_timeout(words[0]))
                case ["batch", "1", "0"]:
                    try:
                        reply(records.add_batch([group.next(timeout=0)]))
                    except TimeoutError:
                        reply(records.add_batch([]))
                case ["batch", most, _]:
                    reply(records.add_batch(next(group.batches(int(most)))))
                case ["ack_wait", id, _, _]:
                    records.held.pop(id).ack_wait()
                    reply("ok")
                case ["commit"]:
                    group.commit()
                    reply("ok")
                case ["stop"]:
                    group.stop()
                    reply("ok")
                case ["leave"]:
                    group.leave()
                    break
                case ["close_client"]:
                    client.close()
                    break
                case ["atomic", topic, letters, end, ids]:
                    messages, offset = messages_of(letters, ids), int(end) if end else None
                    producer = client.producer(topic)
                    try:
                        producer.publish_atomic(messages, expect_end=offset)
                        reply("ok")
                    except quorate.Error as error:
                        reply(str(error.code))
                    producer.close()
                case ["flush", topic]:
                    reply(flush_in_threads(client.producer(topic, **EXPIRING)))
                case _:
                    reply(records.execute(words))


def main() -> None:
    interface, name, topics, *pairs = sys.argv[1:]
    options: dict[str, Any] = dict(pair.split("=", 1) for pair in pairs)
    if "CONFORMANCE_NOTICES" in os.environ:
        options |= {"on_assigned": note, "on_revoked": note}
    if interface == "asyncio":
        asyncio.run(with_asyncio(name, topics.split(","), options))
    else:
        with_blocking(name, topics.split(","), options)


if __name__ == "__main__":
    main()
