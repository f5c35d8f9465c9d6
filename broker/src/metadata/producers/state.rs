//! Producer ids and the principals that own them.
//!
//! Ids are allocated in blocks of 1,024 to one principal, so that a short list of blocks is enough
//! to find the owner of any id. From feature level 3 on, the blocks of a principal come from a
//! range that it has to itself, and a full list drops its oldest entry. Ids are never used twice.
//!
//! Publishing therefore never waits for the metadata, and the list grows with the principals, not
//! with the producers.

use std::collections::BTreeMap;
use std::ops::Bound;

use quorate_protocol::{ListedProducerName, ProducerEpoch, ProducerId, Text};

use crate::auth::PrincipalKey;
use crate::metadata::producers::names::{NameSelection, decode_principal, decode_producer_name};
use crate::partition::codec::{CodecError, Reader, Writer};

/// The number of ids in a block is 2 to this power.
const BLOCK_BITS: u32 = 10;
/// Named producers in the cluster.
pub(crate) const NAMED_MAX: usize = 50_000;
/// Named producers of one principal.
pub(crate) const NAMED_PER_PRINCIPAL_MAX: usize = 10_000;
/// Runs of consecutive blocks that have the same owner.
const RUNS_MAX: usize = 100_000;
const RANGE_BLOCKS: u64 = 1_024;
/// Only the newest so many blocks give new ids, so an id keeps its owner for at least 50,000 more
/// ranges.
const RECENT_BLOCKS: u64 = RUNS_MAX as u64 / 2 * RANGE_BLOCKS;
/// The first block that is never allocated. Ids with the highest bit belong to spools.
const BLOCKS_END: u64 = 1 << (63 - BLOCK_BITS);

/// The unused ids of one block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerIdBlock {
    next: u64,
    end: u64,
}

impl ProducerIdBlock {
    fn new(number: u64) -> Self {
        let next = number << BLOCK_BITS;
        Self {
            next,
            end: next + (1 << BLOCK_BITS),
        }
    }

    /// Takes the next id of the block.
    pub(crate) fn take(&mut self) -> Option<ProducerId> {
        let id = (self.next < self.end).then(|| ProducerId::new(self.next))?;
        self.next += 1;
        Some(id)
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.u64(self.next);
        writer.u64(self.end);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            next: reader.u64()?,
            end: reader.u64()?,
        })
    }
}

/// A producer that keeps its id across restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NamedProducer {
    pub(crate) producer: ProducerId,
    pub(crate) epoch: ProducerEpoch,
}

/// The names of one principal. There is at least one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct OwnedNames {
    /// Empty until the principal opens a named producer at feature level 5 or higher.
    principal: String,
    names: BTreeMap<String, StoredName>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StoredName {
    current: NamedProducer,
    /// When the current epoch began, in microseconds since the Unix epoch; 0 if that was below
    /// feature level 5.
    opened_us: u64,
}

impl OwnedNames {
    fn has_id(&self, producer: ProducerId) -> bool {
        let mut names = self.names.values();
        names.any(|stored| stored.current.producer == producer)
    }
}

/// Why no id could be allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdsExhausted {
    /// The principal or the cluster has too many named producers.
    Names,
    /// There are no ids left, or too many owners to record.
    Blocks,
}

/// The newest range of a principal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BlockRange {
    first: u64,
    /// How many of its blocks are allocated.
    used: u64,
}

/// All allocated producer ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProducerIds {
    next_block: u64,
    /// The first block of each run of blocks with the same owner.
    runs: BTreeMap<u64, PrincipalKey>,
    /// Each is one of the runs.
    ranges: BTreeMap<PrincipalKey, BlockRange>,
    named: BTreeMap<PrincipalKey, OwnedNames>,
    named_total: usize,
}

impl Default for ProducerIds {
    fn default() -> Self {
        Self {
            next_block: 1,
            runs: BTreeMap::new(),
            ranges: BTreeMap::new(),
            named: BTreeMap::new(),
            named_total: 0,
        }
    }
}

impl ProducerIds {
    /// The principal that may use an id, if the id was allocated and its run is still listed. A
    /// named producer keeps its id.
    pub(crate) fn owner_of(&self, producer: ProducerId) -> Option<PrincipalKey> {
        if self.is_dropped(producer) {
            let found = self.named.iter().find(|(_, owned)| owned.has_id(producer));
            return found.map(|(owner, _)| *owner);
        }
        let block = producer.get() >> BLOCK_BITS;
        let known = block < self.next_block;
        let run = self.runs.range(..=block).next_back().filter(|_| known);
        run.map(|(_, owner)| *owner)
    }

