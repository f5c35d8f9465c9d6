"""Handlers and loops that fail: no job is lost, and only the job that failed counts an attempt."""

from __future__ import annotations

import asyncio
import copy
import itertools
import logging
import os
import pickle
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from datetime import datetime, timedelta, timezone
from multiprocessing.pool import ThreadPool
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate import blocking
from quorate.testing.blocking import Cluster

ORDERS = ["partition", "none", "key"]
WAIT = 30


def _publish(client: blocking.Client, topic: str, *jobs: str) -> None:
    with client.producer(topic) as producer:
        producer.send_many(jobs)


def _take(source: blocking.Group) -> blocking.GroupRecord:
    record = source.next(WAIT)
    assert record is not None
    return record


def _attempts(client: blocking.Client, topic: str, count: int, **options: Any) -> dict[str, int]:
    """The attempts of the jobs that a new member gets."""
    with client.group(topic, [topic], **options) as group:
        return {job.text(): job.attempt for job in map(_take, [group] * count) if job.ack()}


def _dead_letters(client: blocking.Client, topic: str) -> dict[str, Any]:
    """Options for a group whose jobs have one attempt."""
    client.admin.create_topic(f"{topic}.failed")
    return {"dead_letter": f"{topic}.failed", "retry_attempts_max": 1}


def _reasons(client: blocking.Client, topic: str, count: int) -> dict[str, bytes | None]:
    with client.subscribe(f"{topic}.failed", start="earliest") as letters:
        taken = [letters.next(WAIT) for _ in range(count)]
    return {one.text(): dict(one.headers)["quorate-why"] for one in taken if one is not None}


@pytest.mark.parametrize("order", ORDERS)
def test_dead_letter_has_the_exception(client: blocking.Client, topic: str, order: str) -> None:
    _publish(client, topic, "reject", "raise", "cancel", "nack")

    async def handle(job: quorate.GroupRecord) -> None:
        if job.text() == "reject":
            raise quorate.Reject("no such image")
        if job.text() == "raise":
            raise OSError("no \0 database")
        if job.text() == "cancel":
            task = asyncio.ensure_future(asyncio.Event().wait())
            task.cancel()
            await task
        job.nack(why="by \udcff hand")

    async def main() -> dict[str, bytes | None]:
        async with quorate.Client() as own:
            options = _dead_letters(client, topic)
            async with own.group(topic, [topic], order=order, **options) as group:
                running = asyncio.ensure_future(group.run(handle))
                reasons = await asyncio.to_thread(_reasons, client, topic, 4)
                await asyncio.to_thread(group.stop)
                await running
                return reasons

    assert asyncio.run(main()) == {
        "reject": b"no such image",
        "raise": b"OSError: no   database",
        "cancel": b"CancelledError",
        "nack": rb"by \udcff hand",
    }


def test_blocking_run_survives_or_raises_any_exception(client: blocking.Client, topic: str) -> None:
    _publish(client, topic, "next", "exit", "never")

    def handle(job: blocking.GroupRecord) -> None:
        assert job.text() != "never"
        next(iter([])) if job.text() == "next" else sys.exit(3)

    options = _dead_letters(client, topic)
    with client.group(topic, [topic], **options) as group:
        with pytest.raises(SystemExit, match="3"):
            group.run(handle)
    assert _reasons(client, topic, 2) == {"next": b"StopIteration", "exit": b"SystemExit: 3"}
    assert _attempts(client, topic, 1) == {"never": 1}


def test_handler_that_would_not_run_is_refused(client: blocking.Client, topic: str) -> None:
    async def coroutine(job: object) -> None:
        raise AssertionError

    def generator(job: object) -> Iterator[None]:
        yield

    _publish(client, topic, "job")
    with client.group(topic, [topic], retry_backoff_ms=1) as group:
        wrong: Any
        for wrong in (coroutine, generator, None, lambda job: coroutine(job)):
            with pytest.raises(TypeError, match="the handler"):
                group.run(wrong)
    with pytest.raises(TypeError, match="on_revoked"):
        client.group(topic, [topic], on_revoked=coroutine)
    # Only the lambda had to be called.
    assert _attempts(client, topic, 1) == {"job": 2}


