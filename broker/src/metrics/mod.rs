//! Metrics and traces of the broker, and their export. Depends on no other module.
//!
//! Counting is one atomic addition, without lock, look-up or allocation. Hot paths must keep the
//! handle of a metric, and count once per batch or page, never per record.

pub(crate) mod busiest_task;
mod catalogue;
mod groups;
mod histogram;
mod labelled;
mod number;
mod principals;
mod storage;
mod tasks;
mod time_slice;
mod topics;
mod trace;
mod waits;

pub use crate::metrics::busiest_task::BusiestTask;
pub use crate::metrics::catalogue::{MetricDescription, Metrics};
pub(crate) use crate::metrics::groups::GroupCondition;
pub use crate::metrics::groups::{GroupFigures, GroupMeter};
pub use crate::metrics::histogram::{Histogram, float};
pub use crate::metrics::labelled::Labelled;
pub use crate::metrics::number::{Counter, Gauge, GaugeGuard};
pub(crate) use crate::metrics::principals::{ClientTransport, MeteredConnection, PrincipalMeter};
pub use crate::metrics::storage::{Stopwatch, TimedStorage};
pub(crate) use crate::metrics::tasks::Task;
pub use crate::metrics::topics::{RecordCounters, TopicMeter};
pub use crate::metrics::trace::{BatchKey, Span, SpanSink, Trace, TracedBatches, Tracer};