    /// Whether an id is from a run that was dropped from the list.
    pub(crate) fn is_dropped(&self, producer: ProducerId) -> bool {
        let first = self.runs.first_key_value().map_or(0, |(first, _)| *first);
        (1..first).contains(&(producer.get() >> BLOCK_BITS))
    }

    /// Whether an id that was allocated earlier may still be given to a new producer.
    pub(crate) fn is_recent(&self, producer: ProducerId) -> bool {
        !self.is_dropped(producer)
            && self.next_block.saturating_sub(producer.get() >> BLOCK_BITS) <= RECENT_BLOCKS
    }

    /// Allocates the next block of a principal's range, or the first of a new range.
    pub(crate) fn allocate_in_range(
        &mut self,
        owner: PrincipalKey,
    ) -> Result<ProducerIdBlock, IdsExhausted> {
        let first = self.next_block;
        if let Some(range) = self.ranges.get_mut(&owner)
            && (range.used < RANGE_BLOCKS && first.saturating_sub(range.first) <= RECENT_BLOCKS)
        {
            range.used += 1;
            return Ok(ProducerIdBlock::new(range.first + range.used - 1));
        }
        if first > BLOCKS_END - RANGE_BLOCKS {
            return Err(IdsExhausted::Blocks);
        }
        if self.runs.len() == RUNS_MAX
            && let Some((oldest, former)) = self.runs.pop_first()
            && self
                .ranges
                .get(&former)
                .is_some_and(|range| range.first == oldest)
        {
            self.ranges.remove(&former);
        }
        self.runs.insert(first, owner);
        self.ranges.insert(owner, BlockRange { first, used: 1 });
        self.next_block = first + RANGE_BLOCKS;
        Ok(ProducerIdBlock::new(first))
    }

    pub(crate) fn has_ranges(&self) -> bool {
        !self.ranges.is_empty()
    }

    pub(crate) fn encode_ranges(&self, writer: &mut Writer) {
        writer.count(self.ranges.len());
        for range in self.ranges.values() {
            writer.varint(range.first);
            writer.varint(range.used);
        }
    }

    /// Reads the ranges, after the runs.
    pub(crate) fn decode_ranges(&mut self, reader: &mut Reader<'_>) -> Result<(), CodecError> {
        for _ in 0..reader.count("ranges of producer ids", RUNS_MAX)? {
            let range = BlockRange {
                first: reader.varint()?,
                used: reader.varint()?,
            };
            let last = self.ranges.last_key_value().map(|(last, _)| last);
            let owner = self
                .runs
                .get(&range.first)
                .filter(|owner| last < Some(owner) && range.used <= RANGE_BLOCKS);
            let owner = owner.ok_or(CodecError::Invalid(
                "a range of producer ids does not fit the runs",
            ))?;
            self.ranges.insert(*owner, range);
        }
        Ok(())
    }

    /// Allocates the next block to a principal, below `PRODUCER_RANGES_LEVEL`.
    pub(crate) fn allocate_block(
        &mut self,
        owner: PrincipalKey,
    ) -> Result<ProducerIdBlock, IdsExhausted> {
        let block = self.next_block;
        if block >= u64::MAX >> BLOCK_BITS {
            return Err(IdsExhausted::Blocks);
        }
        let last_owner = self.runs.last_key_value().map(|(_, last)| *last);
        if last_owner != Some(owner) {
            if self.runs.len() == RUNS_MAX {
                return Err(IdsExhausted::Blocks);
            }
            self.runs.insert(block, owner);
        }
        self.next_block = block + 1;
        Ok(ProducerIdBlock::new(block))
    }

    pub(crate) fn named(&self, owner: PrincipalKey, name: &str) -> Option<NamedProducer> {
        Some(self.named.get(&owner)?.names.get(name)?.current)
    }

    /// Whether the id belongs to a named producer of this principal.
    pub(crate) fn is_named(&self, owner: PrincipalKey, producer: ProducerId) -> bool {
        let owned = self.named.get(&owner);
        owned.is_some_and(|owned| owned.has_id(producer))
    }

