"""Connecting, settings, event loops, processes and closing."""

from __future__ import annotations

import asyncio
import os
import pickle
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.testing.blocking import Cluster


def _connect(*arguments: Any, **options: Any) -> quorate.Error:
    """The error of a client that cannot connect."""

    async def main() -> None:
        async with quorate.Client(*arguments, **options):
            raise AssertionError("the client has connected")

    with pytest.raises(quorate.Error) as failed:
        asyncio.run(main())
    return failed.value


def test_settings_replace_the_context(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORATE_CONTEXT", "missing")

    async def main() -> None:
        async with quorate.Client(**cluster.connection, client_id="billing") as client:
            # With little free disk on this machine it is `degraded`.
            assert (await client.admin.cluster_status())["health"] != "down"

    asyncio.run(main())
    assert "missing" in _connect().message


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"conect_timeout_ms": 5}, "did you mean `client.connect_timeout_ms`"),
        ({"connect_timeout_ms": "soon"}, "client.connect_timeout_ms"),
        ({"settings": {"producer.linger_ms": 5}}, "did you mean `producer.linger_us`"),
        ({"servers": "http://a"}, "client.servers"),
    ],
)
def test_wrong_setting_has_the_error_of_the_library(options: dict[str, Any], text: str) -> None:
    error = _connect(**options)
    assert isinstance(error, quorate.InvalidArgumentError)
    assert isinstance(error, ValueError)
    assert text in str(error)


def test_client_without_context_says_what_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("QUORATE_CLIENT__SERVERS", raising=False)
    error = _connect()
    assert "no server is known" in str(error)
    assert "client.servers" in error.help


def test_absent_broker_is_a_connect_error(cluster: Cluster) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        began = time.monotonic()
        error = _connect(**{**cluster.connection, "servers": address}, connect_timeout_ms=300)
        assert time.monotonic() - began < 10
    assert isinstance(error, quorate.ConnectError)
    assert isinstance(error, ConnectionError)
    assert (error.code, error.retryable, error.outcome) == ("QRT-0801", True, "not_applied")
    assert address in error.message


