"""The application of the search in Python; ../applications.md has the commands.

The first argument chooses the face: `asyncio` or `blocking`. With `blocking`, no event loop runs
in the program, and the coroutines here never suspend.
"""

import asyncio
import sys
from typing import Any, cast

from application_member import Member
from faces import result, run_without_loop

import quorate

# What the argument `static` keeps until the interpreter ends.
statics: list[object] = []


def seconds(milliseconds: str) -> float:
    return int(milliseconds) / 1000


def arguments_of(message: str) -> dict[str, Any]:
    """The arguments of `send` for a MESSAGE."""
    value, key, id, delay, ttl, _ = message.split(",")
    return {
        "value": value,
        "key": key or None,
        "id": id or None,
        "delay": seconds(delay) if delay else None,
        "ttl": seconds(ttl) if ttl else None,
    }


def condition_of(message: str) -> dict[str, int | str]:
    """The argument `expect_end` or `expect_newest` for a MESSAGE that has a condition."""
    kind, _, offset = message.rpartition(",")[2].partition(":")
    return {f"expect_{kind}": offset if offset == "none" else int(offset)} if kind else {}


def messages_of(messages: list[str]) -> list[quorate.Message]:
    return [quorate.Message(**arguments_of(each)) for each in messages]


def stored_line(receipt: quorate.Receipt) -> str:
    offset = "" if receipt.offset is None else receipt.offset
    return f"stored\t{receipt.partition}\t{offset}\t{str(receipt.duplicate).lower()}"


def record_field(record: quorate.Record, handle: str = "") -> str:
    place = record.topic, record.partition, record.offset, record.attempt
    content = (record.key or b"").decode(), record.text(), record.publisher or ""
    return ",".join(map(str, [handle, *place, *content]))


def error_line(error: quorate.Error) -> str:
    outcome = "not_applied" if error.outcome == "not_applied" else "unknown"
    return f"error\t{error.code}\t{outcome}\t{' '.join(str(error).split())}"


