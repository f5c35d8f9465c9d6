"""One object of each kind that has a background task, controlled through standard input;
../README.md has the commands."""

import asyncio
import inspect
import sys
from typing import Any

import quorate

WAIT_S = 30


async def result(returned: Any) -> Any:
    """The result of a call of either face of the package."""
    return await returned if inspect.isawaitable(returned) else returned


async def call(name: str, it: Any, value: str) -> str:
    if name == "table":
        record = it.get("key")
    elif name == "requester":
        record = await result(it.request(it.reply_topic, value, timeout=WAIT_S))
    elif name in ("subscription", "group"):
        record = await result(it.next())
        if name == "group" and record is not None:
            record.ack()
    else:
        await result(it.ping() if name == "client" else it.send(value))
        if name == "spool":
            await result(it.drain(WAIT_S))
        return value
    return "none" if record is None else str(record.text())


async def main(face: str, directory: str, prefix: str) -> None:
    package: Any = quorate if face == "asyncio" else quorate.blocking
    client = await result(package.Client())
    objects = {
        "client": client,
        "table": await result(client.table(f"{prefix}table")),
        "requester": await result(client.requester(f"{prefix}requester")),
        "subscription": await result(client.subscribe(f"{prefix}subscription")),
        "group": await result(client.group(prefix, [f"{prefix}group"])),
        "producer": await result(client.producer(f"{prefix}producer")),
        "spool": await result(package.Spool(directory, f"{prefix}spool")),
    }
    print("ok", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        name, value = line.split()
        try:
            print(await call(name, objects[name], value), flush=True)
        except quorate.Error as error:
            print(error.code, flush=True)


asyncio.run(main(*sys.argv[1:]))
