"""The parked records and dead letters of consumer groups."""

from __future__ import annotations

from datetime import timedelta

import pytest

import quorate
import quorate.blocking


def test_records_are_listed_dropped_and_moved_back(topic: str) -> None:
    with quorate.blocking.Client() as client:
        admin, letters = client.admin, f"{topic}.failed"
        for name in (topic, letters):
            admin.create_topic(name)
        for value in ("a", "b"):
            client.publish(topic, value)
        admin.create_group(letters, dead_letter=letters)
        for name in (topic, letters):
            with client.group(name, [topic]) as group:
                records = iter(group)
                for _ in range(2):
                    next(records).reject("no price")
                group.commit()

        first = admin.list_parked(topic, limit=1)
        assert [record["reason"] for record in first["records"]] == ["no price"]
        assert admin.list_parked(topic, after=first["next"])["records"][0]["offset"] == 1
        with pytest.raises(ValueError, match="limit"):
            admin.list_parked(topic, limit=0)
        assert admin.drop_parked(topic, f"{topic}/0@0", f"{topic}/0@1") == 2
        assert admin.list_parked(topic)["total"] == 0

        assert admin.redrive_dead_letters(letters, dry_run=True) == 2
        assert [admin.redrive_dead_letters(letters) for _ in range(2)] == [2, 0]

        with client.group(letters, [topic]) as group, next(group) as copy:
            original = client.read(topic).records[0]
            assert copy.offset != original.offset
            assert copy.result_id(1) == original.derived_id_for(letters, 1)

            forwarded = original._replace(offset=9, headers=copy.headers, id=copy.result_id())
            assert forwarded.derived_id() != original.derived_id()


def test_jobs_are_listed_retried_and_finished(client: quorate.blocking.Client, topic: str) -> None:
    admin = client.admin
    client.producer(topic).send_many(["parked", "retrying"])
    with client.group(topic, [topic], order="none") as group:
        next(group).reject("no price")
        next(group).nack(timedelta(hours=1))
        group.commit()

        page = admin.list_jobs(topic, limit=1)
        (parked,) = page["jobs"]
        (retrying,) = admin.list_jobs(topic, topic=topic, after=page["next"])["jobs"]
        assert admin.list_jobs(topic, states=["running", "delayed"])["jobs"] == []
        assert len(admin.list_jobs(topic, states="parked")["jobs"]) == 1

        assert admin.finish_job(topic, parked["record"])["was"] == "parked"
        assert admin.retry_job(topic, retrying["record"])["was"] == "retrying"
        with next(group) as job:
            assert job.text() == "retrying"
        with pytest.raises(quorate.PreconditionFailedError):
            admin.retry_job(topic, parked["record"])


def test_paused_group_gives_out_no_job(client: quorate.blocking.Client, topic: str) -> None:
    admin = client.admin
    client.publish(topic, "job")
    admin.create_group(topic, order="none")

    for time in None, timedelta(hours=1):
        admin.pause_group(topic, time)
        described = admin.describe_group(topic)
        assert described["paused"] == admin.list_jobs(topic)["paused"]
        assert bool(described["paused"]["until"]) == (time is not None)

    with client.group(topic, [topic]) as group:
        with pytest.raises(quorate.TimeoutError):
            group.next(timeout=0)
        admin.resume_group(topic)
        with next(group) as job:
            assert job.attempt == 1


def test_group_takes_a_start_and_durations(client: quorate.blocking.Client, topic: str) -> None:
    client.publish(topic, "old")
    start = client.publish(topic, "new").timestamp
    created = client.admin.create_group(
        topic, start="latest", retry_backoff_ms=timedelta(seconds=2.5)
    )
    assert "latest" in str(created)
    assert "2500" in str(created)

    with client.group(f"{topic}.new", [topic], start=start, retry_backoff_ms=2500.0) as group:
        with next(group) as job:
            assert job.text() == "new"
