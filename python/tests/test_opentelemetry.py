"""Spans and metrics, as OpenTelemetry's SDK exports them."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from opentelemetry import baggage, metrics, trace
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.semconv._incubating.attributes import messaging_attributes
from opentelemetry.semconv._incubating.metrics.messaging_metrics import (
    MESSAGING_CLIENT_CONSUMED_MESSAGES,
    MESSAGING_CLIENT_OPERATION_DURATION,
    MESSAGING_CLIENT_SENT_MESSAGES,
    MESSAGING_PROCESS_DURATION,
)

import quorate
from quorate import _telemetry, blocking
from quorate.testing import FakeRecord
from quorate.testing.blocking import Cluster

_ROOT = Path(__file__).parents[2]
_GUIDE = (_ROOT / "docs/guides/telemetry.md").read_text()
_OWN = f"00-{5:032x}-{6:016x}-01"

_exporter = InMemorySpanExporter()
_reader = InMemoryMetricReader()
_tracer = trace.get_tracer("test")


@pytest.fixture(scope="session")
def _providers() -> None:
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(_exporter))
    trace.set_tracer_provider(provider)
    metrics.set_meter_provider(MeterProvider([_reader]))


@pytest.fixture(autouse=True)
def _enabled(_providers: None, client: blocking.Client, topic: str) -> Iterator[None]:
    client.admin.create_topic(topic, partitions=1)
    _exporter.clear()
    quorate.enable_opentelemetry()
    yield
    _telemetry.recorder = None


def _spans(operation: str) -> list[Any]:
    return [span for span in _exporter.get_finished_spans() if span.name.startswith(operation)]


def _column(operation: str, key: str) -> list[object]:
    return [span.attributes.get(key) for span in _spans(operation)]


def _counts(name: str, topic: str) -> dict[str | None, int]:
    """For each `error.type`, the value of a counter or the number of values in a histogram."""
    data: Any = _reader.get_metrics_data()
    scopes = data.resource_metrics[0].scope_metrics
    (metric,) = [one for scope in scopes for one in scope.metrics if one.name == name]
    return {
        point.attributes.get("error.type"): getattr(point, "count", None) or point.value
        for point in metric.data.data_points
        if point.attributes["messaging.destination.name"] == topic
    }


def test_every_way_to_send_has_one_span_and_passes_it_on(
    client: blocking.Client, topic: str, tmp_path: Path
) -> None:
    records = client.subscribe(topic, start="earliest")

    def pausing() -> Iterator[str]:
        yield "c"
        # Another thread has to send that message.
        stored.extend(next(records) for _ in "abc")
        yield "d"

    stored: list[quorate.Record] = []
    with client.producer(topic) as producer, blocking.Spool(tmp_path, topic) as spool:
        with _tracer.start_as_current_span("request") as request:
            client.publish(topic, "a")
            producer.send("b", id="b")
            producer.send_many(pausing())
            producer.publish_atomic(["e", "f"])
            spool.send("g")
        stored.extend(next(records) for _ in "defg")

    assert _column("send", "messaging.quorate.offset") == [*range(6), None]
    assert _column("send", "server.address") == ["127.0.0.1"] * 7
    assert _column("send", "messaging.message.id")[1] == str(quorate.message_id("b"))
    for span, record in zip(_spans(f"send {topic}"), stored):
        assert (span.kind, span.parent) == (trace.SpanKind.PRODUCER, request.get_span_context())
        assert f"-{span.context.span_id:016x}-" in str(dict(record.headers)["traceparent"])
    assert _counts(MESSAGING_CLIENT_SENT_MESSAGES, topic) == {None: 7}
    assert _counts(MESSAGING_CLIENT_OPERATION_DURATION, topic) == {None: 7}


def test_failed_sends_are_counted_by_their_codes(topic: str) -> None:
    async def main() -> list[str]:
        async with quorate.Client() as client:
            with pytest.raises(quorate.PreconditionFailedError) as failed:
                await client.publish(topic, "a", expect_end=9)

            producer = await client.producer(topic)
            with pytest.raises(quorate.Error) as refused:
                await producer.send("b", partition=9)

            # Nothing waits for this message when its producer ends.
            producer.send("c").cancel()
            producer._release()
            with pytest.raises(quorate.ClosedError) as closed:
                await producer.flush()
            with pytest.raises(quorate.ClosedError, match="no receipt"):
                await client.close()
        return [failed.value.code, refused.value.code, closed.value.code]

    codes = asyncio.run(main())
    assert _column("send", "error.type") == codes
    assert _counts(MESSAGING_CLIENT_SENT_MESSAGES, topic) == dict.fromkeys(codes, 1)


def test_own_trace_survives_retries_and_dead_letters(client: blocking.Client, topic: str) -> None:
    headers = (("Traceparent", _OWN.encode()), ("baggage", b"tenant=ann"), ("raw", b"\xff"))
    with _tracer.start_as_current_span("relay") as relay:
        client.publish(topic, "a", headers=headers)

    dead = f"dead-letters-{topic}"
    client.admin.create_topic(dead, partitions=1)
    with client.group(topic, [topic], order="none", retry_backoff_ms=1, dead_letter=dead) as group:
        with suppress(OSError), next(group) as first:
            raise OSError("no database")
        with next(group):
            raise quorate.Reject("no customer")
        group.commit()
        assert client.admin.redrive_dead_letters(topic) == 1

        def handle(record: blocking.GroupRecord) -> None:
            group.stop()
            with record:
                _tracer.start_span(f"query {baggage.get_baggage('tenant')}").end()

        group.run(handle)

    attempts = _spans(f"process {topic}")
    assert first.headers == headers
    assert _column("process", "messaging.quorate.attempt") == [1, 2, 1]
    assert _column("process", "error.type") == ["nack", "reject", None]
    assert attempts[0].status.description == "OSError: no database"
    assert __file__ in attempts[0].events[0].attributes["exception.stacktrace"]
    assert _spans("query ann")[0].parent == attempts[2].context
    assert trace.get_current_span() is trace.INVALID_SPAN

    (send,) = _spans("send")
    assert send.links[0].context == relay.get_span_context()
    assert {(one.context.trace_id, one.parent.span_id) for one in [send, *attempts]} == {(5, 6)}

    assert _counts(MESSAGING_PROCESS_DURATION, topic) == {"nack": 1, "reject": 1, None: 1}
    assert _counts(MESSAGING_CLIENT_CONSUMED_MESSAGES, topic) == {None: 3}
    assert _counts("messaging.quorate.process.attempt", topic) == {None: 3}


def test_reply_is_in_the_trace_of_its_request(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.group(topic, [topic]) as group:
            replied = asyncio.Event()

            async def reply_and_hang(request: quorate.GroupRecord) -> None:
                await client.reply(request, "pong")
                replied.set()
                await asyncio.Event().wait()

            await client.admin.create_topic(f"replies-of-{topic}", partitions=1)
            running = asyncio.ensure_future(group.run(reply_and_hang))
            async with client.requester(f"replies-of-{topic}") as requester:
                await requester.request(topic, "ping", timeout=50)

            await replied.wait()
            running.cancel()
            await asyncio.wait([running])

    asyncio.run(main())
    (attempt,) = _spans("process")
    assert attempt.parent.span_id == _spans(f"send {topic}")[0].context.span_id
    assert _spans("send replies")[0].parent == attempt.context
    assert attempt.attributes["error.type"] == "cancelled"


def test_malformed_context_starts_a_new_trace(client: blocking.Client, topic: str) -> None:
    client.publish(topic, "a", headers={"traceparent": b"\xff"})
    with client.group(topic, [topic]) as group, _tracer.start_as_current_span("worker"):
        with next(group) as record, FakeRecord.of("has no span"):
            assert record.headers == (("traceparent", b"\xff"),)

    assert [span.parent for span in _spans("process")] == [None]


def test_all_clients_and_the_guide_use_the_same_names() -> None:
    def names(text: str) -> set[str]:
        return set(re.findall(r"\bmessaging\.[a-z.]+[a-z]", text))

    for source in [
        "sdk/src/telemetry/otel.rs",
        "python/src/quorate/_opentelemetry.py",
        "node/src/opentelemetry.ts",
    ]:
        assert names((_ROOT / source).read_text()) == names(_GUIDE), source

    # The other tests take the names of metrics from the conventions.
    others = {name for name in names(_GUIDE) if not re.search("quorate|duration|messages", name)}
    assert others <= set(map(str, vars(messaging_attributes).values()))


def test_package_works_without_opentelemetry(client: blocking.Client, topic: str) -> None:
    program = f"""
import sys
sys.modules["opentelemetry"] = None
import quorate
with quorate.blocking.Client() as client:
    client.publish({topic!r}, "a")
quorate.enable_opentelemetry()
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert ended.stderr.endswith("run pip install opentelemetry-api\n")
    assert next(client.subscribe(topic, start="earliest")).headers == ()


def test_program_of_the_guide_prints_one_trace(cluster: Cluster) -> None:
    (program,) = re.findall(r"```python\n(# traced.py.*?)```", _GUIDE, re.DOTALL)
    output = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=50)

    assert re.findall(r'"name": "(.*)"', output) == ["send images", "process images"]
    assert len(set(re.findall(r'"trace_id": "(.*)"', output))) == 1
