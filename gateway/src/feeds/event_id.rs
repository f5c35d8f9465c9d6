//! The `id` of a server-sent event, which a reader sends back to resume.
//!
//! `0:3735928559,0:42,1:17` has the hash of the topic's id, then the next offset of each partition.
//! The hash is written like a position that the following entry overrides. A stored id may have no
//! hash.

use std::fmt;

use quorate::TopicId;

use crate::feeds::positions::Positions;

/// The id of an event, for writing.
pub(crate) struct EventId<'a> {
    pub(crate) topic_hash: u32,
    pub(crate) next: &'a Positions,
}

impl fmt::Display for EventId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((partition, _)) = self.next.iter().next() {
            write!(f, "{partition}:{},", self.topic_hash)?;
        }
        self.next.fmt(f)
    }
}

/// The id that a reader has sent back.
#[derive(Debug, Clone)]
pub(crate) struct LastEventId {
    topic_hash: Option<u32>,
    pub(crate) next: Positions,
}

impl LastEventId {
    /// Parses the id of a reader that asks for these partitions, or else for all. The id cannot
    /// decide that: it does not say whether its stream had all partitions.
    pub(crate) fn parse_for(text: &str, partitions: &[u32]) -> Result<Self, String> {
        let mut entries = text.split(',').filter_map(|entry| entry.split_once(':'));
        let topic_hash = match (entries.next(), entries.next()) {
            (Some((first, hash)), Some((second, _))) if first == second => hash.parse().ok(),
            _ => None,
        };
        let next = text.parse::<Positions>()?.continued_in(partitions)?;
        Ok(Self { topic_hash, next })
    }

    /// Whether the id is known to come from another topic than this one.
    pub(crate) fn is_foreign_to(&self, topic: TopicId) -> bool {
        self.topic_hash.is_some_and(|hash| hash != topic.hash32())
    }
}

impl From<Positions> for LastEventId {
    fn from(next: Positions) -> Self {
        Self {
            topic_hash: None,
            next,
        }
    }
}
