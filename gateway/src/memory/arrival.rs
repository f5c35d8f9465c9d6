//! The memory of a large body or WebSocket message while it arrives.
//!
//! All of it is taken at once, so that bodies which have arrived in part never wait for each other.
//! A slow sender keeps it only while no other request waits.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_net::memory::{MemoryPermit, Purpose};
use tokio::time::{Sleep, sleep};

use crate::memory::CallerMemory;
use crate::problem::Problem;

/// What a connection may receive before it needs a permit.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 16 << 10;
/// Less than half of the time that other requests wait.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// What must arrive between two checks while other requests wait.
const PROGRESS_BYTES_MIN: usize = 128 << 10;

/// The memory for a body of this length: its text, its parsed form, the SDK's copy, and the state
/// of a request with one message.
pub(crate) const fn body_cost(length: usize) -> u64 {
    3 * length as u64 + (2 << 10)
}

#[derive(Debug)]
pub(crate) struct ArrivingBody {
    memory: CallerMemory,
    purpose: Purpose,
    permit: MemoryPermit,
    check: Pin<Box<Sleep>>,
    received_at_check: usize,
}

impl ArrivingBody {
    pub(crate) async fn reserve(
        memory: CallerMemory,
        purpose: Purpose,
        length_max: usize,
    ) -> Result<Self, Problem> {
        Ok(Self {
            permit: memory.take(purpose, body_cost(length_max)).await?,
            memory,
            purpose,
            check: Box::pin(sleep(CHECK_INTERVAL)),
            received_at_check: 0,
        })
    }

    /// Ready when the sender has to give the memory up.
    pub(crate) fn poll_refusal(&mut self, cx: &mut Context<'_>, received: usize) -> Poll<Problem> {
        loop {
            ready!(self.check.as_mut().poll(cx));
            let is_slow = received < self.received_at_check + PROGRESS_BYTES_MIN;
            if is_slow && self.memory.account.is_awaited(self.purpose) {
                return Poll::Ready(self.memory.refuse(self.purpose));
            }
            self.received_at_check = received;
            self.check.set(sleep(CHECK_INTERVAL));
        }
    }

    pub(crate) fn finish(mut self, length: usize) -> MemoryPermit {
        self.permit.resize(body_cost(length));
        self.permit
    }
}
