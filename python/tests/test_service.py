"""What a service needs: opening without a cluster, health checks, an identity in memory."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate import blocking
from quorate.testing.blocking import Cluster


def identity_of(cluster: Cluster) -> dict[str, Any]:
    """The servers, and the text of each file of the identity."""
    variables = cluster.environment
    texts = {
        f"{part}_pem": Path(variables[f"QUORATE_CLIENT__{part.upper()}_FILE"]).read_bytes()
        for part in ("ca", "cert", "key")
    }
    return {"servers": variables["QUORATE_CLIENT__SERVERS"], **texts}


def test_lazy_client_opens_without_a_broker(topic: str, silent: str) -> None:
    async def main() -> None:
        client = quorate.Client(servers=silent, connect="lazy", request_timeout_ms=50)
        states = [client.state]
        async with client:
            states.append(client.state)
            calls = [client.ping(), client.ping(0.001), client.publish(topic, "hello")]
            errors = await asyncio.gather(*calls, return_exceptions=True)
            assert all(isinstance(error, quorate.TimeoutError) for error in errors), errors
        assert [*states, client.state] == ["closed", "reconnecting", "closed"]

    asyncio.run(main())


def test_identity_in_memory_needs_no_context(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORATE_CONTEXT", "missing")
    with blocking.Client(connect="lazy", **identity_of(cluster)) as client:
        client.ping()
        assert client.state == "connected"
        assert "PRIVATE" not in repr(client)


def test_identity_comes_from_the_environment(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = Path(os.environ["QUORATE_CLIENT__KEY_FILE"]).read_text()
    monkeypatch.setenv("QUORATE_CLIENT__KEY_PEM", key)
    monkeypatch.setenv("QUORATE_CLIENT__KEY_FILE", "missing")
    with blocking.Client() as client:
        client.ping()


@pytest.mark.parametrize("key", [b"\x30\x00\xffsecret", "\udcffsecret"], ids=["der", "surrogate"])
def test_unusable_key_is_not_shown(cluster: Cluster, key: str | bytes) -> None:
    with pytest.raises(quorate.Error, match=r"client\.key_pem") as raised:
        blocking.Client(connect="lazy", key_pem=key)
    assert "secret" not in repr(raised.value) + str(raised.value)


def test_spool_moves_to_another_cluster(topic: str, tmp_path: Path) -> None:
    with blocking.Spool(tmp_path, topic) as spool:
        spool.send("first")
        spool.drain()
    with Cluster() as standby:
        with blocking.Spool(tmp_path, topic, to_this_cluster=True, **identity_of(standby)) as spool:
            spool.send("second")
            with pytest.raises(quorate.Error, match="lacks messages"):
                spool.drain()
            status = spool.status()
    assert (status["waiting"], status["lost_by_cluster"]) == (0, 1)
