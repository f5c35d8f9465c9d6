//! Producer ids and the principals that own them.
//!
//! Ids are allocated in blocks of 1,024 to one principal, so that a short list of blocks is enough
//! to find the owner of any id.

use std::collections::BTreeMap;

use quorate_protocol::{ProducerEpoch, ProducerId};

use crate::auth::PrincipalKey;
use crate::partition::codec::{CodecError, Reader, Writer};

/// The number of ids in a block is 2 to this power.
const BLOCK_BITS: u32 = 10;
/// Named producers in the cluster.
pub(crate) const NAMED_MAX: usize = 50_000;
/// Named producers of one principal.
pub(crate) const NAMED_PER_PRINCIPAL_MAX: usize = 10_000;
/// The longest name of a producer.
pub(crate) const NAME_BYTES_MAX: usize = 128;
/// Runs of consecutive blocks that have the same owner.
const RUNS_MAX: usize = 100_000;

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

/// Why no id could be allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdsExhausted {
    /// The principal or the cluster has too many named producers.
    Names,
    /// There are no ids left, or too many owners to record.
    Blocks,
}

/// All allocated producer ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProducerIds {
    next_block: u64,
    /// The first block of each run of blocks with the same owner.
    runs: BTreeMap<u64, PrincipalKey>,
    named: BTreeMap<PrincipalKey, BTreeMap<String, NamedProducer>>,
    named_total: usize,
}

impl Default for ProducerIds {
    fn default() -> Self {
        Self {
            next_block: 1,
            runs: BTreeMap::new(),
            named: BTreeMap::new(),
            named_total: 0,
        }
    }
}

impl ProducerIds {
    /// The principal that may use an id, if the id was allocated.
    pub(crate) fn owner_of(&self, producer: ProducerId) -> Option<PrincipalKey> {
        let block = producer.get() >> BLOCK_BITS;
        let known = block < self.next_block;
        let run = self.runs.range(..=block).next_back().filter(|_| known);
        run.map(|(_, owner)| *owner)
    }

    /// Allocates the next block to a principal.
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
        self.named.get(&owner)?.get(name).copied()
    }

    /// Whether the id belongs to a named producer of this principal.
    pub(crate) fn is_named(&self, owner: PrincipalKey, producer: ProducerId) -> bool {
        let mut names = self
            .named
            .get(&owner)
            .into_iter()
            .flat_map(BTreeMap::values);
        names.any(|named| named.producer == producer)
    }

    /// Returns the id of a named producer with its next epoch. A new name gets the candidate as its
    /// id.
    pub(crate) fn claim(
        &mut self,
        owner: PrincipalKey,
        name: &str,
        candidate: ProducerId,
    ) -> Result<NamedProducer, IdsExhausted> {
        let names = self.named.get_mut(&owner);
        let held = names.as_ref().map_or(0, |names| names.len());
        if let Some(named) = names.and_then(|names| names.get_mut(name)) {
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
        let names = self.named.entry(owner).or_default();
        names.insert(name.to_owned(), named);
        self.named_total += 1;
        Ok(named)
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.varint(self.next_block);
        writer.count(self.runs.len());
        for (block, owner) in &self.runs {
            writer.varint(*block);
            writer.u64(owner.get());
        }
        writer.count(self.named_total);
        for (owner, names) in &self.named {
            for (name, named) in names {
                writer.u64(owner.get());
                writer.text(name);
                writer.u64(named.producer.get());
                writer.u32(named.epoch.get());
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
            let name = reader
                .text("bytes of a producer's name", NAME_BYTES_MAX)?
                .to_owned();
            let producer = ProducerId::new(reader.u64()?);
            let named = NamedProducer {
                producer,
                epoch: ProducerEpoch::new(reader.u32()?),
            };
            if ids
                .named
                .entry(owner)
                .or_default()
                .insert(name, named)
                .is_some()
            {
                return Err(CodecError::Invalid("a producer's name appears twice"));
            }
        }
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
