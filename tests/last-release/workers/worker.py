"""Prints the value of each job that it starts: `worker.py TOPIC GROUP SECONDS`."""

import asyncio
import signal
import sys

import quorate


async def main(topic: str, name: str, seconds: str) -> None:
    async def handle(job: quorate.GroupRecord) -> None:
        print(f"{job.text()}\n", end="", flush=True)
        await asyncio.sleep(float(seconds))

    async with quorate.Client() as client:
        async with client.group(name, [topic]) as group:
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, group.stop)
            await group.run(handle, parallel=8)


asyncio.run(main(*sys.argv[1:]))
