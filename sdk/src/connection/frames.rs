//! Reads and writes frames on a QUIC stream.
//!
//! Invariant: the length of a frame is checked against the limit of its kind before memory is
//! allocated. Reading is cancel-safe: the receiver keeps an incomplete frame.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quinn::{Connection, ReadError, RecvStream, SendStream, VarInt, WriteError};
use quorate_net::narrow_link::{busy_time, write_reserved};
use quorate_net::wake_gate::WakeGate;
use quorate_protocol::{ErrorCode, FRAME_HEADER_LEN, Flags, FrameHeader, Kind, Limits, Message};
use tokio::sync::Notify;

use crate::connection::failure::Remote;
use crate::error::{Error, Result};
use crate::timeouts::congested_time::CongestedTime;
use crate::timeouts::silence::SilenceTimer;

/// How many chunks are read from the transport at once.
const CHUNKS: usize = 32;
/// The most memory that is allocated for a frame before its bytes arrive.
const FIRST_BYTES_MAX: usize = (1 << 20) + (64 << 10);

/// One complete frame.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) header: FrameHeader,
    pub(crate) body: Bytes,
}

impl Frame {
    /// Decodes the body as `M`.
    pub(crate) fn decode<M: Message>(&self) -> Result<M> {
        M::decode_frame(&self.header, &self.body)
            .map_err(|error| Error::new(error.code(), error.to_string()))
    }
}

/// The receiving half.
#[derive(Debug)]
pub(crate) struct FrameReceiver {
    stream: RecvStream,
    remote: Arc<Remote>,
    limits: Limits,
    /// The task of a stream also wakes for other reasons, such as a new message to send.
    gate: WakeGate,
    chunks: VecDeque<Bytes>,
    /// A header that is arriving, and how many of its bytes have arrived.
    header_bytes: [u8; FRAME_HEADER_LEN],
    header_filled: usize,
    header: Option<FrameHeader>,
    body: BytesMut,
    silence: Option<SilenceTimer>,
    congested: CongestedTime,
    /// Since when the rest of the frame of `header` is arriving.
    arriving_since: Option<Duration>,
}

impl FrameReceiver {
    pub(super) fn new(
        stream: RecvStream,
        remote: Arc<Remote>,
        limits: Limits,
        congested: CongestedTime,
    ) -> Self {
        Self {
            stream,
            remote,
            limits,
            gate: WakeGate::default(),
            chunks: VecDeque::new(),
            header_bytes: [0; FRAME_HEADER_LEN],
            header_filled: 0,
            header: None,
            body: BytesMut::new(),
            silence: None,
            congested,
            arriving_since: None,
        }
    }

    /// Reports each part of a frame with data as progress. A refusal is none.
    pub(crate) fn report_to(&mut self, silence: &SilenceTimer) {
        self.silence = Some(silence.clone());
    }

