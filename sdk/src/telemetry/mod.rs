//! Spans of sends and of attempts to handle a record. Only `otel` and `propagation` know
//! OpenTelemetry, and no public item has one of its types.

#[cfg(feature = "opentelemetry_0_33")]
pub(crate) mod otel;
#[cfg(feature = "opentelemetry_0_33")]
mod propagation;
mod recorder;
mod span;

pub(crate) use recorder::{Ending, is_traced};
pub(crate) use span::ClientSpan;