@pytest.mark.parametrize("face", ["blocking", "asyncio"])
def test_run_waits_for_the_future_of_a_pool(client: blocking.Client, topic: str, face: str) -> None:
    def work(job: quorate.GroupRecord, stop: Callable[[], None]) -> None:
        if job.text() == "bad":
            stop()
            raise OSError("the disk is full")

    async def main() -> None:
        async with quorate.Client() as own, own.group(topic, [topic]) as group:
            await group.run(lambda job: pool.submit(work, job, group.stop))

    _publish(client, topic, "good", "bad")
    with ThreadPoolExecutor(1) as pool:
        if face == "asyncio":
            asyncio.run(main())
        else:
            with client.group(topic, [topic]) as member:
                member.run(lambda job: pool.submit(work, job, member.stop))

    assert _attempts(client, topic, 1) == {"bad": 2}


def test_run_refuses_work_that_has_only_begun(client: blocking.Client, topic: str) -> None:
    def refuse(work: object) -> None:
        with client.group(topic, [topic], retry_backoff_ms=1) as group:
            with pytest.raises(TypeError, match="has not done its work"):
                group.run(lambda _: work)

    _publish(client, topic, "job")
    ended = threading.Event()
    with ThreadPool(1) as pool, subprocess.Popen("cat", stdin=subprocess.PIPE) as process:
        for work in (
            [Future[None]()],
            {"thumbnail": Future[None]()},
            map(str, "lazy"),
            pool.apply_async(ended.wait),
            process,
            threading.main_thread(),
        ):
            refuse(work)
        ended.set()

    assert _attempts(client, topic, 1) == {"job": 7}


def test_returned_reject_parks_the_job(client: blocking.Client, topic: str) -> None:
    def refuse(_: object) -> Exception:
        group.stop()
        return quorate.Reject("it has no size")

    _publish(client, topic, "job")
    with client.group(topic, [topic]) as group:
        group.run(refuse)

    assert [job["state"] for job in client.admin.list_jobs(topic)["jobs"]] == ["parked"]


def test_with_record_answers_in_every_way(client: blocking.Client, topic: str) -> None:
    def consume(error: BaseException) -> None:
        with client.group(topic, [topic], order="none") as group:
            jobs = [_take(group) for _ in range(3)]
            with jobs[0]:
                pass
            with jobs[1]:
                raise quorate.Reject("no price")
            unrelated = _take(group)
            assert unrelated.is_owned
            with jobs[2]:
                raise error

    for error, attempt in (OSError(), 2), (SystemExit(0), 1), (KeyboardInterrupt(), 1):
        _publish(client, topic, "good", "rejected", "raises", "unrelated")
        with pytest.raises(type(error)):
            consume(error)
        assert _attempts(client, topic, 2) == {"raises": attempt, "unrelated": 1}

    assert [one["reason"] for one in client.admin.list_parked(topic)["records"]] == ["no price"] * 3


@pytest.mark.parametrize(("status", "attempt"), [(0, 1), (1, 2)])
def test_only_a_failing_exit_counts_in_a_loop(
    client: blocking.Client, topic: str, status: int, attempt: int
) -> None:
    def consume() -> None:
        with client.group(topic, [topic]) as group:
            for _ in group:
                sys.exit(status)

    _publish(client, topic, "job")
    with pytest.raises(SystemExit):
        consume()

    assert _attempts(client, topic, 1) == {"job": attempt}


def test_stop_acknowledges_the_last_record_on_next(client: blocking.Client, topic: str) -> None:
    _publish(client, topic, "finished", "later")
    with client.group(topic, [topic], commit="on_next") as group:
        for _ in group:
            group.stop()

    assert _attempts(client, topic, 1) == {"later": 1}


