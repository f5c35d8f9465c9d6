//! The position of each spool in one partition. Positions do not expire.
//!
//! The table is bounded, and only the log decides what is evicted: of the principal with the most
//! positions, the one that has not moved for the longest time. So a principal that opens many
//! spools evicts its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_protocol::{ProducerEpoch, ProducerId, Sequence, SpoolFound, SpoolPosition};

use crate::partition::codec::{CodecError, Reader, Writer};

/// Spools remembered per partition.
pub(crate) const SPOOLS_MAX: usize = 100_000;
/// The memory of one position in maps that are partly empty.
const SPOOL_BYTES: usize = 112;

/// Orders owners for eviction: the number of their positions, the turn of the oldest one, and the
/// owner.
type Rank = (Reverse<usize>, u64, u64);

/// The applied positions of spools; the same on all replicas.
#[derive(Debug, Default)]
pub(crate) struct Spools {
    /// Each position, with the turn in which it was set.
    positions: HashMap<ProducerId, (SpoolPosition, u64)>,
    /// By owner and turn.
    recency: BTreeMap<(u64, u64), ProducerId>,
    counts: HashMap<u64, usize>,
    ranks: BTreeSet<Rank>,
    /// Counts the changes. Only the order of turns matters, so they are not stored.
    turn: u64,
}

impl Spools {
    pub(crate) fn memory(&self) -> usize {
        self.positions.len() * SPOOL_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    pub(crate) fn find(&self, producer: ProducerId) -> SpoolFound {
        let known = self.positions.get(&producer).map(|(position, _)| *position);
        SpoolFound {
            producer,
            position: known.unwrap_or_default(),
            maybe_evicted: known.is_none() && self.positions.len() >= SPOOLS_MAX,
        }
    }

    pub(crate) fn set(&mut self, producer: ProducerId, position: SpoolPosition) {
        self.replace(producer, Some(position));
        if self.positions.len() > SPOOLS_MAX {
            let first = self.ranks.first();
            let oldest = first.and_then(|(_, turn, owner)| self.recency.get(&(*owner, *turn)));
            if let Some(oldest) = oldest.copied() {
                self.replace(oldest, None);
            }
        }
    }

    fn replace(&mut self, producer: ProducerId, position: Option<SpoolPosition>) {
        let owner = producer.spool_owner().unwrap_or_default();
        if let Some(rank) = self.rank(owner) {
            self.ranks.remove(&rank);
        }
        let mut count = self.counts.remove(&owner).unwrap_or_default();
        if let Some((_, turn)) = self.positions.remove(&producer) {
            self.recency.remove(&(owner, turn));
            count -= 1;
        }
        if let Some(position) = position {
            self.turn += 1;
            self.positions.insert(producer, (position, self.turn));
            self.recency.insert((owner, self.turn), producer);
            count += 1;
        }
        if count > 0 {
            self.counts.insert(owner, count);
            self.ranks.extend(self.rank(owner));
        }
    }

    fn rank(&self, owner: u64) -> Option<Rank> {
        let count = *self.counts.get(&owner)?;
        let ((_, oldest), _) = self.recency.range((owner, 0)..).next()?;
        Some((Reverse(count), *oldest, owner))
    }

    /// Writes the positions from the oldest to the newest.
    pub(crate) fn encode(&self, writer: &mut Writer) {
        let mut positions: Vec<_> = self.positions.iter().collect();
        positions.sort_unstable_by_key(|(_, (_, turn))| *turn);
        writer.count(positions.len());
        for (producer, (position, _)) in positions {
            writer.u64(producer.get());
            writer.u32(position.epoch.get());
            writer.varint(position.next.get());
            writer.varint(position.messages);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut spools = Self::default();
        for _ in 0..reader.count("spools", SPOOLS_MAX)? {
            let producer = ProducerId::new(reader.u64()?);
            let position = SpoolPosition {
                epoch: ProducerEpoch::new(reader.u32()?),
                next: Sequence::new(reader.varint()?),
                messages: reader.varint()?,
            };
            if producer.spool_owner().is_none() || spools.positions.contains_key(&producer) {
                return Err(CodecError::Invalid(
                    "a spool has a wrong id, or appears twice",
                ));
            }
            spools.set(producer, position);
        }
        Ok(spools)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(owner: u64, spool: usize) -> ProducerId {
        ProducerId::of_spool(owner << 24, u32::try_from(spool).unwrap())
    }

    fn add(spools: &mut Spools, producer: ProducerId) {
        let position = SpoolPosition::default().after(ProducerEpoch::new(9), Sequence::new(4), 1);
        spools.set(producer, position);
    }

    fn restored(spools: &Spools) -> Spools {
        let mut writer = Writer::default();
        spools.encode(&mut writer);
        Spools::decode(&mut Reader::new(&writer.into_bytes())).unwrap()
    }

    #[test]
    fn principal_with_many_spools_evicts_its_own() {
        let mut spools = Spools::default();
        add(&mut spools, id(1, 0));
        (1..SPOOLS_MAX).for_each(|spool| add(&mut spools, id(2, spool)));
        add(&mut spools, id(2, 1));
        let mut spools = restored(&spools);
        add(&mut spools, id(2, 0));
        add(&mut spools, id(3, 0));
        let evicted = |producer| spools.find(producer).maybe_evicted;
        let asked = [id(1, 0), id(2, 1), id(2, 2), id(2, 3), id(2, 4), id(3, 0)];
        assert_eq!(asked.map(evicted), [false, false, true, true, false, false]);
        assert_eq!(spools.positions.len(), SPOOLS_MAX);
    }

    #[test]
    fn oldest_position_is_evicted_among_equal_principals() {
        let mut spools = Spools::default();
        assert!(!spools.find(id(1, 0)).maybe_evicted);
        let last = u64::try_from(SPOOLS_MAX).unwrap();
        (0..=last)
            .rev()
            .for_each(|owner| add(&mut spools, id(owner, 0)));
        assert!(spools.find(id(last, 0)).maybe_evicted);
        assert_eq!(spools.find(id(0, 0)).position.next, Sequence::new(5));
        assert_eq!(spools.counts.len(), SPOOLS_MAX);
    }
}
