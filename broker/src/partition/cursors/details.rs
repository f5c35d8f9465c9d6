//! What a cursor stores from feature level 3 on: why records were parked, which failed records are
//! leases, and when blocks of delayed records are due.

use std::collections::BTreeMap;

use quorate_protocol::{MemberId, Offset};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::cursors::change::REASON_BYTES_MAX;

/// Offsets in a block of delayed records.
pub(crate) const BLOCK: u64 = 4_096;
/// Blocks whose time is stored. A new leader reads the records of others.
pub(super) const DEFERRED_MAX: usize = 16_384;
/// Parked and failed records whose reason is stored. Parking evicts that of the lowest offset.
pub(super) const REASONS_MAX: usize = 4_096;

/// Why a record was parked, or why its last attempt failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ParkReason {
    pub(crate) attempts: u32,
    pub(crate) reason: String,
}

/// The details of one cursor. Empty below feature level 3.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CursorDetails {
    pub(super) reasons: BTreeMap<Offset, ParkReason>,
    /// A subset of the cursor's failed records, each with the consumer in its receipt. If the
    /// failure has no time, an operator has taken the record from that consumer instead.
    pub(super) leases: BTreeMap<Offset, MemberId>,
    /// Unix times in microseconds, by the number of the block.
    pub(super) deferred: BTreeMap<u64, u64>,
}

impl CursorDetails {
    pub(super) fn park(&mut self, offset: Offset, reason: ParkReason) {
        if self.reasons.len() >= REASONS_MAX {
            self.reasons.pop_first();
        }
        self.reasons.insert(offset, reason);
    }

    pub(super) fn defer(&mut self, block: u64, due_us: u64) {
        if self.deferred.len() < DEFERRED_MAX || self.deferred.contains_key(&block) {
            self.deferred.insert(block, due_us);
        }
    }

    /// The records in a range are settled.
    pub(super) fn settle(&mut self, start: Offset, end: Offset) {
        if !self.reasons.is_empty() || !self.leases.is_empty() {
            self.reasons
                .extract_if(start..end, |_, _| true)
                .for_each(drop);
            self.leases
                .extract_if(start..end, |_, _| true)
                .for_each(drop);
        }
    }

    /// Forgets the times of the blocks that have a record of a range.
    pub(super) fn undefer(&mut self, start: Offset, end: Offset) {
        let blocks = start.get() / BLOCK..end.get().div_ceil(BLOCK);
        self.deferred.extract_if(blocks, |_, _| true).for_each(drop);
    }

    pub(super) fn encode(&self, writer: &mut Writer) {
        writer.count(self.reasons.len());
        for (offset, ParkReason { attempts, reason }) in &self.reasons {
            writer.varint(offset.get());
            writer.varint(u64::from(*attempts));
            writer.text(reason);
        }
        writer.count(self.leases.len());
        for (offset, member) in &self.leases {
            writer.varint(offset.get());
            writer.u128(member.get());
        }
        writer.count(self.deferred.len());
        for (block, due_us) in &self.deferred {
            writer.varint(*block);
            writer.varint(*due_us);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>, leases_max: usize) -> Result<Self, CodecError> {
        let mut details = Self::default();
        for _ in 0..reader.count("reasons of parked records", REASONS_MAX)? {
            let offset = Offset::new(reader.varint()?);
            let attempts = reader.varint_u32()?;
            let reason = reader
                .text("bytes of a reason", REASON_BYTES_MAX)?
                .to_owned();
            details
                .reasons
                .insert(offset, ParkReason { attempts, reason });
        }
        for _ in 0..reader.count("leases", leases_max)? {
            details
                .leases
                .insert(Offset::new(reader.varint()?), MemberId::new(reader.u128()?));
        }
        for _ in 0..reader.count("blocks of delayed records", DEFERRED_MAX)? {
            details.deferred.insert(reader.varint()?, reader.varint()?);
        }
        Ok(details)
    }
}