@pytest.mark.parametrize("keys", [("servers", "tunnel"), ("tunnel", "servers")])
@pytest.mark.parametrize(
    "sources", [("context", "variable"), ("context", "argument"), ("variable", "argument")]
)
def test_servers_and_tunnel_are_overridden_together(
    cluster: Cluster,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    sources: tuple[str, str],
    keys: tuple[str, str],
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("QUORATE_CLIENT__SERVERS", raising=False)
    arguments = {key: cluster.connection[key] for key in ("ca_file", "cert_file", "key_file")}
    context = "[contexts.prod.client]\n"
    with socket.socket(type=socket.SOCK_DGRAM) as udp, socket.socket() as tcp:
        addresses = {}
        for key, silent in (("servers", udp), ("tunnel", tcp)):
            silent.bind(("127.0.0.1", 0))
            addresses[key] = f"127.0.0.1:{silent.getsockname()[1]}"
        for source, key in zip(sources, keys):
            if source == "context":
                context += f"{key} = '{addresses[key]}'\n"
            elif source == "variable":
                monkeypatch.setenv(f"QUORATE_CLIENT__{key.upper()}", addresses[key])
            else:
                arguments[key] = addresses[key]
        (tmp_path / "quorate").mkdir()
        (tmp_path / "quorate" / "contexts.toml").write_text(context)
        monkeypatch.setenv("QUORATE_CONTEXT", "prod")
        error = _connect("prod", **arguments, connect_timeout_ms=50)
        if sources == ("context", "variable"):
            assert f"context `prod` and QUORATE_CLIENT__{keys[1].upper()} both" in error.message
            error = _connect(**arguments, connect_timeout_ms=50)
    assert addresses[keys[1]] in error.message
    if keys[0] == "tunnel":
        assert f"the tunnel {addresses['tunnel']} is not used" in error.message
    else:
        assert addresses["servers"] not in error.message


def test_named_context_accepts_only_its_own_cluster(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, silent: str
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for key, value in cluster.connection.items():
        monkeypatch.setenv(f"QUORATE_CLIENT__{key.upper()}", str(value))
    servers, ca = cluster.connection["servers"], tmp_path / "ca.pem"
    ca.write_text(Path(cluster.connection["ca_file"]).read_text())
    (tmp_path / "quorate/known").mkdir(parents=True)
    (tmp_path / "quorate/contexts.toml").write_text(
        f"[contexts.same.client]\nservers = '{servers}'\n"
        f"[contexts.prod.client]\nservers = '{silent}'\nca_file = '{ca}'\n"
    )

    async def use(context: str, **options: Any) -> None:
        async with quorate.Client(context, **options) as client:
            assert (await client.admin.cluster_status())["health"] != "down"

    def learn(learned: str) -> None:
        settings = " ".join(sorted([str(ca), silent]))
        text = f"id = '{learned}'\nlearnt_with = '{settings}'"
        (tmp_path / "quorate/known/prod.toml").write_text(text)

    asyncio.run(use("same"))
    assert "both name a cluster" in _connect("prod").message
    asyncio.run(use("prod", servers=servers))
    learn("00000000-0000-0000-0000-000000000001")
    error = _connect("prod")
    assert error.code == "QRT-040F"
    learn(error.message.split("with the id ")[1].split(",")[0])
    asyncio.run(use("prod"))
    ca.write_text("another CA")
    assert "both name a cluster" in _connect("prod").message


@pytest.mark.parametrize("transport", ["auto", "tcp"])
def test_tunnel_of_a_variable_serves_only_its_own_brokers(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, silent: str, transport: str
) -> None:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        gateway = f"127.0.0.1:{free.getsockname()[1]}"
    with Cluster(settings={"gateway.listen": gateway, "gateway.tunnel": True}) as cluster:
        monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
        monkeypatch.delenv("QUORATE_CLIENT__SERVERS", raising=False)
        variables = {**cluster.connection, "tunnel": gateway, "transport": transport}
        servers = str(variables.pop("servers"))
        for key, value in variables.items():
            monkeypatch.setenv(f"QUORATE_CLIENT__{key.upper()}", str(value))

        async def main() -> None:
            async with quorate.Client(servers=servers) as client:
                assert (await client.admin.cluster_status())["health"] != "down"

        asyncio.run(main())
        error = _connect(servers=silent, connect_timeout_ms=2000)
    assert f"the tunnel {gateway} is not used" in error.message
    assert f"no broker behind it advertises {silent}" in error.message


def test_key_file_is_not_shown(cluster: Cluster, tmp_path: Path) -> None:
    secret = Path(cluster.connection["key_file"]).read_text()
    error = _connect(**{**cluster.connection, "key_file": secret})
    assert secret.splitlines()[1] not in str(error) + repr(error)
    wrong = tmp_path / "key.pem"
    wrong.write_text("secret")
    error = _connect(**{**cluster.connection, "key_file": wrong})
    assert error.kind == "IdentityFiles"
    assert "secret" not in str(error)


def test_error_survives_pickling() -> None:
    error = _connect(connect_timeout_ms="soon")
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_missing_topic_is_named(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            with pytest.raises(quorate.UnknownTopicError, match=topic) as missing:
                await client.subscribe(topic)
            assert missing.value.help == f"quorate topic create {topic}"
            assert (missing.value.code, missing.value.kind) == ("QRT-040A", "UnknownTopic")
            with pytest.raises(quorate.UnknownTopicError):
                await client.admin.describe_topic(topic)
            with pytest.raises(quorate.UnknownTopicError):
                await client.read(topic)

    asyncio.run(main())


def test_closed_client_refuses_calls(topic: str) -> None:
    async def main() -> None:
        client = await quorate.Client()
        producer = await client.producer(topic)
        sent = producer.send("a")
        await client.close()
        # Closing has waited for the receipt.
        assert sent.result().offset == 0
        assert repr(client) == "<quorate.Client, closed>"
        await client.close()
        for call in (client.publish(topic, "a"), client.admin.list_topics(), client._ensure_open()):
            with pytest.raises(quorate.ClosedError, match="the client is closed"):
                await call
        with pytest.raises(quorate.ClosedError, match="the producer is closed"):
            producer.send("a")

    asyncio.run(main())


def test_each_event_loop_has_its_own_client(topic: str) -> None:
    async def publish() -> int | None:
        async with quorate.Client() as client:
            return (await client.publish(topic, "a")).offset

    assert [asyncio.run(publish()) for _ in range(2)] == [0, 1]

    async def use(client: quorate.Client) -> None:
        with pytest.raises(RuntimeError, match="belongs to another event loop"):
            await client.publish(topic, "a")

    async def main() -> None:
        async with quorate.Client() as client:
            await asyncio.get_running_loop().run_in_executor(None, asyncio.run, use(client))

    asyncio.run(main())


def _run(program: str, *options: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, *options, "-c", program], capture_output=True, text=True, timeout=30
    )


def test_forgotten_close_gives_a_resource_warning(topic: str) -> None:
    program = f"""
import asyncio, quorate
async def main():
    client = await quorate.Client()
    producer = await client.producer("{topic}")
    print((await producer.send("a")).offset)
asyncio.run(main())
"""
    ended = _run(program, "-W", "always::ResourceWarning")
    assert (ended.returncode, ended.stdout) == (0, "0\n")
    # It had all its receipts, and its client could have closed it.
    assert "quorate.Producer" not in ended.stderr
    assert "ResourceWarning: unclosed <quorate.Client, open>" in ended.stderr


@pytest.mark.parametrize("module", ["quorate", "quorate.blocking"])
def test_interpreter_ends_although_a_client_is_open(topic: str, module: str) -> None:
    waits = "await " if module == "quorate" else ""
    program = f"""
import asyncio, {module}
async def main():
    global client, producer
    client = {waits}{module}.Client()
    producer = {waits}client.producer("{topic}")
    print(({waits}producer.send("a")).offset)
asyncio.run(main())
"""
    ended = _run(program)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "0\n", "")


def test_cancelled_connect_leaves_nothing_open(cluster: Cluster) -> None:
    async def main() -> None:
        connecting = asyncio.ensure_future(quorate.Client()._ensure_open())
        await asyncio.sleep(0)
        connecting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await connecting

    asyncio.run(main())


def test_interrupt_closes_in_order(cluster: Cluster, topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic)
            async with client.producer(topic) as producer:
                producer.send("a")
                asyncio.get_running_loop().call_soon(os.kill, os.getpid(), signal.SIGINT)
                async for _ in client.subscribe(topic, start="offset:1"):
                    raise AssertionError("there is no such record")

    with pytest.raises(KeyboardInterrupt):
        asyncio.run(main())

    async def stored() -> int:
        async with quorate.Client() as client:
            return len((await client.read(topic)).records)

    assert asyncio.run(stored()) == 1
