//! The JSON of a `GroupPartitionView`, which has more fields than that released type can get.

use serde::Serialize;

/// The position of a consumer group in a partition.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub(crate) struct PartitionFields {
    /// The topic.
    pub(crate) topic: String,
    /// The partition.
    pub(crate) partition: u32,
    /// The first record that is not settled.
    pub(crate) position: u64,
    /// The earlier name of `position`.
    pub(crate) committed: u64,
    /// The first offset that is not committed in the partition.
    pub(crate) tail: u64,
    /// Number of records that are not settled.
    pub(crate) lag: u64,
    /// The part of the lag that waits for a member; null unless the group is a work queue.
    pub(crate) waiting: Option<u64>,
    /// The part of the lag that is leased to members; null unless the group is a work queue.
    pub(crate) running: Option<u64>,
    /// The part of the lag that waits for its delivery time or its next attempt; null unless the
    /// group is a work queue.
    pub(crate) delayed: Option<u64>,
    /// The age of the oldest record that is neither settled nor delayed.
    pub(crate) lag_seconds: f64,
    /// Id of the member that owns the partition.
    pub(crate) member: Option<String>,
    /// Number of records that were parked.
    pub(crate) parked: u64,
    /// The earlier name of `parked`.
    pub(crate) aside: u64,
}
