//! Where a search continues. Its requests repeat `from`, for the partitions that they begin.

use std::fmt;

use quorate_protocol::TopicId;

use crate::problem::Problem;

const VERSION: &str = "s1";
const NO_OFFSET: &str = "start";

/// The part of a topic that a search has not read yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SearchPosition {
    pub(crate) partition: u32,
    pub(crate) last_partition: u32,
    /// `None`: where the parameter `from` says.
    pub(crate) offset: Option<u64>,
}

impl SearchPosition {
    /// The position at `offset` or, without one, at the start of the next partition, if any.
    pub(crate) fn advanced(mut self, offset: Option<u64>) -> Option<Self> {
        if offset.is_none() {
            if self.partition >= self.last_partition {
                return None;
            }
            self.partition += 1;
        }
        Some(Self { offset, ..self })
    }
}

/// A position in one topic. A later topic of the same name refuses it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SearchCursor {
    pub(crate) topic: TopicId,
    pub(crate) position: SearchPosition,
}

impl SearchCursor {
    pub(crate) fn parse(text: &str) -> Result<Self, Problem> {
        let parse = || {
            let fields: Vec<_> = text.splitn(5, '-').collect();
            let &[VERSION, partition, last_partition, offset, topic] = fields.as_slice() else {
                return None;
            };
            let position = SearchPosition {
                partition: partition.parse().ok()?,
                last_partition: last_partition.parse().ok()?,
                offset: match offset {
                    NO_OFFSET => None,
                    number => Some(number.parse().ok()?),
                },
            };
            let topic = topic.parse().ok()?;
            Some(Self { topic, position })
        };
        parse().ok_or_else(|| {
            Problem::invalid(format!(
                "`{text}` is not the cursor of a search: pass back `next` of the same search"
            ))
        })
    }
}

impl fmt::Display for SearchCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, position } = self;
        let (partition, last_partition) = (position.partition, position.last_partition);
        write!(f, "{VERSION}-{partition}-{last_partition}-")?;
        match position.offset {
            Some(offset) => write!(f, "{offset}-{topic}"),
            None => write!(f, "{NO_OFFSET}-{topic}"),
        }
    }
}
