"""The client for programs without an event loop."""

from __future__ import annotations

import inspect
import json
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate
from quorate import blocking


def test_script_publishes_and_reads(topic: str) -> None:
    with blocking.Client() as client:
        assert client.admin.create_topic(topic)
        assert client.publish(topic, "0", key="a").offset == 0
        with client.producer(topic, linger_us=0) as producer:
            receipt = producer.send("1", headers={"a": "b"})
            assert (receipt.offset, receipt.level) == (1, "quorum")
            assert len(producer.send_many(str(number) for number in range(2, 5000))) == 4998
            results = producer.send_many([b"", bytes(9 << 20)], return_exceptions=True)
            assert isinstance(results[1], quorate.MessageTooLargeError)
            with pytest.raises(quorate.MessageTooLargeError):
                producer.send(bytes(9 << 20))
        stored = client.subscribe(topic, start="earliest", until="tail")
        assert [record.text() for record in stored] == [*map(str, range(5000)), ""]
        page = client.read(topic, start="offset:1", limit=2)
        assert [record.offset for record in page.records] == [1, 2]
        with client.subscribe(topic, start="earliest") as subscription:
            assert next(subscription).offset == 0
            subscription.seek("last:1")
            assert next(subscription).offset == 5000
    assert repr(client) == "<quorate.blocking.Client, closed>"
    client.close()
    producer.close()
    with pytest.raises(quorate.ClosedError):
        client.publish(topic, "a")


@pytest.mark.parametrize(
    "name",
    ["Client", "Producer", "Spool", "Subscription", "Group", "GroupRecord", "Table", "Admin"],
)
def test_both_faces_have_the_same_methods(name: str) -> None:
    def described(kind: type) -> dict[str, object]:
        return {
            name: [(one.name, one.kind, one.default) for one in parameters(member)]
            for name, member in inspect.getmembers(kind)
            if not name.startswith("_")
        }

    def parameters(member: object) -> list[inspect.Parameter]:
        found = inspect.signature(member).parameters if inspect.isfunction(member) else {}
        return [one for one in found.values() if one.name != "self"]

    asynchronous = getattr(quorate._admin if name == "Admin" else quorate, name)
    ours, theirs = described(getattr(blocking, name)), described(asynchronous)
    # The asynchronous objects get these when they are created.
    for attribute in {"topic", "topics", "name"} & ours.keys() - theirs.keys():
        del ours[attribute]
    assert ours == theirs


def test_lag_flush_batches_and_timeouts(topic: str) -> None:
    with blocking.Client() as client, client.producer(topic) as producer:
        subscription = client.subscribe(topic)
        for timeout in (0, 0.01, -1):
            with pytest.raises(quorate.TimeoutError):
                subscription.next(timeout=timeout)
        producer.send_many(list("abcdef"))
        producer.drain()
        producer.flush()
        assert (producer.topic, producer.in_flight) == (topic, 0)
        assert next(subscription).text() == "a"
        assert subscription.lag == 5
        assert [record.text() for record in next(subscription.batches(2))] == ["b", "c"]
        subscription.close()
        with client.group(topic, [topic]) as group:
            batches = group.batches(4)
            done = 0
            while done < 6:
                jobs = next(batches)
                assert len(jobs) <= 4
                done += sum(job.ack() for job in jobs)
            assert (group.lag, group.assignment) == (0, {(topic, 0): 6})
            group.stop()
            assert (group.next(), list(batches)) == (None, [])


def test_generator_may_use_the_client(topic: str) -> None:
    with blocking.Client() as client, client.producer(topic) as producer:

        def offsets() -> Iterator[str]:
            for _ in range(3):
                yield str(client.publish(topic, "x").offset)

        assert len(producer.send_many(offsets())) == 3


def test_threads_share_a_client(topic: str) -> None:
    with blocking.Client() as client, client.producer(topic) as producer:

        def publish(thread: int) -> list[int | None]:
            return [producer.send(f"{thread}/{number}").offset for number in range(50)]

        with ThreadPoolExecutor(4) as threads:
            offsets = list(threads.map(publish, range(4)))
        assert sorted(offset or 0 for own in offsets for offset in own) == list(range(200))
        for own in offsets:
            assert own == sorted(own, key=lambda offset: offset or 0)
        subscription = client.subscribe(topic, start="earliest", until="tail")
        with ThreadPoolExecutor(4) as threads:
            shares = list(threads.map(lambda _: [r.offset for r in subscription], range(4)))
        assert sorted(offset for share in shares for offset in share) == list(range(200))


def test_group_handles_records_in_threads(topic: str) -> None:
    with blocking.Client() as client:
        client.producer(topic).send_many(str(number) for number in range(9))
        together = threading.Barrier(3, timeout=20)
        handled = []

        def handle(record: blocking.GroupRecord) -> None:
            together.wait()
            record.ack_wait()
            handled.append(record.offset)
            if len(handled) == 9:
                group.stop()

        with client.group(topic, [topic], order="none") as group:
            group.run(handle, parallel=3)
        assert sorted(handled) == list(range(9))
        with client.group(topic, [topic], order="none") as group:
            client.publish(topic, "last")
            record = next(group)
            assert (record.text(), record.attempt) == ("last", 1)
            record.ack()
            group.commit()


