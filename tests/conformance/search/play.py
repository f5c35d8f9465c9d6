"""Plays one program on a stage, and compares what its callers see with the model."""

from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass

from search.faults import Faults
from search.members import Members
from search.model.findings import Finding, Findings, GivenUp
from search.operator_steps import Operator
from search.program import Program, Step
from search.readers import Readers
from search.scene import (
    GROUP,
    LETTERS,
    OTHER_READER,
    READER,
    REPLIES,
    SHORT_RETENTION_S,
    TOPIC,
    WRITER,
    Scene,
)
from search.stage import Exited, Refusal, Stage
from search.strangers import Strangers
from search.writers import Writers


@dataclass(frozen=True)
class Result:
    program: Program
    found: list[Finding]
    occurred: set[str]
    trace: list[str]


class _Play:
    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._members = Members(scene)
        self._faults = Faults(scene)
        self._writers = Writers(scene, self._members, self._faults)
        self._readers = Readers(scene)
        self._operator = Operator(scene)
        self._strangers = Strangers(scene, self._readers, self._faults)

    def run(self) -> None:
        scene = self._scene
        self._deploy()
        for step in scene.program.steps:
            scene.trace(str(step))
            # A finding of the step has its values among its facts.
            added = step.values() - scene.findings.occurred
            scene.findings.occurred |= added
            if not self._play(step):
                scene.findings.occurred -= added
                scene.trace("  skipped, because it does not apply")
            self._members.serve()

        scene.trace("the end")
        self._faults.revive()
        self._operator.resume(Step("resume"))
        self._members.join(0)
        self._finish_work()
        scene.stage.finish()

    def _deploy(self) -> None:
        scene, has = self._scene, self._scene.program.has
        settings = [f"partitions={scene.program.partitions}"]
        settings += ["storage=compacted"] * has("compacted")
        settings += ["store_publisher=true"] * has("store-publisher")
        settings += [f"retention_time_ms={SHORT_RETENTION_S * 1000}"] * has("short-retention")
        scene.operate("create_topic", TOPIC, *settings)
        for topic in LETTERS, REPLIES:
            scene.operate("create_topic", topic)
        if not has("open"):
            self._grant_rights()

        if has("created-by-administrator"):
            scene.operate("create_group", GROUP, TOPIC, *scene.group_settings())
            scene.has_group = True
            if has("shared"):
                for principal in self._principals(READER):
                    scene.operate("share", principal, GROUP)
                self._members.share()

    def _principals(self, application: str) -> list[str]:
        callers = dict.fromkeys(self._scene.caller(application, number) for number in (0, 1))
        return list(map(self._scene.stage.principal, callers))

    def _grant_rights(self) -> None:
        """Only what the manual names for each caller."""
        of_members = [("consume", TOPIC), ("publish", LETTERS), ("publish", REPLIES)]
        rights = {
            WRITER: [("publish", TOPIC), ("consume", REPLIES)],
            READER: of_members,
            OTHER_READER: of_members if self._scene.program.has("shared") else of_members[:1],
        }
        rules = [
            (principal, action, topic)
            for application, granted in rights.items()
            for principal in self._principals(application)
            for action, topic in granted
        ]
        self._scene.stage.allow([*rules, ("client/device-*", "publish", TOPIC)])

    def _play(self, step: Step) -> bool:
        """Returns False if the step does not apply."""
        members, operator = self._members, self._operator
        always: dict[str, Callable[[], None]] = {
            "join": lambda: members.join(step.number("member")),
            "leave": lambda: members.leave(step.number("member")),
            "commit": members.commit,
            "settle": members.settle,
            "release": members.release,
            "revive": self._faults.revive,
            "export": lambda: self._move("export"),
            "restore": lambda: self._move("restore"),
        }
        if step.verb in always:
            always[step.verb]()
            return True

        if_possible: dict[str, Callable[[Step], bool]] = {
            "publish": self._writers.publish,
            "again": self._writers.again,
            "subscribe": self._readers.subscribe,
            "follow": self._readers.follow,
            "table": self._readers.table,
            "crowd": self._strangers.crowd,
            "stranger": self._strangers.stranger,
            "grow": operator.grow,
            "redrive": operator.redrive,
            "retry": operator.retry,
            "done": operator.done,
            "reset": operator.reset,
            "pause": operator.pause,
            "resume": operator.resume,
        }
        return if_possible[step.verb](step)

    def _move(self, how: str) -> None:
        """The applications end, and start again with the new cluster."""
        scene, numbers = self._scene, self._members.numbers()
        self._faults.revive()
        self._end_applications()
        scene.audit()
        scene.stage.move(how)

        if how == "export":
            scene.forget_records(scene.topic.counts[-1])
            self._writers.forget()
        else:
            scene.topic.restore(scene.now)
            scene.group.restore(scene.now)
            scene.audit()
        for number in numbers:
            self._members.join(number)

    def _finish_work(self) -> None:
        scene = self._scene
        scene.audit()
        # A released record can be followed by one that is held, or that keeps failing.
        for message in scene.topic.messages.values():
            message.fate[:] = [each for each in message.fate if each not in ("hold", "failing")]
        self._members.release()
        self._members.settle()

        if scene.program.has("dead-letters"):
            self._operator.letters()
        else:
            self._operator.parked()
        self._end_applications()
        scene.audit()

    def _end_applications(self) -> None:
        self._readers.catch_up()
        self._writers.close()
        for number in self._members.numbers():
            self._members.leave(number)


def play(program: Program, new_stage: Callable[[Program], Stage]) -> Result:
    findings = Findings(program.deployed_values())
    try:
        with closing(new_stage(program)) as stage:
            _Play(Scene(program, stage, findings)).run()
    except GivenUp:
        pass
    except Refusal as refusal:
        findings.add("refused", str(refusal), refusal.code)
    except Exited as exited:
        findings.add("ended", str(exited))
    return Result(program, findings.found, findings.occurred, findings.trace)
