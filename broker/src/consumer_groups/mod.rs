//! Consumer groups: which member consumes which partition, and what the group has settled.
//!
//! A broker serves the partitions that it leads. Every broker chooses owners by the same rule (`balance`),
//! so there is no coordinator: if brokers know different members for a moment, a partition still has one
//! owner, the one in its log.
//!
//! `dispatcher` runs one group. `state` decides for it which member owns which partition; for a work queue,
//! `queue` decides which member gets which records.

mod balance;
mod crashes;
mod delayed_records;
mod describe;
mod dispatcher;
mod events;
mod failed_attempts;
mod free_records;
mod holder;
mod key_order;
mod lag;
mod lag_meter;
mod lending;
mod members;
mod moves;
mod parked;
mod positions;
mod queue;
mod queue_partition;
mod receipts;
mod release;
mod scanning;
mod service;
mod session_left;
mod settled_records;
mod sharing;
mod side_effects;
mod state;
mod survey;
mod viewer;
mod work_counts;
mod workers;

pub use service::ConsumerGroups;
pub use service::GroupError;
pub use service::GroupParts;
pub(crate) use service::Membership;
pub(crate) use viewer::Viewer;
