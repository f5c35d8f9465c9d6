//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! Load generator with fixed schedules; latency is measured from the intended send time into HDR
//! histograms.
//!
//! It uses the public client only. Messages of the warm-up are not counted; a run that did not
//! reach its rate is marked as saturated; acknowledged messages that were not received are counted
//! as lost.

#![forbid(unsafe_code)]

mod clock;
mod costs;
mod driver;
mod error;
mod histogram;
mod ledger;
mod load;
mod machine;
mod meter;
mod options;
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
mod workers;
mod workload;

pub use costs::{Costs, ThreadUsage};
pub use error::BenchError;
pub use options::LoadOptions;
pub use params::{Mode, Params};
pub use payload::PayloadKind;
pub use report::{Run, compare, middle, page};
#[cfg(feature = "rivals")]
pub use rival::{Rival, RivalServers};
#[cfg(not(feature = "rivals"))]
pub use rival_disabled::{Rival, RivalServers};
pub use rival_setup::RivalSetup;
pub use schema::{
    BarePath, ClusterFacts, Comparison, Connections, Failover, FollowerRecovery, Growth, HostInfo,
    IdCosts, Interference, Latency, Lookups, MemberCosts, MetricChange, QuotaRates, Report,
    Results, RivalMetric, RivalReport, Sample, Second, SkeletonComparison, Spread, Tool, Usage,
};
pub use skeleton::{Skeleton, run_skeleton_process};
pub use workers::{WorkerProgram, run_worker};
pub use workload::{RunEnvironment, RunProgress, SpoolRates, measure_spool, run};
