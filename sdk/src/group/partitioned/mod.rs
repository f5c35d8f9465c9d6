//! Groups with `group.order = partition`: one member at a time owns a partition, and the
//! application can be notified when partitions are assigned and revoked.

pub(super) mod notice_queue;
mod notice_waits;
pub(super) mod notices;
pub(super) mod state;
