"""Kills, outages and clocks that jump."""

from search.program import Step
from search.scene import Scene
from search.stage import CLOCK_OFFSET_S

# Longer than any fixed wait at an exit, and shorter than the delivery timeout.
OUTAGE_S = 7.0
# The time for an election, and for clients to connect again.
RECOVERY_S = 5.0


class Faults:
    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._down: int | None = None
        self._jump = CLOCK_OFFSET_S

    def running_broker(self, wanted: int) -> int:
        brokers = [each for each in range(self._scene.stage.brokers) if each != self._down]
        return brokers[wanted % len(brokers)]

    def strike(self, step: Step) -> None:
        scene = self._scene
        match step.get("fault"):
            case "":
                return
            case "jump":
                # No member loses anything by that (T4).
                self._jump = -self._jump
                scene.stage.jump(self._jump)
                return
            case "kill":
                self.revive()
                self._down = step.number("broker") % scene.stage.brokers
                scene.stage.kill_broker(self._down)
                if scene.stage.brokers == 1:
                    self.revive()
            case "outage":
                scene.stage.freeze(OUTAGE_S)
                scene.group.disturb(scene.now + OUTAGE_S + RECOVERY_S)
            case "hibernation":
                self.revive()
                scene.stage.hibernate(CLOCK_OFFSET_S)
        scene.group.disturb(scene.now + RECOVERY_S)

    def revive(self) -> None:
        if self._down is not None:
            self._scene.stage.start_broker(self._down)
            self._down = None
