"""Runs each program of `examples`."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest

import quorate
from quorate import blocking
from quorate.testing.blocking import Cluster

_EXAMPLES = Path(__file__).parents[1] / "examples"


@contextmanager
def _start(
    name: str, *arguments: str, environment: Mapping[str, str] | None = None
) -> Iterator[subprocess.Popen[str]]:
    command: list[str | Path] = [sys.executable, _EXAMPLES / name, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as program:
        try:
            yield program
        finally:
            program.kill()


def _run(name: str, *arguments: str) -> list[str]:
    with _start(name, *arguments) as program:
        output = program.communicate(timeout=30)[0]
        assert program.returncode == 0
        return output.splitlines()


def _follow(stop: signal.Signals, count: int, name: str, *arguments: str) -> tuple[list[str], int]:
    """The first lines of a program that goes on, and its status after a signal."""
    with _start(name, *arguments) as program:
        assert program.stdout is not None
        lines = [program.stdout.readline().rstrip() for _ in range(count)]
        program.send_signal(stop)
        assert program.communicate(timeout=30)[0] == ""
        return lines, program.returncode


def test_numbers_are_published_and_read(topic: str) -> None:
    published = _run("publish.py", topic, "150")
    assert published == [f"{topic}/0 {offset}" for offset in range(150)]
    stored = [f"{offset}: {offset + 1}" for offset in range(150)]
    assert _run("read.py", topic) == stored
    assert _follow(signal.SIGINT, 150, "subscribe.py", topic) == (stored, 130)


@pytest.mark.parametrize("page", ["docs/clients/python.md", "python/README.md"])
def test_first_program_of_the_manual_runs(cluster: Cluster, page: str) -> None:
    text = (_EXAMPLES.parents[1] / page).read_text()
    program = text.split("```python\n")[1].split("```")[0]
    ended = subprocess.run(
        [sys.executable, "-c", program], stdout=subprocess.PIPE, text=True, timeout=30
    )
    assert ended.returncode == 0
    assert "quorum" in ended.stdout


def test_fixture_of_the_manual_runs(tmp_path: Path) -> None:
    text = (_EXAMPLES.parents[1] / "docs/clients/python.md").read_text()
    (tests,) = (part for part in text.split("```python\n") if "@pytest.fixture" in part)
    file = tmp_path / "test_orders.py"
    file.write_text(tests.split("```")[0])
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", file],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        text=True,
        timeout=60,
    )
    assert "1 passed" in ended.stdout, ended.stdout


def test_messages_are_published_at_once(topic: str) -> None:
    assert _run("batches.py", topic, "5000") == ["5000 stored, 0 failed"]


def test_order_is_stored_once(topic: str) -> None:
    assert _run("message_ids.py", topic, "order-7") == ["offset 0", "offset 0, a duplicate"]


def test_each_seat_is_reserved_once(topic: str) -> None:
    assert _run("conditional.py", topic) == ["seat 1 is reserved"]
    assert _run("conditional.py", topic) == ["seat 2 is reserved"]


def test_program_continues_where_it_stopped(topic: str, tmp_path: Path) -> None:
    position = str(tmp_path / "position")
    with quorate.blocking.Client() as client:
        client.producer(topic).send_many(["a", "b"])
        assert _run("resume.py", topic, position) == ["0: a", "1: b"]
        assert _run("resume.py", topic, position) == []
        client.publish(topic, "c")
        assert _run("resume.py", topic, position) == ["2: c"]


def test_events_tell_that_a_broker_is_gone() -> None:
    with Cluster() as cluster, _start("events.py", environment=cluster.environment) as program:
        assert program.stdout is not None
        assert program.stdout.readline() == "connected\n"
        cluster.kill(1)
        assert any(line.startswith("lost 127.0.0.1:") for line in program.stdout)


def test_topic_is_administrated(topic: str) -> None:
    first, *leaders, last = _run("admin.py", topic)
    assert first == f"{topic}: 4 partitions, records are kept for 7 days"
    assert leaders == [f"partition {number}: led by broker 1" for number in range(4)]
    assert last == f"{topic} is deleted"


def test_request_gets_its_reply(cluster: Cluster) -> None:
    assert _run("request_reply.py", "2 pears") == ["2 PEARS"]


def test_json_is_published_and_read(topic: str) -> None:
    assert _run("json_values.py", topic) == ["3 apples", "2 pears"]
    with blocking.Client() as client:
        records = client.subscribe(topic, start="earliest", until="tail")
        headers = [dict(record.headers) for record in records]
    assert headers == [{"content-type": b"application/json"}] * 2


def test_producer_waits_for_the_broker(topic: str) -> None:
    (line,) = _run("backpressure.py", topic, "5000")
    stored, most = re.findall(r"[0-9]+", line)
    assert stored == "5000"
    assert 0 < int(most) < 2500


def test_each_key_is_handled_in_order(topic: str) -> None:
    assert _run("key_order.py", topic, "9") == [
        "customer-0: 0 3 6",
        "customer-1: 1 4 7",
        "customer-2: 2 5 8",
    ]


def test_jobs_are_handled_once(topic: str) -> None:
    with quorate.blocking.Client() as client:
        client.producer(topic).send_many(["cat.png", "", "dog.png"])
        lines, status = _follow(signal.SIGTERM, 2, "work_queue.py", topic, topic)
        assert (sorted(lines), status) == (["cat.png at attempt 1", "dog.png at attempt 1"], 0)
        (partition,) = client.admin.describe_group(topic)["partitions"]
        assert (partition["committed"], partition["aside"]) == (3, 1)


def test_group_handles_orders(topic: str) -> None:
    with quorate.blocking.Client() as client:
        client.producer(topic).send_many(["3 apples", "", "2 pears"])
        lines, status = _follow(signal.SIGTERM, 2, "group.py", topic, topic)
        assert (lines, status) == ([f"{topic}/0@0: 3 apples", f"{topic}/0@2: 2 pears"], 0)
        (partition,) = client.admin.describe_group(topic)["partitions"]
        assert (partition["committed"], partition["aside"]) == (3, 1)
