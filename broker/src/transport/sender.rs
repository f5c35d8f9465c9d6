//! Sends frames on a stream.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quinn::{SendStream, StoppedError, WriteError};
use quorate_net::memory::MemoryPermit;
use quorate_net::narrow_link::write_reserved;
use quorate_protocol::ErrorCode;
use thiserror::Error;

use crate::transport::congestion::busy_time;
use crate::transport::connection_lost::{ConnectionLost, code_from, to_varint};
use crate::transport::shared_connection::SharedConnection;

/// Pieces below this size are copied together, because quinn's work grows with their number.
const SMALL_BYTES: usize = 4 * 1024;
/// The largest block of small pieces.
const BLOCK_BYTES: usize = 64 * 1024;
/// While other streams fill the send window, a stream still sends `WAITING_BYTES` at this interval,
/// so that its client does not take it for silent.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);
const WAITING_BYTES: usize = 128;

/// Why a stream takes no more frames.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SendError {
    /// The other side stopped the stream.
    #[error("the other side stopped the stream: {code}")]
    Stopped {
        /// Its reason.
        code: ErrorCode,
    },
    /// The other side stopped reading; the stream was reset.
    #[error("the other side did not read in time")]
    SlowConsumer,
    /// This side has already finished or reset the stream.
    #[error("the stream is finished")]
    Finished,
    /// The connection is lost.
    #[error(transparent)]
    Lost(#[from] ConnectionLost),
}

/// Frames to the other side, in order.
#[derive(Debug)]
pub struct FrameSender {
    stream: SendStream,
    connection: Arc<SharedConnection>,
    /// What was handed over and is not yet written.
    pending: Vec<Bytes>,
}

impl FrameSender {
    pub(crate) const fn new(stream: SendStream, connection: Arc<SharedConnection>) -> Self {
        Self {
            stream,
            connection,
            pending: Vec::new(),
        }
    }

    /// Sends one frame, or a piece of one; waits until quinn has taken it.
    ///
    /// Cancel-safe: if this call is cancelled, the next one sends the rest.
    ///
    /// # Errors
    /// The stream or its connection is over. After a stall it has been reset.
    pub async fn send(&mut self, frame: Bytes) -> Result<(), SendError> {
        self.pending.push(frame);
        self.flush().await
    }

    /// Sends frames, or pieces of them, in order, without copying large ones. Empties `frames`.
    ///
    /// Cancel-safe: if this call is cancelled, the next one sends the rest.
    ///
    /// # Errors
    /// The stream or its connection is over. After a stall it has been reset.
    pub async fn send_all(&mut self, frames: &mut Vec<Bytes>) -> Result<(), SendError> {
        self.pending.append(frames);
        coalesce(&mut self.pending);
        self.flush().await
    }

    /// As [`Self::send_all`], and keeps `memory` until the other side has received the frames.
    pub(crate) async fn send_page(
        &mut self,
        frames: &mut Vec<Bytes>,
        memory: MemoryPermit,
    ) -> Result<(), SendError> {
        self.pending.append(frames);
        coalesce(&mut self.pending);
        // quinn drops the pieces of a stream in their order.
        if let Some(last) = self.pending.last_mut() {
            *last = memory.attach(std::mem::take(last));
        }
        self.flush().await
    }

    /// Marks the end of the stream. Call it only after the last send has completed.
    ///
    /// # Errors
    /// The other side stopped the stream, or this side has already finished or reset it.
    pub fn finish(&mut self) -> Result<(), SendError> {
        self.stream.finish().map_err(|_| SendError::Finished)
    }

    /// Resets the stream with a reason. Data that is not yet delivered may be lost.
    pub fn reset(&mut self, code: ErrorCode) {
        self.pending.clear();
        // Fails only if the stream is already over.
        drop(self.stream.reset(to_varint(code)));
    }

    /// Sets the stream's priority. Streams of a higher priority are sent first.
    pub fn set_priority(&self, priority: i32) {
        // Fails only if the stream is already over.
        drop(self.stream.set_priority(priority));
    }

