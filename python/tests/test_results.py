"""What handlers make of records: ids of results, reasons of failures, and their unit tests."""

from __future__ import annotations

import asyncio
import ctypes

import pytest

import quorate
from quorate import blocking, testing
from quorate._library import quick


def test_results_of_two_groups_are_both_stored(topic: str) -> None:
    with blocking.Client() as client:
        client.publish(topic, "order")
        for name in (f"{topic}.billing", f"{topic}.shipping"):
            with client.group(name, [topic]) as group:
                order, native = next(group), ctypes.create_string_buffer(16)
                assert quick.quorate_batch_result_id_at(order._batch.handle, 0, 2, native) == 0
                assert order.result_id(2).bytes == order.derived_id_for(name, 2).bytes == native.raw
                for is_duplicate in (False, True):
                    receipt = client.publish(f"{topic}.results", name, id=order.result_id())
                    assert receipt.duplicate == is_duplicate
                order.ack()


def test_failure_has_its_causes(topic: str, caplog: pytest.LogCaptureFixture) -> None:
    def handle(order: blocking.GroupRecord) -> None:
        group.stop()
        raise RuntimeError("no invoice") from OSError("disk full")

    with blocking.Client() as client:
        client.publish(topic, "order")
        with client.group(topic, [topic], retry_attempts_max=1) as group:
            group.run(handle)
        (parked,) = client.admin.list_parked(topic)["records"]
    assert parked["reason"] == "RuntimeError: no invoice: OSError: disk full"
    assert "OSError: disk full" in caplog.text


def test_repr_of_a_record_shows_no_other(topic: str) -> None:
    with blocking.Client() as client:
        client.producer(topic).send_many(["apples", "pears"])
        with client.group(topic, [topic]) as group:
            shown = repr(next(group.batches())[0]) + repr(group)
    assert "apples" in shown
    assert "pears" not in shown


def test_fake_record_keeps_its_answer() -> None:
    order = testing.FakeRecord.of("3 apples", key="k", headers={"a": "1"}, group="billing")
    assert (order.text(), order.key, order.headers) == ("3 apples", b"k", (("a", b"1"),))
    assert order.result_id() == order.derived_id_for("billing")
    assert order.nack(5, why="later")
    assert (order.answer, order.delay, order.why) == ("nack", 5, "later")
    with pytest.raises(quorate.InvalidArgumentError, match="answered before"):
        asyncio.run(order.ack_wait())
    job = testing.blocking.FakeRecord.of(None)
    job.ack_wait()
    assert (job.answer, job.is_owned) == ("ack", False)


@pytest.mark.parametrize("commits", [False, True])
def test_lost_acks_fail_commits_or_are_logged(
    topic: str, commits: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async def fail_once(group: quorate.Group) -> None:
        with pytest.raises(quorate.Error, match="StaleGeneration"):
            await asyncio.wait_for(group.commit(), 30)
        await group.commit()

    async def main() -> None:
        async with quorate.Client() as client:
            for value in "one", "two":
                await client.publish(topic, value)
            async with client.group(topic, [topic], commit="manual") as group:
                (await group.__anext__()).ack()
                held = await group.__anext__()
                await client.admin.reset_group(topic, "offset:1")
                while held.is_owned:  # noqa: ASYNC110 - no event reports it
                    await asyncio.sleep(0.01)
                if commits:
                    await asyncio.ensure_future(fail_once(group))
                    await fail_once(group)

    asyncio.run(asyncio.wait_for(main(), 30))
    assert ("acknowledgements may not be stored" in caplog.text) != commits
