"""Topics and the state of the cluster."""

from __future__ import annotations

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

import quorate
from quorate.testing.blocking import Cluster


def test_topics_are_administrated(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            admin = client.admin
            assert await admin.create_topic(topic, partitions=3, retention_time_ms="7d")
            assert not await admin.create_topic(topic, if_not_exists=True)
            with pytest.raises(quorate.AlreadyExistsError, match=topic):
                await admin.create_topic(topic)
            described = await admin.describe_topic(topic)
            assert described["partitions"] == 3
            assert described["retention_time_ms"] == 7 * 24 * 3600 * 1000
            assert (await admin.alter_topic(topic, partitions=4, dry_run=True))["changed"]
            altered = await admin.alter_topic(topic, retention_time_ms="1d")
            assert (altered["partitions"], altered["retention_time_ms"]) == (3, 24 * 3600 * 1000)
            with pytest.raises(quorate.InvalidArgumentError, match="no option to change"):
                await admin.alter_topic(topic)
            assert topic in [known["name"] for known in await admin.list_topics()]
            await admin.delete_topic(topic)
            with pytest.raises(quorate.UnknownTopicError):
                await admin.delete_topic(topic)
            with pytest.raises(quorate.InvalidArgumentError, match=r"topic\.partitions"):
                await admin.create_topic(topic, partitions="many")

    asyncio.run(main())


def test_cluster_has_its_brokers(cluster: Cluster) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            status = await client.admin.cluster_status()
            assert [broker["state"] for broker in status["brokers"]] == ["up"]

    asyncio.run(main())


def test_oldest_records_are_deleted(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic)
            for number in range(3):
                await client.publish(topic, str(number))
            planned = await client.admin.delete_records(topic, before="offset:2", dry_run=True)
            assert not planned["changed"]
            deleted = await client.admin.delete_records(topic, before="offset:2")
            assert deleted["partitions"] == [{"partition": 0, "from": 0, "to": 2}]
            page = await client.read(topic)
            assert [record.value for record in page.records] == [b"2"]

    asyncio.run(main())


def test_newest_message_of_a_key_is_found_and_changed(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client:
            await client.admin.create_topic(topic, storage="compacted")
            assert await client.get(topic, "ann") is None
            await client.publish(topic, "1", key="ann", expect_newest="none")
            with pytest.raises(quorate.PreconditionFailedError, match="has a message already"):
                await client.publish(topic, "2", key="ann", expect_newest="none")
            found = await client.get(topic, b"ann")
            assert found is not None
            assert found.value == b"1"
            await client.publish(topic, None, key="ann", expect_newest=found.offset)
            assert await client.get(topic, "ann") is None

    asyncio.run(main())
    with quorate.blocking.Client() as client:
        client.publish(topic, "3", key="ann")
        found = client.get(topic, "ann")
        assert found is not None
        assert found.value == b"3"


def test_user_of_a_topic_needs_no_right_to_make_sure_that_it_exists(tmp_path: Path) -> None:
    with Cluster() as cluster:
        ca = Path(cluster.connection["cert_file"]).parents[2]
        for command in (
            ["topic", "create", "orders"],
            ["topic", "create", "secret"],
            ["cert", "issue", "client", "shop", "--ca", str(ca), "--out", str(tmp_path / "s")],
            ["acl", "allow", "client/shop", "publish", "orders*"],
            ["acl", "remove", "1"],
        ):
            program = os.environ.get("QUORATE_BIN", "quorate")
            subprocess.run([program, *command], env=cluster.environment, check=True)
        admin = cluster.client(
            {"client.cert_file": tmp_path / "s/cert.pem", "client.key_file": tmp_path / "s/key.pem"}
        ).admin

        assert not admin.create_topic("orders", if_not_exists=True)

        for topic, if_not_exists in [("orders", False), ("orders.new", True), ("secret", True)]:
            with pytest.raises(quorate.AuthorizationError, match="may not create"):
                admin.create_topic(topic, if_not_exists=if_not_exists)
