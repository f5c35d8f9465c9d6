"""The driver of HTTP, server-sent events and WebSockets. It uses no code of Quorate.

Each operation returns how many of its results are correct.
"""

import itertools
from collections.abc import Callable, Iterator

from interface_costs.drivers.gateway import Gateway, Json, WebSocket
from interface_costs.drivers.task import SUBSCRIBERS, Task, measured

BATCH_MESSAGES = 100
# Large messages come in smaller batches, which stay below the gateway's limit of a body.
BATCH_BYTES_MAX = 2 << 20
PAGE_RECORDS = 1_000
TAKEN_JOBS = 10
TAKE_WAIT_MS = 5_000


def batches(task: Task) -> Iterator[range]:
    return task.batches(min(BATCH_MESSAGES, BATCH_BYTES_MAX // task.size))


def message(task: Task, number: int) -> Json:
    return {"value": task.payload(number).decode()}


def post_records(gateway: Gateway, task: Task, numbers: range) -> int:
    body = {"records": [message(task, number) for number in numbers]}
    results = gateway.post(f"topics/{task.topic}/records", body)["results"]
    return sum(each["offset"] == number for each, number in zip(results, numbers, strict=True))


def publish(gateway: Gateway, task: Task) -> int:
    return sum(post_records(gateway, task, numbers) for numbers in task.batches(1))


def publish_100(gateway: Gateway, task: Task) -> int:
    return sum(post_records(gateway, task, numbers) for numbers in batches(task))


def ingest(gateway: Gateway, task: Task) -> int:
    def line(number: int) -> bytes:
        # The whole line is stored, so it has the size of a payload.
        before, after = b'{"v":"', b'"}'
        return before + task.payload(number)[len(before) + len(after) :] + after

    stored = 0
    for numbers in batches(task):
        body = b"\n".join(map(line, numbers))
        reply = gateway.post_bytes(f"topics/{task.topic}/ingest", body, "application/x-ndjson")
        stored += reply["stored"]
    return stored


def count_correct(task: Task, records: Iterator[Json]) -> int:
    taken = itertools.islice(records, task.count)
    return sum(len(record["value"]) == task.size for record in taken)


def read(gateway: Gateway, task: Task) -> int:
    def records() -> Iterator[Json]:
        path = f"topics/{task.topic}/records?limit={PAGE_RECORDS}"
        page = gateway.get(f"{path}&partition=0&from=earliest")
        while page["records"]:
            yield from page["records"]
            page = gateway.get(f"{path}&cursor={page['next']}")

    return count_correct(task, records())


def events(gateway: Gateway, task: Task) -> int:
    received = gateway.events(f"topics/{task.topic}/records?from=earliest")
    return count_correct(task, (event for event in received if "offset" in event))


def get(gateway: Gateway, task: Task) -> int:
    records = (gateway.get(f"topics/{task.topic}/keys/{key}") for key in task.shuffled_keys())
    return count_correct(task, records)


def queue(gateway: Gateway, task: Task) -> int:
    def settled_jobs() -> Iterator[Json]:
        take = {"topics": [task.topic], "max": TAKEN_JOBS, "wait_ms": TAKE_WAIT_MS}
        while jobs := gateway.post(f"groups/{task.topic}/take", take)["records"]:
            gateway.post(f"groups/{task.topic}/settle", {"ack": [job["receipt"] for job in jobs]})
            yield from jobs

    return count_correct(task, settled_jobs())


def subscribe(socket: WebSocket, task: Task, **options: object) -> None:
    socket.send([{"type": "subscribe", "topic": task.topic, "client_id": "bench", **options}])
    socket.receive("ack")


def next_event_is_correct(socket: WebSocket, task: Task) -> bool:
    return len(socket.receive("event")["message"]["payload"]) == task.size


def socket_publish_100(gateway: Gateway, task: Task) -> None:
    def request(number: int) -> Json:
        sent = message(task, number)
        return {"type": "publish", "topic": task.topic, "message": sent, "request_id": number}

    socket = gateway.web_socket()
    with measured():
        correct = 0
        for numbers in batches(task):
            socket.send(map(request, numbers))
            correct += sum(socket.receive("ack")["status"] == "ok" for _ in numbers)
        task.check(correct)


def socket_read(gateway: Gateway, task: Task) -> None:
    socket = gateway.web_socket()
    with measured():
        subscribe(socket, task, resume={}, policy="pause")
        task.check(sum(next_event_is_correct(socket, task) for _ in range(task.count)))


def socket_fan_out(gateway: Gateway, task: Task) -> None:
    sockets = [gateway.web_socket() for _ in range(SUBSCRIBERS)]
    for socket in sockets:
        subscribe(socket, task)

    with measured():
        correct = 0
        for number in range(task.count // SUBSCRIBERS):
            post_records(gateway, task, range(number, number + 1))
            correct += sum(next_event_is_correct(socket, task) for socket in sockets)
        task.check(correct)


OPERATIONS: dict[str, Callable[[Gateway, Task], int]] = {
    "publish": publish,
    "publish-100": publish_100,
    "ingest": ingest,
    "read": read,
    "events": events,
    "get": get,
    "queue": queue,
}
# These set their own marks, once their sockets are open, and check their own results.
SOCKET_OPERATIONS = {
    "socket-publish-100": socket_publish_100,
    "socket-read": socket_read,
    "socket-fan-out": socket_fan_out,
}


def main() -> None:
    task = Task.from_arguments()
    gateway = Gateway()
    # Connects before the first mark.
    gateway.get(f"topics/{task.topic}")

    if task.operation in SOCKET_OPERATIONS:
        SOCKET_OPERATIONS[task.operation](gateway, task)
    else:
        with measured():
            task.check(OPERATIONS[task.operation](gateway, task))


if __name__ == "__main__":
    main()
