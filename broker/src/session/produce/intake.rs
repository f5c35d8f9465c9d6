//! Receives the frames of a PRODUCE stream within the account of memory.
//!
//! Credit that was granted cannot be taken back, and any credit admits a whole batch. Bytes that
//! are left unread would wait in QUIC's window, where nothing bounds their sum. So the stream is
//! always read, and a frame without memory is cut: only its headers are kept. The stream then waits
//! for memory, reserves it, and asks the producer for the batch again.

use std::time::Duration;

use quorate_net::memory::{Holder, MemoryAccount, MemoryPermit, PendingPermit, Purpose};

use crate::transport::{FrameReceiver, ReceiveError, ReceivedFrame, SMALL_FRAME_BYTES};

/// The memory of a batch besides its bytes: its places in queues, and its ticket.
const BOOKKEEPING_BYTES: u64 = 512;
/// A stream that delivers less than [`PROGRESS_BYTES_MIN`] in this time keeps no memory for bytes
/// that have not arrived, if others wait for it.
const PROGRESS_WITHIN: Duration = Duration::from_secs(3);
const PROGRESS_BYTES_MIN: u64 = 3 * 1024;

/// What a stream would do with its next batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchUse {
    /// The stream has no other batch. A small one is received whatever the account says.
    Only,
    /// It follows others.
    Further,
    /// It is discarded.
    None,
}

/// A frame with its memory; `None` if the frame was cut.
pub(super) type CountedFrame = (ReceivedFrame, Option<MemoryPermit>);

/// The memory of one stream for bytes that have not arrived.
pub(super) struct Intake {
    account: MemoryAccount,
    holder: Holder,
    /// The decision about the frame that is arriving: its memory, or `None` if it is cut.
    arriving: Option<Option<MemoryPermit>>,
    /// For the batch that the producer was asked to send again.
    reserved: Option<MemoryPermit>,
    /// When the stream last made progress, and the bytes that it had delivered then.
    progress: Option<(Duration, u64)>,
}

impl Intake {
    pub(super) const fn new(account: MemoryAccount, holder: Holder) -> Self {
        Self {
            account,
            holder,
            arriving: None,
            reserved: None,
            progress: None,
        }
    }

    /// Receives the next step of the stream. Cancel-safe.
    pub(super) async fn next(
        &mut self,
        receiver: &mut FrameReceiver,
        batch_use: BatchUse,
    ) -> Result<IntakeEvent, ReceiveError> {
        if self.arriving.is_none() {
            let Some(header) = receiver.next_header().await? else {
                return Ok(IntakeEvent::End);
            };
            let bytes = (header.body_len_usize() - header.trace_len()) as u64;
            let memory = self.memory_for(bytes, batch_use);
            if memory.is_none() {
                receiver.cut_frame();
            }
            self.arriving = Some(memory);
            if bytes > SMALL_FRAME_BYTES {
                return Ok(IntakeEvent::LargeFrameBegins);
            }
        }
        let frame = receiver.next_body().await?;
        self.progress = None;
        Ok(IntakeEvent::Frame((frame, self.arriving.take().flatten())))
    }

    fn memory_for(&mut self, bytes: u64, batch_use: BatchUse) -> Option<MemoryPermit> {
        if batch_use == BatchUse::None {
            return None;
        }
        let needed = bytes + BOOKKEEPING_BYTES;
        let reserved = self.reserved.take();
        if let Some(mut reserved) = reserved.filter(|reserved| reserved.bytes() >= needed) {
            reserved.resize(needed);
            Some(reserved)
        } else if batch_use == BatchUse::Only && bytes <= SMALL_FRAME_BYTES {
            Some(self.account.charge(Purpose::Producers, needed))
        } else {
            self.request(bytes).now().ok()
        }
    }

    /// Queues for the memory of a frame with so many bytes.
    pub(super) fn request(&self, bytes: u64) -> PendingPermit {
        let needed = bytes + BOOKKEEPING_BYTES;
        self.account.take(Purpose::Producers, self.holder, needed)
    }

    /// Keeps memory for the next batch.
    pub(super) fn reserve(&mut self, memory: Option<MemoryPermit>) {
        self.reserved = memory;
        self.progress = None;
    }

    pub(super) const fn has_reserved(&self) -> bool {
        self.reserved.is_some()
    }

    /// Whether [`Self::check_progress`] has to be called.
    pub(super) const fn holds_memory(&self) -> bool {
        self.has_reserved() || matches!(self.arriving, Some(Some(_)))
    }

    /// Takes memory back from a producer that has stopped sending.
    pub(super) fn check_progress(&mut self, now: Duration, receiver: &mut FrameReceiver) {
        if !self.holds_memory() {
            return;
        }
        let received = receiver.received_bytes();
        let (since, before) = *self.progress.get_or_insert((now, received));
        if received - before >= PROGRESS_BYTES_MIN {
            self.progress = Some((now, received));
        } else if now >= since + PROGRESS_WITHIN {
            self.reserved = None;
            if self.holds_memory() && self.account.is_awaited(Purpose::Producers) {
                receiver.cut_frame();
                self.arriving = Some(None);
            }
        }
    }
}

/// What has arrived on a PRODUCE stream.
pub(super) enum IntakeEvent {
    /// The header of a frame whose progress has to be checked.
    LargeFrameBegins,
    Frame(CountedFrame),
    /// The producer has finished its side.
    End,
}