def test_hung_handler_does_not_hold_a_retried_job(client: blocking.Client, topic: str) -> None:
    async def main() -> None:
        starts: asyncio.Queue[str] = asyncio.Queue()

        async def hang(job: quorate.GroupRecord) -> None:
            starts.put_nowait(job.text())
            await asyncio.Event().wait()

        async with quorate.Client() as own, own.group(topic, [topic]) as group:
            running = asyncio.ensure_future(group.run(hang, parallel=3))
            assert await starts.get() == "hangs"
            await own.admin.retry_job(topic, f"{topic}/0@0")
            assert await starts.get() == "hangs"
            await own.admin.finish_job(topic, f"{topic}/0@0")
            assert await starts.get() == "next"
            running.cancel()

    _publish(client, topic, "hangs", "next")
    asyncio.run(asyncio.wait_for(main(), WAIT))


def test_run_ignores_on_next_and_needs_one_member(cluster: Cluster, topic: str) -> None:
    async def main() -> None:
        async with quorate.Client(settings={"group.member": "pod-1"}) as client:
            await client.admin.create_topic(topic, partitions=2)
            await client.publish(topic, "fails", partition=0)
            running, other = asyncio.Event(), asyncio.Event()

            async def handle(job: quorate.GroupRecord) -> None:
                if job.text() == "other":
                    other.set()
                elif job.attempt == 1:
                    running.set()
                    await other.wait()
                    raise OSError
                else:
                    group.stop()

            async with client.group(topic, [topic], commit="on_next", retry_backoff_ms=1) as group:
                run = asyncio.ensure_future(group.run(handle, parallel=3))
                await running.wait()
                await client.publish(topic, "other", partition=1)
                await asyncio.wait_for(run, WAIT)

    asyncio.run(main())


def test_handler_that_acks_early_keeps_its_partition(client: blocking.Client, topic: str) -> None:
    _publish(client, topic, "0", "1", "2")
    steps = []

    def handle(job: blocking.GroupRecord) -> None:
        steps.append(job.offset)
        job.ack_wait()
        steps.append(job.offset)
        if job.offset == 2:
            group.stop()

    with client.group(topic, [topic]) as group:
        group.run(handle, parallel=3)
    assert steps == [0, 0, 1, 1, 2, 2]


def test_run_needs_only_the_right_to_consume(tmp_path: Path) -> None:
    with Cluster() as cluster:
        cluster.client().publish("jobs", "job")
        ca = Path(cluster.connection["cert_file"]).parents[2]
        for command in (
            ["cert", "issue", "client", "worker", "--ca", str(ca), "--out", str(tmp_path / "w")],
            ["acl", "allow", "client/worker", "consume", "jobs"],
            ["acl", "remove", "1"],
        ):
            program = os.environ.get("QUORATE_BIN", "quorate")
            subprocess.run([program, *command], env=cluster.environment, check=True)
        worker = cluster.client(
            {"client.cert_file": tmp_path / "w/cert.pem", "client.key_file": tmp_path / "w/key.pem"}
        )
        with pytest.raises(quorate.AuthorizationError):
            worker.admin.cluster_status()
        with worker.group("resize", ["jobs"]) as group:
            group.run(lambda job: group.stop())


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("way", ["loop", "collected", "batch"])
def test_exception_in_with_counts_for_one_job(
    client: blocking.Client, topic: str, order: str, way: str
) -> None:
    def handle(job: blocking.GroupRecord) -> None:
        if job.text() == "bad":
            raise KeyError("price")
        job.ack()

    def consume() -> None:
        with client.group(topic, [topic], order=order, **_dead_letters(client, topic)) as group:
            if way == "batch":
                for jobs in group.batches():
                    list(map(handle, jobs))
            for job in group if way == "loop" else list(itertools.islice(group, 3)):
                handle(job)

    _publish(client, topic, "good", "bad", "later")
    with pytest.raises(KeyError):
        consume()
    assert _attempts(client, topic, 1) == {"later": 1}
    assert _reasons(client, topic, 1) == {"bad": b"KeyError: 'price'"}


@pytest.mark.parametrize(("error", "attempt"), [(ValueError, 2), (asyncio.CancelledError, 1)])
def test_exception_that_leaves_the_client_counts_too(
    client: blocking.Client, topic: str, error: type[BaseException], attempt: int
) -> None:
    async def main() -> None:
        async with quorate.Client() as own:
            async for _ in own.group(topic, [topic], order="none", retry_backoff_ms=1):
                raise error

    _publish(client, topic, "job")
    with pytest.raises(error):
        asyncio.run(main())
    assert _attempts(client, topic, 1) == {"job": attempt}


