//! The next offset that a follower needs in each partition.
//!
//! Invariant: positions never go back, so a record that is offered twice is taken once.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use quorate::{Offset, PartitionId};

/// The position in a partition that is not followed: all records are before it.
const NOT_FOLLOWED: u64 = u64::MAX;

/// The next offset per partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Positions {
    next: Vec<u64>,
    /// Whether the partitions after the last one of `next` are followed too, from offset 0. They
    /// were added to the topic later.
    follows_added: bool,
}

impl Positions {
    pub(crate) fn new(known: &BTreeMap<PartitionId, Offset>) -> Self {
        let mut positions = Self::default();
        for (partition, offset) in known {
            positions.set(partition.get(), offset.get());
        }
        positions
    }

    /// The offsets that a client has sent, as for [`Self::continued_in`].
    pub(crate) fn resumed(
        offsets: &BTreeMap<String, u64>,
        partitions: &[u32],
    ) -> Result<Self, String> {
        let mut sent = Self::default();
        for (name, offset) in offsets {
            let partition = name
                .parse()
                .map_err(|_| format!("`{name:.64}` is not the number of a partition"))?;
            check_range(partition, *offset)?;
            sent.set(partition, *offset);
        }
        sent.continued_in(partitions)
    }

    /// The positions of a reader that continues in these partitions, or else in all, also in those
    /// that are added. A partition without an offset begins at 0.
    pub(crate) fn continued_in(&self, partitions: &[u32]) -> Result<Self, String> {
        let mut all = Self::default();
        all.follow_added(true);
        for (partition, offset) in self.iter() {
            all.take(partition, 0, offset);
        }

        if partitions.is_empty() {
            return Ok(all);
        }

        let mut chosen = Self::default();
        for partition in partitions {
            check_range(*partition, 0)?;
            chosen.set(*partition, all.get(index(*partition)));
        }
        Ok(chosen)
    }

    /// Sets whether partitions that are added to the topic are followed too.
    pub(crate) const fn follow_added(&mut self, follows_added: bool) {
        self.follows_added = follows_added;
    }

    pub(crate) const fn follows_added(&self) -> bool {
        self.follows_added
    }

    fn get(&self, at: usize) -> u64 {
        let beyond = if self.follows_added { 0 } else { NOT_FOLLOWED };
        self.next.get(at).copied().unwrap_or(beyond)
    }

    #[expect(clippy::indexing_slicing, reason = "the list is extended first")]
    fn set(&mut self, partition: u32, offset: u64) {
        let at = index(partition);
        if at >= self.next.len() {
            self.next.resize(at + 1, NOT_FOLLOWED);
        }
        self.next[at] = offset;
    }

    /// Takes the records `from..to` of a partition. Returns the offset of the first record that was
    /// not taken before, or `None` if there is none.
    #[inline]
    pub(crate) fn take(&mut self, partition: u32, from: u64, to: u64) -> Option<u64> {
        let at = index(partition);
        if self.follows_added && at >= self.next.len() {
            self.next.resize(at + 1, 0);
        }
        let next = self.next.get_mut(at)?;
        if *next >= to {
            return None;
        }
        let first = from.max(*next);
        *next = to;
        Some(first)
    }

    /// Whether any record of a partition before offset `to` has not been taken yet.
    pub(crate) fn wants(&self, partition: u32, to: u64) -> bool {
        self.get(index(partition)) < to
    }

    /// Advances to `other` in the partitions where it is further. Returns the skipped records as
    /// (partition, from, to).
    pub(crate) fn skip_to(&mut self, other: &Self) -> Vec<(u32, u64, u64)> {
        let ends = other.iter();
        ends.filter_map(|(partition, to)| {
            let from = self.take(partition, 0, to)?;
            Some((partition, from, to))
        })
        .collect()
    }

    /// Whether no followed partition is behind `other`.
    pub(crate) fn is_at_or_after(&self, other: &Self) -> bool {
        let mut others = other.next.iter().enumerate();
        others.all(|(at, other)| self.get(at) >= *other)
    }

    /// The followed partitions with their next offsets.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, u64)> {
        let all = (0_u32..).zip(self.next.iter().copied());
        all.filter(|(_, next)| *next != NOT_FOLLOWED)
    }

    /// The positions in the form that a subscription resumes from.
    pub(crate) fn to_map(&self) -> BTreeMap<PartitionId, Offset> {
        let pairs = self.iter();
        pairs
            .map(|(partition, next)| (PartitionId::new(partition), Offset::new(next)))
            .collect()
    }
}

