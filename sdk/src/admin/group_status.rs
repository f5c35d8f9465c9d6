//! The pause and the dead letters of a consumer group, combined from the answers of its brokers.

use std::time::SystemTime;

use quorate_protocol::GroupStatus;

use crate::runtime::clock::time_of;

/// The pause of a consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupPause {
    /// When it began.
    pub since: SystemTime,
    /// When it ends. `None` if it lasts until the group is resumed.
    pub until: Option<SystemTime>,
}

/// The dead letters of a consumer group. A redrive lowers neither number.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetterSummary {
    /// The dead-letter topic.
    pub topic: String,
    /// The dead letters of this group that the brokers have counted since they started. They count
    /// every 5 s.
    pub count: u64,
    /// All records of the topic, also those of other groups. `None` if this client may neither
    /// consume nor monitor it.
    pub topic_records: Option<u64>,
}

impl GroupPause {
    pub(super) fn of(status: &GroupStatus) -> Option<Self> {
        status.pause.map(|pause| Self {
            since: time_of(pause.since_us),
            until: pause.until_us.map(time_of),
        })
    }
}

impl DeadLetterSummary {
    pub(super) fn of(status: &GroupStatus) -> Option<Self> {
        status.dead_letters.as_ref().map(|letters| Self {
            topic: letters.topic.to_string(),
            count: letters.count,
            topic_records: letters.topic_records,
        })
    }

    /// Adds the numbers of another broker.
    pub(super) fn add(total: &mut Option<Self>, part: Option<Self>) {
        match (total.as_mut(), part) {
            (Some(total), Some(part)) => {
                let records = total.topic_records.zip(part.topic_records);
                total.topic_records = records.map(|(known, more)| known.saturating_add(more));
                total.count = total.count.saturating_add(part.count);
            }
            (Some(_), None) => {}
            (None, part) => *total = part,
        }
    }
}
