//! Deduplication: a batch that is already in the log gets a receipt and is not written again.
//!
//! Applied state depends only on the applied entries, so that all replicas give the same answers. A
//! leader keeps the entries that are appended but not applied separately, and may drop them at any
//! time.

pub(crate) mod filed;
mod fingerprint;
mod id_map;
mod limits;
mod packed_producers;
mod position;
mod producer_state;
mod producer_table;
mod producers;
mod receipts;
mod spools;
mod window;
mod window_sizes;

use std::sync::Arc;

use parking_lot::RwLock;
use quorate_protocol::{HybridTime, LogIndex, MessageId, ProducerEpoch, ProducerId, SpoolPosition};

pub(crate) use filed::{FiledIds, SharedIds, TABLE_IDS_DEFAULT};
pub(crate) use fingerprint::BatchFingerprint;
pub use limits::DEDUP_IDS_MAX;
pub(crate) use limits::WindowLimits;
pub(crate) use position::BatchPosition;
use producer_state::log_second;
use producer_table::ProducerTable;
use producers::Producers;
pub(crate) use producers::SequenceVerdict;
pub(crate) use spools::Spools;
pub(crate) use window::{IdVerdict, IdWindow};
pub(crate) use window_sizes::WindowSizes;

use crate::partition::codec::{CodecError, Reader, Writer};

/// Deduplication of one partition, by producer sequence numbers and by message ids.
#[derive(Debug)]
pub(crate) struct Dedup {
    producers: Producers,
    pub(crate) window: IdWindow,
}

impl Dedup {
    pub(crate) fn new(limits: WindowLimits) -> Self {
        Self {
            producers: Producers::default(),
            window: IdWindow::new(limits),
        }
    }

    /// Changes how many message ids are remembered, and for how long. The ids of batches in flight
    /// are unknown if the window was closed when they were appended, so it opens once no batch is
    /// in flight.
    pub(crate) fn set_window(&mut self, limits: WindowLimits) {
        if self.window.limits() != limits
            && (!self.window.limits().is_closed() || !self.producers.has_in_flight())
        {
            self.window.set_limits(limits);
        }
    }

    /// An estimate of the bytes that no table of ids can take over.
    pub(crate) fn fixed_memory(&self) -> usize {
        let has_files = self.window.limits().uses_files();
        self.producers.memory() + if has_files { 0 } else { self.window.memory() }
    }

    /// Compares a batch with those that its producer sent before.
    pub(crate) fn check_sequence(&self, fingerprint: &BatchFingerprint) -> SequenceVerdict {
        self.producers.check_sequence(fingerprint)
    }

    /// The position that the next batch of a spool has to follow.
    pub(crate) fn spool_position(&self, producer: ProducerId) -> SpoolPosition {
        self.producers.spool_position(producer)
    }

    /// The applied positions of spools.
    pub(crate) fn spools(&self) -> &RwLock<Spools> {
        &self.producers.spools
    }

    /// Moves the positions of spools to `shared`, and keeps them there.
    pub(crate) fn share_spools(&mut self, shared: &Arc<RwLock<Spools>>) {
        let spools = std::mem::take(&mut *self.producers.spools.write());
        *shared.write() = spools;
        self.producers.spools = Arc::clone(shared);
    }

    /// Removes the message ids of entries from `index` on: those entries were not appended.
    pub(crate) fn release_ids(&mut self, index: LogIndex) {
        self.window.drop_in_flight(index);
    }

    /// Adds a batch that was appended at `index` and is not applied yet.
    pub(crate) fn appended(
        &mut self,
        index: LogIndex,
        fingerprint: BatchFingerprint,
        position: BatchPosition,
    ) {
        self.producers.appended(index, fingerprint, position);
    }

    /// Drops the state of unapplied entries from `index` on: they may never commit.
    pub(crate) fn drop_in_flight(&mut self, index: LogIndex) {
        self.producers.drop_in_flight(index);
        self.window.drop_in_flight(index);
    }

    /// Applies a committed data batch.
    pub(crate) fn apply_batch(
        &mut self,
        index: LogIndex,
        fingerprint: BatchFingerprint,
        position: BatchPosition,
        ids: Option<impl ExactSizeIterator<Item = MessageId>>,
    ) {
        self.producers
            .apply(index, fingerprint, position, position.append_time);
        match ids {
            Some(ids) => self.window.apply(index, position, ids),
            None => self.window.age(position.append_time),
        }
    }

    /// Applies a committed control record which says that all messages of a batch are in the log
    /// already, from `position` on.
    pub(crate) fn apply_duplicates(
        &mut self,
        index: LogIndex,
        fingerprint: BatchFingerprint,
        position: BatchPosition,
        log_time: HybridTime,
    ) {
        self.producers.apply(index, fingerprint, position, log_time);
        self.window.age(log_time);
    }

    /// See [`Producers::newest_epoch`].
    pub(crate) fn newest_epoch(
        &self,
        producer: ProducerId,
    ) -> Option<(ProducerEpoch, Option<LogIndex>)> {
        self.producers.newest_epoch(producer)
    }

    /// Applies the time of a committed entry of any kind, so that a partition without producers
    /// can shrink. Returns whether memory may have been freed.
    pub(crate) fn expire_receipts(&mut self, log_time: HybridTime) -> bool {
        self.producers.applied.expire_receipts(log_second(log_time))
    }

    /// Writes an empty window in the place of one with files, which differs between replicas.
    pub(crate) fn encode(&self, writer: &mut Writer) {
        self.producers.applied.encode(writer);
        if self.window.has_files_part() {
            IdWindow::new(self.window.limits()).encode(writer);
        } else {
            self.window.encode(writer);
        }
    }

    pub(crate) fn decode(
        reader: &mut Reader<'_>,
        limits: WindowLimits,
    ) -> Result<Self, CodecError> {
        let mut producers = Producers::default();
        producers.applied = ProducerTable::decode(reader)?;
        let window = IdWindow::decode(reader, limits)?;
        Ok(Self { producers, window })
    }
}
