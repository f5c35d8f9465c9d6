//! A position that can be stored: the topic's id, and the next offset of each partition.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use quorate_protocol::{Offset, PartitionId, TopicId};

use crate::consumer::Subscription;
use crate::record::Record;

/// The length of a topic id as text.
const ID_LEN: usize = 36;

/// The position of a subscription: the id of the topic, and the next offset in each of its
/// partitions. Its text form can be stored, ideally in one transaction with the results of the
/// records before it.
///
/// ```no_run
/// # fn store(text: &str) {}
/// # async fn follow(client: quorate::Client, stored: Option<String>) -> quorate::Result<()> {
/// use quorate::{Position, Start};
/// let orders = client.subscribe("orders");
/// let mut orders = match stored.and_then(|text| text.parse::<Position>().ok()) {
///     Some(position) => orders.resume_at(position).await?,
///     None => orders.from(Start::Earliest).await?,
/// };
/// // Stored before the first record comes, it has an offset for each partition.
/// let mut position = Position::of(&orders);
/// store(&position.to_string());
/// while let Some(record) = orders.next().await {
///     position.advance(&record?);
///     store(&position.to_string());
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    topic: TopicId,
    next: BTreeMap<PartitionId, Offset>,
    /// The subscription also follows the partitions that the topic gets later.
    follows_all: bool,
}

impl Position {
    /// A position in the topic with this id. `next` has the next offset of each partition.
    #[must_use]
    pub fn new(topic: TopicId, next: BTreeMap<PartitionId, Offset>) -> Self {
        Self {
            topic,
            next,
            follows_all: false,
        }
    }

    /// The position of a subscription: after the last record that it returned.
    #[must_use]
    pub fn of(subscription: &Subscription) -> Self {
        Self {
            follows_all: subscription.merged.follows_all(),
            ..Self::new(subscription.topic.id, subscription.position())
        }
    }

    /// Moves past a record that was processed.
    pub fn advance(&mut self, record: &Record) {
        self.next.insert(record.partition, record.offset.next());
    }

    /// Moves back to a record that was not processed.
    pub fn back_to(&mut self, record: &Record) {
        self.next.insert(record.partition, record.offset);
    }

    /// The id of the topic. A topic that is created again under the same name has another id.
    #[must_use]
    pub fn topic(&self) -> TopicId {
        self.topic
    }

    /// The next offset of each partition.
    #[must_use]
    pub fn offsets(&self) -> &BTreeMap<PartitionId, Offset> {
        &self.next
    }

    pub(super) const fn follows_all(&self) -> bool {
        self.follows_all
    }

    pub(super) fn into_offsets(self) -> BTreeMap<PartitionId, Offset> {
        self.next
    }
}

/// `p1-ID-0:42,1:17,*`: the topic's id, then each partition with its next offset. The star stands
/// for partitions that the topic gets later.
impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p1-{}", self.topic)?;
        let mut separator = '-';
        for (partition, next) in &self.next {
            write!(f, "{separator}{partition}:{next}")?;
            separator = ',';
        }
        if self.follows_all {
            write!(f, "{separator}*")?;
        }
        Ok(())
    }
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let offset = |part: &str| {
            let (partition, next) = part.split_once(':')?;
            let partition = PartitionId::new(partition.parse().ok()?);
            Some((partition, Offset::new(next.parse().ok()?)))
        };
        let parse = || {
            let (topic, next) = text.strip_prefix("p1-")?.split_at_checked(ID_LEN)?;
            let star = next.strip_suffix(",*").or_else(|| next.strip_suffix("-*"));
            let (next, follows_all) = star.map_or((next, false), |next| (next, true));
            let next = match next {
                "" => BTreeMap::new(),
                next => {
                    let parts = next.strip_prefix('-')?.split(',');
                    parts.map(offset).collect::<Option<_>>()?
                }
            };
            Some(Self {
                follows_all,
                ..Self::new(topic.parse().ok()?, next)
            })
        };
        parse().ok_or_else(|| {
            format!("`{text}` is not a position; pass back the text of a `quorate::Position`")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(topic: u128, next: &[(u32, u64)]) -> Position {
        let next = next.iter().copied();
        let next = next.map(|(id, next)| (PartitionId::new(id), Offset::new(next)));
        Position::new(TopicId::new(topic), next.collect())
    }

    #[test]
    fn position_survives_its_text() {
        for next in [&[][..], &[(0, 0)], &[(0, 42), (7, u64::MAX)]] {
            let mut position = position(u128::MAX / 3, next);
            for follows_all in [false, true] {
                position.follows_all = follows_all;
                assert_eq!(position.to_string().parse().as_ref(), Ok(&position));
            }
        }
        let id = TopicId::new(5).to_string();
        for text in ["", "p1-", "p1-5-0:1"] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
        for rest in ["-", "-0", "-0:x", "-0:1,", "0:1"] {
            let text = format!("p1-{id}{rest}");
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }
}
