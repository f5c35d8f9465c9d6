//! The report of a run: its schema, comparisons, and the output for people and other tools.

mod compare;
mod hdr;
mod html;
mod metric;
mod repeat;
mod rivals;
mod schema;
mod series;

pub use crate::report::compare::compare;
pub use crate::report::html::page;
pub use crate::report::repeat::middle;
pub use crate::report::schema::BarePath;
pub use crate::report::schema::ClusterFacts;
pub use crate::report::schema::Comparison;
pub use crate::report::schema::Connections;
pub use crate::report::schema::Failover;
pub use crate::report::schema::FollowerRecovery;
pub use crate::report::schema::Growth;
pub use crate::report::schema::HostInfo;
pub use crate::report::schema::Interference;
pub use crate::report::schema::Latency;
pub use crate::report::schema::Lookups;
pub use crate::report::schema::MemberCosts;
pub use crate::report::schema::MetricChange;
pub use crate::report::schema::QuotaRates;
pub use crate::report::schema::Report;
pub use crate::report::schema::Results;
pub use crate::report::schema::RivalMetric;
pub use crate::report::schema::RivalReport;
pub use crate::report::schema::Sample;
pub use crate::report::schema::Second;
pub use crate::report::schema::SkeletonComparison;
pub use crate::report::schema::Spread;
pub use crate::report::schema::Tool;
pub use crate::report::schema::Usage;

pub(crate) use crate::report::schema::SCHEMA;
pub(crate) use crate::report::series::Interval;
pub(crate) use crate::report::series::Total;
pub(crate) use crate::report::series::Totals;