fn check_range(partition: u32, offset: u64) -> Result<(), String> {
    if partition > PARTITION_MAX || offset == NOT_FOLLOWED {
        return Err(format!(
            "no topic has offset {offset} in partition {partition}"
        ));
    }
    Ok(())
}

fn index(partition: u32) -> usize {
    usize::try_from(partition).unwrap_or(usize::MAX)
}

/// `0:42,1:17`. When such a text is read, the last entry of a partition counts.
impl fmt::Display for Positions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (partition, next) in self.iter() {
            write!(f, "{separator}{partition}:{next}")?;
            separator = ",";
        }
        Ok(())
    }
}

impl FromStr for Positions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "`{:.64}` is not a position; send the `id` of an event",
                text
            )
        };
        let mut known = BTreeMap::new();
        for part in text.split(',') {
            let (partition, next) = part.split_once(':').ok_or_else(wrong)?;
            let partition: u32 = partition.parse().map_err(|_| wrong())?;
            let next: u64 = next.parse().map_err(|_| wrong())?;
            check_range(partition, next).map_err(|_| wrong())?;
            known.insert(PartitionId::new(partition), Offset::new(next));
        }
        Ok(Self::new(&known))
    }
}

/// No topic has more partitions. A larger number from a client is refused, because it would
/// allocate memory.
const PARTITION_MAX: u32 = 1 << 14;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Positions {
        text.parse().unwrap()
    }

    #[test]
    fn record_is_taken_once_and_in_followed_partitions_only() {
        let mut positions = at("0:5,2:0");
        assert_eq!(positions.take(0, 4, 5), None, "before the position");
        assert_eq!(positions.take(0, 5, 6), Some(5));
        assert_eq!(positions.take(0, 5, 6), None, "already taken");
        assert_eq!(positions.take(1, 0, 1), None, "not followed");
        assert_eq!(positions.take(7, 0, 1), None, "no such partition");
        assert_eq!(
            positions.take(2, 3, 9),
            Some(3),
            "a hole before the records is accepted"
        );
        assert_eq!(positions.take(2, 4, 12), Some(9), "only the new part");
        assert_eq!(positions.to_string(), "0:6,2:12");
    }

    #[test]
    fn resumed_positions_are_completed_and_limited() {
        let resumed = |partition: u32, offset, partitions: &[u32]| {
            let offsets = [(partition.to_string(), offset)].into();
            Positions::resumed(&offsets, partitions).map(|next| next.to_string())
        };

        assert_eq!(resumed(1, 5, &[]).unwrap(), "0:0,1:5");
        assert_eq!(resumed(1, 5, &[1, 3]).unwrap(), "1:5,3:0");
        resumed(PARTITION_MAX, 5, &[]).unwrap();
        resumed(PARTITION_MAX + 1, 5, &[]).unwrap_err();
        resumed(0, 5, &[PARTITION_MAX + 1]).unwrap_err();
        resumed(0, NOT_FOLLOWED, &[]).unwrap_err();
    }

    #[test]
    fn skip_returns_the_skipped_records() {
        let mut positions = at("0:5,2:7");
        assert_eq!(positions.skip_to(&at("0:9,1:4,2:6")), [(0, 5, 9)]);
        assert_eq!(positions.to_string(), "0:9,2:7");
    }

    #[test]
    fn positions_round_trip_as_text() {
        for text in ["0:0", "0:42,1:17", "3:18446744073709551614"] {
            assert_eq!(at(text).to_string(), text);
        }
        for text in [
            "",
            "0",
            "0:",
            "x:1",
            "0:-1",
            "0:1,",
            "4294967295:1",
            "0:18446744073709551615",
        ] {
            assert!(text.parse::<Positions>().is_err(), "{text}");
        }
    }

    #[test]
    fn positions_are_compared_in_followed_partitions_only() {
        assert!(at("0:5,1:5").is_at_or_after(&at("0:5,1:4")));
        assert!(!at("0:5,1:5").is_at_or_after(&at("0:4,1:6")));
        assert!(
            at("1:5").is_at_or_after(&at("0:9,1:5")),
            "a partition that is not followed is ignored"
        );
    }

    #[test]
    fn added_partition_is_followed_from_its_first_record() {
        let mut positions = at("0:5");
        positions.follow_added(true);
        assert!(positions.wants(2, 1));
        assert!(positions.is_at_or_after(&at("0:5,1:0")));
        assert!(!positions.is_at_or_after(&at("0:5,1:1")));
        assert_eq!(positions.take(2, 0, 1), Some(0));
        assert_eq!(positions.to_string(), "0:5,1:0,2:1");
    }
}
