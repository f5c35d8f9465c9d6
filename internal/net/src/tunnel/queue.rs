//! The frames that wait for a TCP stream.
//!
//! Invariant: the bytes that wait and those that are being written never exceed the queue's size.

use std::convert::Infallible;
use std::task::{Context, Poll, Waker};
use std::{io, mem};

use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

use crate::tunnel::wire::{FRAME_BYTES_MAX, HEADER_BYTES, append_frame, frame_bytes_max};

/// A bounded queue with one task that adds datagrams, and one that writes them.
#[derive(Debug)]
pub struct FrameQueue {
    bytes_max: usize,
    frames: Mutex<QueuedFrames>,
    added: Notify,
}

#[derive(Debug, Default)]
struct QueuedFrames {
    waiting: Vec<u8>,
    /// Bytes that the writer has taken, and the stream has not.
    writing: usize,
    /// The task that waits for room.
    sender: Option<Waker>,
}

impl FrameQueue {
    /// An empty queue. It is full while the largest frame would make it exceed `bytes_max`.
    ///
    /// # Panics
    /// `bytes_max` is less than the largest frame.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        assert!(
            bytes_max >= HEADER_BYTES + FRAME_BYTES_MAX,
            "an empty queue must take every frame"
        );
        Self {
            bytes_max,
            frames: Mutex::default(),
            added: Notify::new(),
        }
    }

    fn has_room(&self, frames: &QueuedFrames) -> bool {
        frames.waiting.len() + frames.writing + HEADER_BYTES + FRAME_BYTES_MAX <= self.bytes_max
    }

    /// Whether [`push`](Self::push) would add nothing.
    pub fn is_full(&self) -> bool {
        !self.has_room(&self.frames.lock())
    }

    /// Ready while the queue is not full. Wakes only the task that has asked last.
    pub fn poll_room(&self, context: &Context<'_>) -> Poll<()> {
        let mut frames = self.frames.lock();
        if self.has_room(&frames) {
            return Poll::Ready(());
        }
        frames.sender = Some(context.waker().clone());
        Poll::Pending
    }

    /// Adds datagrams of `segment` bytes, of which the last may be shorter. Returns `false` if some
    /// were left out, because the queue is full or no frame can carry them.
    #[must_use]
    pub fn push(&self, segment: usize, datagrams: &[u8]) -> bool {
        if !(1..=FRAME_BYTES_MAX).contains(&segment) {
            return false;
        }
        let mut frames = self.frames.lock();
        for part in datagrams.chunks(frame_bytes_max(segment) / segment * segment) {
            if !self.has_room(&frames) {
                return false;
            }
            append_frame(&mut frames.waiting, segment, part);
            self.added.notify_one();
        }
        true
    }

    /// Writes all frames as they come. If this fails or is cancelled, those that were being written
    /// are lost; a later call begins with a whole frame.
    ///
    /// # Errors
    /// The stream's error.
    pub async fn write_to(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<Infallible> {
        loop {
            let taken = {
                let mut frames = self.frames.lock();
                frames.writing = frames.waiting.len();
                mem::take(&mut frames.waiting)
            };
            let mut rest = taken.as_slice();
            self.set_writing(rest.len());
            while !rest.is_empty() {
                if stream.write_buf(&mut rest).await? == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                self.set_writing(rest.len());
            }
            drop(taken);
            stream.flush().await?;
            self.added.notified().await;
        }
    }

    fn set_writing(&self, bytes: usize) {
        let mut frames = self.frames.lock();
        frames.writing = bytes;
        if self.has_room(&frames)
            && let Some(sender) = frames.sender.take()
        {
            sender.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use crate::tunnel::wire::Burst;

    const BYTES_MAX: usize = 256 << 10;

    /// Runs `work` while the queue is written to the stream.
    async fn while_writing<T>(
        queue: &FrameQueue,
        mut stream: impl AsyncWrite + Unpin,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            biased;
            failed = queue.write_to(&mut stream) => panic!("{failed:?}"),
            done = work => done,
        }
    }

    #[tokio::test]
    async fn queue_is_bounded_while_nothing_is_read() {
        let queue = FrameQueue::new(BYTES_MAX);
        let (ours, mut theirs) = tokio::io::duplex(1);
        let work = async {
            let mut accepted = 0;
            while queue.push(1_000, &[7; 10_000]) {
                accepted += 1;
                assert!(accepted * 10_004 <= BYTES_MAX);
                tokio::task::yield_now().await;
            }
            assert!(accepted >= 19 && queue.is_full(), "{accepted}");
            let room = poll_fn(|context| queue.poll_room(context));
            let ((), burst) = tokio::join!(room, Burst::read(&mut theirs));
            assert_eq!(burst.unwrap().bytes, [7; 10_000]);
        };
        while_writing(&queue, ours, work).await;
    }

    #[tokio::test]
    async fn datagrams_keep_their_bounds_in_several_frames() {
        for (segment, length) in [(1_452, 65_535), (10, 641), (1_200, 40), (65_000, 65_001)] {
            let queue = FrameQueue::new(BYTES_MAX);
            let bytes: Vec<u8> = (0..251).cycle().take(length).collect();
            assert!(queue.push(segment, &bytes));
            let (ours, mut theirs) = tokio::io::duplex(999);
            let work = async {
                let mut expected = bytes.chunks(segment);
                while expected.len() > 0 {
                    let burst = Burst::read(&mut theirs).await.unwrap();
                    for datagram in burst.bytes.chunks(burst.segment) {
                        assert_eq!(Some(datagram), expected.next());
                    }
                }
            };
            while_writing(&queue, ours, work).await;
            assert!(!queue.push(65_001, &bytes) && !queue.push(0, &bytes));
        }
    }

    #[tokio::test]
    async fn next_stream_begins_with_a_whole_frame() {
        let queue = FrameQueue::new(BYTES_MAX);
        assert!(queue.push(100, &[1; 100]));
        let (broken, _unread) = tokio::io::duplex(10);
        while_writing(&queue, broken, async {}).await;
        assert!(queue.push(100, &[2; 100]));
        let (ours, mut theirs) = tokio::io::duplex(10);
        let burst = while_writing(&queue, ours, Burst::read(&mut theirs)).await;
        assert_eq!(burst.unwrap().bytes, [2; 100]);
    }
}
