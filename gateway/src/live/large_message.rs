//! The memory of the large message that a WebSocket is receiving.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate_net::memory::{MemoryPermit, Purpose};

use crate::memory::CallerMemory;
use crate::memory::arrival::ArrivingBody;
use crate::problem::Problem;

#[derive(Default)]
pub(super) enum LargeMessage {
    #[default]
    None,
    Waiting(Pin<Box<dyn Future<Output = Result<ArrivingBody, Problem>> + Send>>),
    Arriving(Box<ArrivingBody>),
}

impl LargeMessage {
    pub(super) fn begin(memory: CallerMemory, length_max: usize) -> Self {
        Self::Waiting(Box::pin(ArrivingBody::reserve(
            memory,
            Purpose::HttpBodies,
            length_max,
        )))
    }

    /// Ready while the connection may be read.
    pub(super) fn poll_reserved(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Problem>> {
        if let Self::Waiting(reserving) = self {
            *self = Self::Arriving(Box::new(ready!(reserving.as_mut().poll(cx))?));
        }
        if let Self::Arriving(body) = self
            && let Poll::Ready(refusal) = body.poll_refusal(cx)
        {
            return Poll::Ready(Err(refusal));
        }
        Poll::Ready(Ok(()))
    }

    /// The permit of a message that has arrived, unless it was small.
    pub(super) fn finish(&mut self, length: usize) -> Option<MemoryPermit> {
        match std::mem::take(self) {
            Self::Arriving(body) => Some(body.finish(length)),
            Self::None | Self::Waiting(_) => None,
        }
    }
}

impl fmt::Debug for LargeMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LargeMessage").finish_non_exhaustive()
    }
}
