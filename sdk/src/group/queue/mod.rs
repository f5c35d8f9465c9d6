//! Work queues (`group.order = none` or `key`): brokers lease individual records to members, and
//! several members can consume one partition.

mod demand;
mod fetch;
pub(super) mod fetch_round;
pub(super) mod key_order;
mod leases;
mod next_job;
mod occupation;
pub(super) mod rate;
pub(super) mod receipt;
mod receipt_answers;
pub(super) mod receipt_numbers;
pub(super) mod settle;
mod settle_request;
pub(super) mod state;
pub(super) mod transfer_rate;
mod worker_leases;
