"""Stores something in each format of a data directory, and checks later that all of it is there."""

import json
import random
import uuid
from typing import Any

from last_release import checkpoints
from last_release.checks import expect_equal, wait_for
from last_release.cluster import Cluster
from last_release.resting_queue import RestingQueue
from last_release.versions import Version

RECORDS = 60
KEYS = 7
# These values fill more than two segments.
LARGE_VALUE_BYTES = 40_000
DELETED_RECORDS = 40
# Different values, so that fields which change places are noticed.
TOPIC_OPTIONS = "--retention-time 30d --retention-bytes 5GiB --dedup-window 3h"
GROUP_SETTINGS = "order=key retry_attempts_max=9 retry_backoff_ms=250"


def make_messages(name: str, value_bytes: int = 0) -> list[dict[str, Any]]:
    """Short values compress, and long ones do not."""
    return [
        {
            "key": f"key-{number % KEYS}",
            "value": f"{name} {number} " * 10 + random.randbytes(value_bytes // 2).hex(),
            "headers": {"number": str(number)},
            "id": str(uuid.uuid4()),
        }
        for number in range(RECORDS)
    ]


def as_lines(messages: list[Any]) -> str:
    return "".join(f"{json.dumps(message)}\n" for message in messages)


def as_messages(records: list[Any]) -> list[Any]:
    return [{field: it[field] for field in ("key", "value", "headers", "id")} for it in records]


class Contents:
    """The release's command is the reader, so that added fields of JSON make no difference."""

    def __init__(self, reader: Version) -> None:
        self._reader = reader
        self.queues: list[RestingQueue] = []
        self._records: dict[str, list[Any]] = {}
        self._tables: dict[str, list[Any]] = {}
        self._metadata: dict[str, object] = {}

    def add(self, cluster: Cluster, writer: Version, name: str) -> None:
        """A state has one format in a checkpoint and another in the log, so each gets a set."""
        self._add_set(cluster, writer, f"{name}-sealed")
        checkpoints.force_of_queue(cluster, self.queues[-1])
        checkpoints.force_of_metadata(cluster, writer)
        self._add_set(cluster, writer, f"{name}-logged")

        self._metadata = self._read_metadata(cluster)

    def expect_stored(self, cluster: Cluster) -> None:
        """Checks what a backup has too, which is all but the leases of the queues."""
        expect_equal("the metadata", self._read_metadata(cluster), self._metadata)

        for topic, records in self._records.items():
            # A topic that has forgotten its message ids would store these a second time.
            cluster.run(self._reader, f"pub {topic} --records -", lines=as_lines(records))
            expect_equal(f"the records of {topic}", cluster.records(self._reader, topic), records)

        for topic, newest in self._tables.items():
            found = [cluster.call("GET", f"topics/{topic}/keys/{it['key']}") for it in newest]
            expect_equal(f"the keys of {topic}", as_messages(found), newest)
            cluster.run(self._reader, f"get {topic} deleted", status=1)

    def expect_unchanged(self, cluster: Cluster) -> None:
        self.expect_stored(cluster)
        for queue in self.queues:
            queue.expect_unchanged(cluster)
        cluster.expect_intact()

    def _add_set(self, cluster: Cluster, writer: Version, name: str) -> None:
        self._add_topic(cluster, writer, f"{name}-events", 0, 0)
        self._add_topic(cluster, writer, f"{name}-trimmed", LARGE_VALUE_BYTES, DELETED_RECORDS)
        self._add_table(cluster, writer, f"{name}-table")
        self.queues.append(RestingQueue(cluster, writer, f"{name}-jobs"))

        for words in (
            f"sub {name}-events --group {name}-readers --count 25",
            f"topic set {name}-events --record-bytes 512KiB --yes",
            f"group create {name}-idle {GROUP_SETTINGS} dead_letter={name}-events",
            f"quota set client/{name} --publish 3MiB/s --deliver 5MiB/s --connections 11",
            f"quota set topic:{name}.* --bytes 7GiB --topics 13 --partitions 17",
            f"acl allow client/{name} publish,consume {name}-* --note {name}",
            f"cert revoke client/{name}-stolen --ban",
        ):
            cluster.run(writer, words)

    def _add_topic(
        self, cluster: Cluster, writer: Version, topic: str, value_bytes: int, deleted: int
    ) -> None:
        messages = make_messages(topic, value_bytes)
        cluster.run(writer, f"topic create {topic} {TOPIC_OPTIONS}")
        cluster.run(writer, f"pub {topic} --records -", lines=as_lines(messages))
        if deleted:
            cluster.run(writer, f"topic delete-records {topic} --before offset:{deleted} --yes")

        records = cluster.records(self._reader, topic)
        expect_equal(f"the new records of {topic}", as_messages(records), messages[deleted:])
        self._records[topic] = records

    def _add_table(self, cluster: Cluster, writer: Version, topic: str) -> None:
        messages = make_messages(topic, LARGE_VALUE_BYTES)
        cluster.run(writer, f"topic create {topic} --storage compacted")
        cluster.run(writer, f"pub {topic} early --key early")
        cluster.run(writer, f"pub {topic} value --key deleted")
        cluster.run(writer, f"pub {topic} --delete --key deleted")
        early = as_messages([cluster.query(self._reader, f"get {topic} early")])
        cluster.run(writer, f"pub {topic} --records -", lines=as_lines(messages))

        wait_for(f"a compaction of {topic}", lambda: len(cluster.records(writer, topic)) < RECORDS)
        self._tables[topic] = early + messages[-KEYS:]

    def _read_metadata(self, cluster: Cluster) -> dict[str, object]:
        groups = cluster.call("GET", "groups")["groups"]
        return {
            "export": cluster.run(self._reader, "cluster export --rules").splitlines(),
            "revocations": cluster.query_all(self._reader, "cert revoke --list"),
            "groups": {group["name"]: (group["lag"], group["parked"]) for group in groups},
        }
