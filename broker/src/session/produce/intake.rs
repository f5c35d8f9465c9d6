//! Receives the frames of a PRODUCE stream within the account of memory.
//!
//! Credit that was granted cannot be taken back, and any credit admits a whole batch. Bytes that
//! are left unread would wait in QUIC's window, where nothing bounds their sum. So the stream is
//! always read, and a frame without memory is cut: only its headers are kept. The stream then waits
//! for memory, reserves it, and asks the producer for the batch again.
//!
//! A smaller window is no alternative, because it would also stop the heartbeats of the connection.
//! Clients of every version send a batch again on request. Credit shrinks as memory gets short, so
//! that this is rare.

use quorate_net::memory::{Holder, MemoryAccount, MemoryPermit, Party, PendingPermit, Purpose};

use crate::transport::{FrameReceiver, ReceiveError, ReceivedFrame, SMALL_FRAME_BYTES};

/// The memory of a batch besides its bytes: its places in queues, and its ticket.
const BOOKKEEPING_BYTES: u64 = 512;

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
    /// Each stream is a party, because its pace also depends on its partition.
    party: Party,
    /// The decision about the frame that is arriving: its memory, or `None` if it is cut.
    arriving: Option<Option<MemoryPermit>>,
    /// For the batch that the producer was asked to send again.
    reserved: Option<MemoryPermit>,
}

impl Intake {
    pub(super) fn new(account: MemoryAccount, holder: Holder) -> Self {
        let party = account.new_party();
        Self {
            account,
            holder: holder.paced_by(party),
            party,
            arriving: None,
            reserved: None,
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
    pub(super) fn reserve(&mut self, memory: MemoryPermit) {
        self.reserved = Some(memory);
    }

    pub(super) const fn has_reserved(&self) -> bool {
        self.reserved.is_some()
    }

    /// Whether there is memory for bytes that have not arrived.
    pub(super) const fn holds_memory(&self) -> bool {
        self.has_reserved() || matches!(self.arriving, Some(Some(_)))
    }

    /// Gives up the memory if the account has recalled it, and returns whether it has.
    pub(super) fn follow_recall(&mut self, receiver: &mut FrameReceiver) -> bool {
        if !self.account.take_recall(Purpose::Producers, self.party) {
            return false;
        }

        self.reserved = None;
        if self.holds_memory() {
            receiver.cut_frame();
            self.arriving = Some(None);
        }
        true
    }
}

/// What has arrived on a PRODUCE stream.
pub(super) enum IntakeEvent {
    /// The header of a frame whose memory may be recalled.
    LargeFrameBegins,
    Frame(CountedFrame),
    /// The producer has finished its side.
    End,
}