class Application:
    def __init__(self, *, is_blocking: bool) -> None:
        self._is_blocking = is_blocking
        self._package: Any = quorate.blocking if is_blocking else quorate
        self._client: Any = None
        self._producer: Any = None
        self._spool: Any = None
        self._requester: Any = None
        self._subscription: Any = None
        self._member: Member | None = None

    async def open(self) -> None:
        self._client = await result(self._package.Client())

    async def execute(self, words: list[str]) -> str:
        match words:
            case ["publish", message]:
                return stored_line(await self._publish(message))
            case ["atomic", *messages]:
                condition = condition_of(messages[0])
                receipts = self._producer.publish_atomic(messages_of(messages), **condition)
                return stored_line((await result(receipts))[0])
            case ["request", topic, replies, wait, message]:
                return f"reply\t{(await self._request(topic, replies, wait, message)).text()}"
            case ["next", wait]:
                return await self._next(seconds(wait))
            case ["table", topic]:
                return "\t".join(["records", *map(record_field, await self._read_table(topic))])
            case ["take", wait] if self._member:
                taken = await self._member.take(seconds(wait))
                return "\t".join(["records", *map(record_field, taken.values(), taken)])
            case _:
                await self._change(words)
                return "ok"

    async def _change(self, words: list[str]) -> None:
        """Executes a command whose result is `ok`."""
        match words:
            case ["producer", topic, name]:
                self._producer = await result(self._client.producer(topic, name=name or None))
            case ["send", *messages]:
                await self._send(messages)
            case ["spool", directory, topic] if self._spool is None:
                self._spool = await result(self._package.Spool(directory, topic))
            case ["append", *messages]:
                await result(self._spool.send_many(messages_of(messages)))
            case ["drain", wait]:
                await result(self._spool.drain(seconds(wait)))
            case ["subscribe", topics, until]:
                await self._subscribe(topics, until)
            case ["join", group, topic, style, *pairs] if self._member is None:
                member = Member(self._client, dict(pair.split("=", 1) for pair in pairs))
                await member.join(group, topic, style)
                self._member = member
            case ["ack" | "nack" | "reject" as answer, handle] if self._member:
                await self._member.answer(handle, answer)
            case ["commit"] if self._member:
                await self._member.commit()
            case _:
                raise RuntimeError(f"unexpected command {words}")

    async def _publish(self, message: str) -> quorate.Receipt:
        arguments = arguments_of(message)
        # Only the client publishes a single message with a condition.
        if condition := condition_of(message):
            sending = self._client.publish(self._producer.topic, **arguments, **condition)
        else:
            sending = self._producer.send(**arguments)
        return cast(quorate.Receipt, await result(sending))

    async def _send(self, messages: list[str]) -> None:
        try:
            if self._is_blocking:
                # A blocking producer has no call that returns before the receipts.
                self._producer.send_many(messages_of(messages))
                return

            for message in messages:
                await self._producer.drain()
                self._producer.send(**arguments_of(message))
        except quorate.Error as error:
            # The error concerns one message, and the others may be stored.
            raise error if len(messages) == 1 else error.copy("unknown") from None

    async def _request(self, topic: str, replies: str, wait: str, message: str) -> quorate.Record:
        if self._requester is None or self._requester.reply_topic != replies:
            self._requester = await result(self._client.requester(replies))

        arguments = {name: it for name, it in arguments_of(message).items() if it is not None}
        reply = self._requester.request(topic, timeout=seconds(wait), **arguments)
        return cast(quorate.Record, await result(reply))

    async def _subscribe(self, topics: str, until: str) -> None:
        if self._subscription is not None:
            await result(self._subscription.close())
            self._subscription = None

        opening = self._client.subscribe(topics, start="earliest", until=until or None)
        self._subscription = await result(opening)

    async def _next(self, wait: float) -> str:
        try:
            record = await result(self._subscription.next(timeout=wait))
        except quorate.GapError:
            return "gap"
        except quorate.TimeoutError:
            return "records"
        return "end" if record is None else f"records\t{record_field(record)}"

    async def _read_table(self, topic: str) -> list[quorate.Record]:
        table = await result(self._client.table(topic))
        try:
            return list(table.records())
        finally:
            await result(table.close())

    async def close(self) -> int:
        """Returns the status of the program."""
        status = 0
        readers = self._member, self._subscription, self._requester
        for each in (*readers, self._spool, self._producer, self._client):
            try:
                if each is not None:
                    await result(each.close())
            except quorate.Error as error:
                print(error, file=sys.stderr)
                status = 1
        return status


async def obey(*, is_blocking: bool, is_static: bool) -> int:
    application = Application(is_blocking=is_blocking)
    if is_static:
        statics.append(application)

    try:
        await application.open()
    except quorate.Error as error:
        print(error_line(error))
        return 1
    print("ok", flush=True)

    while True:
        line = sys.stdin.readline() if is_blocking else await asyncio.to_thread(sys.stdin.readline)
        match line.rstrip("\n").split("\t"):
            case [""] | ["end", "close"]:
                return await application.close()
            case ["end", "return"]:
                return 0
            case ["end", "exit"]:
                sys.exit(0)
            case words:
                try:
                    print(await application.execute(words), flush=True)
                except quorate.Error as error:
                    print(error_line(error), flush=True)


def main(face: str, *flags: str) -> int:
    is_static = "static" in flags
    work = obey(is_blocking=face == "blocking", is_static=is_static)
    if face == "blocking":
        return run_without_loop(work)
    if not is_static:
        return asyncio.run(work)

    loop = asyncio.new_event_loop()
    statics.append(loop)
    return loop.run_until_complete(work)


if __name__ == "__main__" and (status := main(*sys.argv[1:])):
    sys.exit(status)
