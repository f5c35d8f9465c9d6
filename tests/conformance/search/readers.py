"""Subscriptions and tables."""

from dataclasses import dataclass, field

from search.model.records import Record, Seen
from search.program import Step
from search.scene import LETTERS, PATIENCE_S, POLL_S, READER, TOPIC, Scene, records_in
from search.stage import Application, Caller, Refusal


@dataclass
class _Subscription:
    application: Application
    began: float
    got: list[tuple[Record, Seen]] = field(default_factory=list)


class Readers:
    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._following: _Subscription | None = None

    def subscribe(self, step: Step) -> bool:
        """Reads up to the end. The reader may publish dead letters, but not consume them."""
        scene = self._scene
        is_forbidden = step.number("topics") > 1 and not scene.program.has("open")
        topics = f"{TOPIC},{LETTERS}" if is_forbidden else TOPIC
        try:
            self.read_to_the_end(scene.caller(READER), topics)
        except Refusal:
            if not is_forbidden:
                raise
        else:
            if is_forbidden:
                scene.findings.add("topic-left-out", f"reading {topics} succeeds without {LETTERS}")
        return True

    def read_to_the_end(self, caller: Caller, topics: str) -> None:
        scene = self._scene
        scene.audit()
        stored = set(scene.topic.records.values())
        subscription = _Subscription(scene.open("reader", caller), scene.now)
        try:
            scene.call(subscription.application, "subscribe", topics, "tail")
            if not scene.serve_until(lambda: not self._read(subscription)):
                raise scene.findings.give_up("hang", "a subscription does not reach its end")
        finally:
            subscription.application.kill()
        self._check(subscription, stored)

    def follow(self, _: Step) -> bool:
        """The subscription stays open through all later steps, and is read at their end."""
        scene = self._scene
        if self._following is None:
            application = scene.open("follower", scene.caller(READER))
            self._following = _Subscription(application, scene.now)
            scene.call(application, "subscribe", TOPIC, "")
        return True

    def catch_up(self) -> None:
        scene, subscription = self._scene, self._following
        if subscription is None:
            return

        deadline = scene.now + PATIENCE_S
        stored = set(scene.topic.records.values())
        while self._missed(subscription, stored) and scene.now < deadline:
            if not self._read(subscription):
                break
        self._check(subscription, stored)
        subscription.application.kill()
        self._following = None

    def _read(self, subscription: _Subscription) -> bool:
        """Reads what has arrived. Returns False at the end."""
        scene = self._scene
        while True:
            reply = scene.call(subscription.application, "next", str(round(POLL_S * 1000)))
            if reply[0] == "end":
                return False
            if reply[0] == "gap" and not scene.program.has("short-retention"):
                scene.findings.add("gap", "a subscription has a gap, and nothing was removed")

            records = [seen for _, seen in records_in(reply)]
            subscription.got += [(scene.learn(seen), seen) for seen in records]
            if reply[0] == "records" and not records:
                return True

    def _missed(self, subscription: _Subscription, stored: set[Record]) -> list[str]:
        missing = stored - {record for record, _ in subscription.got}
        topic, now = self._scene.topic, self._scene.now
        return sorted(str(each) for each in missing if not topic.may_be_skipped(each, now))

    def _check(self, subscription: _Subscription, stored: set[Record]) -> None:
        self._scene.topic.check_subscription(subscription.got, subscription.began)
        if missed := self._missed(subscription, stored):
            self._scene.findings.add("subscription-misses", ", ".join(missed))

    def table(self, _: Step) -> bool:
        scene = self._scene
        scene.audit()
        if not scene.topic.is_certain():
            return False

        application = scene.open("reader", scene.caller(READER))
        began = scene.now
        rows = [seen for _, seen in records_in(scene.call(application, "table", TOPIC))]
        application.kill()
        scene.topic.check_table(rows, began, scene.now)
        return True
