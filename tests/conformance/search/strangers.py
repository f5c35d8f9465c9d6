"""Callers besides the writer and the reader: a crowd of devices, and those who must be refused."""

import math

from search.faults import Faults
from search.model.records import Message, Outcome
from search.program import Step
from search.readers import Readers
from search.scene import GROUP, NOBODY, OTHER_READER, TOPIC, Scene
from search.stage import Refusal

DEVICES = [f"device-{number}" for number in range(200)]
# Its token has the rights of a device, and has expired two minutes before the play.
EXPIRED = "device-expired"
# No access; a topic or a group that the caller may not see.
DENIED = ("QRT-0501", "QRT-040A", "QRT-0410")


class Strangers:
    def __init__(self, scene: Scene, readers: Readers, faults: Faults) -> None:
        self._scene = scene
        self._readers = readers
        self._faults = faults

    def _message(self, value: str, publisher: str) -> Message:
        now = self._scene.now
        message = Message(value, value, "", 0.0, math.inf, publisher, value, 0, [], now)
        self._scene.topic.messages[value] = message
        return message

    def _post(self, device: str, broker: int, message: Message) -> None:
        body = {"records": [{"key": message.key, "value": message.value}]}
        self._scene.stage.request_as(device, broker, f"topics/{TOPIC}/records", body)

    def crowd(self, _: Step) -> bool:
        """Each device publishes once, at one gateway."""
        scene = self._scene
        if DEVICES[0] in scene.topic.messages:
            return False
        scene.serve_until(lambda: not scene.group.is_disturbed(scene.now))

        messages = [self._message(device, f"client/{device}") for device in DEVICES]
        for device, message in zip(DEVICES, messages, strict=True):
            self._post(device, self._faults.running_broker(0), message)
            message.outcome = Outcome.STORED
        # No member was served for that time.
        scene.group.disturb(scene.now)
        scene.audit()
        scene.topic.check_stored(messages, scene.now)
        return True

    def stranger(self, step: Step) -> bool:
        """O19 and O21, and the owner of a group."""
        scene, who, act = self._scene, step.get("who", "reader"), step.get("act", "join")
        if who == "expired":
            return self._use_expired_token()
        is_member = who == "reader" and scene.program.has("shared")
        if scene.program.has("open") or (act == "join" and (is_member or not scene.has_group)):
            return False

        caller = scene.caller(OTHER_READER if who == "reader" else NOBODY)
        if who == "reader" and act == "subscribe":
            self._readers.read_to_the_end(caller, TOPIC)
            return True

        application = scene.open("stranger", caller)
        try:
            for command in self._commands(act):
                scene.call(application, *command)
        except Refusal as refusal:
            if refusal.code not in DENIED:
                raise
            return True
        finally:
            application.kill()
        raise scene.findings.give_up("admitted", f"{caller.application} may {act}", f"may-{act}")

    def _commands(self, act: str) -> list[list[str]]:
        """A client may report a refusal only when the program waits for records."""
        scene = self._scene
        if act == "subscribe":
            return [["subscribe", TOPIC, "tail"], *[["next", "1000"]] * 3]
        if act == "join":
            style = scene.program.chosen("style")
            return [["join", GROUP, TOPIC, style, f"order={scene.order}"], *[["take", "1000"]] * 3]
        return [["producer", TOPIC, ""], ["publish", "intruder,intruder,,,,"]]

    def _use_expired_token(self) -> bool:
        scene = self._scene
        scene.serve_until(lambda: not scene.group.is_disturbed(scene.now))
        for broker in dict.fromkeys(map(self._faults.running_broker, range(scene.stage.brokers))):
            try:
                scene.stage.request_as(EXPIRED, broker, "topics")
            except Refusal as refusal:
                if refusal.code != "401":
                    raise
            else:
                scene.findings.add("admitted", f"broker {broker} takes an expired token", "expired")
        return True
