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
mod skeleton;
mod target;
mod workers;
mod workload;

pub use error::BenchError;
pub use params::Mode;
pub use params::Params;
pub use report::BarePath;
pub use report::ClusterFacts;
pub use report::Comparison;
pub use report::Connections;
pub use report::Failover;
pub use report::FollowerRecovery;
pub use report::Growth;
pub use report::HostInfo;
pub use report::Interference;
pub use report::Latency;
pub use report::Lookups;
pub use report::MemberCosts;
pub use report::MetricChange;
pub use report::QuotaRates;
pub use report::Report;
pub use report::Results;
pub use report::RivalMetric;
pub use report::RivalReport;
pub use report::Sample;
pub use report::Second;
pub use report::SkeletonComparison;
pub use report::Spread;
pub use report::Tool;
pub use report::Usage;
pub use report::compare;
pub use report::middle;
pub use report::page;
#[cfg(feature = "rivals")]
pub use rival::Rival;
#[cfg(not(feature = "rivals"))]
pub use rival_disabled::Rival;
pub use rival_setup::RivalSetup;
pub use skeleton::Skeleton;
pub use skeleton::run_skeleton_process;
pub use workers::WorkerProgram;
pub use workers::run_worker;
pub use workload::Run;
pub use workload::RunEnvironment;
pub use workload::RunProgress;
pub use workload::run;
pub use workload::run_with_neighbor;
