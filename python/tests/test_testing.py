"""Clusters for tests: what they do, and that nothing remains of them."""

from __future__ import annotations

import asyncio
import multiprocessing
import subprocess
import sys
from multiprocessing.connection import Connection
from pathlib import Path

import pytest

import quorate
from quorate.testing import Cluster, blocking


def _processes(directory: Path) -> list[str]:
    """The command lines that name files of a cluster."""
    lines = []
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            lines.append(file.read_bytes().replace(b"\0", b" ").decode(errors="replace"))
        except (FileNotFoundError, ProcessLookupError):
            # This process has ended meanwhile.
            continue
    return [line for line in lines if str(directory) in line]


def _directory(cluster: Cluster | blocking.Cluster) -> Path:
    return Path(cluster.environment["XDG_CONFIG_HOME"]).parent


def test_cluster_goes_on_without_one_of_three_brokers() -> None:
    async def main() -> None:
        async with Cluster(3) as cluster:
            client = await cluster.client({"producer.linger_us": 0})
            await client.admin.create_topic("orders")
            await client.publish("orders", "0")
            for id in (1, 2, 3):
                await cluster.kill(id)
                assert (await client.publish("orders", str(id))).offset == id
                await cluster.restart(id)
            await cluster.kill()
            assert len(_processes(_directory(cluster))) == 0
            await cluster.restart()
            records = client.subscribe("orders", start="earliest", until="tail")
            assert [record.text() async for record in records] == ["0", "1", "2", "3"]

    asyncio.run(main())


def test_nothing_remains_after_an_exception() -> None:
    directories = []

    async def fail() -> None:
        async with Cluster() as cluster:
            directories.append(_directory(cluster))
            await (await cluster.client()).publish("orders", "3 apples")
            assert len(_processes(directories[-1])) == 1
            raise LookupError("a test fails")

    def fail_without_loop() -> None:
        with blocking.Cluster() as cluster:
            directories.append(_directory(cluster))
            cluster.client().publish("orders", "3 apples")
            cluster.kill(1)
            cluster.restart(1)
            assert len(cluster.client().read("orders").records) == 1
            raise LookupError("a test fails")

    with pytest.raises(LookupError):
        asyncio.run(fail())
    with pytest.raises(LookupError):
        fail_without_loop()
    assert len(directories) == 2
    for directory in directories:
        assert not directory.exists()
        assert _processes(directory) == []


def test_nothing_remains_after_a_killed_test() -> None:
    program = """
import time
from quorate.testing.blocking import Cluster
with Cluster() as cluster:
    print(cluster.environment["XDG_CONFIG_HOME"], flush=True)
    time.sleep(60)
"""
    with subprocess.Popen(
        [sys.executable, "-c", program], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as tests:
        assert tests.stdout is not None
        directory = Path(tests.stdout.readline()).parent
        assert len(_processes(directory)) == 1
        tests.kill()
        # The process that removes the cluster shares this output, which ends when both have ended.
        assert tests.communicate(timeout=30)[1] == ""
    assert not directory.exists()
    assert _processes(directory) == []


def test_forked_child_keeps_no_cluster_running() -> None:
    ours, theirs = multiprocessing.Pipe()
    child = multiprocessing.get_context("fork").Process(target=Connection.recv, args=(theirs,))
    with blocking.Cluster() as cluster:
        directory = _directory(cluster)
        child.start()
        assert cluster.client().publish("orders", "3 apples").offset == 0
    assert not directory.exists()
    assert child.is_alive()
    ours.send("end")
    child.join()


def test_other_programs_find_the_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORATE_CONTEXT", "production")
    monkeypatch.setenv("QUORATE_PRODUCER__ACK", "none")
    with blocking.Cluster() as cluster:
        program = "from quorate import blocking; print(blocking.Client().publish('orders', 'a')[5])"
        ended = subprocess.run(
            [sys.executable, "-c", program],
            env=cluster.environment,
            stdout=subprocess.PIPE,
            text=True,
            timeout=30,
        )
        assert ended.stdout == "quorum\n"
        with quorate.blocking.Client(**cluster.connection) as client:
            assert len(client.read("orders").records) == 1


def test_missing_program_is_named(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("QUORATE_BIN", str(tmp_path / "quorate"))
    with pytest.raises(FileNotFoundError, match=r"QUORATE_BIN names .*cargo build"):
        blocking.Cluster().__enter__()
    monkeypatch.delenv("QUORATE_BIN")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sysconfig.get_path", lambda _: str(tmp_path))
    with pytest.raises(FileNotFoundError, match=r"not .* on the PATH.*cargo build"):
        asyncio.run(Cluster().__aenter__())


def test_broker_that_does_not_start_says_why() -> None:
    with pytest.raises(RuntimeError, match=r"broker-1 did not start: .*limits\.topics"):
        blocking.Cluster(settings={"limits.topics": 5}).__enter__()


def test_wrong_use_is_refused(cluster: blocking.Cluster) -> None:
    with pytest.raises(ValueError, match="at least 1"):
        Cluster(0)
    with pytest.raises(ValueError, match=r"no broker 2; the ids are \[1\]"):
        cluster.kill(2)
    with blocking.Cluster() as ended:
        pass
    with pytest.raises(RuntimeError, match="not running"):
        ended.restart()
    with pytest.raises(RuntimeError, match="not running"):
        asyncio.run(Cluster().client())
    assert "ready" in cluster.log(1)


def test_cluster_closes_the_client_of_an_ended_loop() -> None:
    cluster = asyncio.run(Cluster().__aenter__())
    try:
        client = asyncio.run(cluster.client())
    finally:
        asyncio.run(cluster.__aexit__(None, None, None))
    assert client.state == "closed"