def test_skipped_record_comes_before_the_next(client: blocking.Client, topic: str) -> None:
    expected = [("a", 1), ("a", 2), ("b", 1)]

    async def main() -> None:
        seen = []
        async with (
            quorate.Client() as own,
            own.group("a" + topic, [topic], retry_backoff_ms=1) as g,
        ):
            async for job in g:
                seen.append((job.text(), job.attempt))
                if len(seen) > 1 and job.ack() and len(seen) == 3:
                    break
        assert seen == expected

    _publish(client, topic, "a", "b")
    asyncio.run(main())
    seen = []
    with client.group(topic, [topic], retry_backoff_ms=1) as group:
        for job in group:
            seen.append((job.text(), job.attempt))
            if len(seen) > 1 and job.ack() and len(seen) == 3:
                break
    assert seen == expected


def test_records_that_the_program_keeps_stay_open(client: blocking.Client, topic: str) -> None:
    _publish(client, topic, *"abcdefghij")
    with client.group(topic, [topic]) as group:
        kept = list(itertools.islice(group, 2))
        iterator = iter(group)
        first = next(iterator)
        kept += [next(iterator), first]
        for job in group:
            kept.append(job)
            if len(kept) == 6:
                break
        for job in group:
            kept.append(copy.copy(job))
            if len(kept) == 8:
                break
        for job in group:
            kept.append(job)
            del job
            if len(kept) == 10:
                break
        with ThreadPoolExecutor(1) as thread:
            assert all(thread.map(blocking.GroupRecord.ack, kept))


