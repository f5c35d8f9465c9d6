//! Reads from and writes to the log of a partition on behalf of a consumer group.

pub(super) mod delivery_times;
pub(super) mod lag;
pub(super) mod lease_reads;
pub(super) mod positions;
pub(super) mod settled_records;
pub(super) mod shared_times;
