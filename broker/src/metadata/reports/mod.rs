//! Status reports between brokers, and the views that clients get from them: leaders, cluster
//! status, topics.

pub(super) mod alarms;
mod answer;
pub(super) mod cluster_status;
pub(super) mod consumers;
pub(super) mod counts;
mod delays;
pub mod describe;
pub(super) mod follower_reads;
pub(super) mod leaders;
pub(super) mod peer_requests;
mod ranges;
pub(super) mod send;
mod stalls;
