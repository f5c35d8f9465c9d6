//! The boundaries of a topic that has got more partitions, which keep the order of its keys and the
//! window of its message ids.
//!
//! A *growth* gives most keys another partition. For example, a topic grows from 1 to 2, and the
//! key `ann` moves to partition 1. Its earlier records are still in partition 0, which is the
//! *parent* of partition 1.
//!
//! 1. The new partitions are created, and clients do not see them yet.
//! 2. Each old partition commits a *boundary* to its log. From there on it refuses the batches that
//!    were routed by the old count, and their producers route them again, in order.
//! 3. The metadata stores the offsets of all boundaries, and shows the new count to clients.
//!
//! A new partition has its boundary at offset 0. The records between two boundaries of a partition
//! are a *stretch*.
//!
//! Invariants:
//! * No client routes by the new count before every boundary is committed. So each record of a key
//!   that was routed by the old count is before a boundary, and each later one is behind one.
//! * A reader that keeps the order begins a stretch only when it is done with the records before
//!   the boundaries of its parents. These belong to earlier stretches, so no readers wait in a
//!   circle.
//! * The ids before a boundary never change. For one window, a leader asks the parents for the ids
//!   that have moved to it.
//! * No boundary is beyond the end of a writable log. A leader whose log is shorter, after a
//!   failover to a mirror or a loss in a weak topic, lowers it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::ids::{ConsumerGroupId, MessageId, Offset, PartitionId, TopicId};
use crate::message::{bodies, messages};

/// The boundaries that one topic may have in all its growths, so that they fit into a request.
pub const BOUNDARIES_MAX: usize = 4_096;
/// In key order, a stretch waits whole while a parent has unfinished records of more keys.
pub const OLDER_KEYS_MAX: usize = 4_096;
/// The ids in one [`PeerFindIds`].
pub const ASKED_IDS_MAX: usize = 2_048;

/// One increase of the number of partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Growth {
    /// The number of partitions afterwards.
    pub partitions: u32,
    /// When all boundaries were committed, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The boundary of each partition that the topic had before.
    pub boundaries: Bounded<Offset, 1024>,
}

/// The growths of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Growths {
    /// Oldest first.
    pub list: Bounded<Growth, 128>,
}

/// The records of a partition between two of its boundaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The number of partitions by which they were routed; 0 before the first growth.
    pub partitions: u32,
    /// The first offset.
    pub start: Offset,
    /// The offset after the last record.
    pub end: Offset,
}

impl Stretch {
    /// That of a topic which has never grown.
    pub const WHOLE_LOG: Self = Self {
        partitions: 0,
        start: Offset::ZERO,
        end: Offset::new(u64::MAX),
    };
}

impl Growth {
    /// The number of partitions before it.
    pub fn before(&self) -> u32 {
        u32::try_from(self.boundaries.len()).unwrap_or(u32::MAX)
    }

    /// The first offset of a partition that is behind this growth.
    pub fn boundary(&self, partition: PartitionId) -> Offset {
        let found = self.boundaries.get(partition.get() as usize);
        found.copied().unwrap_or(Offset::ZERO)
    }
}

impl Growths {
    /// Whether the topic has no boundary.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The number of partitions after the last growth; 0 without one.
    pub fn partitions(&self) -> u32 {
        self.list.last().map_or(0, |last| last.partitions)
    }

    /// The number of boundaries in all growths.
    pub fn boundary_count(&self) -> usize {
        self.list.iter().map(|one| one.boundaries.len()).sum()
    }

    /// Whether a topic with this many partitions can have them.
    pub fn fit(&self, partitions: u32) -> bool {
        let mut reached = 1;
        let all_add = self.list.iter().all(|growth| {
            let earlier = std::mem::replace(&mut reached, growth.partitions);
            (earlier..growth.partitions).contains(&growth.before())
        });
        all_add && reached <= partitions && self.boundary_count() <= BOUNDARIES_MAX
    }

    /// The growths up to this number of partitions.
    pub fn up_to(&self, partitions: u32) -> impl Iterator<Item = &Growth> {
        let list = self.list.iter();
        list.take_while(move |growth| growth.partitions <= partitions)
    }

    /// The stretch that has this offset.
    pub fn stretch(&self, partition: PartitionId, offset: Offset) -> Stretch {
        let mut stretch = Stretch::WHOLE_LOG;
        for growth in &self.list {
            let boundary = growth.boundary(partition);
            if offset < boundary {
                stretch.end = boundary;
                break;
            }
            stretch.partitions = growth.partitions;
            stretch.start = boundary;
        }
        stretch
    }

    /// The other partitions that may have earlier records of the keys in a stretch, each with the
    /// offset after those records.
    pub fn parents(&self, partition: PartitionId, stretch: Stretch) -> Vec<(PartitionId, Offset)> {
        let mut parents = BTreeMap::new();
        for growth in self.up_to(stretch.partitions) {
            // The two partitions of a key leave the same remainder by each common divisor.
            let step = greatest_common_divisor(growth.before(), stretch.partitions);
            let numbers = (partition.get() % step..growth.before()).step_by(step as usize);
            let with_boundary = |parent| (parent, growth.boundary(parent));
            parents.extend(numbers.map(PartitionId::new).map(with_boundary));
        }
        parents.retain(|parent, end| *parent != partition && *end > Offset::ZERO);
        parents.into_iter().collect()
    }
}

