"""The applications that publish, and what they must be told."""

import math
import uuid
from dataclasses import dataclass, replace

from search.faults import Faults
from search.members import Members
from search.model.records import Message, Outcome
from search.program import NO_KEY, Step
from search.scene import PATIENCE_S, REPLIES, TOPIC, WRITER, Scene
from search.stage import Application, Refusal

DELAYS_S = {"": 0.0, "near": 4.0, "far": 400.0}
TTLS_S = {"": math.inf, "brief": 1.0, "long": 500.0}
UNANSWERED_REQUEST_S = 2.0
PRECONDITION_FAILED, PRODUCER_FENCED = "QRT-040E", "QRT-0701"
# The writer of a program that ends after one step.
BRIEF = 2


@dataclass
class _Writer:
    application: Application
    # The number of partitions when its producer was opened.
    partitions: int = 0
    is_fenced: bool = False
    has_spool: bool = False
    was_refused: bool = False


def _milliseconds(seconds: float) -> str:
    return str(round(seconds * 1000)) if 0 < seconds < math.inf else ""


def _field(message: Message, condition: str = "") -> str:
    times = _milliseconds(message.delay), _milliseconds(message.ttl)
    return ",".join([message.value, message.key, message.id, *times, condition])


class Writers:
    def __init__(self, scene: Scene, members: Members, faults: Faults) -> None:
        self._scene = scene
        self._members = members
        self._faults = faults
        self._writers: dict[int, _Writer] = {}
        self._published: dict[str, tuple[Step, list[Message]]] = {}

    def publish(self, step: Step) -> bool:
        scene = self._scene
        number = BRIEF if step.get("how").startswith("end-") else step.number("writer")
        if step.get("how") == "request":
            self._members.settle()
        writer = self._open(number, step.get("how"))
        self._faults.strike(step)

        messages = self._messages(step, number)
        scene.topic.messages |= {message.value: message for message in messages}
        self._published[step.get("name")] = step, messages
        self._send(step, number, writer, messages)
        return True

    def again(self, step: Step) -> bool:
        """Repeats the messages of an earlier step with their ids, as after an unknown outcome."""
        first, messages = self._published.get(step.get("of"), (step, []))
        if not messages or not all(each.is_duplicate_at(self._scene.now) for each in messages):
            return False

        how = first.get("how") if first.get("how") in ("atomic", "request") else ""
        if how == "request":
            self._members.settle()
        number = step.number("writer")
        repeat = Step("again", {"how": how})
        self._send(repeat, number, self._open(number, how), messages)
        return True

    def close(self) -> None:
        while self._writers:
            _, writer = self._writers.popitem()
            exited = self._scene.end(writer.application, "close")
            # P20: the `flush` of Node also reports a failure that its call has reported.
            may_fail = writer.is_fenced or (writer.was_refused and self._scene.program.has("node"))
            if exited.status != 0 and not may_fail:
                self._scene.findings.add("close-fails", str(exited))

    def forget(self) -> None:
        self._published.clear()

    def _open(self, number: int, how: str) -> _Writer:
        scene = self._scene
        if number not in self._writers:
            arguments = ["static"] if how == "end-static" else []
            application = scene.open(f"writer-{number}", scene.caller(WRITER, number), *arguments)
            self._writers[number] = _Writer(application)

        writer = self._writers[number]
        if how == "spool" and not writer.has_spool:
            directory = scene.stage.spool_directory(f"writer-{number}")
            scene.call(writer.application, "spool", directory, TOPIC)
            writer.has_spool = True
        elif how not in ("spool", "request") and not writer.partitions:
            is_named = scene.program.has("named-producers")
            scene.call(writer.application, "producer", TOPIC, "engine" * is_named)
            writer.partitions = scene.topic.counts[-1]
            # P12. The command opens a producer for each call, which is always the newest.
            for other in self._writers.values():
                is_older = other is not writer and other.partitions > 0
                other.is_fenced |= is_named and is_older and not scene.program.has("command")
        return writer

    def _messages(self, step: Step, number: int) -> list[Message]:
        scene, name = self._scene, step.get("name")
        publisher = scene.stage.principal(scene.caller(WRITER, number))
        return [
            Message(
                value=f"{name}.{at}",
                key="" if key == NO_KEY else key,
                id=str(uuid.uuid5(uuid.NAMESPACE_OID, f"{name}.{at}")) if step.get("id") else "",
                delay=DELAYS_S[step.get("delay")],
                ttl=TTLS_S[step.get("ttl")],
                publisher=publisher,
                step=name,
                number=at,
                fate=step.fate if at == 0 else [],
                sent=scene.now,
            )
            for at, key in enumerate(step.keys)
        ]

    def _send(self, step: Step, number: int, writer: _Writer, messages: list[Message]) -> None:
        scene, how = self._scene, step.get("how")
        if how == "spool":
            self._spool(step, number, messages)
        elif how == "request":
            self._request(step, writer, messages[0])
        elif how.startswith("end-"):
            self._end(how, messages)
        else:
            for batch in [messages] if how == "atomic" else [[each] for each in messages]:
                if not self._await_receipt(step, number, batch):
                    break

        for message in messages:
            message.accepted = min(message.accepted, scene.now)
        scene.audit()
        scene.topic.check_stored(messages, scene.now, f"by-{how}", f"in-{step.get('fault')}")
        if how == "atomic":
            scene.topic.check_atomic(messages)

    def _await_receipt(self, step: Step, number: int, batch: list[Message]) -> bool:
        """Returns whether the writer goes on."""
        scene, writer, first = self._scene, self._writers[number], batch[0]
        condition, holds = self._condition(step, first)
        fields = [_field(first, condition), *map(_field, batch[1:])]
        was_stored = first.outcome is Outcome.STORED
        command = "atomic" if step.get("how") == "atomic" else "publish"
        try:
            reply = scene.call_beside_members(writer.application, command, *fields)
        except Refusal as refusal:
            writer.was_refused = True
            self._judge(refusal, step, number, holds)
            for message in batch:
                if refusal.outcome == "not_applied" and not was_stored:
                    message.outcome = Outcome.REFUSED
            return False

        # In C, C++ and Python, a single conditional message takes the client's own producer.
        has_name = command == "atomic" or not (
            condition and scene.program.has("c", "cpp", "python")
        )
        if writer.is_fenced and has_name:
            scene.findings.add("not-fenced", f"an older producer has stored {first.value}")
        if holds is False:
            scene.findings.add("condition-ignored", f"{first.value} is stored with {condition}")
        for message in batch:
            message.outcome = Outcome.STORED
        _, partition, offset, is_duplicate = reply
        first.receipts.append((int(partition), int(offset)))
        if was_stored and is_duplicate != "true":
            scene.findings.add("wrong-receipt", f"the repeat of {first.value} is no duplicate")
        return True

    def _condition(self, step: Step, message: Message) -> tuple[str, bool | None]:
        """The condition, and whether it holds; None if the model cannot know (P14)."""
        topic = self._scene.topic
        if not step.get("condition"):
            return "", True

        is_right = step.get("condition") == "right"
        newest = topic.newest(message.key)
        is_batch = step.get("how") == "atomic" or self._scene.program.has("node")
        if is_batch or not topic.is_compacted:
            condition = f"end:{topic.end_for(message.key) + (not is_right)}"
        elif newest is None:
            condition = "newest:none" if is_right else "newest:0"
        else:
            condition = f"newest:{newest.seen.place[1]}" if is_right else "newest:none"

        is_expiring = newest is not None and newest.message.ttl < math.inf
        is_certain = topic.is_certain() and not (condition.startswith("newest") and is_expiring)
        return condition, is_right if is_certain else None

    def _judge(self, refusal: Refusal, step: Step, number: int, holds: bool | None) -> None:
        """Raises a refusal that has no cause."""
        scene, writer = self._scene, self._writers[number]
        if refusal.code == PRODUCER_FENCED and writer.is_fenced:
            self._writers.pop(number).application.kill()
            return

        # P22: a conditional message fails if its producer learns late that its key has moved.
        may_be_moved = writer.partitions != scene.topic.counts[-1] or scene.program.has("http")
        may_fail = holds is not True or (may_be_moved and len(scene.topic.counts) > 1)
        if refusal.code == PRECONDITION_FAILED and step.get("condition") and may_fail:
            return
        # Over HTTP, nothing repeats a publish whose gateway has failed.
        if not (scene.program.has("http") and scene.group.is_disturbed(scene.now)):
            raise refusal

    def _spool(self, step: Step, number: int, messages: list[Message]) -> None:
        """E1 and E2."""
        scene, writer = self._scene, self._writers[number]
        scene.call_beside_members(writer.application, "append", *map(_field, messages))
        for message in messages:
            message.outcome = Outcome.STORED

        if step.get("then") == "kill":
            self._writers.pop(number).application.kill()
            writer = self._open(number, "spool")
        scene.call_beside_members(writer.application, "drain", _milliseconds(PATIENCE_S))

    def _request(self, step: Step, writer: _Writer, message: Message) -> None:
        """A service with nothing else to do answers a request, and also its repeat."""
        scene, group = self._scene, self._scene.group
        is_plain = not message.fate and not message.delay and not message.rejections
        is_served = is_plain and group.is_idle(scene.now)
        timeout = (PATIENCE_S if is_served else UNANSWERED_REQUEST_S) + message.delay
        if step.verb == "publish":
            message.ttl = timeout

        field = _field(replace(message, ttl=math.inf))
        fields = "request", TOPIC, REPLIES, _milliseconds(timeout), field
        try:
            _, *reply = scene.call_beside_members(writer.application, *fields)
        except Refusal as refusal:
            reply = [str(refusal)]
            is_answered = False
        else:
            is_answered = True

        scene.audit()
        if message.records:
            message.outcome = Outcome.STORED
        # In a compacted topic, a request that has expired reaches the service as a tombstone.
        replies = [[message.value], *[[""]] * scene.topic.is_compacted]
        if is_answered and reply not in replies:
            scene.findings.add("wrong-reply", f"{message.value} got {reply}")
        # A wrong time is a finding of its own, unless retention has removed the record meanwhile.
        is_timely = not any(record.clock_error for record in message.records)
        is_timely &= bool(message.records) or not scene.program.has("short-retention")
        if is_served and is_timely and not is_answered:
            repeat = "repeat" * (step.verb == "again")
            scene.findings.add("no-reply", f"{message.value}: {reply[0]}", repeat)

    def _end(self, how: str, messages: list[Message]) -> None:
        """P16: a program that ends with status 0 has lost nothing."""
        scene, application = self._scene, self._writers.pop(BRIEF).application
        scene.call(application, "send", *map(_field, messages))
        if how == "end-signal":
            application.kill()
            return

        exited = scene.end(application, "return" if how == "end-static" else how[len("end-") :])
        if exited.status != 0:
            scene.findings.add("close-fails", str(exited), f"by-{how}")
            return
        for message in messages:
            message.outcome = Outcome.STORED
