"""A program that ends without a close waits for its messages and answers."""

from __future__ import annotations

import subprocess
import sys
import textwrap

import pytest

from quorate import blocking

_PROGRAM = """
import asyncio, gc, multiprocessing, os, sys, quorate
topic = sys.argv[1]

async def main():
    global client
    client = await quorate.Client()
{}

def run():
    asyncio.run(main())

{}
"""
_LINGERING = """
global producer
producer = await client.producer(topic, linger_us="20s")
producer.send("a")
"""
_FULL_BUFFERS = """
producer = await client.producer(topic, in_flight_bytes_max="64KiB")
for _ in range(40):
    producer.send(os.urandom(10_000))
asyncio.ensure_future(producer.publish_atomic([os.urandom(20_000)] * 2))
await asyncio.sleep(0)
producer.send("last")
"""
_CANCELLED_PUBLISH = """
asyncio.ensure_future(client.publish(topic, "a"))
await asyncio.sleep(0)
"""
_IN_CHILD = 'multiprocessing.get_context("fork").Process(target=run).start()'
_CASES = {
    "unclosed": (_LINGERING, "run()", 1),
    "dropped": (_LINGERING, "run(); del client, producer; gc.collect()", 1),
    "full buffers": (_FULL_BUFFERS, "run()", 43),
    "cancelled publish": (_CANCELLED_PUBLISH, "run()", 1),
    "child of multiprocessing": (_LINGERING, _IN_CHILD, 1),
    "child that has sent nothing": (_LINGERING, "run(); os.fork() and os.wait()", 1),
}


def _run_silently(topic: str, body: str, end: str) -> None:
    program = _PROGRAM.format(textwrap.indent(body, "    "), end)
    command = [sys.executable, "-W", "ignore", "-c", program, topic]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert (ended.returncode, ended.stderr) == (0, "")


@pytest.mark.parametrize("case", _CASES)
def test_exit_stores_accepted_messages(client: blocking.Client, topic: str, case: str) -> None:
    body, end, count = _CASES[case]

    _run_silently(topic, body, end)

    assert len([*client.subscribe(topic, start="earliest", until="tail")]) == count


def test_exit_stores_acknowledgements(client: blocking.Client, topic: str) -> None:
    client.publish(topic, "job")
    body = "global group\ngroup = await client.group(topic, [topic])\n(await group.next()).ack()"

    _run_silently(topic, body, "run()")

    assert [one["lag"] for one in client.admin.describe_group(topic)["partitions"]] == [0]
