//! The records of the model, and their keys.

use std::num::NonZeroU64;

use quorate_protocol::{Offset, PartitionId, TopicId};

use crate::consumer_groups::strategy::events::{KeyHash, PartitionKey};

pub(super) type Place = (PartitionKey, Offset);

/// The key of a record: one in six has none, and half of them share one.
pub(super) fn key_of(offset: Offset) -> KeyHash {
    NonZeroU64::new((offset.get() % 6).min(3))
}

/// Whether two records stay in order in a group with the order `key`.
pub(super) fn are_ordered(one: Place, other: Place) -> bool {
    one.0 == other.0 && key_of(one.1).is_some() && key_of(one.1) == key_of(other.1)
}

pub(super) fn key(number: u32) -> PartitionKey {
    (TopicId::new(9), PartitionId::new(number))
}
