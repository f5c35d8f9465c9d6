"""Appends spans to a file. In production, use the exporter of your tracing system."""

import json

from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, SpanProcessor, TracerProvider


class SpanFile(SpanProcessor):
    def __init__(self, service: str) -> None:
        self._service = service

    def on_end(self, span: ReadableSpan) -> None:
        trace_id = trace.format_trace_id(span.context.trace_id)
        line = {"trace": trace_id, "service": self._service, "name": span.name}
        with open("spans.jsonl", "a") as file:
            file.write(json.dumps(line, separators=(",", ":")) + "\n")


def write_spans(service: str) -> None:
    provider = TracerProvider()
    provider.add_span_processor(SpanFile(service))
    trace.set_tracer_provider(provider)
