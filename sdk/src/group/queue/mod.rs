//! Work queues (`group.order = none` or `key`): brokers lease individual records to members, and
//! several members can consume one partition.

mod demand;
pub(super) mod key_order;
mod leases;
pub(super) mod rate;
pub(super) mod receipt;
mod receipt_answers;
pub(super) mod settle;
