"""Arguments that could be misread are refused, and change nothing."""

from __future__ import annotations

import asyncio
import math
import threading
import uuid
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate import _arguments, blocking


def test_wrong_arguments_are_refused(topic: str) -> None:
    client: Any = blocking.Client()
    with client, client.producer(topic) as producer, client.group(topic, [topic]) as group:
        producer.send("kept")
        job, admin, cut = next(group), client.admin, f"{topic}\0-copy"
        subscription, now = client.subscribe(topic), datetime.now(timezone.utc)
        too_long = _arguments.SECONDS_MAX + 1
        refused: list[tuple[Any, Any, Any]] = [
            *(
                (client.publish, (topic, "x"), wrong)
                for wrong in list[dict[str, object]](
                    [
                        {"expect_end": -1},
                        {"expect_end": 2**63},
                        {"expect_end": True},
                        {"expect_newest": 2**64 - 1},
                        {"expect_newest": "0"},
                        {"expect_end": 1, "expect_newest": "none"},
                        {"partition": False},
                        {"partition": 2**32},
                        {"headers": ["ab"]},
                        {"headers": {"quorate-deliver-at": "1.5"}},
                        {"headers": {"quorate-expires": "-1"}},
                        {"id": True},
                        {"delay": -1},
                        {"delay": too_long},
                        {"delay": "5"},
                        {"delay": 1, "deliver_at": now},
                        {"deliver_at": 1.5e9},
                        {"deliver_at": datetime(2030, 1, 1)},
                    ]
                )
            ),
            *((producer.send_many, (one,), {}) for one in ("ab", b"ab", {"k": "v"})),
            (producer.send_many, (quorate.Message("value", "key"),), {}),
            *((job.nack, (delay,), {}) for delay in (-0.001, math.nan, True, "why", too_long)),
            (job.reject, (5,), {}),
            (job.derived_id, (-1,), {}),
            *((group.run, (print,), {"parallel": count}) for count in (0, True, 1.5, 2**31)),
            (group.next, (math.nan,), {}),
            (lambda: next(group.batches(-1)), (), {}),
            (lambda: next(subscription.batches(2**64 + 1)), (), {}),
            (subscription.seek, ("earliest\0",), {}),
            (client.get, (topic, 5), {}),
            (client.publish, (cut, "x"), {}),
            (client.group, (cut, [topic]), {}),
            (client.group, (topic, [cut]), {}),
            (client.subscribe, (topic,), {"only_key": "a\0b"}),
            (client.subscribe, (topic,), {"only_header": {"a=b": "c"}}),
            (blocking.Client, ("a\0",), {}),
            *((call, (cut,), {}) for call in (client.producer, client.subscribe, client.read)),
            *((call, (cut,), {}) for call in (client.table, admin.create_topic, admin.alter_topic)),
            *((call, (cut,), {}) for call in (admin.delete_topic, admin.delete_group)),
            (admin.reset_group, (topic, "latest"), {"topic": cut}),
            (admin.delete_records, (topic,), {"before": "latest", "partition": -1}),
            (admin.delete_records, (topic,), {"before": "latest", "dry_run": 2**32}),
            (admin.delete_records, (topic,), {"before": 1}),
        ]
        for call, arguments, options in refused:
            with pytest.raises((TypeError, ValueError)) as raised:
                call(*arguments, **options)
            assert not isinstance(raised.value, quorate.Error), (arguments, options)
        assert job.ack()
        assert [record.text() for record in client.read(topic).records] == ["kept"]


def test_ids_and_keys_mean_what_they_mean_elsewhere(topic: str) -> None:
    id = uuid.uuid4()
    assert quorate.message_id(str(id)) == quorate.message_id(str(id).upper()) == id
    assert quorate.message_id(42) == quorate.message_id("42")
    with blocking.Client() as client:
        client.publish(topic, "once", id=id, key="ann")
        assert client.publish(topic, "once", id=str(id)).duplicate
        assert len([*client.subscribe(topic, start="earliest", until="tail", only_key=b"ann")]) == 1


def test_recognised_mistakes_are_refused(topic: str, tmp_path: Path) -> None:
    soon = datetime.now(timezone.utc) + timedelta(seconds=3)
    with blocking.Client() as client, blocking.Spool(tmp_path, topic) as spool:
        for send in partial(client.publish, topic), client.producer(topic).send, spool.send:
            with pytest.raises(quorate.InvalidArgumentError, match="empty name"):
                send("x", id="")
            with pytest.raises(quorate.InvalidArgumentError, match="expires before it is due"):
                send("x", delay=4, expires_at=soon)
        with pytest.raises(ValueError, match='write "none"'):
            client.publish(topic, "x", key="ann", expect_newest=None)

        assert client.read(topic).records == []


def test_read_without_a_partition_covers_the_topic(topic: str) -> None:
    with blocking.Client() as client:
        client.admin.create_topic(topic, partitions=2)
        for partition in 0, 1:
            client.publish(topic, "x", partition=partition)

        assert [record.partition for record in client.read(topic).records] == [0, 1]
        assert [record.partition for record in client.read(topic, partition=1).records] == [1]


def test_time_without_a_unit_deletes_and_skips_nothing(topic: str) -> None:
    with blocking.Client() as client:
        client.publish(topic, "kept")
        client.admin.create_group(topic)

        with pytest.raises(quorate.InvalidArgumentError, match="unit"):
            client.admin.delete_records(topic, before="time:-30")
        with pytest.raises(quorate.InvalidArgumentError, match="unit"):
            client.admin.reset_group(topic, "time:-30")


@pytest.mark.parametrize("face", ["async", "blocking"])
def test_send_many_sends_while_its_source_pauses(topic: str, face: str) -> None:
    def lines() -> Iterator[bytearray]:
        buffer = bytearray()
        for number in range(500):
            buffer[:] = b"%d" % number
            yield buffer
        for number in range(500):
            record = stored.next(timeout=30)
            assert record is not None
            assert record.text() == str(number)
        yield bytearray(b"last")
        raise OSError("the pipe broke")

    async def main() -> None:
        async with quorate.Client() as own, own.producer(topic) as producer:
            await producer.send_many(lines())

    with blocking.Client() as client, client.producer(topic) as producer:
        stored = client.subscribe(topic)
        with pytest.raises(OSError, match="pipe"):
            asyncio.run(main()) if face == "async" else producer.send_many(lines())
        assert next(stored).text() == "last"


def test_closing_the_client_ends_calls_of_other_threads(topic: str) -> None:
    begun, closed = threading.Event(), threading.Event()
    errors: list[quorate.Error] = []

    def handle(job: object) -> None:
        begun.set()
        closed.wait()

    def run() -> None:
        try:
            group.run(handle)
        except quorate.ClosedError as error:
            errors.append(error)

    with blocking.Client() as client:
        client.publish(topic, "job")
        group = client.group(topic, [topic])
        thread = threading.Thread(target=run)
        thread.start()
        begun.wait()
    closed.set()
    thread.join()
    assert len(errors) == 1
