// Appends spans to a file. In production, use the exporter of your tracing system.

import { appendFileSync } from 'node:fs';

import { context, propagation, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import { W3CTraceContextPropagator } from '@opentelemetry/core';
import { NoopSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';

class SpanFile extends NoopSpanProcessor {
  /** @param {import('@opentelemetry/sdk-trace').ReadableSpan} span */
  onEnd(span) {
    const line = { trace: span.spanContext().traceId, service: 'mail', name: span.name };
    appendFileSync('spans.jsonl', `${JSON.stringify(line)}\n`);
  }
}

export function writeSpans() {
  context.setGlobalContextManager(new AsyncLocalStorageContextManager());
  propagation.setGlobalPropagator(new W3CTraceContextPropagator());
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SpanFile()] }));
}
