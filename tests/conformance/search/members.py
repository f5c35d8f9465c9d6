"""The members of the group. Each answers a record as its message's fate says."""

from dataclasses import dataclass, field, replace

from search.model.findings import GivenUp
from search.model.group import GRACE_S, Delivery, Job, Member
from search.model.records import Seen
from search.scene import (
    GROUP,
    OTHER_READER,
    PATIENCE_S,
    POLL_S,
    READER,
    TOPIC,
    Scene,
    records_in,
)
from search.stage import Application, Refusal

# Of an application's four handlers, two stay free.
HOLDS_MAX = 2
BACKOFF_MAX_S = 60.0
# More than a program has records.
TAKES_MAX = 2000
_COMMITS = {"on-next": ["commit=on_next"], "manual-commit": ["commit=manual"], "on-ack": []}


@dataclass
class _Worker:
    number: int
    application: Application
    member: Member
    held: list[tuple[str, Delivery]] = field(default_factory=list)


class Members:
    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._workers: dict[int, _Worker] = {}
        self._is_shared = False
        self._last_delivery = scene.now
        scene.serve = self.serve

    def numbers(self) -> list[int]:
        return sorted(self._workers)

    def share(self) -> None:
        """From now on, the second member is another application's."""
        scene = self._scene
        scene.operate("share", scene.stage.principal(scene.caller(OTHER_READER)), GROUP)
        self._is_shared = True

    def join(self, number: int) -> None:
        scene = self._scene
        if number in self._workers:
            return
        if scene.order == "partition":
            # A record that is held keeps its partition from moving.
            self._release_holds()

        is_other = self._is_shared and number == 1
        caller = scene.caller(OTHER_READER) if is_other else scene.caller(READER, number)
        application = scene.open(f"member-{number}", caller)
        member = scene.group.join(f"member {number}", scene.now)
        self._workers[number] = _Worker(number, application, member)
        # A member inherits the settings of a group that exists.
        settings = [f"order={scene.order}"] if scene.has_group else scene.group_settings()
        settings += _COMMITS[scene.program.chosen("commit")]
        scene.call(application, "join", GROUP, TOPIC, scene.program.chosen("style"), *settings)

        scene.has_group = True
        if len(self._workers) > 1:
            scene.findings.occurred.add("second-member")
        if scene.program.has("shared") and not self._is_shared:
            # The first take of an HTTP worker makes it a member.
            self.serve()
            self.share()

    def leave(self, number: int) -> None:
        scene = self._scene
        if number not in self._workers:
            return
        self._release_holds()
        # A handler that has started keeps its program from ending.
        while self._serve(self._workers[number], is_leaving=True):
            pass

        worker = self._workers.pop(number)
        exited = scene.end(worker.application, "close")
        if exited.status != 0 and not worker.member.is_stirred:
            scene.findings.add("close-fails", str(exited))
        # The handlers that have started since the last call have got no answer.
        if exited.status != 0 or scene.group.is_disturbed(scene.now):
            worker.member.is_stirred = True
            scene.group.crash(worker.member, scene.now)
        else:
            scene.group.leave(worker.member, scene.now)

    def commit(self) -> None:
        scene = self._scene
        for worker in self._workers.values():
            try:
                scene.call(worker.application, "commit")
            except Refusal:
                # G9: it reports an answer that was lost.
                if not worker.member.is_stirred:
                    raise
                scene.group.disturb(scene.now)
            else:
                scene.group.confirm(worker.member)

    def release(self) -> None:
        """The records that are held get their ack, and those that keep failing succeed."""
        for message in self._scene.topic.messages.values():
            if message.fate[:1] == ["failing"]:
                message.fate.clear()
        self._release_holds()

    def _release_holds(self) -> None:
        for worker in self._workers.values():
            while worker.held:
                self._answer(worker, *worker.held.pop(0), "ack")

    def serve(self) -> None:
        """Returns when no member gets a record at once."""
        if not self._workers:
            self._scene.stage.sleep(POLL_S)
        for _ in range(TAKES_MAX):
            have_records = [self._serve(worker) for worker in list(self._workers.values())]
            if not any(have_records):
                return
        raise self._scene.findings.give_up("endless", "the members get records without a pause")

    def _serve(self, worker: _Worker, is_leaving: bool = False) -> bool:
        """Takes records once, and answers them. Returns whether there were any."""
        scene = self._scene
        reply = scene.call(worker.application, "take", str(round(POLL_S * 1000)))
        taken = [(handle, seen, self._deliver(worker, seen)) for handle, seen in records_in(reply)]

        for handle, seen, delivery in taken:
            # The tombstone of an expired message has no value, and so no fate.
            answer = self._next_answer(delivery, is_leaving) if seen.value else "ack"
            scene.findings.occurred.add(answer)
            if answer == "crash":
                self._crash(worker)
                break
            if answer == "hold":
                worker.held.append((handle, delivery))
            else:
                self._answer(worker, handle, delivery, "nack" if answer == "failing" else answer)
        return bool(taken)

    def _deliver(self, worker: _Worker, seen: Seen) -> Delivery:
        scene = self._scene
        if scene.program.has("command") and scene.program.has("handlers"):
            seen = replace(seen, publisher=None)
        record = scene.learn(seen)
        if record.message.fate[:1] != ["failing"]:
            self._last_delivery = scene.now
        return scene.group.deliver(worker.member, record, bool(seen.value), scene.now)

    def _next_answer(self, delivery: Delivery, is_leaving: bool) -> str:
        fate = delivery.job.record.message.fate
        if not fate:
            return "ack"
        if fate[0] == "failing":
            return "failing"

        answer = fate.pop(0)
        is_full = sum(len(worker.held) for worker in self._workers.values()) >= HOLDS_MAX
        if (answer == "hold" and is_full) or (answer in ("hold", "crash") and is_leaving):
            return "ack"
        return answer

    def _answer(self, worker: _Worker, handle: str, delivery: Delivery, answer: str) -> None:
        self._scene.group.answer(delivery, answer, self._scene.now)
        self._scene.call(worker.application, answer, handle)

    def _crash(self, worker: _Worker) -> None:
        """A supervisor starts the program again."""
        self._scene.trace(f"  {worker.member.name} crashes")
        worker.application.kill()
        del self._workers[worker.number]
        self._scene.group.crash(worker.member, self._scene.now)
        self.join(worker.number)

    def settle(self) -> None:
        """Serves the members until no work is left that could run."""
        scene = self._scene
        self._last_delivery = asked = scene.now
        idle_reports = 0
        while waiting := scene.group.runnable(scene.now):
            self.serve()
            if scene.now - self._last_delivery > PATIENCE_S + self._backoff():
                self._give_up(waiting, "lost" if idle_reports else "stalled")
                raise GivenUp

            # A group without a lag has nothing more to deliver, so waiting longer is of no use.
            if scene.now - max(asked, self._last_delivery) > GRACE_S:
                idle_reports = idle_reports + 1 if scene.operate("lag", GROUP) == ["0"] else 0
                asked = scene.now
                if idle_reports > 1:
                    self._give_up([job for job in waiting if not job.is_reopened], "lost")

    def _backoff(self) -> float:
        """A backoff doubles, so it is at most as long as its record has been failing."""
        failing = [job.first_failure for job in self._scene.group.jobs() if job.must_come]
        since = min(failing, default=self._last_delivery)
        return min(BACKOFF_MAX_S, max(0.0, self._last_delivery - since))

    def _give_up(self, jobs: list[Job], rule: str) -> None:
        counts = self._scene.topic.counts
        is_uneven = any(later % count for later in counts for count in counts if count < later)
        still = set(self._scene.group.runnable(self._scene.now))
        for job in (each for each in jobs if each in still):
            self._scene.group.give_up(job, rule, "uneven-growth" * is_uneven)
