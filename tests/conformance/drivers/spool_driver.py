"""One spool, controlled through standard input; ../README.md has the commands."""

import asyncio
import json
import sys
from typing import Any

from faces import result

import quorate


async def send(spool: Any, end: int, group: int, keys: int) -> None:
    accepted = (await result(spool.status()))["accepted"]
    for first in range(accepted, end, group):
        numbers = range(first, min(first + group, end))
        messages = (quorate.Message(str(n), str(n % keys) if keys else None) for n in numbers)
        await result(spool.send_many(messages, timeout=0))


async def answer(spool: Any, words: list[str]) -> str:
    try:
        if words[0] == "status":
            return json.dumps(await result(spool.status()))
        if words[0] == "send":
            await send(spool, *map(int, words[1:]))
        else:
            await result(spool.drain(int(words[1]) / 1000))
    except quorate.Error as error:
        return error.code
    return "ok"


async def main(face: str, directory: str, topic: str) -> int:
    kind = quorate.Spool if face == "asyncio" else quorate.blocking.Spool
    try:
        spool = await result(kind(directory, topic))
    except quorate.Error as error:
        print(error.code)
        return 1
    print("ok", flush=True)
    while (words := sys.stdin.readline().split()) not in ([], ["close"]):
        print(await answer(spool, words), flush=True)
    await result(spool.close())
    return 0


sys.exit(asyncio.run(main(*sys.argv[1:])))
