//! Reads and writes the trace context in headers, with the application's propagator.
//!
//! In Python and Node the default is W3C Trace Context, but in Rust it is to propagate nothing. So
//! this module uses that format itself unless the application has set a propagator.

use std::collections::HashMap;

use opentelemetry::trace::{SpanContext, TraceContextExt, TraceFlags};
use opentelemetry::{Context, global};
use quorate_net::TraceContext;

use crate::telemetry::recorder::ContextHeaders;

const TRACESTATE: &str = "tracestate";

/// The first header of each name, in lower case. A value that is not text is empty.
pub(super) struct Carrier(HashMap<String, String>);

impl Carrier {
    pub(super) fn new<'a>(headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>) -> Self {
        let mut texts = HashMap::new();
        for (name, value) in headers {
            let text = value.and_then(|value| std::str::from_utf8(value).ok());
            texts
                .entry(name.to_ascii_lowercase())
                .or_insert_with(|| text.unwrap_or_default().to_owned());
        }
        Self(texts)
    }

    /// The context in the headers, with nothing of the current one.
    pub(super) fn extract(&self) -> Context {
        let empty = Context::new();
        global::get_text_map_propagator(|propagator| {
            if propagator.fields().next().is_some() {
                return propagator.extract_with_context(&empty, &self.0);
            }
            self.read_w3c().map_or_else(Context::new, |parent| {
                empty.with_remote_span_context(parent)
            })
        })
    }

    fn read_w3c(&self) -> Option<SpanContext> {
        let parent = TraceContext::parse(self.0.get(TraceContext::HEADER)?.as_bytes())?;
        let flags = TraceFlags::default().with_sampled(parent.recorded);
        let state = self.0.get(TRACESTATE).and_then(|state| state.parse().ok());

        Some(SpanContext::new(
            parent.trace.into(),
            parent.parent.into(),
            flags,
            true,
            state.unwrap_or_default(),
        ))
    }

    /// The headers of `context` that the message does not have, in the order of their names.
    pub(super) fn missing_headers(&self, context: &Context) -> ContextHeaders {
        let mut all = HashMap::new();
        global::get_text_map_propagator(|propagator| {
            if propagator.fields().next().is_some() {
                propagator.inject_context(context, &mut all);
            } else {
                write_w3c(context.span().span_context(), &mut all);
            }
        });

        let mut headers = Vec::from_iter(all);
        headers.retain(|(name, value)| !value.is_empty() && !self.0.contains_key(name));
        headers.sort_unstable();
        headers
    }
}

fn write_w3c(span: &SpanContext, headers: &mut HashMap<String, String>) {
    if !span.is_valid() {
        return;
    }

    let flags = u8::from(span.is_sampled());
    let parent = format!("00-{}-{}-{flags:02x}", span.trace_id(), span.span_id());
    headers.insert(TraceContext::HEADER.to_owned(), parent);
    headers.insert(TRACESTATE.to_owned(), span.trace_state().header());
}
