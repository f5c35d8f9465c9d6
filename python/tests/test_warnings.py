"""What a program prints without any set-up."""

from __future__ import annotations

import subprocess
import sys
import textwrap

import pytest

from quorate import blocking

_PROGRAM = """
import asyncio, logging, multiprocessing, sys, threading, quorate
topic = sys.argv[1]

async def main():
    global client, producer
    client = await quorate.Client()
{}

async def drop_a_record():
    async with quorate.Client() as client, client.group(topic, [topic]) as group:
        await group.next()
        (await group.next()).ack()

asyncio.run(main())
"""
_IN_CHILD = """
logging.basicConfig(format="%(name)s in %(processName)s: %(message)s")
work = lambda: asyncio.run(drop_a_record())
multiprocessing.get_context("fork").Process(target=work, name="child").start()
"""
_STUCK_LOG_HANDLER = """
stuck = lambda line: print("stuck", file=sys.stderr) or threading.Event().wait()
logging.getLogger("quorate").addFilter(stuck)
await drop_a_record()
"""
_RUN_AFTER_THE_MAIN_THREAD = """
def work():
    threading.main_thread().join()
    with quorate.blocking.Client() as client, client.group(topic, [topic]) as group:
        group.run(lambda job: print("handled", file=sys.stderr) or group.stop())
threading.Thread(target=work).start()
"""
_CASES = {
    "no trouble": ("await (await client.producer(topic)).send('a')", None),
    "unanswered": ("await drop_a_record()", "no answer"),
    "forked": (_IN_CHILD, "quorate in child: a record got no answer"),
    "stuck log handler": (_STUCK_LOG_HANDLER, "stuck"),
    "run in a thread": (_RUN_AFTER_THE_MAIN_THREAD, "handled"),
}


@pytest.mark.parametrize("case", _CASES)
def test_standard_error_has_only_the_trouble(
    client: blocking.Client, topic: str, case: str
) -> None:
    body, expected = _CASES[case]
    program = _PROGRAM.format(textwrap.indent(body, "    "))
    client.publish(topic, "job")

    command = [sys.executable, "-c", program, topic]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=30)

    assert ended.returncode == 0, ended.stderr
    assert expected in ended.stderr if expected else ended.stderr == ""