const fn greatest_common_divisor(one: u32, other: u32) -> u32 {
    match other {
        0 => one,
        _ => greatest_common_divisor(other, one % other),
    }
}

/// A topic with its growths. As a request, it gives them to a read-only copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrownTopic {
    /// Name of the topic.
    pub name: Text<128>,
    /// Id of the topic.
    pub id: TopicId,
    /// Its growths.
    pub growths: Growths,
}

/// Topics with their growths.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrownTopics {
    /// Ordered by name.
    pub topics: Bounded<GrownTopic, 1024>,
}

/// The subscription has reached a stretch, and gets its records after a [`PassBoundary`]. The
/// broker then repeats this frame without parents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boundary {
    /// The parents of the stretch, each with the offset after its earlier records.
    pub parents: Bounded<(PartitionId, Offset), 1024>,
}

/// The answer to a [`Boundary`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassBoundary {
    /// The broker waits until this consumer group has settled the earlier records. Empty: the
    /// subscriber is done with them.
    pub group: Text<128>,
}

/// Asks the leader of a partition to commit its boundary, unless it has done so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerCommitBoundary {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The new number of partitions.
    pub partitions: u32,
}

/// The answer to [`PeerCommitBoundary`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerBoundary {
    /// The first offset behind the boundary.
    pub offset: Offset,
}

/// Asks the leader of a parent which ids it has before a boundary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerFindIds {
    /// The topic.
    pub topic: TopicId,
    /// The parent.
    pub partition: PartitionId,
    /// Its boundary.
    pub below: Offset,
    /// Distinct ids.
    pub ids: Bounded<MessageId, 2048>,
}

/// The answer to [`PeerFindIds`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerFoundIds {
    /// The index of each known id in the request, and the offset of its record.
    pub known: Bounded<(u32, Offset), 2048>,
}

/// Asks the leader of a parent what a consumer group has not settled before a boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerFindOlder {
    /// The topic.
    pub topic: TopicId,
    /// The parent.
    pub partition: PartitionId,
    /// Its boundary.
    pub below: Offset,
    /// The group.
    pub group: ConsumerGroupId,
}

/// The answer to [`PeerFindOlder`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerOlderKeys {
    /// The hashes of the keys of those records. `None`: any key may be among them.
    pub keys: Option<Bounded<u64, 4096>>,
}

messages! {
    Boundary: BOUNDARY v 1,
    PassBoundary: PASS_BOUNDARY v 1,
}

bodies! {
    Growths,
    GrownTopic,
    GrownTopics,
    PeerCommitBoundary,
    PeerBoundary,
    PeerFindIds,
    PeerFoundIds,
    PeerFindOlder,
    PeerOlderKeys,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitioning::partition_of_key;

    /// Each partition has ten more records at each growth.
    fn grown(counts: &[u32]) -> Growths {
        let steps = counts.windows(2).zip(1..).map(|(pair, step)| Growth {
            partitions: pair[1],
            time_us: 0,
            boundaries: Bounded::clipped((0..pair[0]).map(|_| Offset::new(step * 10))),
        });
        Growths {
            list: Bounded::clipped(steps),
        }
    }

    fn parents_at(growths: &Growths, partition: u32, offset: u64) -> Vec<(u32, u64)> {
        let partition = PartitionId::new(partition);
        let stretch = growths.stretch(partition, Offset::new(offset));
        let parents = growths.parents(partition, stretch).into_iter();
        parents.map(|(at, end)| (at.get(), end.get())).collect()
    }

    #[test]
    fn multiple_gives_new_partitions_one_parent_and_old_ones_none() {
        let growths = grown(&[2, 6]);
        assert_eq!(parents_at(&growths, 5, 0), [(1, 10)]);
        assert_eq!(parents_at(&growths, 1, 10), []);
    }

    #[test]
    fn old_partition_waits_only_behind_its_own_boundary() {
        let growths = grown(&[2, 3]);
        assert_eq!(parents_at(&growths, 0, 9), []);
        assert_eq!(parents_at(&growths, 0, 10), [(1, 10)]);
    }

    #[test]
    fn parents_have_every_earlier_partition_of_a_key() {
        let counts = [1, 2, 3, 6, 10, 12];
        let growths = grown(&counts);
        for key in (0..500_u32).map(u32::to_le_bytes) {
            for (step, count) in (0..).zip(counts).skip(1) {
                let own = partition_of_key(&key, count);
                let parents = parents_at(&growths, own, step * 10);

                for (earlier_step, earlier_count) in (0..step).zip(counts) {
                    let earlier = partition_of_key(&key, earlier_count);
                    let covers =
                        |(at, end): &(u32, u64)| *at == earlier && *end > earlier_step * 10;
                    assert!(earlier == own || parents.iter().any(covers));
                }
            }
        }
    }

    #[test]
    fn growths_fit_only_if_each_adds_partitions_that_the_topic_has() {
        assert!(grown(&[1, 2, 4]).fit(4) && Growths::default().fit(1));
        assert!(!grown(&[1, 2, 4]).fit(3));
        assert!(!grown(&[2, 2]).fit(4) && !grown(&[0, 2]).fit(4));
    }
}
