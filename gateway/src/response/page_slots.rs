//! Limits how many pages of history are in memory. A response body keeps its slot until it is sent.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::header;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::problem::Problem;
use crate::response::json_response::JsonResponse;

/// Largest number of pages that are read or sent at a time; each takes some MiB.
const PAGES_MAX: usize = 32;
/// How long a request waits for a slot.
const SLOT_TIMEOUT: Duration = Duration::from_secs(5);
/// A page is sent in pieces of this size, so that it keeps its slot until nearly all of it was
/// sent.
const PIECE_BYTES: usize = 64 << 10;

/// Slots for pages of history.
#[derive(Clone, Debug)]
pub(crate) struct PageSlots(Arc<Semaphore>);

impl Default for PageSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(PAGES_MAX)))
    }
}

impl PageSlots {
    pub(crate) async fn acquire(&self) -> Result<PageSlot, Problem> {
        let slot = Arc::clone(&self.0).acquire_owned();
        match tokio::time::timeout(SLOT_TIMEOUT, slot).await {
            Ok(Ok(slot)) => Ok(PageSlot { _held: slot }),
            _ => Err(Problem::overloaded("too many pages are being read")),
        }
    }
}

/// A permit to hold one page in memory.
#[derive(Debug)]
pub(crate) struct PageSlot {
    _held: OwnedSemaphorePermit,
}

impl PageSlot {
    /// A response that holds this slot until it is sent.
    pub(crate) fn respond<T: Serialize>(self, page: T) -> Result<JsonResponse<T>, Problem> {
        let text =
            serde_json::to_vec(&page).map_err(|error| Problem::internal(error.to_string()))?;
        let body = axum::body::Body::new(PageBody {
            text: text.into(),
            _slot: self,
        });
        Ok(JsonResponse::raw((
            [(header::CONTENT_TYPE, "application/json")],
            body,
        )))
    }
}

#[derive(Debug)]
struct PageBody {
    text: Bytes,
    _slot: PageSlot,
}

impl hyper::body::Body for PageBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.text.is_empty() {
            return Poll::Ready(None);
        }
        let count = self.text.len().min(PIECE_BYTES);
        let piece = self.text.split_to(count);
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.text.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.text.len() as u64)
    }
}