    /// Sets the limits that apply after the HelloAck.
    pub(super) fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Waits for the next frame of a known kind. Returns none after the broker has finished the
    /// stream. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Frame>> {
        loop {
            while let Some(frame) = self.take_frame()? {
                if is_known(frame.header.kind) {
                    return Ok(Some(frame));
                }
                if frame.header.is_critical() {
                    let message = format!(
                        "a frame of the unknown kind {:?} must not be skipped",
                        frame.header.kind
                    );
                    return Err(
                        Error::new(ErrorCode::UNKNOWN_FRAME, message).at(&self.remote.address)
                    );
                }
            }
            if !self.fill().await? {
                return self.end();
            }
            if self.header.is_some() {
                self.congested.note_frame_part(&mut self.arriving_since);
            }
        }
    }

    /// Waits for the header of the next frame, and leaves the frame to [`Self::next`]. Returns none
    /// at the end of the stream. Cancel-safe.
    pub(crate) async fn peek(&mut self) -> Result<Option<FrameHeader>> {
        while self.header.is_none() && self.take_header()?.is_none() && self.fill().await? {}
        Ok(self.header)
    }

    fn end(&self) -> Result<Option<Frame>> {
        if self.header.is_none() && self.header_filled == 0 {
            return Ok(None);
        }
        let message = "the stream ended inside a frame";
        Err(Error::new(ErrorCode::MALFORMED, message).at(&self.remote.address))
    }

    /// The next frame, if all of it has arrived.
    fn take_frame(&mut self) -> Result<Option<Frame>> {
        let header = match self.header {
            Some(header) => header,
            None => match self.take_header()? {
                Some(header) => header,
                None => return Ok(None),
            },
        };
        let has_new_bytes = !self.chunks.is_empty();
        let missing = header.body_len_usize() - self.body.len();
        let is_whole = take_bytes(&mut self.chunks, missing, &mut self.body) == missing;
        let is_data = match header.kind {
            Kind::RECORDS | Kind::POSITION_PIECE => true,
            // A whole reply ends its call, or is a refusal.
            Kind::REPLY => !is_whole,
            _ => false,
        };
        if let Some(silence) = &self.silence
            && has_new_bytes
            && is_data
        {
            silence.note_progress();
        }
        if !is_whole {
            return Ok(None);
        }

        self.arriving_since = None;
        self.header = None;
        let mut body = std::mem::take(&mut self.body).freeze();
        body.advance(header.trace_len().min(body.len()));
        Ok(Some(Frame { header, body }))
    }

    fn take_header(&mut self) -> Result<Option<FrameHeader>> {
        let (_, mut missing) = self.header_bytes.split_at_mut(self.header_filled);
        self.header_filled += take_bytes(&mut self.chunks, missing.len(), &mut missing);
        if self.header_filled < FRAME_HEADER_LEN {
            return Ok(None);
        }

        let header = FrameHeader::parse(&self.header_bytes, &self.limits).map_err(|error| {
            Error::new(error.code(), error.to_string()).at(&self.remote.address)
        })?;
        self.header_filled = 0;
        self.header = Some(header);
        self.body = BytesMut::with_capacity(header.body_len_usize().min(FIRST_BYTES_MAX));
        Ok(Some(header))
    }

    /// Waits for more bytes. Returns false at the end of the stream.
    async fn fill(&mut self) -> Result<bool> {
        match poll_fn(|context| self.poll_read(context)).await {
            Ok(has_read) => Ok(has_read),
            Err(ReadError::Reset(code)) => Err(reset(&self.remote.address, code)),
            Err(ReadError::ConnectionLost(reason)) => Err(self.remote.end_error(&reason)),
            Err(error) => Err(Error::closed("stream").at(&self.remote.address).at(error)),
        }
    }

    /// The chunks are on the stack, so that a stream that waits needs no memory for them.
    fn poll_read(&mut self, context: &Context<'_>) -> Poll<Result<bool, ReadError>> {
        self.gate.poll(context, |context| {
            let mut chunks = [const { Bytes::new() }; CHUNKS];
            // quinn keeps the waker when this future is dropped.
            let read = ready!(pin!(self.stream.read_chunks(&mut chunks)).poll(context))?;
            let filled = chunks.iter_mut().take(read.unwrap_or(0));
            self.chunks.extend(filled.map(std::mem::take));
            Poll::Ready(Ok(read.is_some()))
        })
    }

    /// Asks the broker to stop sending.
    pub(crate) fn stop(&mut self) {
        // Fails only if the stream has ended already.
        let _ = self.stream.stop(VarInt::from_u32(0));
        // quinn has dropped the waker.
        self.gate.open();
    }
}

/// Moves up to `count` bytes from the front of the chunks, and returns how many there were.
fn take_bytes(chunks: &mut VecDeque<Bytes>, count: usize, into: &mut impl BufMut) -> usize {
    let mut taken = 0;
    while taken < count
        && let Some(chunk) = chunks.front_mut()
    {
        let part = chunk.len().min(count - taken);
        into.put_slice(chunk.split_at(part).0);
        chunk.advance(part);
        taken += part;
        if chunk.is_empty() {
            chunks.pop_front();
        }
    }
    taken
}

/// Measures for how long a connection saturates its link with bytes that the broker receives.
#[derive(Debug)]
pub(crate) struct BusyMeter {
    connection: Connection,
    before: Option<Duration>,
}

impl BusyMeter {
    /// The busy time since the last call. The first call only begins the measurement.
    pub(crate) fn take(&mut self) -> Duration {
        let total = total_busy_time(&self.connection);
        total.saturating_sub(self.before.replace(total).unwrap_or(total))
    }

    /// Ends the measurement until the next call of [`Self::take`].
    pub(crate) fn pause(&mut self) {
        self.before = None;
    }
}

pub(super) fn total_busy_time(connection: &Connection) -> Duration {
    let Some(total) = busy_time(connection.congestion_state()) else {
        unreachable!("each connection of a client limits its delay");
    };
    total
}

/// The sending half.
#[derive(Debug)]
pub(crate) struct FrameSender {
    connection: Connection,
    stream: SendStream,
    remote: Arc<Remote>,
    /// Tells the control task that the broker has something to acknowledge. None for the control
    /// stream.
    activity: Option<Arc<Notify>>,
}

impl FrameSender {
    pub(super) fn new(
        connection: Connection,
        stream: SendStream,
        remote: Arc<Remote>,
        activity: Option<Arc<Notify>>,
    ) -> Self {
        Self {
            connection,
            stream,
            remote,
            activity,
        }
    }

