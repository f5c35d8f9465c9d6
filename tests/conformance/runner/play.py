"""Plays one scenario through one client. Each `do_` method is a step; ../README.md lists them."""

import json
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any
from uuid import uuid4

from runner.cluster import Cluster, Gateway
from runner.member import Answer, Delivery, Joining, Member
from runner.process import DEADLINE_S, Ended, Failure
from runner.scenario import ANSWERS, Scenario, Step, expand

Values = str | list[str]

RECORDS_PER_REQUEST = 1000
POLL_S = 0.2


def _remaining(seconds: float, what: Callable[[], str]) -> Iterator[float]:
    """Yields the seconds that are left, and fails when there are none."""
    deadline = time.monotonic() + seconds
    while (left := deadline - time.monotonic()) > 0:
        yield left
    raise Failure(f"after {seconds:.0f} s, {what()}")


def _is(delivery: Delivery, label: str) -> bool:
    """`job` is the first attempt of that record, `job#2` the second, `job#*` any."""
    value, _, attempt = label.partition("#")
    return delivery.value == value and (
        attempt == "*" or delivery.attempt in (None, int(attempt or 1))
    )


def _brief(values: list[Any]) -> str:
    more = f" and {len(values) - 6} more" if len(values) > 6 else ""
    return f"[{', '.join(map(str, values[:6]))}{more}]"


