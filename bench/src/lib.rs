//! Load generator with fixed schedules; latency is measured from the intended send time into HDR histograms.
//!
//! It uses the public client only. Messages of the warm-up are not counted; a run that did not reach its rate is marked
//! as saturated; acknowledged messages that were not received are counted as lost.

#![forbid(unsafe_code)]

mod clock;
mod error;
mod histogram;
mod ledger;
mod load;
mod machine;
mod meter;
mod number_ranges;
mod params;
mod payload;
mod report;
#[cfg(feature = "rivals")]
mod rival;
#[cfg(not(feature = "rivals"))]
mod rival_disabled;
mod rival_setup;
mod schedule;
mod schema;
mod skeleton;
mod target;
mod workers;
mod workload;

pub use error::BenchError;
pub use params::Mode;
pub use params::Params;
pub use report::Run;
pub use report::compare;
pub use report::median_run;
pub use report::page;
#[cfg(feature = "rivals")]
pub use rival::Rival;
#[cfg(not(feature = "rivals"))]
pub use rival_disabled::Rival;
pub use rival_setup::RivalSetup;
pub use schema::BarePath;
pub use schema::ClusterFacts;
pub use schema::Comparison;
pub use schema::Connections;
pub use schema::Failover;
pub use schema::FollowerRecovery;
pub use schema::Growth;
pub use schema::HostInfo;
pub use schema::Interference;
pub use schema::Latency;
pub use schema::Lookups;
pub use schema::MemberCosts;
pub use schema::MetricChange;
pub use schema::QuotaRates;
pub use schema::Report;
pub use schema::Results;
pub use schema::RivalMetric;
pub use schema::RivalReport;
pub use schema::Sample;
pub use schema::Second;
pub use schema::SkeletonComparison;
pub use schema::Spread;
pub use schema::Tool;
pub use schema::Usage;
pub use skeleton::Skeleton;
pub use skeleton::run_skeleton_process;
pub use workers::WorkerProgram;
pub use workers::run_worker;
pub use workload::RunEnvironment;
pub use workload::RunProgress;
pub use workload::run;
pub use workload::run_with_neighbor;
