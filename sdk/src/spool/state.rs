//! What a spool saves beside its messages, and its format. `docs/internals/spool.md` has the layout.

use std::collections::BTreeSet;

use quorate_protocol::{
    ClusterId, ErrorCode, ProducerEpoch, ProducerId, Sequence, SpoolPosition, TopicId, crc32c,
    put_varint, take_varint,
};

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
    /// The latest epochs, oldest first, each with the number below which it has sent its messages.
    pub(super) epochs: Vec<(ProducerEpoch, u64)>,
    /// A process is sending in the last epoch, so the saved number of that epoch may be too low.
    pub(super) sending: bool,
    /// Messages from `from` on that are not sent: they were rejected, or the topic has their id.
    pub(super) skipped: BTreeSet<u64>,
    /// Set when a broker has answered for the first time.
    pub(super) binding: Option<SpoolBinding>,
    pub(super) obstacle: Option<SavedError>,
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
        self.epochs.last().map_or(0, |(_, end)| *end)
    }

    /// Notes that no message below this number waits any more. Returns how many did.
    pub(super) fn advance(&mut self, from: u64) -> u64 {
        let passed = from.saturating_sub(self.from);
        self.from += passed;
        self.skipped = self.skipped.split_off(&self.from);
        passed
    }

    /// The state without the parts that can grow, which fits into one block. A process that finds it asks the partitions for the
    /// positions, and learns again which messages they do not accept.
    pub(super) fn shortened(mut self) -> Self {
        (self.skipped, self.obstacle) = (BTreeSet::new(), None);
        if let Some(binding) = &mut self.binding {
            binding.positions.clear();
        }
        self
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = FieldWriter::default();
        let lost = self.exceptions;
        out.text(&self.topic);
        out.numbers([self.spool.into(), self.bytes_max, self.flushed, self.from]);
        out.numbers([lost.dropped, lost.rejected, lost.damaged]);
        out.numbers([lost.maybe_repeated, lost.lost_by_cluster, self.doubted]);
        out.numbers([self.sending.into(), self.epochs.len() as u64]);
        for (epoch, end) in &self.epochs {
            out.numbers([epoch.get().into(), *end]);
        }
        out.numbers([self.skipped.len() as u64]);
        out.numbers(
            self.skipped
                .iter()
                .map(|number| number.saturating_sub(self.from)),
        );
        out.numbers([self.binding.is_some().into()]);
        if let Some(binding) = &self.binding {
            out.text(&binding.cluster);
            out.id(binding.cluster_id.map_or(0, ClusterId::get));
            out.id(binding.topic.get());
            out.numbers([binding.producer.get(), binding.spread.into()]);
            out.numbers([binding.positions.len() as u64]);
            for at in &binding.positions {
                out.numbers([at.epoch.get().into(), at.next.get(), at.messages]);
            }
        }
        out.numbers([self.obstacle.is_some().into()]);
        if let Some(error) = &self.obstacle {
            out.numbers([error.code.get().into()]);
            out.text(&error.message);
            out.text(&error.help);
        }
        let len = u32::try_from(out.0.len()).unwrap_or(u32::MAX);
        let mut file = [
            &MAGIC[..],
            &VERSION.to_le_bytes(),
            &len.to_le_bytes(),
            &out.0,
        ]
        .concat();
        file.extend(crc32c(&file).to_le_bytes());
        file.resize(file.len().next_multiple_of(BLOCK_BYTES), 0);
        file
    }

    pub(super) fn decode(file: &[u8]) -> Result<Self, StateError> {
        match checked_body(file) {
            Some((VERSION, body)) => FieldReader(body).state().ok_or(StateError::Damaged),
            Some((version, _)) => Err(StateError::Version(version)),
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

/// The version and the body of a file whose checksum is right.
fn checked_body(file: &[u8]) -> Option<(u16, &[u8])> {
    let (version, rest) = file.strip_prefix(&MAGIC)?.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(usize::try_from(u32::from_le_bytes(*len)).ok()?)?;
    let covered = file.get(..file.len() - rest.len())?;
    let is_right = crc32c(covered) == u32::from_le_bytes(*rest.first_chunk()?);
    is_right.then_some((u16::from_le_bytes(*version), body))
}

#[derive(Default)]
struct FieldWriter(Vec<u8>);

impl FieldWriter {
    fn numbers(&mut self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            put_varint(&mut self.0, number);
        }
    }

    fn text(&mut self, text: &str) {
        self.numbers([text.len() as u64]);
        self.0.extend(text.bytes());
    }

    fn id(&mut self, id: u128) {
        self.0.extend(id.to_le_bytes());
    }
}

struct FieldReader<'a>(&'a [u8]);

impl FieldReader<'_> {
    fn number<N: TryFrom<u64>>(&mut self) -> Option<N> {
        N::try_from(take_varint(&mut self.0)?).ok()
    }

    fn text(&mut self) -> Option<String> {
        let len = self.number()?;
        String::from_utf8(self.0.split_off(..len)?.to_vec()).ok()
    }

    fn id(&mut self) -> Option<u128> {
        Some(u128::from_le_bytes(
            self.0.split_off(..16)?.try_into().ok()?,
        ))
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.number::<u32>()?).map(|_| item(self)).collect()
    }

    fn state(mut self) -> Option<SpoolState> {
        let (topic, spool, bytes_max) = (self.text()?, self.number()?, self.number()?);
        let (flushed, from): (u64, u64) = (self.number()?, self.number()?);
        let state = SpoolState {
            topic,
            spool,
            bytes_max,
            flushed,
            from,
            exceptions: Exceptions {
                dropped: self.number()?,
                rejected: self.number()?,
                damaged: self.number()?,
                maybe_repeated: self.number()?,
                lost_by_cluster: self.number()?,
            },
            doubted: self.number()?,
            sending: self.number::<u8>()? == 1,
            epochs: self.list(|at| Some((ProducerEpoch::new(at.number()?), at.number()?)))?,
            skipped: BTreeSet::from_iter(self.list(|at| from.checked_add(at.number()?))?),
            binding: self.list(Self::binding)?.pop(),
            obstacle: self.list(Self::error)?.pop(),
        };
        self.0.is_empty().then_some(state)
    }

    fn binding(&mut self) -> Option<SpoolBinding> {
        Some(SpoolBinding {
            cluster: self.text()?,
            cluster_id: Some(self.id()?).filter(|id| *id != 0).map(ClusterId::new),
            topic: TopicId::new(self.id()?),
            producer: ProducerId::new(self.number()?),
            spread: self.number()?,
            positions: self.list(|at| {
                Some(SpoolPosition {
                    epoch: ProducerEpoch::new(at.number()?),
                    next: Sequence::new(at.number()?),
                    messages: at.number()?,
                })
            })?,
        })
    }

    fn error(&mut self) -> Option<SavedError> {
        Some(SavedError {
            code: ErrorCode::new(self.number()?),
            message: self.text()?,
            help: self.text()?,
        })
    }
}
