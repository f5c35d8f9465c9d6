//! Metrics and traces of the broker, and their export. Depends on no other module.
//!
//! Counting is one atomic addition, without lock, look-up or allocation. Hot paths must keep the handle
//! of a metric, and count once per batch or page, never per record.

mod catalogue;
mod groups;
mod histogram;
mod labelled;
mod number;
mod storage;
mod topics;
mod trace;

pub use crate::metrics::catalogue::MetricDescription;
pub use crate::metrics::catalogue::Metrics;
pub use crate::metrics::groups::GroupGauges;
pub use crate::metrics::groups::GroupMeter;
pub use crate::metrics::histogram::Histogram;
pub use crate::metrics::histogram::float;
pub use crate::metrics::labelled::Labelled;
pub use crate::metrics::number::Counter;
pub use crate::metrics::number::Gauge;
pub use crate::metrics::number::GaugeGuard;
pub use crate::metrics::storage::Stopwatch;
pub use crate::metrics::storage::TimedStorage;
pub use crate::metrics::topics::RecordCounters;
pub use crate::metrics::topics::TopicMeter;
pub use crate::metrics::trace::BatchKey;
pub use crate::metrics::trace::Span;
pub use crate::metrics::trace::SpanSink;
pub use crate::metrics::trace::Trace;
pub use crate::metrics::trace::TracedBatches;
pub use crate::metrics::trace::Tracer;