    /// Returns the id of a named producer with its next epoch. A new name gets the candidate as its
    /// id.
    pub(crate) fn claim(
        &mut self,
        owner: PrincipalKey,
        name: &str,
        candidate: ProducerId,
    ) -> Result<NamedProducer, IdsExhausted> {
        let names = self.named.get_mut(&owner).map(|owned| &mut owned.names);
        let held = names.as_ref().map_or(0, |names| names.len());
        if let Some(stored) = names.and_then(|names| names.get_mut(name)) {
            let named = &mut stored.current;
            let next = named
                .epoch
                .get()
                .checked_add(1)
                .ok_or(IdsExhausted::Names)?;
            named.epoch = ProducerEpoch::new(next);
            return Ok(*named);
        }
        if self.named_total >= NAMED_MAX || held >= NAMED_PER_PRINCIPAL_MAX {
            return Err(IdsExhausted::Names);
        }
        let named = NamedProducer {
            producer: candidate,
            epoch: ProducerEpoch::new(0),
        };
        self.insert(owner, name.to_owned(), named);
        self.named_total += 1;
        Ok(named)
    }

    /// Returns whether the name is new.
    fn insert(&mut self, owner: PrincipalKey, name: String, current: NamedProducer) -> bool {
        let stored = StoredName {
            current,
            opened_us: 0,
        };
        let owned = self.named.entry(owner).or_default();
        owned.names.insert(name, stored).is_none()
    }

    /// Stores the principal and the time of a successful [`Self::claim`].
    pub(crate) fn note_opening(
        &mut self,
        owner: PrincipalKey,
        principal: String,
        name: &str,
        now_us: u64,
    ) {
        if let Some(owned) = self.named.get_mut(&owner)
            && let Some(stored) = owned.names.get_mut(name)
        {
            owned.principal = principal;
            stored.opened_us = now_us;
        } else {
            unreachable!("the name was claimed");
        }
    }

    pub(crate) fn delete_names(&mut self, selection: &NameSelection) {
        self.named.retain(|owner, owned| {
            owned.names.retain(|name, _| !selection.has(*owner, name));
            !owned.names.is_empty()
        });
        self.named_total = self.named.values().map(|owned| owned.names.len()).sum();
    }

    /// The selected names after an owner and a name, in the order of owner and name.
    pub(crate) fn names<'a>(
        &'a self,
        selection: &'a NameSelection,
        after: Option<(PrincipalKey, &'a str)>,
    ) -> impl Iterator<Item = ListedProducerName> {
        let first = after.map_or(Bound::Unbounded, |(owner, _)| Bound::Included(owner));
        let owners = self.named.range((first, Bound::Unbounded));
        owners.flat_map(move |(owner, owned)| {
            let names = owned.names.iter().filter(move |(name, _)| {
                Some((*owner, name.as_str())) > after && selection.has(*owner, name)
            });
            names.map(move |(name, stored)| ListedProducerName {
                owner: owner.get(),
                principal: Text::clipped(&owned.principal),
                name: Text::clipped(name),
                opened_us: (stored.opened_us > 0).then_some(stored.opened_us),
            })
        })
    }

    pub(crate) const fn name_count(&self) -> usize {
        self.named_total
    }

    /// The principal with the most names, which is empty if it is not known, and their number.
    pub(crate) fn most_names(&self) -> (&str, usize) {
        let most = self.named.values().max_by_key(|owned| owned.names.len());
        most.map_or(("", 0), |owned| (&owned.principal, owned.names.len()))
    }

    /// Whether there is something that only feature level 5 stores.
    pub(crate) fn has_openings(&self) -> bool {
        self.named.values().any(|owned| {
            !owned.principal.is_empty() || owned.names.values().any(|stored| stored.opened_us > 0)
        })
    }

    /// Writes the principals and times, in the order of [`Self::encode`].
    pub(crate) fn encode_openings(&self, writer: &mut Writer) {
        for owned in self.named.values() {
            writer.text(&owned.principal);
            writer.varints(owned.names.values().map(|stored| stored.opened_us));
        }
    }

