//! The memory of a large body or WebSocket message while it arrives.
//!
//! All of it is taken at once, so that bodies which have arrived in part never wait for each other.
//! A slow sender keeps it until the account recalls it.

use std::task::{Context, Poll, ready};

use futures_core::future::BoxFuture;
use quorate_net::memory::{MemoryPermit, Purpose};

use crate::memory::CallerMemory;
use crate::problem::Problem;

/// What a connection may receive before it needs a permit.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 16 << 10;

/// The memory for a body of this length: its text, its parsed form, the SDK's copy, and the state
/// of a request with one message.
pub(crate) const fn body_cost(length: usize) -> u64 {
    3 * length as u64 + (2 << 10)
}

pub(crate) struct ArrivingBody {
    memory: CallerMemory,
    purpose: Purpose,
    permit: MemoryPermit,
    recalled: BoxFuture<'static, ()>,
}

impl ArrivingBody {
    pub(crate) async fn reserve(
        memory: CallerMemory,
        purpose: Purpose,
        length_max: usize,
    ) -> Result<Self, Problem> {
        Ok(Self {
            permit: memory.take(purpose, body_cost(length_max)).await?,
            recalled: memory.recalled(purpose),
            memory,
            purpose,
        })
    }

    /// Ready when the sender has to give the memory up.
    pub(crate) fn poll_refusal(&mut self, cx: &mut Context<'_>) -> Poll<Problem> {
        ready!(self.recalled.as_mut().poll(cx));
        Poll::Ready(self.memory.refuse(self.purpose))
    }

    pub(crate) fn finish(mut self, length: usize) -> MemoryPermit {
        self.permit.resize(body_cost(length));
        self.permit
    }
}
