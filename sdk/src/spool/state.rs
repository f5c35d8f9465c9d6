//! What a spool saves beside its messages, and its format. `sdk/SPOOL-FORMAT.md` specifies the
//! layout.

use std::collections::BTreeSet;

use quorate_protocol::internal::{FieldReader, FieldWriter};
use quorate_protocol::{
    ClusterId, ErrorCode, ProducerEpoch, ProducerId, Sequence, SpoolPosition, TopicId, crc32c,
};

use crate::spool::frame::NUMBER_LIMIT;

const MAGIC: [u8; 4] = *b"QSPS";
const VERSION: u16 = 1;
/// The file is padded to a multiple of this, so that saving it seldom needs free space.
const BLOCK_BYTES: usize = 4096;

/// The state of a spool. Messages are numbered from 0.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SpoolState {
    pub(super) topic: String,
    /// A random number, from which the brokers make its producer id.
    pub(super) spool: u32,
    pub(super) bytes_max: u64,
    /// The messages below this number are flushed. No number below it is used again.
    pub(super) flushed: u64,
    /// The first message that waits.
    pub(super) from: u64,
    pub(super) exceptions: Exceptions,
    /// The messages below this number are counted in `maybe_repeated` already, if they may be.
    pub(super) doubted: u64,
    /// The latest epochs, oldest first.
    pub(super) epochs: Vec<SpoolEpoch>,
    /// A process is sending in the last epoch, so the saved number of that epoch may be too low.
    pub(super) sending: bool,
    /// Messages from `from` on that are not sent: they were rejected, or the topic has their id.
    pub(super) skipped: BTreeSet<u64>,
    /// Set when a broker has answered for the first time.
    pub(super) binding: Option<SpoolBinding>,
    pub(super) obstacle: Option<SavedError>,
}

/// An epoch in which the spool has sent batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SpoolEpoch {
    pub(super) id: ProducerEpoch,
    /// It has sent no message from this number on.
    pub(super) sent_below: u64,
}

/// The messages that were not stored exactly once, or may not be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Exceptions {
    pub(super) dropped: u64,
    pub(super) rejected: u64,
    pub(super) damaged: u64,
    pub(super) maybe_repeated: u64,
    pub(super) lost_by_cluster: u64,
}

/// Where a spool has sent its messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SpoolBinding {
    pub(super) cluster: String,
    pub(super) cluster_id: Option<ClusterId>,
    pub(super) topic: TopicId,
    pub(super) producer: ProducerId,
    /// The number of partitions over which the messages are spread.
    pub(super) spread: u32,
    /// The last known position in each partition.
    pub(super) positions: Vec<SpoolPosition>,
}

/// Why the last attempt to forward has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SavedError {
    pub(super) code: ErrorCode,
    pub(super) message: String,
    pub(super) help: String,
}

/// Why bytes are not a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StateError {
    Damaged,
    /// They do not even begin like one, nor like a file that was never written.
    Foreign,
    Version(u16),
}

impl SpoolState {
    /// No message from this number on has been sent.
    pub(super) fn sent_below(&self) -> u64 {
        self.epochs.last().map_or(0, |epoch| epoch.sent_below)
    }

    /// Notes that no message below this number waits any more. Returns how many did.
    pub(super) fn advance(&mut self, from: u64) -> u64 {
        let passed = from.saturating_sub(self.from);
        self.from += passed;
        self.skipped = self.skipped.split_off(&self.from);
        passed
    }

    /// Notes that these messages are not to be sent. A full spool may have dropped some of them
    /// meanwhile.
    pub(super) fn skip(&mut self, messages: &[u64]) {
        let waiting = messages.iter().filter(|number| **number >= self.from);
        self.skipped.extend(waiting);
    }

    /// The state without the parts that can grow, which fits into one block. A process that finds
    /// it asks the partitions for the positions, and learns again which messages they do not
    /// accept.
    pub(super) fn shortened(mut self) -> Self {
        self.skipped = BTreeSet::new();
        self.obstacle = None;
        if let Some(binding) = &mut self.binding {
            binding.positions.clear();
        }
        self
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = FieldWriter::default();
        let lost = self.exceptions;
        out.text(&self.topic);
        out.varints([self.spool.into(), self.bytes_max, self.flushed, self.from]);
        out.varints([lost.dropped, lost.rejected, lost.damaged]);
        out.varints([lost.maybe_repeated, lost.lost_by_cluster, self.doubted]);
        out.varints([self.sending.into(), self.epochs.len() as u64]);
        for epoch in &self.epochs {
            out.varints([epoch.id.get().into(), epoch.sent_below]);
        }
        out.count(self.skipped.len());
        out.varints(
            self.skipped
                .iter()
                .map(|number| number.saturating_sub(self.from)),
        );
        out.varint(self.binding.is_some().into());
        if let Some(binding) = &self.binding {
            out.text(&binding.cluster);
            out.u128(binding.cluster_id.map_or(0, ClusterId::get));
            out.u128(binding.topic.get());
            out.varints([binding.producer.get(), binding.spread.into()]);
            out.count(binding.positions.len());
            for at in &binding.positions {
                out.varints([at.epoch.get().into(), at.next.get(), at.messages]);
            }
        }
        out.varint(self.obstacle.is_some().into());
        if let Some(error) = &self.obstacle {
            out.varint(error.code.get().into());
            out.text(&error.message);
            out.text(&error.help);
        }
        state_file(out.written())
    }