    /// Waits until the other side has stopped the stream, and returns its reason; or until it has
    /// received everything after [`finish`](Self::finish), and returns `None`. Cancel-safe.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn stopped(&self) -> Result<Option<ErrorCode>, ConnectionLost> {
        match self.stream.stopped().await {
            Ok(code) => Ok(code.map(code_from)),
            Err(StoppedError::ConnectionLost(error)) => Err(error.into()),
            Err(StoppedError::ZeroRttRejected) => Err(ConnectionLost::ClosedHere),
        }
    }

    async fn flush(&mut self) -> Result<(), SendError> {
        self.pending.retain(|piece| !piece.is_empty());
        while !self.pending.is_empty() {
            let first_poll = poll_fn(|context| {
                Poll::Ready(pin!(self.stream.write_chunks(&mut self.pending)).poll(context))
            });
            let pieces = match first_poll.await {
                Poll::Ready(written) => written.map_err(write_error)?.chunks,
                Poll::Pending => self.write_when_possible().await?,
            };
            self.pending.drain(..pieces);
        }
        Ok(())
    }

    /// Waits until a full window takes some bytes, and returns how many pieces are complete. Resets
    /// the stream after `write_stall`, without the time in which the link was saturated.
    async fn write_when_possible(&mut self) -> Result<usize, SendError> {
        let is_small = matches!(&*self.pending, [only] if only.len() < SMALL_BYTES);
        if is_small && let Some(pieces) = self.write_beyond_window(SMALL_BYTES)? {
            return Ok(pieces);
        }
        let mut left = self.connection.timings.write_stall;
        let mut busy_before = None;
        while !left.is_zero() {
            let step = left.min(WAITING_INTERVAL);
            let writing = self.stream.write_chunks(&mut self.pending);
            if let Ok(written) = tokio::time::timeout(step, writing).await {
                // The window opened during the wait, so the other side reads.
                self.connection.handle_progress();
                return Ok(written.map_err(write_error)?.chunks);
            }
            if let Some(pieces) = self.write_beyond_window(WAITING_BYTES)? {
                return Ok(pieces);
            }
            left -= step;
            if let Some(busy) = busy_time(&self.connection.quinn)
                && let Some(before) = busy_before.replace(busy)
            {
                left += busy.saturating_sub(before);
            }
        }
        Err(self.stall())
    }

    /// Returns how many pieces are complete; `None` if no byte was written.
    fn write_beyond_window(&mut self, bytes_max: usize) -> Result<Option<usize>, SendError> {
        let connection = &self.connection.quinn;
        // The send window to another broker has room for all streams.
        if busy_time(connection).is_none() {
            return Ok(None);
        }
        let Some(piece) = self.pending.first_mut() else {
            unreachable!("only a stream with pending bytes waits");
        };
        let written = write_reserved(connection, &mut self.stream, piece, bytes_max);
        let has_written = written.map_err(write_error)? > 0;
        Ok(has_written.then_some(usize::from(piece.is_empty())))
    }

    /// Resets the stream, whose window stayed full for too long.
    fn stall(&mut self) -> SendError {
        self.reset(ErrorCode::SLOW_CONSUMER);
        self.connection.handle_stall();
        SendError::SlowConsumer
    }
}

/// Copies neighbouring small pieces into blocks; leaves large pieces as they are.
fn coalesce(pieces: &mut Vec<Bytes>) {
    let small = |piece: &Bytes| piece.len() < SMALL_BYTES;
    let worth = pieces.windows(2).any(|pair| pair.iter().all(small));
    if !worth {
        return;
    }
    let mut joined = Vec::with_capacity(pieces.len());
    let small_bytes = pieces.iter().filter(|piece| small(piece)).map(Bytes::len);
    let mut block = BytesMut::with_capacity(small_bytes.sum::<usize>().min(BLOCK_BYTES));
    for piece in pieces.drain(..) {
        if !small(&piece) || block.len() + piece.len() > BLOCK_BYTES {
            push_block(&mut joined, &mut block);
        }
        if small(&piece) {
            block.extend_from_slice(&piece);
        } else {
            joined.push(piece);
        }
    }
    push_block(&mut joined, &mut block);
    *pieces = joined;
}

fn push_block(joined: &mut Vec<Bytes>, block: &mut BytesMut) {
    if !block.is_empty() {
        joined.push(block.split().freeze());
    }
}

fn write_error(error: WriteError) -> SendError {
    match error {
        WriteError::Stopped(code) => SendError::Stopped {
            code: code_from(code),
        },
        WriteError::ConnectionLost(error) => SendError::Lost(error.into()),
        WriteError::ClosedStream | WriteError::ZeroRttRejected => SendError::Finished,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn small_pieces_are_joined_and_large_ones_not_copied() {
        let large = Bytes::from(vec![7; SMALL_BYTES]);
        let mut pieces = vec![
            Bytes::from_static(b"a"),
            Bytes::from_static(b"b"),
            large.clone(),
            Bytes::from_static(b"c"),
        ];
        coalesce(&mut pieces);
        assert_eq!(pieces.len(), 3);
        assert_eq!(pieces[0], Bytes::from_static(b"ab"));
        assert_eq!(pieces[1].as_ptr(), large.as_ptr());
    }

    proptest! {
        #[test]
        fn coalescing_keeps_the_byte_stream(sizes in prop::collection::vec(0..6_000_usize, 0..60)) {
            let mut pieces: Vec<Bytes> = sizes
                .iter()
                .zip(0_u8..)
                .map(|(size, byte)| Bytes::from(vec![byte; *size]))
                .collect();
            let before = pieces.concat();
            coalesce(&mut pieces);
            prop_assert_eq!(pieces.concat(), before);
            prop_assert!(pieces.iter().all(|piece| piece.len() <= BLOCK_BYTES));
        }
    }
}
