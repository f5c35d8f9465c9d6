"""Where a program is played: on real processes or in the simulator."""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from search.model.records import Seen
from search.program import Program

CLOCK_OFFSET_S = 600


class Refusal(Exception):
    """A call has failed."""

    def __init__(self, code: str, text: str, outcome: str = "unknown") -> None:
        super().__init__(f"{code} {text}")
        self.code = code
        self.outcome = outcome


class Exited(Exception):
    """An application has ended."""

    def __init__(self, status: int, errors: str) -> None:
        super().__init__(f"the application has ended with status {status}: {errors}")
        self.status = status


class Application(ABC):
    """A process that obeys the lines of ../applications.md."""

    @abstractmethod
    def write(self, *fields: str) -> None: ...

    @abstractmethod
    def read(self, seconds: float) -> list[str] | None:
        """Its next line; None if there is none in time. Raises `Exited`."""

    @abstractmethod
    def kill(self) -> None: ...


@dataclass(frozen=True)
class Caller:
    """An instance of an application, which has a certificate."""

    application: str
    instance: str = ""


def clock_offset(program: Program, whose: str) -> int:
    """For `clients` or the last `broker`."""
    return CLOCK_OFFSET_S * (program.has(f"{whose}-ahead") - program.has(f"{whose}-behind"))


def seen_in_json(record: dict[str, Any]) -> Seen:
    texts = [record.get(name) or "" for name in ("key", "value", "publisher")]
    key, value, publisher = texts
    appended = datetime.strptime(record["timestamp"], "%Y-%m-%dT%H:%M:%S.%f%z").timestamp()
    place = record["partition"], record["offset"]
    return Seen(place, key, value, publisher, record["headers"], appended)


class Stage(ABC):
    """A running cluster without topics. Brokers are numbered from 0."""

    def __init__(self, program: Program) -> None:
        self.brokers = 3 if program.has("three-brokers") else 1

    @abstractmethod
    def now(self) -> float:
        """Seconds, with those of each hibernation."""

    @abstractmethod
    def sleep(self, seconds: float) -> None: ...

    @abstractmethod
    def principal(self, caller: Caller) -> str: ...

    @abstractmethod
    def start(self, machine: str, caller: Caller, *arguments: str) -> Application:
        """A machine has one application at a time."""

    @abstractmethod
    def spool_directory(self, machine: str) -> str: ...

    @abstractmethod
    def operate(self, verb: str, *arguments: str) -> list[str]:
        """A command of an administrator, as tests/simulation/stage names it. Raises `Refusal`."""

    def allow(self, rules: list[tuple[str, str, str]]) -> None:
        """Gives a closed cluster its first rules, each with a principal, an action and a topic."""
        for rule in rules:
            self.operate("allow", *rule)

    @abstractmethod
    def log(self, topic: str) -> list[Seen]:
        """All that the topic stores."""

    @abstractmethod
    def kill_broker(self, broker: int) -> None: ...

    @abstractmethod
    def start_broker(self, broker: int) -> None:
        """Returns when it serves."""

    @abstractmethod
    def freeze(self, seconds: float) -> None:
        """All brokers stand for this time. Returns at once."""

    @abstractmethod
    def jump(self, seconds: int) -> None:
        """Sets the wall clocks of all applications ahead."""

    @abstractmethod
    def hibernate(self, seconds: int) -> None:
        """As after a pause of all virtual machines: only the dates advance. Brokers restart."""

    @abstractmethod
    def finish(self) -> None:
        """Raises `Refusal` if the stage has seen a fault of its own, such as a broker's panic."""

    @abstractmethod
    def close(self) -> None: ...

    def move(self, how: str) -> None:
        """Continues in a new cluster, by `export` and apply, or by backup and `restore`."""
        raise NotImplementedError("dimensions.NOT_SIMULATED")

    def request_as(self, token: str, broker: int, path: str, body: object = None) -> Any:
        """An HTTP request with the token of `client/TOKEN`. Raises `Refusal`."""
        raise NotImplementedError("dimensions.NOT_SIMULATED")