    /// The stream, for something that the broker must acknowledge.
    fn active(&mut self) -> &mut SendStream {
        if let Some(activity) = &self.activity {
            activity.notify_one();
        }
        &mut self.stream
    }

    /// Sends one message. Not cancel-safe: part of the frame may have been sent.
    pub(crate) async fn send(&mut self, message: &impl Message) -> Result<()> {
        self.send_frame(message.to_frame()).await
    }

    /// Sends one message that a broker skips if it does not know the kind. Not cancel-safe.
    pub(crate) async fn send_optional(&mut self, message: &impl Message) -> Result<()> {
        self.send_frame(message.to_frame_with(Flags::NONE)).await
    }

    /// Does not wait for the batches of other streams that fill the send window.
    async fn send_frame(&mut self, mut frame: Bytes) -> Result<()> {
        while !frame.is_empty() {
            let writing = poll_fn(|context| {
                let mut poll = |sender: &mut Self, frame: &mut Bytes| {
                    let pieces = std::slice::from_mut(frame);
                    pin!(sender.active().write_chunks(pieces))
                        .poll(context)
                        .map_ok(drop)
                };
                if poll(self, &mut frame)?.is_ready()
                    || write_reserved(&self.connection, &mut self.stream, &mut frame, usize::MAX)?
                        > 0
                {
                    return Poll::Ready(Ok(()));
                }
                poll(self, &mut frame)
            });
            let written = writing.await;
            written.map_err(|error| self.failed(error))?;
        }
        Ok(())
    }

    pub(crate) fn busy_meter(&self) -> BusyMeter {
        BusyMeter {
            connection: self.connection.clone(),
            before: None,
        }
    }

    /// Sends one frame that consists of several pieces. Not cancel-safe.
    pub(crate) async fn send_pieces(&mut self, pieces: &mut [Bytes]) -> Result<()> {
        let written = self.active().write_all_chunks(pieces).await;
        written.map_err(|error| self.failed(error))
    }

    /// Finishes the stream after everything was sent.
    pub(crate) fn finish(&mut self) {
        // Fails only if the stream was reset already.
        let _ = self.active().finish();
    }

    /// Aborts the stream. Bytes that were not sent yet are dropped.
    pub(crate) fn reset(&mut self) {
        // Fails only if the stream has ended already.
        let _ = self.stream.reset(VarInt::from_u32(0));
    }

    /// Streams of a higher priority are sent first.
    pub(crate) fn set_priority(&self, priority: i32) {
        let _ = self.stream.set_priority(priority);
    }

    fn failed(&self, error: WriteError) -> Error {
        match error {
            WriteError::Stopped(code) => reset(&self.remote.address, code),
            WriteError::ConnectionLost(reason) => self.remote.end_error(&reason),
            error => Error::closed("stream").at(&self.remote.address).at(error),
        }
    }
}

fn reset(address: &str, code: VarInt) -> Error {
    let code = ErrorCode::new(u16::try_from(code.into_inner()).unwrap_or(u16::MAX));
    if code.is_ok() {
        let message = format!("{address} ended the stream");
        return Error::new(ErrorCode::LEADER_UNKNOWN, message);
    }
    let message = format!("{address} reset the stream: {}", code.name());
    Error::new(code, message)
}

fn is_known(kind: Kind) -> bool {
    KNOWN.contains(&kind)
}

/// The kinds of frames that a broker may send to a client.
const KNOWN: &[Kind] = &[
    Kind::HELLO_ACK,
    Kind::CLUSTER_IDENTITY,
    Kind::HELLO_REJECT,
    Kind::REPLY,
    Kind::PING,
    Kind::PONG,
    Kind::TOPOLOGY_UPDATE,
    Kind::GO_AWAY,
    Kind::STREAM_ACCEPT,
    Kind::STREAM_REJECT,
    Kind::ACKS,
    Kind::NACK,
    Kind::THROTTLED,
    Kind::RECORDS,
    Kind::PROGRESS,
    Kind::GAP,
    Kind::TIME_MARK,
    Kind::COMPACTION,
    Kind::BOUNDARY,
    Kind::END,
    Kind::READ_END,
    Kind::GROUP_JOINED,
    Kind::ASSIGN,
    Kind::RECALL,
    Kind::UNASSIGN,
    Kind::SETTLED,
    Kind::LEASE_GRANT,
    Kind::LEASE_NOTICE,
    Kind::ASSIGN_TERM,
    Kind::MISSED,
    Kind::ASSIGN_DETAILS,
    Kind::SUSPECTS,
    Kind::BACKOFFS,
    Kind::NUMBER_DELIVERIES,
    Kind::RECEIPTS_FAILED,
    Kind::INHERITED,
    Kind::COPIED,
    Kind::POSITION_PIECE,
    Kind::COPY_STATE,
];