    pub(super) fn decode(file: &[u8]) -> Result<Self, StateError> {
        match checked_body(file) {
            Some((VERSION, body)) => read_state(FieldReader::new(body)).ok_or(StateError::Damaged),
            Some((version, _)) => Err(StateError::Version(version)),
            // A torn first write leaves zeros where the magic number is missing.
            None if file
                .iter()
                .zip(MAGIC)
                .all(|(byte, own)| [0, own].contains(byte)) =>
            {
                Err(StateError::Damaged)
            }
            None => Err(StateError::Foreign),
        }
    }
}

/// The file with this body.
pub(super) fn state_file(body: &[u8]) -> Vec<u8> {
    let mut file = FieldWriter::default();
    file.raw(&MAGIC);
    file.u16(VERSION);
    file.u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
    file.raw(body);
    file.u32(crc32c(file.written()));
    let mut file = file.into_bytes();
    file.resize(file.len().next_multiple_of(BLOCK_BYTES), 0);
    file
}

/// The version and the body of a file whose checksum is right.
fn checked_body(file: &[u8]) -> Option<(u16, &[u8])> {
    let mut fields = FieldReader::new(file.strip_prefix(&MAGIC)?);
    let (version, len) = (fields.u16()?, fields.u32()?);
    let body = fields.bytes(usize::try_from(len).ok()?)?;
    let covered = file.get(..file.len() - fields.len())?;
    (crc32c(covered) == fields.u32()?).then_some((version, body))
}

/// The number of a message, or a count of messages.
fn read_number(fields: &mut FieldReader<'_>) -> Option<u64> {
    fields.varint().filter(|number| *number < NUMBER_LIMIT)
}

fn read_text(fields: &mut FieldReader<'_>) -> Option<String> {
    let len = fields.varint()?;
    String::from_utf8(fields.bytes(len)?.to_vec()).ok()
}

fn read_list<T>(
    fields: &mut FieldReader<'_>,
    item: impl Fn(&mut FieldReader<'_>) -> Option<T>,
) -> Option<Vec<T>> {
    (0..fields.varint::<u32>()?).map(|_| item(fields)).collect()
}

fn read_state(mut fields: FieldReader<'_>) -> Option<SpoolState> {
    let (topic, spool, bytes_max) = (read_text(&mut fields)?, fields.varint()?, fields.varint()?);
    let (flushed, from) = (read_number(&mut fields)?, read_number(&mut fields)?);
    let state = SpoolState {
        topic,
        spool,
        bytes_max,
        flushed,
        from,
        exceptions: Exceptions {
            dropped: read_number(&mut fields)?,
            rejected: read_number(&mut fields)?,
            damaged: read_number(&mut fields)?,
            maybe_repeated: read_number(&mut fields)?,
            lost_by_cluster: read_number(&mut fields)?,
        },
        doubted: read_number(&mut fields)?,
        sending: fields.varint::<u8>()? == 1,
        epochs: read_list(&mut fields, read_epoch)?,
        skipped: BTreeSet::from_iter(read_list(&mut fields, |item| {
            from.checked_add(item.varint()?)
        })?),
        // An optional value is stored as a list with at most one item.
        binding: read_list(&mut fields, read_binding)?.pop(),
        obstacle: read_list(&mut fields, read_error)?.pop(),
    };
    fields.is_empty().then_some(state)
}

fn read_epoch(fields: &mut FieldReader<'_>) -> Option<SpoolEpoch> {
    Some(SpoolEpoch {
        id: ProducerEpoch::new(fields.varint()?),
        sent_below: read_number(fields)?,
    })
}

fn read_binding(fields: &mut FieldReader<'_>) -> Option<SpoolBinding> {
    Some(SpoolBinding {
        cluster: read_text(fields)?,
        cluster_id: Some(fields.u128()?)
            .filter(|id| *id != 0)
            .map(ClusterId::new),
        topic: TopicId::new(fields.u128()?),
        producer: ProducerId::new(fields.varint()?),
        spread: fields.varint()?,
        positions: read_list(fields, |item| {
            Some(SpoolPosition {
                epoch: ProducerEpoch::new(item.varint()?),
                next: Sequence::new(item.varint()?),
                messages: item.varint()?,
            })
        })?,
    })
}

fn read_error(fields: &mut FieldReader<'_>) -> Option<SavedError> {
    Some(SavedError {
        code: ErrorCode::new(fields.varint()?),
        message: read_text(fields)?,
        help: read_text(fields)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_at_the_limit_is_damage() {
        let decoded = |flushed| {
            let state = SpoolState {
                flushed,
                ..SpoolState::default()
            };
            SpoolState::decode(&state.encode()).map(|state| state.flushed)
        };
        assert_eq!(decoded(NUMBER_LIMIT - 1), Ok(NUMBER_LIMIT - 1));
        assert_eq!(decoded(NUMBER_LIMIT), Err(StateError::Damaged));
    }
}
