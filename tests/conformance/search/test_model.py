"""Gives the model histories that break its rules, and their right counterparts."""

import math
import unittest
from contextlib import suppress

from search.model.findings import Findings, GivenUp
from search.model.group import GRACE_S, Delivery, Group
from search.model.records import Message, Outcome, Record, Seen, partition_of
from search.model.topic import Topic

LATER = 100.0


class History(unittest.TestCase):
    """Messages are published at the time 0, and delivered `LATER`."""

    def begin(self, order: str = "partition", is_compacted: bool = False) -> None:
        self.findings = Findings(set())
        self.topic = Topic(
            self.findings, 1, is_compacted=is_compacted, stores_publisher=True, retention=math.inf
        )
        self.group = Group(self.findings, self.topic, order, is_manual=False)
        self.member = self.group.join("first", 0)

    def setUp(self) -> None:
        self.begin()

    def send(self, key: str = "", delay: float = 0, ttl: float = math.inf) -> Message:
        value = f"m{len(self.topic.messages)}"
        message = Message(value, key, "", delay, ttl, "shop", value, 0, [], 0, 0, Outcome.STORED)
        self.topic.messages[value] = message
        return message

    def store(self, message: Message, partition: int = 0, publisher: str = "shop") -> Record:
        offset = sum(at == partition for at, _ in self.topic.records)
        return self.topic.learn(Seen((partition, offset), message.key, message.value, publisher), 0)

    def deliver(self, record: Record, answer: str = "", now: float = LATER) -> Delivery:
        delivery = self.group.deliver(self.member, record, True, now)
        if answer:
            self.group.answer(delivery, answer, now)
        return delivery

    def assert_found(self, *rules: str) -> None:
        assert [finding.rule for finding in self.findings.found] == list(rules), self.findings.trace


class TopicTest(History):
    def test_partition_is_that_of_the_manual(self) -> None:
        assert [partition_of(key, 6) for key in ("customer-1", "order-1")] == [1, 5]

    def test_message_with_a_receipt_must_be_stored_once(self) -> None:
        lost, doubled = self.send(), self.send()
        self.store(doubled)
        self.store(doubled)
        self.topic.check_stored([lost, doubled], LATER)
        self.assert_found("stored-twice", "message-lost")

    def test_refused_message_must_not_be_stored(self) -> None:
        message = self.send()
        message.outcome = Outcome.REFUSED
        self.store(message)
        self.assert_found("stored-despite-refusal")

    def test_only_a_replaced_record_of_a_compacted_topic_may_vanish(self) -> None:
        self.begin(is_compacted=True)
        _, newest = self.store(self.send("a")), self.store(self.send("a"))
        self.topic.audit([newest.seen], LATER)
        with suppress(GivenUp):
            self.topic.audit([], LATER)
        self.assert_found("record-vanished")

    def test_atomic_batch_has_no_record_between_its_own(self) -> None:
        first, other, last = (self.store(self.send()).message for _ in range(3))
        self.topic.check_atomic([first, other, last])
        self.topic.check_atomic([first, last])
        self.assert_found("batch-split")

    def test_record_names_its_publisher(self) -> None:
        self.store(self.send(), publisher="broker")
        self.assert_found("wrong-publisher")

    def test_subscription_keeps_the_order_and_repeats_nothing(self) -> None:
        first, second = ((it, it.seen) for it in (self.store(self.send()) for _ in range(2)))
        for got in [first, second], [second, first], [first, first]:
            self.topic.check_subscription(got, LATER)
        self.assert_found("subscription-out-of-order", "subscription-out-of-order")

    def test_table_has_the_newest_record(self) -> None:
        self.begin(is_compacted=True)
        older, newest = self.store(self.send("a")), self.store(self.send("a"))
        for rows in [newest.seen], [older.seen], []:
            self.topic.check_table(rows, LATER, LATER)
        self.assert_found("wrong-table", "wrong-table")


class GroupTest(History):
    def test_failed_record_holds_back_its_partition(self) -> None:
        failed, later = self.store(self.send()), self.store(self.send())
        self.deliver(failed, "nack")
        self.deliver(later)
        self.assert_found("out-of-order")

    def test_failed_job_holds_back_only_its_key(self) -> None:
        self.begin("key")
        failed, other, later = (self.store(self.send(key)) for key in "aba")
        self.deliver(failed, "nack")
        self.deliver(other, "ack")
        self.assert_found()
        self.deliver(later)
        self.assert_found("out-of-order")

    def test_key_that_has_moved_waits_for_its_older_record(self) -> None:
        self.begin("key")
        self.store(self.send("order-1"))
        self.topic.counts.append(6)
        self.deliver(self.store(self.send("order-1"), partition=5))
        self.assert_found("out-of-order")

    def test_jobs_of_a_key_do_not_overlap(self) -> None:
        self.begin("key")
        for record in [self.store(self.send("a")) for _ in range(2)]:
            self.deliver(record)
        self.assert_found("overlap")

    def test_finished_record_comes_again_only_after_a_crash_without_a_commit(self) -> None:
        self.begin("none")
        committed, unconfirmed = self.store(self.send()), self.store(self.send())
        self.deliver(committed, "ack")
        self.group.confirm(self.member)
        self.deliver(unconfirmed, "ack")
        self.group.crash(self.member, LATER)
        self.member = self.group.join("second", LATER)

        self.deliver(unconfirmed)
        self.assert_found()
        self.deliver(committed)
        self.assert_found("repeated")

    def test_held_record_comes_again_only_after_a_fault(self) -> None:
        record = self.store(self.send())
        self.deliver(record, now=0)
        self.group.disturb(0)
        self.deliver(record)
        self.assert_found()
        self.deliver(record)
        self.assert_found("held-twice")

    def test_record_comes_between_its_delay_and_its_expiry(self) -> None:
        self.begin("none")
        for delay, ttl in (LATER / 2, 2 * LATER), (2 * LATER, math.inf), (0, LATER / 2):
            self.deliver(self.store(self.send(delay=delay, ttl=ttl)))
        self.assert_found("early", "expired-record")

    def test_paused_group_delivers_no_new_record(self) -> None:
        self.group.paused_since = -GRACE_S
        self.deliver(self.store(self.send()))
        self.assert_found("delivered-in-pause")

    def test_work_is_left_unless_its_key_is_held_back(self) -> None:
        self.begin("key")
        held, _, free = (self.store(self.send(key)) for key in "aab")
        self.deliver(held)
        assert [job.record for job in self.group.runnable(LATER)] == [free]
