"""A forked child connects by itself, and leaves the client of its parent alone."""

from __future__ import annotations

import asyncio
import gc
import http.client
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Callable

import pytest

import quorate
from quorate import blocking

# Python 3.12 warns of every fork in a process with threads.
pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")

_FORK = multiprocessing.get_context("fork")


def _in_child(work: Callable[[], object]) -> None:
    child = _FORK.Process(target=work)
    child.start()
    child.join()
    assert child.exitcode == 0


def _publish(topic: str) -> int | None:
    with blocking.Client() as client:
        return client.publish(topic, "from a child").offset


def test_children_connect_while_the_parent_works_and_after(topic: str) -> None:
    done = threading.Event()

    def keep_busy() -> None:
        with client.producer(f"{topic}.busy") as producer:
            while not done.is_set():
                producer.send_many([b"x"] * 10)

    with blocking.Client() as client, ThreadPoolExecutor(1) as thread:
        client.admin.create_topic(topic)
        busy = thread.submit(keep_busy)
        with _FORK.Pool(4, maxtasksperchild=1) as pool:
            offsets = pool.map(_publish, [topic] * 12, chunksize=1)
        done.set()
        busy.result()
    assert set(offsets) == set(range(12))
    _in_child(lambda: _publish(topic))


def test_inherited_blocking_objects_raise(topic: str) -> None:
    def use() -> None:
        calls: list[Callable[[], object]] = [
            lambda: client.publish(topic, "x"),
            client.admin.list_topics,
            lambda: producer.send_many(["x"]),
            producer.flush,
            subscription.next,
            lambda: subscription.lag,
            group.next,
            group.stop,
            lambda: group.run(print),
            job.extend,
            job.ack,
        ]
        for call in calls:
            with pytest.raises(quorate.ForkedError, match="connect after the fork"):
                call()
        for inherited in (group, subscription, producer, client):
            inherited.close()
        gc.collect()

    with blocking.Client() as client, client.producer(topic) as producer:
        producer.send("first")
        subscription = client.subscribe(topic)
        with client.group(topic, [topic]) as group, ThreadPoolExecutor(1) as thread:
            job = next(group)
            waiting = thread.submit(group.next, 30)
            _in_child(use)
            job.ack_wait()
            producer.send("second")
            assert getattr(waiting.result(), "value", None) == next(subscription).value == b"second"


def test_inherited_async_objects_raise(topic: str) -> None:
    async def main() -> None:
        async def use() -> None:
            for call in (client.publish(topic, "x"), subscription.next()):
                with pytest.raises(quorate.ForkedError):
                    await call
            await subscription.close()
            await client.close()
            async with quorate.Client() as own:
                await own.publish(topic, "from the child")

        async with quorate.Client() as client:
            await client.admin.create_topic(topic)
            subscription = await client.subscribe(topic)
            waiting = asyncio.ensure_future(subscription.__anext__())
            await client.admin.describe_topic(topic)
            _in_child(lambda: asyncio.run(use()))
            assert (await asyncio.wait_for(waiting, 30)).text() == "from the child"

    asyncio.run(main())


_APPLICATION = """
import functools, os
from quorate import blocking

@functools.lru_cache
def client_of(process):
    return blocking.Client()

client_of(os.getpid()).admin.create_topic(TOPIC)

def application(environ, start_response):
    receipt = client_of(os.getpid()).publish(TOPIC, str(os.getpid()))
    start_response("200 OK", [])
    return [b"%d" % receipt.offset]
"""


def test_workers_of_gunicorn_connect_after_preload(topic: str, tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(_APPLICATION.replace("TOPIC", repr(topic)))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        host, port = listener.getsockname()
        # Each worker ends after one request, so each request needs a new fork.
        options = ["--preload", "--workers", "2", "--max-requests", "1", "--no-control-socket"]
        command = [sys.executable, "-m", "gunicorn", "--bind", f"fd://{listener.fileno()}"]
        with subprocess.Popen(
            [*command, *options, "shop"],
            cwd=tmp_path,
            pass_fds=[listener.fileno()],
            stderr=subprocess.PIPE,
            text=True,
        ) as server:
            try:
                for offset in range(4):
                    connection = http.client.HTTPConnection(host, port, timeout=30)
                    connection.request("GET", "/")
                    assert connection.getresponse().read() == b"%d" % offset
                    connection.close()
            finally:
                server.send_signal(signal.SIGTERM)
            assert "Traceback" not in server.communicate()[1]
    assert server.returncode == 0
    with blocking.Client() as client:
        assert len({record.text() for record in client.read(topic).records}) == 4


@pytest.mark.parametrize("face", ["blocking", "asyncio"])
def test_child_that_exits_in_a_handler_leaves_run_alone(topic: str, face: str) -> None:
    statuses = []

    def handle(group: quorate.Group | blocking.Group) -> None:
        child = os.fork()
        if child == 0:
            sys.exit(3)
        statuses.append(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        group.stop()

    async def run() -> None:
        async with quorate.Client() as client, client.group(topic, [topic]) as group:
            await group.run(lambda _record: handle(group))

    with blocking.Client() as client:
        client.admin.create_topic(topic)
        client.publish(topic, "job")
        if face == "asyncio":
            asyncio.run(run())
        else:
            with client.group(topic, [topic]) as group:
                group.run(lambda _record: handle(group))
        assert statuses == [3]
        assert client.admin.describe_group(topic)["partitions"][0]["lag"] == 0
