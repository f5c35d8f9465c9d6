//! Quotas: limits on bytes per second and on connections, per broker, for the principals that match
//! a pattern.
//!
//! `table` is what the metadata stores, `usage` what this broker counts against it. `pacer` decides
//! when bytes may pass, and a `throttle` asks it for one stream. `fairness` paces heavy identities
//! in the same way, at the rates that `contention` chooses. `disk_admission` keeps the queues of
//! the disks short. This module does not know what the bytes are.
//!
//! `topic_table` has the quotas on what the topics of a pattern store in the whole cluster, and
//! `storage` enforces their bytes.

#![deny(clippy::missing_assert_message)]
#![expect(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "this module decodes no input, and a broken invariant must fail at once"
)]

mod base_latency;
mod contention;
mod disk_admission;
mod fairness;
mod pacer;
mod rate_meter;
mod storage;
mod table;
mod throttle;
mod topic_table;
mod usage;

pub(crate) use crate::quotas::disk_admission::{
    AdmittedBatch, AppendTurn, BatchPermits, DiskAdmission, ReplicaDisks,
};
pub(crate) use crate::quotas::fairness::Fairness;
pub(crate) use crate::quotas::storage::{
    StorageAccount, StorageAccounts, StorageGate, counted_bytes_max,
};
pub(crate) use crate::quotas::table::RATE_MIN;
pub use crate::quotas::table::{Direction, Quota, QuotaTable};
pub use crate::quotas::throttle::{Delay, Throttle};
pub use crate::quotas::topic_table::owner;
pub(crate) use crate::quotas::topic_table::{TopicQuota, TopicQuotaTable, topic_quota_name};
pub use crate::quotas::usage::{CountedConnection, QuotaRefusal, Quotas};