    pub(crate) fn decode_openings(&mut self, reader: &mut Reader<'_>) -> Result<(), CodecError> {
        for owned in self.named.values_mut() {
            owned.principal = decode_principal(reader)?;
            for stored in owned.names.values_mut() {
                stored.opened_us = reader.varint()?;
            }
        }
        Ok(())
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.varint(self.next_block);
        writer.count(self.runs.len());
        for (block, owner) in &self.runs {
            writer.varint(*block);
            writer.u64(owner.get());
        }
        writer.count(self.named_total);
        for (owner, owned) in &self.named {
            for (name, stored) in &owned.names {
                writer.u64(owner.get());
                writer.text(name);
                writer.u64(stored.current.producer.get());
                writer.u32(stored.current.epoch.get());
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut ids = Self {
            next_block: reader.varint()?,
            ..Self::default()
        };
        let runs = reader.count("producer id blocks", RUNS_MAX)?;
        for _ in 0..runs {
            let block = reader.varint()?;
            let owner = PrincipalKey::new(reader.u64()?);
            let last = ids.runs.last_key_value().map(|(last, _)| *last);
            if last.is_some_and(|last| last >= block) || block >= ids.next_block {
                return Err(CodecError::Invalid("producer id blocks are not in order"));
            }
            ids.runs.insert(block, owner);
        }
        ids.named_total = reader.count("named producers", NAMED_MAX)?;
        for _ in 0..ids.named_total {
            let owner = PrincipalKey::new(reader.u64()?);
            let name = decode_producer_name(reader)?;
            let producer = ProducerId::new(reader.u64()?);
            let named = NamedProducer {
                producer,
                epoch: ProducerEpoch::new(reader.u32()?),
            };
            if !ids.insert(owner, name, named) {
                return Err(CodecError::Invalid("a producer's name appears twice"));
            }
        }
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_id(ids: &mut ProducerIds, owner: u64) -> ProducerId {
        ids.allocate_in_range(PrincipalKey::new(owner))
            .unwrap()
            .take()
            .unwrap()
    }

    #[test]
    fn full_list_drops_its_oldest_run_but_not_named_ids() {
        let mut ids = ProducerIds::default();
        let owner = PrincipalKey::new(0);
        let (plain, named) = (first_id(&mut ids, 0), first_id(&mut ids, 0));
        ids.claim(owner, "till", named).unwrap();
        for other in 1..RUNS_MAX as u64 {
            first_id(&mut ids, other);
            assert_eq!(ids.is_recent(plain), other < RUNS_MAX as u64 / 2);
        }
        assert_eq!(ids.owner_of(plain), Some(owner));
        assert_eq!(ids.allocate_block(owner), Err(IdsExhausted::Blocks));
        let newest = first_id(&mut ids, u64::MAX);
        assert!(ids.is_dropped(plain) && ids.owner_of(plain).is_none());
        assert_eq!(ids.owner_of(named), Some(owner));
        assert_eq!((ids.runs.len(), ids.ranges.len()), (RUNS_MAX, RUNS_MAX));
        // Principal 2 has a range, but one that is about to be dropped.
        assert!(first_id(&mut ids, 0) > newest && first_id(&mut ids, 2) > newest);
    }

    #[test]
    fn principal_gets_a_new_range_when_its_own_is_used_up() {
        let mut ids = ProducerIds::default();
        let (first, other) = (first_id(&mut ids, 1), first_id(&mut ids, 2));
        assert!((1..RANGE_BLOCKS).all(|_| (first..other).contains(&first_id(&mut ids, 1))));
        let next = first_id(&mut ids, 1);
        assert!(next > other && ids.owner_of(next) == Some(PrincipalKey::new(1)));
        ids.next_block = BLOCKS_END - RANGE_BLOCKS + 1;
        assert_eq!(
            ids.allocate_in_range(PrincipalKey::new(3)),
            Err(IdsExhausted::Blocks)
        );
    }

    #[test]
    fn deleted_names_make_space_for_their_principal_only() {
        let mut ids = ProducerIds::default();
        let (job, other, id) = (
            PrincipalKey::new(1),
            PrincipalKey::new(2),
            ProducerId::new(1),
        );
        for number in 0..NAMED_PER_PRINCIPAL_MAX {
            ids.claim(job, &format!("pod-{number}"), id).unwrap();
        }
        ids.claim(other, "pod-1", id).unwrap();
        assert_eq!(ids.claim(job, "new", id), Err(IdsExhausted::Names));
        let selection = |owner, pattern: &str| NameSelection {
            owner,
            pattern: pattern.to_owned(),
        };
        ids.delete_names(&selection(Some(job), "pod-1*"));
        assert_eq!(ids.name_count(), NAMED_PER_PRINCIPAL_MAX - 1_111 + 1);
        ids.claim(job, "new", id).unwrap();
        let all = selection(None, "*");
        let last = ids.names(&all, Some((job, "pod-9998")));
        let last = Vec::from_iter(last.map(|listed| (listed.owner, listed.name.into_string())));
        assert_eq!(last, [(1, "pod-9999".into()), (2, "pod-1".into())]);
        ids.delete_names(&all);
        assert_eq!(ids, ProducerIds::default());
    }

    #[test]
    fn refused_name_changes_nothing() {
        let mut ids = ProducerIds {
            named_total: NAMED_MAX,
            ..ProducerIds::default()
        };
        let before = ids.clone();
        let refused = ids.claim(PrincipalKey::new(7), "till", ProducerId::new(1));
        assert_eq!(refused, Err(IdsExhausted::Names));
        assert_eq!(ids, before);
    }
}
