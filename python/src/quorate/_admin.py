"""Topics, consumer groups and the state of the cluster."""

from __future__ import annotations

import ctypes
import json
import math
from collections.abc import Iterable
from contextlib import ExitStack
from typing import Any

from quorate import _arguments, _errors, _options
from quorate._arguments import Duration, flag, optional_text, text
from quorate._base_client import BaseClient
from quorate._calls import Call
from quorate._library import quick

Json = dict[str, Any]


def _partition_or_all(partition: int | None) -> int:
    if partition is None:
        return -1
    return _arguments.integer(partition, "partition", 0, _arguments.PARTITION_MAX)


class Admin:
    """Administration of a cluster, as `client.admin`.

    Descriptions are dictionaries, with the same keys as the `quorate` command prints with `--json`.
    After an error with the outcome `unknown`, the change may have been made; its text says how to
    find out.
    """

    def __init__(self, client: BaseClient) -> None:
        self._client = client

    async def create_topic(
        self, /, topic: str, *, if_not_exists: bool = False, **options: _options.Value | None
    ) -> bool:
        """Creates a topic. Returns whether it is new.

        Args:
            topic: its name.
            if_not_exists: return False if there is such a topic, instead of raising
                `AlreadyExistsError`. The client then needs no right to create it.
            options: those of the section `topic`, such as `partitions=8` or
                `retention_time_ms="7d"`.
        """
        named = _options.of_section("topic", options)
        try:
            await self._run(quick.quorate_topic_create, text(topic, "topic"), named, -1)
        except _errors.AlreadyExistsError:
            if not if_not_exists:
                raise
            return False
        except _errors.AuthorizationError:
            if not (if_not_exists and await self._sees_topic(topic)):
                raise
            return False
        return True

    async def _sees_topic(self, topic: str) -> bool:
        try:
            await self._json(quick.quorate_topic_describe, text(topic, "topic"))
        except (_errors.UnknownTopicError, _errors.AuthorizationError):
            return False
        return True

    async def alter_topic(
        self, /, topic: str, *, dry_run: bool = False, **options: _options.Value | None
    ) -> Json:
        """Changes the named options of a topic, and nothing else. Returns its settings.

        The list `effects` has the side effects of the change, such as the records it deletes.

        Args:
            topic: its name.
            dry_run: only check the change.
            options: those of the section `topic`, such as `retention_time_ms="30d"`.
        """
        named = _options.of_section("topic", options)
        return await self._json(
            quick.quorate_topic_alter, text(topic, "topic"), named, flag(dry_run, "dry_run")
        )

    async def delete_topic(self, topic: str) -> None:
        """Deletes a topic with all its records."""
        await self._run(quick.quorate_topic_delete, text(topic, "topic"), -1)

    async def delete_records(
        self,
        topic: str,
        *,
        before: _options.Position,
        partition: int | None = None,
        dry_run: bool = False,
    ) -> Json:
        """Deletes the records of a topic before a position. Returns the offsets that it deleted.

        Args:
            topic: its name.
            before: the first records that stay: a time, `"-30d"`, `"offset:1000"` or `"latest"`.
            partition: only this one.
            dry_run: only return what would be deleted.
        """
        start = text(_options.position(before), "before")
        number = _partition_or_all(partition)
        function = quick.quorate_topic_delete_records
        return await self._json(
            function, text(topic, "topic"), start, number, flag(dry_run, "dry_run")
        )

    async def list_topics(self) -> list[Json]:
        """All topics."""
        return (await self._json(quick.quorate_topic_list))["topics"]  # type: ignore[no-any-return]

    async def describe_topic(self, topic: str) -> Json:
        """A topic, its settings and its partitions."""
        return await self._json(quick.quorate_topic_describe, text(topic, "topic"))

    async def cluster_status(self) -> Json:
        """The brokers and their health."""
        return await self._json(quick.quorate_cluster_status)

    async def create_group(
        self,
        /,
        group: str,
        *,
        start: _options.Position | None = None,
        **options: _options.Value | None,
    ) -> Json:
        """Creates a consumer group before its first member joins. Returns its settings.

        Args:
            group: its name. A group that exists with these settings is left as it is.
            start: where the group begins, which is the option `group.from`.
            options: those of the section `group` that all members share, such as `order="none"`.
        """
        if start is not None:
            options["from"] = _options.position(start)
        return await self._configure_group(quick.quorate_group_create, group, options)

    async def alter_group(self, /, group: str, **options: _options.Value | None) -> Json:
        """Changes the named settings of a consumer group, such as `retry_attempts_max=3`."""
        return await self._configure_group(quick.quorate_group_alter, group, options)

    async def pause_group(self, group: str, time: Duration | None = None) -> None:
        """Pauses a consumer group for `time` seconds, or until `resume_group`.

        Running jobs finish, the brokers give out no further ones, and no attempt is used.
        """
        time_ms = -1 if time is None else math.ceil(_arguments.seconds(time, "time") * 1000)
        await self._run(quick.quorate_group_pause, text(group, "group"), time_ms, -1)

    async def resume_group(self, group: str) -> None:
        """Ends the pause of a consumer group."""
        await self._run(quick.quorate_group_resume, text(group, "group"), -1)

    async def list_jobs(
        self,
        group: str,
        *,
        topic: str | None = None,
        states: str | Iterable[str] = (),
        after: str | None = None,
        limit: int = 100,
    ) -> Json:
        """A page of the unfinished records of a consumer group, oldest first, under `jobs`.

        If the page lacks some partitions, its key `incomplete` says why.

        Args:
            group: its name.
            topic: only the records of this topic.
            states: only these of `running`, `retrying`, `delayed` and `parked`.
            after: `next` of the previous page.
            limit: the maximum number of records in the page.
        """
        return await self._json(
            quick.quorate_group_jobs,
            text(group, "group"),
            optional_text(topic, "topic"),
            text(_options.as_text(states), "states") or None,
            optional_text(after, "after"),
            _arguments.count(limit, "limit"),
        )

    async def retry_job(self, group: str, record: str) -> Json:
        """Makes an unfinished record, such as `jobs/0@17`, due now. `was` is its earlier state.

        A running record is taken from its member, whose handler is not interrupted. Raises
        `PreconditionFailedError` if the record is done.
        """
        function = quick.quorate_group_retry_job
        return await self._json(function, text(group, "group"), text(record, "record"))

    async def finish_job(self, group: str, record: str) -> Json:
        """Marks an unfinished record as done. Returns and raises as `retry_job` does."""
        function = quick.quorate_group_finish_job
        return await self._json(function, text(group, "group"), text(record, "record"))

    async def list_parked(
        self, group: str, *, topic: str | None = None, after: str | None = None, limit: int = 1024
    ) -> Json:
        """A page of the records that a consumer group has parked, with attempts and reasons.

        Args:
            group: its name.
            topic: only the records of this topic.
            after: only those after this one, such as `jobs/0@17` or `next` of the previous page.
            limit: the maximum number of records in the page, from 1 to 1,024.
        """
        limit = _arguments.integer(limit, "limit", 1, 1024)
        only = optional_text(topic, "topic")
        last = optional_text(after, "after")
        return await self._json(
            quick.quorate_group_aside_page, text(group, "group"), only, last, limit
        )

    async def drop_parked(self, group: str, *records: str) -> int:
        """Marks parked records of a consumer group, such as `jobs/0@17`, as done.

        Returns their number. If one of them is not parked, none is dropped.
        """
        named = b",".join(text(record, "record") for record in records)
        return await self._count(quick.quorate_group_drop, text(group, "group"), named)

    async def list_groups(self) -> list[Json]:
        """All consumer groups."""
        return (await self._json(quick.quorate_group_list))["groups"]  # type: ignore[no-any-return]

    async def describe_group(self, group: str) -> Json:
        """The members of a consumer group, and its position in each partition."""
        return await self._json(quick.quorate_group_describe, text(group, "group"))

    async def reset_group(
        self,
        group: str,
        to: _options.Position,
        *,
        topic: str | None = None,
        partition: int | None = None,
        dry_run: bool = False,
    ) -> Json:
        """Moves a consumer group to another position, and gives up the unfinished work before it.

        Returns the old and new `positions`, and the `counts` of repeated, skipped and forgotten
        records.

        Args:
            group: its name. Members may be connected; they continue there at once.
            to: `earliest`, `latest`, `offset:N`, `time:T`, `last:N` or a time.
            topic: move the positions of this topic only.
            partition: only this partition of `topic`.
            dry_run: change nothing.
        """
        return await self._json(
            quick.quorate_group_reset_partition,
            text(group, "group"),
            optional_text(topic, "topic"),
            _partition_or_all(partition),
            text(_options.position(to), "to"),
            flag(dry_run, "dry_run"),
        )

    async def replay_group(
        self,
        group: str,
        start: _options.Position,
        *,
        topic: str | None = None,
        partition: int | None = None,
        dry_run: bool = False,
    ) -> Json:
        """Delivers the records from `start` on again, and keeps all unfinished work.

        The arguments and the result are those of `reset_group`.
        """
        return await self._json(
            quick.quorate_group_replay,
            text(group, "group"),
            optional_text(topic, "topic"),
            _partition_or_all(partition),
            text(_options.position(start), "start"),
            flag(dry_run, "dry_run"),
        )

    async def redrive_group(
        self, group: str, *, topic: str | None = None, dry_run: bool = False
    ) -> int:
        """Redelivers the parked records of a consumer group. Returns their number."""
        only = optional_text(topic, "topic")
        return await self._count(
            quick.quorate_group_redrive, text(group, "group"), only, flag(dry_run, "dry_run")
        )

    async def redrive_dead_letters(self, group: str, *, dry_run: bool = False) -> int:
        """Publishes the dead letters of a group to the topics that they came from, each once.

        Returns their number. Other groups skip the copies. Subscribers get them, and so do
        groups of a compacted topic.
        """
        function = quick.quorate_group_redrive_dead_letters
        return await self._count(function, text(group, "group"), flag(dry_run, "dry_run"))

    async def delete_group(self, group: str) -> None:
        """Deletes a consumer group and its positions. Its members stop with an error."""
        await self._run(quick.quorate_group_delete, text(group, "group"), -1)

    async def _configure_group(
        self, function: Any, group: str, options: dict[str, _options.Value | None]
    ) -> Json:
        named = _options.of_section("group", options)
        return await self._json(function, text(group, "group"), named)

    async def _count(self, function: Any, *arguments: object) -> int:
        count = ctypes.c_uint64()
        await self._run(function, *arguments, -1, ctypes.byref(count))
        return count.value

    async def _json(self, function: Any, *arguments: object) -> Json:
        pointer = ctypes.c_void_p()
        await self._run(function, *arguments, -1, ctypes.byref(pointer))
        return take_json(pointer)

    async def _run(self, function: Any, *arguments: object) -> None:
        """Calls a function of the client. A dictionary among the arguments is a set of options."""
        await self._client._ensure_open()
        with ExitStack() as configs:
            passed = [
                configs.enter_context(_options.config(one)).handle if isinstance(one, dict) else one
                for one in arguments
            ]
            call = Call(function, self._client._check(), *passed)
        await call


def call_json(function: Any, *arguments: object) -> Json:
    """Calls a function of the library that returns JSON in its last argument, and does not wait."""
    pointer = ctypes.c_void_p()
    _errors.check(function(*arguments, ctypes.byref(pointer)))
    return take_json(pointer)


def take_json(pointer: ctypes.c_void_p) -> Json:
    """Parses a string of the library, and frees it."""
    try:
        parsed: Json = json.loads(ctypes.string_at(pointer))
        return parsed
    finally:
        quick.quorate_string_free(pointer)
