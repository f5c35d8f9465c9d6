"""A member in a program that uses the library of Rust, C or Python, or the Node package."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from runner.member import Answer, Delivery, Joining, Member
from runner.process import DEADLINE_S, Failure, Process
from runner.scenario import ROOT


def _delivery(fields: list[str]) -> Delivery:
    _, id, topic, partition, offset, attempt, key, value, *pairs = fields
    headers = dict(pair.split("=", 1) for pair in pairs)
    return Delivery(id, topic, int(partition), int(offset), int(attempt), key, value, headers)


class LibraryMember(Member):
    def __init__(
        self, command: Sequence[object], environment: Mapping[str, str], joining: Joining
    ) -> None:
        settings = [f"{name}={value}" for name, value in joining.settings.items()]
        notices = {"CONFORMANCE_NOTICES": "1"} if joining.notices else {}
        self._process = Process(
            [*command, joining.group, ",".join(joining.topics), *settings],
            {**joining.cluster.environment, **environment, **notices},
        )

    def _result(self, seconds: float = 0) -> list[str]:
        line = self._process.line(seconds + DEADLINE_S)
        if line is None:
            raise Failure(f"the call does not return: {self._process.errors()}")
        return line.split("\t")

    def _call(self, *words: str) -> list[str]:
        self._process.write("\t".join(words))
        return self._result()

    def _wait_for(self, command: str, seconds: float) -> list[str] | None:
        self._process.write(f"{command}\t{max(1, round(seconds * 1000))}")
        result = self._result(seconds)
        return None if result == ["none"] else result

    def join(self) -> None:
        self._result()

    def take(self, seconds: float) -> Delivery | None:
        result = self._wait_for("take", seconds)
        return None if result is None else _delivery(result)

    def batch(self, most: int, seconds: float) -> list[Delivery]:
        self._process.write(f"batch\t{most}\t{round(seconds * 1000)}")
        _, count = self._result(seconds)
        return [_delivery(self._result()) for _ in range(int(count))]

    def cancel(self) -> Delivery:
        return _delivery(self._call("cancel"))

    def answer(self, delivery: Delivery, answer: Answer) -> bool:
        delay = "" if answer.delay_ms is None else str(answer.delay_ms)
        arguments = [] if answer.name == "extend" else [delay, answer.reason]
        return self._call(answer.name, delivery.receipt, *arguments) == ["ok"]

    def stop(self) -> None:
        self._call("stop")

    def commit(self) -> None:
        self._call("commit")

    def notice(self, seconds: float) -> tuple[str, str] | None:
        result = self._wait_for("notice", seconds)
        return None if result is None else (result[0], result[1])

    def close(self) -> None:
        self._process.write("close")
        self._process.expect_success()

    def result_id(self, delivery: Delivery) -> str:
        return self._call("result_id", delivery.receipt)[0]

    def publish_atomic(self, topic: str, letters: str, expect_end: int | None, ids: bool) -> str:
        end = "" if expect_end is None else str(expect_end)
        return self._call("atomic", topic, letters, end, "ids" if ids else "")[0]

    def flush(self, topic: str) -> int:
        return int(self._call("flush", topic)[0])

    def close_client(self) -> None:
        self._process.write("close_client")
        self._process.expect_success()

    def send_signal(self, number: int) -> None:
        self._process.send_signal(number)

    def leave(self) -> None:
        self._process.write("leave")
        self._process.expect_success()

    def raise_error(self) -> None:
        self._process.write("raise")
        if self._process.wait() != 1 or "the handler has failed" not in self._process.errors():
            raise Failure(f"the program did not end with its error: {self._process.errors()}")

    def kill(self) -> None:
        self._process.kill()


def start_node_member(joining: Joining) -> LibraryMember:
    """`in_flight_max` becomes `parallel`: the package has a handler for each record it holds."""
    settings = {"in_flight_max": str(joining.holds), **joining.settings}
    environment = joining.cluster.gateway_environment(joining.broker)
    command = ["node", ROOT / "node/build/driver.js"]
    return LibraryMember(command, environment, replace(joining, settings=settings))