def test_unanswered_record_of_a_batch_comes_again(client: blocking.Client, topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as own, own.group(topic, [topic], retry_backoff_ms=1) as group:
            batches = group.batches(2)
            first, second = await batches.__anext__()
            await first.ack_wait()
            assert second.is_owned
            again = (await batches.__anext__())[0]
            assert (again.offset, again.attempt) == (second.offset, 2)
            assert not second.is_owned
            assert not second.ack()

    _publish(client, topic, *["job"] * 30)
    asyncio.run(main())


def test_large_batch_is_full(client: blocking.Client, topic: str) -> None:
    # The library's thread runs while the program's thread takes these records.
    _publish(client, topic, *["job"] * 5000)
    for number in range(3):
        with client.group(f"{topic}.{number}", [topic], order="none", in_flight_max=4500) as group:
            batches = group.batches(4000)
            jobs = next(batches)
            assert len(jobs) == 4000
            assert len(next(group.batches(4000))) == 500
            assert all(job.ack() for job in jobs)


def test_on_next_acknowledges_a_whole_batch(client: blocking.Client, topic: str) -> None:
    _publish(client, topic, *["job"] * 30)
    with client.group(topic, [topic], commit="on_next") as group:
        batches = group.batches(3)
        jobs = next(jobs for jobs in batches if len(jobs) == 3)
        next(batches)
        assert group.assignment == {(topic, 0): jobs[-1].offset + 1}


def test_dropped_record_reaches_another_member(client: blocking.Client, topic: str) -> None:
    _publish(client, topic, "job")
    with client.group(topic, [topic], order="none", retry_backoff_ms=1) as idle:
        _take(idle)
        assert _attempts(client, topic, 1) == {"job": 2}


def test_wait_that_timed_out_keeps_no_job(client: blocking.Client, topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as own, own.group(topic, [topic], order="none") as cancelled:
            with client.group(topic, [topic], order="none") as timed_out:
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(cancelled.__anext__(), 0.5)
                with pytest.raises(quorate.TimeoutError):
                    timed_out.next(timeout=0.5)
                _publish(client, topic, "a", "b", "c")
                assert _attempts(client, topic, 3, order="none") == {"a": 1, "b": 1, "c": 1}

    client.admin.create_topic(topic)
    asyncio.run(main())


def test_late_ack_returns_false(client: blocking.Client, topic: str) -> None:
    _publish(client, topic, "slow")
    options: Any = {"order": "none", "handle_timeout_ms": 1000, "retry_backoff_ms": 1}
    with client.group(topic, [topic], **options) as group:
        late, again = _take(group), _take(group)
        assert not late.is_owned
        assert not late.ack()
        assert again.attempt == 2


def test_delayed_job_waits(client: blocking.Client, topic: str) -> None:
    tomorrow = datetime.now(timezone.utc) + timedelta(days=1)
    client.publish(topic, "a", delay=3600, headers={"quorate-deliver-at": "1"})
    with client.producer(topic) as producer:
        producer.send("b", deliver_at=tomorrow)
        producer.send(b"c", delay=timedelta(hours=1))
        producer.send_many([quorate.Message("d", delay=3600), quorate.Message("due", delay=0.01)])
    assert _attempts(client, topic, 1, order="none") == {"due": 1}
    ((_, due),) = client.read(topic).records[1].headers
    assert int(due or 0) == round(tomorrow.timestamp() * 1e6)


def test_pickled_record_is_a_plain_one(client: blocking.Client, topic: str) -> None:
    _publish(client, topic, "job")
    with client.group(topic, [topic]) as group:
        job = _take(group)
        plain = pickle.loads(pickle.dumps(job))
        assert (type(plain), plain) == (quorate.Record, job)
        assert job.ack()


def test_missing_topic_is_logged(client: blocking.Client, topic: str) -> None:
    logged = threading.Event()

    def note(line: Any) -> bool:
        if topic in line.getMessage() and "once it is created" in line.getMessage():
            logged.set()
        return True

    logging.getLogger("quorate").addFilter(note)
    with client.group(topic, [topic]):
        assert logged.wait(WAIT)
    logging.getLogger("quorate").removeFilter(note)


def test_notices_come_around_the_records(client: blocking.Client, topic: str) -> None:
    async def main() -> None:
        events: asyncio.Queue[tuple[str, int]] = asyncio.Queue()

        async def note(notice: quorate.PartitionNotice) -> None:
            assert notice.topic == topic
            if notice.change == "revoked":
                await group.commit()
            events.put_nowait((notice.change, notice.partition))

        async with quorate.Client() as own:
            options: Any = {"commit": "manual", "on_assigned": note, "on_revoked": note}
            async with own.group(topic, [topic], **options) as group:
                running = asyncio.ensure_future(
                    group.run(lambda job: events.put_nowait(("job", job.partition)), parallel=2)
                )
                seen = [await events.get() for _ in range(4)]
                for partition in range(2):
                    assert seen.index(("assigned", partition)) < seen.index(("job", partition))
                assert group.assignment == {(topic, 0): 1, (topic, 1): 1}
                got = await asyncio.to_thread(take_one_partition)
                assert [await events.get(), await events.get()] == [
                    ("revoked", got),
                    ("assigned", got),
                ]
                group.stop()
                await running

    def take_one_partition() -> int:
        calls = []

        def assigned(notice: quorate.PartitionNotice) -> None:
            calls.append((notice.partition, threading.get_ident()))
            if len(calls) == 1:
                raise OSError("the state cannot be loaded")
            client.publish(topic, "new", partition=notice.partition)

        options: Any = {"member": "second", "session_timeout_ms": "1h", "on_assigned": assigned}
        second = client.group(topic, [topic], **options)
        with pytest.raises(OSError, match="state"):
            second.next(WAIT)
        # The first member has committed the earlier record when the partition was revoked.
        job = _take(second)
        assert job.text() == "new"
        job.ack()
        second.leave()
        assert calls == [(job.partition, threading.get_ident())] * 2
        return job.partition

    client.admin.create_topic(topic, partitions=2)
    for partition in range(2):
        client.publish(topic, "old", partition=partition)
    asyncio.run(asyncio.wait_for(main(), 50))


def test_blocking_run_calls_back(client: blocking.Client, topic: str) -> None:
    _publish(client, topic, "job")
    seen: list[object] = []

    def handle(job: blocking.GroupRecord) -> None:
        seen.append(job.text())
        group.stop()

    with client.group(topic, [topic], on_assigned=seen.append) as group:
        group.run(handle, parallel=2)
    assert seen == [("assigned", topic, 0), "job"]


@pytest.mark.parametrize("order", ORDERS)
def test_cancelled_run_counts_no_attempt(client: blocking.Client, topic: str, order: str) -> None:
    async def main() -> None:
        started = asyncio.Event()

        async def handle(job: quorate.GroupRecord) -> None:
            started.set()
            await asyncio.Event().wait()

        async def work() -> None:
            async with quorate.Client() as own, own.group(topic, [topic], **options) as group:
                await group.run(handle, parallel=2)

        working = asyncio.ensure_future(work())
        await started.wait()
        working.cancel()
        await asyncio.wait([working])

    _publish(client, topic, "a", "b")
    options = {"order": order, **_dead_letters(client, topic)}
    asyncio.run(main())
    assert _attempts(client, topic, 2) == {"a": 1, "b": 1}


def test_each_job_starts_with_the_context_of_run(client: blocking.Client, topic: str) -> None:
    tenant = ContextVar("tenant", default="unset")
    seen = []

    def begin(job: quorate.GroupRecord, stop: Callable[[], None]) -> None:
        seen.append(tenant.get())
        tenant.set(job.text())
        if job.text() == "c":
            stop()

    async def main() -> None:
        async def handle(job: quorate.GroupRecord) -> None:
            begin(job, group.stop)
            await asyncio.sleep(0)
            seen.append(tenant.get())

        async with quorate.Client() as own:
            listener = lambda _: tenant.set("listener")  # noqa: E731
            async with own.group("a" + topic, [topic], on_assigned=listener) as group:
                await group.run(handle)

    _publish(client, topic, "a", "b", "c")
    tenant.set("caller")
    asyncio.run(main())
    with client.group(topic, [topic]) as member:
        member.run(lambda job: begin(job, member.stop))
    assert seen == ["caller", "a", "caller", "b", "caller", "c", *["caller"] * 3]
    assert tenant.get() == "caller"


def test_missing_dead_letter_is_logged(
    client: blocking.Client, topic: str, caplog: pytest.LogCaptureFixture
) -> None:
    _publish(client, topic, "x" * 2000)
    client.admin.create_topic(f"{topic}.failed", storage="compacted")
    with client.group(topic, [topic], dead_letter=f"{topic}.failed") as group:
        _take(group).reject("why " * 100)
    (message,) = (line for line in caplog.messages if "parked without a copy" in line)
    assert f"{topic}.failed" in message
    (parked,) = client.admin.list_parked(topic)["records"]
    assert "..." in parked["reason"]
    assert f"; no copy in {topic}.failed: " in parked["reason"]
    assert any(event["event"] == "dead_letter_failed" for event in client.events())


def test_loop_keeps_the_rules_for_a_failure_among_acks(client: blocking.Client, topic: str) -> None:
    with client.producer(topic) as producer:
        producer.send_many(quorate.Message(str(n), f"k{n}", {"n": str(n)}, n) for n in range(60))
    jobs: list[blocking.GroupRecord] = []
    with client.group(topic, [topic], retry_backoff_ms=1) as group:
        for job in group:
            if jobs:
                # An earlier record cannot answer for this one.
                assert not jobs[-1].is_owned
                assert not jobs[-1].extend()
                with pytest.raises(quorate.InvalidArgumentError, match="answered before"):
                    jobs[-1].ack()
            jobs.append(job)
            assert job.nack() if (job.offset, job.attempt) == (30, 1) else job.ack()
            if job.offset == 49:
                group.stop()
    assert [job.offset for job in jobs] == [*range(31), *range(30, 50)]
    assert [job._replace(attempt=1) for job in jobs[31:]] == client.read(topic).records[30:50]
    assert _attempts(client, topic, 1) == {"50": 1}


def test_acks_are_stored_while_the_loop_is_blocked(client: blocking.Client, topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as own, own.group(topic, [topic]) as group:
            async for job in group:
                if job.offset == 40:
                    while client.admin.describe_group(topic)["partitions"][0]["committed"] < 40:
                        pass
                    assert group.assignment == {(topic, 0): 40}
                    return
                job.ack()

    _publish(client, topic, *["job"] * 60)
    asyncio.run(main())
