"""What an operator does to the topic and the group. A step that does not apply returns False."""

import math

from search.model.group import GRACE_S, Job
from search.program import Step
from search.scene import GROUP, LETTERS, TOPIC, Scene
from search.stage import Refusal

PARTITIONS_MAX = 24
# A new leader waits for the session of a member that has ended (F2), and changes no job meanwhile.
NOT_READY = "QRT-0202"


class Operator:
    def __init__(self, scene: Scene) -> None:
        self._scene = scene

    def grow(self, step: Step) -> bool:
        scene = self._scene
        count = scene.topic.counts[-1]
        grown = count + (count if step.get("by", "double") == "double" else step.number("by"))
        if grown > PARTITIONS_MAX:
            return False

        scene.topic.counts.append(grown)
        scene.group.stir()
        scene.operate("grow", TOPIC, str(grown))
        return True

    def redrive(self, _: Step) -> bool:
        if not any(job.may_be_set_aside for job in self._scene.group.jobs()):
            return False
        if self._scene.program.has("dead-letters"):
            self._redrive_letters()
        else:
            self._redrive_parked()
        return True

    def _set_aside(self) -> list[Job]:
        return [job for job in self._scene.group.unfinished(self._scene.now) if job.is_set_aside]

    def parked(self) -> list[Job]:
        """Waits until each rejected record is listed (G6, G9)."""
        scene = self._scene
        listed: list[Job] = []

        def lists_all() -> bool:
            places = scene.operate("parked", GROUP)
            jobs = {"{},{}".format(*job.record.seen.place): job for job in scene.group.jobs()}
            listed[:] = [jobs[place] for place in places]
            return set(self._set_aside()) <= set(listed)

        if not scene.serve_until(lists_all):
            missing = " ".join(str(job.record) for job in self._set_aside() if job not in listed)
            raise scene.findings.give_up("rejection-lost", f"{missing} not parked")
        for job in listed:
            if not job.may_be_set_aside:
                scene.findings.add("parked-without-cause", f"nobody has rejected {job.record}")
        return listed

    def _redrive_parked(self) -> None:
        scene, group = self._scene, self._scene.group
        listed = self.parked()
        scene.operate("redrive", GROUP)

        group.reassign(scene.now)
        for job in group.jobs():
            if job.may_be_set_aside:
                group.reopen(job, job in listed and job.is_set_aside, scene.now)

    def letters(self) -> list[str]:
        """Waits until each rejected record has its dead letter (G6)."""
        scene = self._scene
        values: list[str] = []

        def has_all() -> bool:
            letters = scene.stage.log(LETTERS)
            values[:] = [letter.value for letter in letters]
            if {job.record.message.value for job in self._set_aside()} <= set(values):
                scene.topic.check_letters(letters)
                return True
            return False

        if not scene.serve_until(has_all):
            raise scene.findings.give_up("rejection-lost", f"the only dead letters are {values}")
        return values

    def _redrive_letters(self) -> None:
        """G14: each letter is published once."""
        scene, topic = self._scene, self._scene.topic
        due = self.letters()
        for message in topic.messages.values():
            message.records_max = 1 + message.rejections
        scene.operate("redrive_dead_letters", GROUP)
        scene.audit()

        letters = [letter.value for letter in scene.stage.log(LETTERS)]
        for value in dict.fromkeys(letters):
            copies = sum(record.is_copy for record in topic.messages[value].records)
            # In a compacted topic, a letter whose key has changed since is skipped.
            least = 0 if topic.is_compacted else due.count(value)
            if not least <= copies <= letters.count(value):
                text = f"{letters.count(value)} letters of {value} have {copies} copies"
                scene.findings.add("wrong-redrive", text)

    def retry(self, step: Step) -> bool:
        job = self._change(step)
        if job:
            now = self._scene.now
            self._scene.group.reopen(job, job.must_come, now)
            job.not_before = -math.inf
        return job is not None

    def done(self, step: Step) -> bool:
        job = self._change(step)
        if job:
            self._scene.group.finish(job, self._scene.now)
        return job is not None

    def _change(self, step: Step) -> Job | None:
        """Runs `retry` or `done` for one of the unfinished records."""
        scene, group = self._scene, self._scene.group
        is_parked = scene.program.has("parked")
        jobs = [job for job in group.unfinished(scene.now) if job.must_come or is_parked]
        if not scene.has_group or not jobs:
            return None

        job = jobs[step.number("pick") % len(jobs)]
        # The record may have been finished by an answer that the model doubts.
        may_fail = not group.is_quiet(scene.now) or job.is_reopened or job.was_acked_behind_failure
        try:
            scene.operate(step.verb, GROUP, TOPIC, *map(str, job.record.seen.place))
        except Refusal as refusal:
            may_fail |= refusal.code == NOT_READY
            if not may_fail and not scene.topic.may_be_skipped(job.record, scene.now):
                raise
            return None
        group.reassign(scene.now)
        return job

    def reset(self, step: Step) -> bool:
        scene, group = self._scene, self._scene.group
        scene.audit()
        if not scene.has_group or not scene.topic.is_certain():
            return False

        scene.operate("reset", GROUP, step.get("to", "earliest"))
        if not group.is_quiet(scene.now):
            group.disturb(scene.now)
        for job in group.jobs():
            if step.get("to") == "latest":
                group.finish(job, scene.now)
            else:
                group.reopen(job, True, scene.now)
                job.not_before = job.record.due_from
        return True

    def pause(self, _: Step) -> bool:
        scene, group = self._scene, self._scene.group
        if not scene.has_group or group.paused_since < math.inf:
            return False

        scene.operate("pause", GROUP)
        group.paused_since = scene.now
        group.reassign(scene.now)
        scene.serve_until(lambda: scene.now > group.paused_since + GRACE_S)
        return True

    def resume(self, _: Step) -> bool:
        scene, group = self._scene, self._scene.group
        if group.paused_since == math.inf:
            return False

        group.paused_since = math.inf
        scene.operate("resume", GROUP)
        group.reassign(scene.now)
        return True
