//! Appends spans to a file. In production, use the exporter of your tracing system.

use std::fs::File;
use std::io;
use std::io::Write;

use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use serde_json::json;

#[derive(Debug)]
struct SpanFile(File);

impl SpanExporter for SpanFile {
    async fn export(&self, spans: Vec<SpanData>) -> OTelSdkResult {
        for span in spans {
            let trace = span.span_context.trace_id().to_string();
            let line = json!({ "trace": trace, "service": "billing", "name": span.name });
            let written = (&self.0).write_all(format!("{line}\n").as_bytes());
            written.map_err(|error| OTelSdkError::InternalFailure(error.to_string()))?;
        }
        Ok(())
    }
}

pub(crate) fn write_to(path: &str) -> io::Result<()> {
    let file = File::options().create(true).append(true).open(path)?;
    let provider = SdkTracerProvider::builder().with_simple_exporter(SpanFile(file));
    opentelemetry::global::set_tracer_provider(provider.build());
    Ok(())
}