class Play:
    def __init__(
        self, scenario: Scenario, cluster: Cluster, start: Callable[[Joining], Member], prefix: str
    ) -> None:
        # Topics and the group get names that no other play has.
        written = json.dumps([scenario.topics, scenario.settings, scenario.steps, "$group"])
        self._topics, self._settings, self._steps, self._group = json.loads(
            written.replace("$", prefix)
        )
        self._topic = next(iter(self._topics))
        self._notices = "notices" in scenario.needs
        self._cluster, self._start = cluster, start
        self._gateway = Gateway(cluster)
        self._members: dict[str, Member] = {}
        self._joinings: dict[str, Joining] = {}
        self._newest = ""
        self._published: dict[str, Delivery] = {}
        self._held: dict[str, tuple[Member, Delivery]] = {}
        self._result_ids: dict[str, str] = {}
        self._owned: dict[str, set[str]] = {}
        self._stopwatch = time.monotonic()

    def run(self, cancelled: Callable[[], bool]) -> None:
        try:
            for topic, settings in self._topics.items():
                self.do_create(topic, **settings)
            for number, step in enumerate(self._steps, 1):
                if cancelled():
                    raise Failure("the run was interrupted")
                try:
                    self._step(step)
                except (Failure, OSError) as error:
                    raise Failure(
                        f"step {number}, {json.dumps(step)}: {error}\n    {self._described()}"
                    ) from error
        finally:
            for member in self._members.values():
                member.kill()
            self._gateway.close()

    def _described(self) -> str:
        try:
            return f"group describe: {json.dumps(self._gateway.describe(self._group))}"
        except (Failure, OSError) as error:
            return f"group describe fails: {error}"

    def _step(self, step: Step) -> None:
        (verb, argument), *rest = step.items()
        if verb in ANSWERS:
            self._answer_held(argument, verb, **dict(rest))
        else:
            getattr(self, f"do_{verb}")(argument, **dict(rest))

    # What other programs and operators do.

    def do_create(self, topic: str, partitions: int = 1) -> None:
        self._gateway.insist("PUT", f"topics/{topic}", {"partitions": partitions})

    def do_publish(
        self,
        values: Values,
        topic: str = "",
        partition: int = 0,
        key: str = "",
        headers: dict[str, str] | None = None,
        ttl_ms: int = 0,
        delay_ms: int = 0,
    ) -> None:
        topic, headers, values = topic or self._topic, dict(headers or {}), expand(values)
        if delay_ms:
            headers["quorate-deliver-at"] = str(time.time_ns() // 1000 + delay_ms * 1000)
        common: dict[str, object] = {"headers": headers, "partition": partition}
        common |= {name: value for name, value in (("key", key), ("ttl_ms", ttl_ms)) if value}
        for first in range(0, len(values), RECORDS_PER_REQUEST):
            some = values[first : first + RECORDS_PER_REQUEST]
            records = [{"value": value, "id": str(uuid4()), **common} for value in some]
            receipts = self._gateway.insist("POST", f"topics/{topic}/records", {"records": records})
            for value, receipt in zip(some, receipts["results"], strict=True):
                place = (topic, receipt["partition"], receipt["offset"])
                self._published[value] = Delivery("", *place, None, key, value, headers)

    def do_redrive(self, group: str) -> None:
        self._gateway.call("POST", f"groups/{group}/redrive", {})

    def do_redrive_dead_letter(self, value: str) -> None:
        self._operate("redrive", self._group, "--dead-letters")

        original = self._published[value]
        path = f"topics/{original.topic}/records?partition={original.partition}&last_n=1"
        self._published[value] = Delivery.from_json(self._gateway.insist("GET", path)["records"][0])

    def do_pause_group(self, group: str) -> None:
        self._operate("pause", group)

    def do_resume_group(self, group: str) -> None:
        self._operate("resume", group)

    def _operate(self, *arguments: str) -> None:
        done = self._cluster.run("group", *arguments)
        if done.returncode != 0:
            raise Failure(done.stderr)

    def do_reset(self, to: str) -> None:
        self._gateway.call("POST", f"groups/{self._group}/reset", {"to": to})

    def do_delete(self, group: str) -> None:
        self._gateway.call("DELETE", f"groups/{group}")

    def do_stop_broker(self, broker: int, signal_name: str) -> None:
        os.kill(self._cluster.brokers[broker]["pid"], signal.Signals[signal_name])

    def do_pause(self, milliseconds: int) -> None:
        time.sleep(milliseconds / 1000)

    def do_stopwatch(self, _: str) -> None:
        self._stopwatch = time.monotonic()

    # What members do.

    def _member(self, name: str) -> Member:
        return self._members[name or self._newest]

    def _join(self, name: str) -> None:
        if name in self._members:
            self._members[name].kill()
        self._members[name] = self._start(self._joinings[name])
        self._members[name].join()

    def do_join(
        self,
        name: str,
        topics: list[str] | None = None,
        settings: dict[str, Any] | None = None,
        holds: int = 1,
        broker: int = 0,
        refused_for: str = "",
        group: str = "",
    ) -> None:
        given = {**self._settings, **(settings or {})}
        texts = {key: json.dumps(value).strip('"') for key, value in given.items()}
        topics = topics or [self._topic]
        self._joinings[name] = Joining(
            self._cluster, group or self._group, topics, texts, holds, broker, self._notices
        )
        try:
            self._join(name)
        except Ended as error:
            if not refused_for or refused_for not in str(error):
                raise
            return
        if refused_for:
            raise Failure("the member was accepted")
        self._newest = name

    def _take(self, member: Member, seconds: float) -> Delivery | None:
        delivery = member.take(seconds)
        return None if delivery is None else self._checked(delivery)

    def _checked(self, delivery: Delivery) -> Delivery:
        published = self._published.get(delivery.value)
        headers = {k: v for k, v in delivery.headers.items() if k != "quorate-expires"}
        if replace(delivery, receipt="", attempt=None, headers=headers) != published:
            raise Failure(f"got {delivery!r}, but {published!r} was published")
        return delivery

    def do_batch(self, labels: Values, max: int, by: str = "", waits: bool = True) -> None:
        member, expected = self._member(by), expand(labels)
        batch = [*map(self._checked, member.batch(max, DEADLINE_S if waits else 0))]
        batch.sort(key=lambda delivery: delivery.offset)
        if len(batch) != len(expected) or not all(map(_is, batch, expected)):
            raise Failure(f"got {len(batch)} records: {_brief(batch)}")
        self._held |= {
            label: (member, delivery) for label, delivery in zip(expected, batch, strict=True)
        }

    def do_cancel(self, label: str, by: str = "") -> None:
        if not _is(delivery := self._checked(self._member(by).cancel()), label):
            raise Failure(f"the handler got {delivery}")

    def do_take(
        self,
        labels: Values,
        by: str = "",
        any_order: bool = False,
        only: int = 0,
        within_ms: float = DEADLINE_S * 1000,
        not_before_ms: int = 0,
        then: str = "",
        **arguments: Any,
    ) -> None:
        member, missing = self._member(by), expand(labels)
        answer = Answer(then, **arguments)
        for _ in range(only or len(missing)):
            for left in _remaining(within_ms / 1000, lambda: f"{_brief(missing)} did not come"):
                if (delivery := self._take(member, left)) is not None:
                    break
            assert delivery is not None
            expected = missing if any_order else missing[:1]
            label = next((label for label in expected if _is(delivery, label)), None)
            if label is None:
                raise Failure(f"got {delivery} instead of {_brief(expected)}")
            elapsed_ms = (time.monotonic() - self._stopwatch) * 1000
            if elapsed_ms < not_before_ms:
                raise Failure(f"got {delivery} after {elapsed_ms:.0f} ms already")
            missing.remove(label)
            if then:
                self._answer(member, delivery, answer)
            else:
                self._held[label] = (member, delivery)

    def do_quiet(self, milliseconds: int, by: str = "") -> None:
        if (delivery := self._take(self._member(by), milliseconds / 1000)) is not None:
            raise Failure(f"got {delivery}")

    def _answer(self, member: Member, delivery: Delivery, answer: Answer) -> None:
        if not member.answer(delivery, answer):
            raise Failure(f"{answer.name} of {delivery} was refused as too late")

    def _answer_held(self, labels: Values, name: str, late: bool = False, **arguments: Any) -> None:
        answer = Answer(name, **arguments)
        for label in expand(labels):
            member, delivery = self._held[label] if name == "extend" else self._held.pop(label)
            if not late:
                self._answer(member, delivery, answer)
            # For the other answers, not every client reports lateness.
            elif member.answer(delivery, answer) and name == "extend":
                raise Failure(f"{delivery} was extended after its time")

    def do_serve(
        self,
        actions: dict[str, str],
        done: Values,
        until: dict[str, int] | None = None,
        deliveries_max: dict[str, int] | None = None,
    ) -> None:
        name, missing = self._newest, set(expand(done))
        counts: Counter[str] = Counter()
        # The timeout restarts with each record that is new to the member.
        seen: set[str] = set()
        deadline = time.monotonic() + DEADLINE_S
        while missing or not (until or {}).items() <= self._totals(until or {}).items():
            state = f"not done: {_brief(sorted(missing))}; deliveries: {dict(counts)}"
            if time.monotonic() > deadline:
                raise Failure(f"no new record for {DEADLINE_S:.0f} s; {state}")
            member = self._members[name]
            delivery = self._take(member, DEADLINE_S if missing else 1)
            if delivery is None:
                continue
            if delivery.value not in seen:
                seen.add(delivery.value)
                deadline = time.monotonic() + DEADLINE_S
            pattern = next(each for each in actions if fnmatchcase(delivery.value, each))
            counts[pattern] += 1
            if counts[pattern] > (deliveries_max or {}).get(pattern, counts[pattern]):
                raise Failure(f"got {delivery}, which is one too many; {state}")
            if actions[pattern] in ANSWERS:
                self._answer(member, delivery, Answer(actions[pattern]))
                missing.discard(delivery.value)
            else:
                self._step({actions[pattern]: name})
                self._join(name)
                seen.clear()
                deadline = time.monotonic() + DEADLINE_S

    def do_stop(self, name: str) -> None:
        self._members[name].stop()

    def do_commit(self, name: str, fails: bool = False) -> None:
        try:
            self._members[name].commit()
        except Ended:
            if fails:
                return
            raise
        if fails:
            raise Failure("the commit has succeeded")

    def do_result_id(self, label: str, named: str) -> None:
        member, delivery = self._held[label]
        found, known = member.result_id(delivery), self._result_ids
        known.setdefault(named, found)
        if not found or [name for name, id in known.items() if id == found] != [named]:
            raise Failure(f"it is {found!r}, and the ids so far are {known}")

    def do_atomic(
        self,
        letters: str,
        topic: str,
        expect_end: int | None = None,
        ids: bool = False,
        result: str = "ok",
    ) -> None:
        found = self._member("").publish_atomic(topic, letters, expect_end, ids)
        if not (found == "ok" if result == "ok" else result in found):
            raise Failure(f"the result is {found}")

    def do_flush(self, topic: str) -> None:
        if succeeded := self._member("").flush(topic):
            raise Failure(f"{succeeded} flushes have succeeded")

    def do_signal(self, name: str, signal_name: str) -> None:
        self._members[name].send_signal(signal.Signals[signal_name])

    def do_close_client(self, name: str) -> None:
        self._members[name].close_client()

    def do_close(self, name: str) -> None:
        self._members[name].close()

    def do_leave(self, name: str) -> None:
        self._members[name].leave()

    def do_kill(self, name: str) -> None:
        self._members[name].kill()

    def do_raise(self, name: str) -> None:
        self._members[name].raise_error()

    def do_ends(self, name: str, saying: str) -> None:
        try:
            delivery = self._members[name].take(DEADLINE_S)
        except Ended as error:
            if saying not in str(error):
                raise
        else:
            raise Failure(f"the member goes on, and got {delivery or 'nothing'}")

    def do_notices(self, counts: dict[str, int]) -> None:
        def is_settled() -> bool:
            owned = [self._owned.setdefault(name, set()) for name in counts]
            disjoint = len(set().union(*owned)) == sum(counts.values())
            return disjoint and [len(each) for each in owned] == [*counts.values()]

        for _ in _remaining(DEADLINE_S, lambda: f"the notices add up to {self._owned}"):
            if is_settled():
                return
            for name in counts:
                if (notice := self._members[name].notice(POLL_S)) is None:
                    continue
                (change, partition), owned = notice, self._owned[name]
                if change != ("revoked" if partition in owned else "assigned"):
                    raise Failure(f"{name} owns {owned}, and is told {notice}")
                owned ^= {partition}

    # What the cluster must show.

    def _expect(self, look: Callable[[], object], expected: object, at_once: bool = False) -> None:
        deadline = time.monotonic() + 2 * DEADLINE_S
        while (found := look()) != expected:
            if at_once or time.monotonic() > deadline:
                raise Failure(f"it is {found}")
            time.sleep(POLL_S)

    def _totals(self, wanted: dict[str, int]) -> dict[str, int]:
        """The numbers of `group describe`, summed over its partitions, and their `owners`."""
        group = self._gateway.insist("GET", f"groups/{self._group}")
        totals = Counter(owners=sum(bool(member["partitions"]) for member in group["members"]))
        for partition in group["partitions"]:
            totals.update({key: value for key, value in partition.items() if type(value) is int})

        path = f"groups/{self._group}/jobs?state=retrying&partial=true"
        if "retrying" in wanted:
            totals["retrying"] = len(self._gateway.insist("GET", path)["jobs"])
        return dict(totals)

    def do_describe(self, expected: dict[str, int], at_once: bool = False) -> None:
        def look() -> object:
            totals = self._totals(expected)
            return {key: totals.get(key) for key in expected}

        self._expect(look, expected, at_once)

    def do_parked(self, values: Values) -> None:
        names = {(r.topic, r.partition, r.offset): r.value for r in self._published.values()}

        def look() -> object:
            records = self._gateway.insist("GET", f"groups/{self._group}/aside")["records"]
            return sorted(names[r["topic"], r["partition"], r["offset"]] for r in records)

        self._expect(look, sorted(expand(values)))

    def do_stored(self, expected: list[dict[str, Any]], topic: str = "") -> None:
        """Compares the fields and headers that are named. A header that is null must be absent."""
        headers = {name for record in expected for name in record.get("headers", {})}
        fields = {field for record in expected for field in record} or {"value"}

        def look() -> object:
            path = f"topics/{topic or self._topic}/records"
            page = self._gateway.insist("GET", f"{path}?from=earliest")
            records = page["records"]
            while page["next"]:
                page = self._gateway.insist("GET", f"{path}?cursor={page['next']}")
                records += page["records"]
            for record in records:
                record["headers"] = {name: record["headers"].get(name) for name in headers}
            return [{field: record[field] for field in fields} for record in records]

        self._expect(look, expected)
