"""Which member may get which record of a group, and which records the group still owes.

A play cannot see inside a client or a broker, so a job has two bounds: whether it *must* come, and
whether it *may*. A fault or an operator can take a record from its member unnoticed. For a while
after that, deliveries are *loose*: their answers may or may not count.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field

from search.model.findings import Findings
from search.model.records import Record, partition_of
from search.model.topic import Topic

# Within this time, members have learnt of a change, and the play has seen what was on its way.
GRACE_S = 3.0
BACKOFF_S = 0.3
# A settling play waits for the records that are due within this time.
SOON_S = 10.0


@dataclass(eq=False)
class Member:
    name: str
    joined: float
    # Its acks and rejections that no commit has confirmed.
    unconfirmed: dict["Job", str] = field(default_factory=dict)
    # Whether it may have had a reason to commit by itself, or may have lost an answer.
    is_stirred: bool = False


@dataclass(eq=False)
class Delivery:
    job: "Job"
    member: Member
    is_loose: bool
    # An earlier record of its partition has failed since, so it has to come again.
    is_behind_failure: bool = False


@dataclass(eq=False)
class Job:
    record: Record
    not_before: float
    must_come: bool = True
    may_come: bool = True
    # False if an operator has reopened it while later records may have been on their way.
    holds_back: bool = True
    is_reopened: bool = False
    delivery: Delivery | None = None
    loose_until: float = -math.inf
    # Parked, or a dead letter.
    is_set_aside: bool = False
    may_be_set_aside: bool = False
    was_acked_behind_failure: bool = False
    first_failure: float = math.inf


class Group:
    def __init__(self, findings: Findings, topic: Topic, order: str, is_manual: bool) -> None:
        self._findings = findings
        self._topic = topic
        self._order = order
        self._is_manual = is_manual
        self._jobs: dict[Record, Job] = {}
        self.members: list[Member] = []
        self.paused_since = math.inf
        self._loose_until = -math.inf
        # The gateway's member outlives its caller, and so may what a member has sent last.
        self._last_left = -math.inf
        # Who had the last record, if nothing has disturbed the group since.
        self._owner: Member | None = None
        self._crashes = 0

    def jobs(self) -> list[Job]:
        return [self.job(record) for record in self._topic.records.values()]

    def job(self, record: Record) -> Job:
        if record not in self._jobs:
            self._jobs[record] = Job(record, record.due_from)
        return self._jobs[record]

    def is_quiet(self, now: float) -> bool:
        """Whether no record can be on its way to a member, and no answer from one."""
        return not self.members and now > self._last_left + GRACE_S

    def join(self, name: str, now: float) -> Member:
        member = Member(name, now, is_stirred=not self.is_quiet(now))
        self.stir()
        self.members.append(member)
        return member

    def leave(self, member: Member, now: float) -> None:
        """After a close without an error."""
        self.confirm(member)
        self._remove(member, now)

    def crash(self, member: Member, now: float) -> None:
        self._crashes += 1
        for job, answer in member.unconfirmed.items():
            # G9: with manual commits, an ack counts only after a commit.
            job.must_come |= answer == "ack" and self._is_manual and not member.is_stirred
        self._doubt(member)
        for job in self._jobs.values():
            if job.delivery and job.delivery.member is member:
                job.holds_back &= not job.delivery.is_loose
                job.delivery = None
        self._remove(member, now)

    def _remove(self, member: Member, now: float) -> None:
        self.members.remove(member)
        self._last_left = now
        self.stir()

    def confirm(self, member: Member) -> None:
        """G3."""
        for job in member.unconfirmed:
            job.may_come = False
        member.unconfirmed.clear()

    def _doubt(self, member: Member) -> None:
        for job in member.unconfirmed:
            job.may_come = True
            job.is_set_aside = False
        member.unconfirmed.clear()

    def stir(self) -> None:
        """Members may have to give up a partition or a job."""
        for member in self.members:
            member.is_stirred = True

    def disturb(self, until: float) -> None:
        """Members may lose their records and their unconfirmed answers, up to this time."""
        self._loose_until = max(self._loose_until, until + GRACE_S)
        self._owner = None
        self.stir()
        for member in self.members:
            self._doubt(member)
        for job in self.jobs():
            job.not_before = min(job.not_before, job.record.due_from)
            if job.delivery:
                job.delivery.is_loose = True

    def is_disturbed(self, now: float) -> bool:
        return now < self._loose_until

    def deliver(self, member: Member, record: Record, has_value: bool, now: float) -> Delivery:
        job = self.job(record)
        delivery = Delivery(job, member, self.is_disturbed(now) or now < job.loose_until)
        self._check_time(job, has_value, now)
        if not job.may_come:
            self._findings.add("repeated", f"{member.name} got {record}, which was finished")
        if not delivery.is_loose:
            self._check_right(job, member)
            self._check_order(job, member, now)
            self._owner = member
            job.must_come = job.holds_back = True
            job.was_acked_behind_failure = False

        for each in self.members:
            each.unconfirmed.pop(job, None)
        job.delivery = delivery
        job.may_come = True
        job.is_set_aside = False
        return delivery

    def _check_time(self, job: Job, has_value: bool, now: float) -> None:
        if now < job.not_before:
            cause = "delayed" if now < job.record.due_from else "backoff"
            text = f"{job.record} came {job.not_before - now:.1f} s before it was due"
            self._findings.add("early", text, cause)
            job.not_before = -math.inf
        if has_value and job.record.has_expired(now - GRACE_S) and not self.is_disturbed(now):
            self._findings.add("expired-record", f"a member got {job.record}")

    def _check_right(self, job: Job, member: Member) -> None:
        """G2 and G17. A member that joins takes no partition unless that evens the load."""
        if job.delivery and not job.delivery.is_loose:
            text = f"{member.name} got {job.record}, which {job.delivery.member.name} has"
            self._findings.add("held-twice", text)

        if max(member.joined, job.record.message.sent) >= self.paused_since + GRACE_S:
            self._findings.add("delivered-in-pause", f"{member.name} got {job.record}")

        has_one_owner = self._order == "partition" and self._topic.counts == [1]
        if has_one_owner and self._owner in self.members and self._owner is not member:
            self._findings.add("displaced", f"{member.name} took the partition of a healthy member")

    def _check_order(self, job: Job, member: Member, now: float) -> None:
        """G7 and P22."""
        for other in self.jobs():
            if other is job or not self._are_ordered(other.record, job.record):
                continue

            is_moved = other.record.partition != job.record.partition
            facts = ["moved-key" * is_moved, "reopened" * (job.is_reopened or job.record.is_copy)]
            running = other.delivery if other.delivery and not other.delivery.is_loose else None
            is_open = other.must_come and other.holds_back and other.delivery is None
            if self._topic.may_be_skipped(other.record, now):
                continue
            if running and self._order == "key":
                self._findings.add("overlap", f"{job.record} runs beside {other.record}", *facts)
            elif not other.record.precedes(job.record):
                continue
            elif is_open and other.was_acked_behind_failure:
                self.give_up(other, "lost")
            elif is_open or (running and (is_moved or running.member is not member)):
                self._findings.add("out-of-order", f"{job.record} overtook {other.record}", *facts)

    def _are_ordered(self, first: Record, second: Record) -> bool:
        if self._order == "partition" and first.partition == second.partition:
            return True
        return self._order != "none" and bool(first.key) and first.key == second.key

    def answer(self, delivery: Delivery, answer: str, now: float) -> None:
        job = delivery.job
        job.record.message.rejections += answer == "reject"
        job.may_be_set_aside |= answer == "reject"
        if answer == "nack":
            job.first_failure = min(job.first_failure, now)
        if job.delivery is delivery:
            job.delivery = None
        elif job.delivery:
            # A stale answer can still finish the record that another delivery has (G9).
            job.delivery.is_loose = True

        if answer == "nack":
            self._fail(delivery, now)
        elif delivery.is_loose or (delivery.is_behind_failure and answer == "reject"):
            job.must_come = job.is_set_aside = False
        elif delivery.is_behind_failure:
            job.was_acked_behind_failure = True
        else:
            job.must_come = False
            job.may_come = self._is_manual and answer == "ack"
            job.is_set_aside = answer == "reject"
            delivery.member.unconfirmed[job] = answer

    def _fail(self, delivery: Delivery, now: float) -> None:
        job = delivery.job
        job.holds_back = not delivery.is_loose
        if not delivery.is_loose and not delivery.is_behind_failure:
            # Half of it, because a backoff may have jitter.
            job.not_before = now + BACKOFF_S / 2
        for other in self._jobs.values():
            is_later = job.record.precedes(other.record)
            if self._order == "partition" and other.delivery and is_later:
                other.delivery.is_behind_failure = True
                other.delivery.is_loose |= delivery.is_loose

    def give_up(self, job: Job, rule: str, *facts: str) -> None:
        """Reports a record that must come and does not."""
        if job.was_acked_behind_failure:
            text = f"{job.record} was finished before an earlier record that had failed"
            self._findings.add("finished-before-failure", text)
        else:
            self._findings.add(rule, f"{job.record} could run, and no member gets it", *facts)
        job.must_come = job.was_acked_behind_failure = False

    def runnable(self, now: float) -> list[Job]:
        """The work that is left, and that nothing holds back for good (G1, G6, G10)."""
        if not self.members or self.paused_since < math.inf:
            return []

        jobs = self.jobs()
        blockers = [job for job in jobs if self._stays(job, now)]
        return [
            job
            for job in jobs
            if job.must_come
            and not self._topic.may_be_skipped(job.record, now)
            and job not in blockers
            and not any(self._blocks(blocker, job) for blocker in blockers)
        ]

    @staticmethod
    def _stays(job: Job, now: float) -> bool:
        is_failing = job.record.message.fate[:1] == ["failing"] and job.first_failure < math.inf
        is_delayed = job.not_before > now + SOON_S
        return job.delivery is not None or (job.may_come and (is_failing or is_delayed))

    def _blocks(self, blocker: Job, job: Job) -> bool:
        # G6: after two crashes, a program gets a suspect record only while it holds no other.
        if blocker.delivery and self._crashes >= 2:
            return True

        is_in_line = blocker.delivery is None and not job.is_reopened and not job.record.is_copy
        if is_in_line and job.record.precedes(blocker.record):
            return False
        if self._order == "partition":
            return blocker.record.partition in self._sources(job.record)
        return self._are_ordered(blocker.record, job.record)

    def _sources(self, record: Record) -> Iterator[int]:
        """Its partition, and those that may have older records of its key."""
        for count in self._topic.counts:
            yield record.partition % count
            if record.key:
                yield partition_of(record.key, count)

    def is_idle(self, now: float) -> bool:
        """Whether a new record would run at once."""
        is_served = bool(self.members) and self.paused_since == math.inf
        return is_served and not any(self._stays(job, now) for job in self.jobs())

    def unfinished(self, now: float) -> list[Job]:
        jobs = [job for job in self.jobs() if job.must_come or job.is_set_aside]
        return [job for job in jobs if not self._topic.may_be_skipped(job.record, now)]

    def reassign(self, now: float) -> None:
        """In partition order, an operator's change assigns the partitions again."""
        if self._order == "partition" and not self.is_quiet(now):
            self.disturb(now)

    def reopen(self, job: Job, is_certain: bool, now: float) -> None:
        """G3: an operator has asked for the record again."""
        self._take_away(job, now)
        job.holds_back = self.is_quiet(now) and is_certain
        job.must_come |= is_certain
        job.may_come = job.is_reopened = True
        job.not_before = min(job.not_before, job.record.due_from)

    def finish(self, job: Job, now: float) -> None:
        """G9: an operator has given the record up."""
        self._take_away(job, now)
        job.must_come = False
        job.may_come = not self.is_quiet(now)
        job.record.message.fate.clear()
        job.not_before = -math.inf

    def restore(self, now: float) -> None:
        """B2: the group misses no record, and may get any again."""
        self.disturb(now - GRACE_S)
        for job in self.jobs():
            job.may_come = True

    def _take_away(self, job: Job, now: float) -> None:
        if not self.is_quiet(now) and job.may_come:
            job.loose_until = now + GRACE_S
        if job.delivery:
            job.delivery.is_loose = True
        self.stir()
        job.is_set_aside = job.was_acked_behind_failure = False
        for member in self.members:
            member.unconfirmed.pop(job, None)
