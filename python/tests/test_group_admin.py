"""The parked records and dead letters of consumer groups."""

from __future__ import annotations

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

        first = admin.list_aside(topic, limit=1)
        assert [record["reason"] for record in first["records"]] == ["no price"]
        assert admin.list_aside(topic, after=first["next"])["records"][0]["offset"] == 1
        with pytest.raises(ValueError, match="limit"):
            admin.list_aside(topic, limit=0)
        assert admin.drop_aside(topic, f"{topic}/0@0", f"{topic}/0@1") == 2
        assert admin.list_aside(topic)["total"] == 0

        assert admin.redrive_dead_letters(letters, dry_run=True) == 2
        assert [admin.redrive_dead_letters(letters) for _ in range(2)] == [2, 0]