@pytest.mark.parametrize(
    "call",
    [
        "next(client.subscribe(topic))",
        "next(client.group(topic, [topic]))",
        "client.group(topic, [topic]).run(print)",
    ],
)
def test_interrupt_ends_a_call_that_waits(topic: str, call: str) -> None:
    program = f"""
import sys, threading
from quorate import blocking
topic = {topic!r}
with blocking.Client() as client:
    client.admin.create_topic(topic)
    try:
        print("waiting", flush=True)
        {call}
    except KeyboardInterrupt:
        print("interrupted", client.publish(topic, "a").offset)
"""
    with subprocess.Popen(
        [sys.executable, "-c", program], stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "waiting\n"
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=20)[0] == "interrupted 0\n"
        assert process.returncode == 0


_INTERRUPTED_EVERYWHERE = """
import faulthandler, itertools, sys
from quorate import blocking

def is_interrupted(call, place):
    places = itertools.count()

    # Python looks for signals at the start of a function, and after a call into C.
    def profile(frame, event, argument):
        if event in ("call", "c_return") and next(places) == place:
            raise KeyboardInterrupt

    try:
        sys.setprofile(profile)
        call()
        sys.setprofile(None)
    except KeyboardInterrupt:
        return True
    return False

faulthandler.dump_traceback_later(45, exit=True)
topic = sys.argv[1]
with blocking.Client() as client:
    client.admin.create_topic(topic, partitions=1)
    producer = client.producer(topic)
    group = client.group(topic, [topic])
    place = 0
    while is_interrupted(lambda: eval(sys.argv[2]), place):
        client.publish(topic, "the client still works")
        place += 1
    print(place)
"""


@pytest.mark.parametrize(
    "call",
    [
        "client.publish(topic, 'a')",
        "client.admin.describe_topic(topic)",
        "producer.send('a')",
        "group.commit()",
    ],
)
def test_interrupt_at_any_place_of_a_call_is_raised_as_such(topic: str, call: str) -> None:
    program = [sys.executable, "-c", _INTERRUPTED_EVERYWHERE, topic, call]
    assert int(subprocess.check_output(program, timeout=50)) > 10


def test_producer_outlives_the_variable_of_its_client(topic: str) -> None:
    with blocking.Client() as client:
        client.admin.create_topic(topic, partitions=1)
    program = (
        f"import quorate; print(quorate.blocking.Client().producer({topic!r}).send('a').offset)"
    )
    assert subprocess.check_output([sys.executable, "-c", program], timeout=50) == b"0\n"


_UNDER_GEVENT = """
from gevent import monkey; monkey.patch_all()
import asyncio, sys, gevent
from quorate import blocking

with blocking.Client() as one, blocking.Client() as other:
    one.admin.create_topic(sys.argv[1], partitions=1)
    reading = gevent.spawn(next, other.subscribe(sys.argv[1]))
    one.publish(sys.argv[1], "apples")
    print(reading.get().text(), asyncio._get_running_loop())
"""


def test_greenlets_of_gevent_see_no_event_loop(topic: str) -> None:
    output = subprocess.check_output([sys.executable, "-c", _UNDER_GEVENT, topic], timeout=50)
    assert output == b"apples None\n"


_BACKLOG_UNDER_GEVENT = """
from gevent import monkey; monkey.patch_all()
import collections, itertools, json, sys, gevent
from quorate import blocking

topic = sys.argv[1]
block = monkey.get_original("time", "sleep")
steps = collections.Counter()
events = []

def note_turns():
    while True:
        gevent.sleep(0.001)
        events.append("turn")

def step(way):
    steps[way] += 1
    # A new member still waits for its first records, which gives other greenlets their turns.
    if steps[way] > 170:
        # The work, which takes longer than a time slice.
        block(0.011)
        events.append(way)
    return steps[way] == 180

with blocking.Client() as client:
    gevent.spawn(note_turns)
    with client.group(f"{topic}-run", [topic]) as group:
        group.run(lambda _: group.stop() if step("run") else None)
    with client.group(f"{topic}-loop", [topic]) as group:
        any(record.ack() and step("group") for record in group)
    with client.group(f"{topic}-batches", [topic]) as group:
        any(record.ack() and step("group batches") for (record,) in group.batches(1))
    with client.subscribe(topic, start="earliest") as subscription:
        any(step("subscription") for _ in subscription)
        any(step("subscription batches") for _ in subscription.batches(1))

print(json.dumps([[way, len(list(row))] for way, row in itertools.groupby(events)]))
"""


def test_loops_over_a_backlog_let_other_greenlets_run(client: blocking.Client, topic: str) -> None:
    ways = {"run", "group", "group batches", "subscription", "subscription batches"}
    # The hub may resume the loop before it fires the timer of the other greenlet.
    steps_in_a_row_max = 2
    client.admin.create_topic(topic, partitions=1)
    with client.producer(topic) as producer:
        producer.send_many(["job"] * 500)

    program = [sys.executable, "-c", _BACKLOG_UNDER_GEVENT, topic]
    rows = json.loads(subprocess.check_output(program, timeout=50))

    assert {way for way, _ in rows} == {*ways, "turn"}
    assert {way for way, steps in rows if steps > steps_in_a_row_max} <= {"turn"}


def test_each_record_has_its_own_header_names(client: blocking.Client, topic: str) -> None:
    sent = [((f"name-{number % 7}", b"1"), ("größe", b"2")) for number in range(300)]
    client.admin.create_topic(topic, partitions=1)
    with client.producer(topic) as producer:
        producer.send_many([quorate.Message("a", headers=headers) for headers in sent])

    together = client.read(topic, limit=len(sent)).records
    one_by_one = client.subscribe(topic, start="earliest", until="tail")

    assert [record.headers for record in together] == sent
    assert [record.headers for record in one_by_one] == sent
