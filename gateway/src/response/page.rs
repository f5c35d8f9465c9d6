//! Responses with records or receipts, whose memory is counted until they are sent.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::http::header;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use quorate_net::memory::{MemoryPermit, Purpose};
use serde::Serialize;

use crate::memory::{BATCH_BYTES, CallerMemory};
use crate::problem::Problem;
use crate::response::json_response::JsonResponse;

/// A page is in memory as batches, as decoded records and as JSON.
const COPIES: u64 = 3;
/// The largest page of the SDK.
const PAGE_BYTES_MAX: u32 = 16 << 20;
/// A page is sent in pieces of this size, so that the connection never copies all of it.
const PIECE_BYTES: usize = 64 << 10;

/// Takes memory for a page of history, and returns the decoded bytes at which it ends. A page gets
/// an eighth of the room, so pages become shorter before a reader has to wait.
pub(crate) async fn reserve(memory: &CallerMemory) -> Result<(MemoryPermit, u32), Problem> {
    reserve_up_to(memory, PAGE_BYTES_MAX).await
}

/// Like [`reserve`], for a page of at most `page_bytes`, which is more than a batch.
pub(crate) async fn reserve_up_to(
    memory: &CallerMemory,
    page_bytes: u32,
) -> Result<(MemoryPermit, u32), Problem> {
    let share = memory.account.room(Purpose::HttpPages) / 8;
    let bytes = share.clamp(2 * BATCH_BYTES, COPIES * u64::from(page_bytes));
    let Ok(bytes_max) = u32::try_from(bytes / COPIES) else {
        unreachable!("a page has at most 16 MiB");
    };
    Ok((memory.take(Purpose::HttpPages, bytes).await?, bytes_max))
}

/// A response whose text keeps the permit.
pub(crate) fn respond<T: Serialize>(
    mut permit: MemoryPermit,
    page: T,
) -> Result<JsonResponse<T>, Problem> {
    let mut text =
        serde_json::to_vec(&page).map_err(|error| Problem::internal(error.to_string()))?;
    if text.len() > PIECE_BYTES {
        text.shrink_to_fit();
    }

    let reserved = permit.bytes();
    permit.resize(text.capacity() as u64);
    let text = Bytes::from_owner(CountedPage {
        text,
        permit,
        reserved,
    });
    let body = axum::body::Body::new(PageBody { text });
    Ok(JsonResponse::raw((
        [(header::CONTENT_TYPE, "application/json")],
        body,
    )))
}

struct CountedPage {
    text: Vec<u8>,
    permit: MemoryPermit,
    reserved: u64,
}

impl AsRef<[u8]> for CountedPage {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Drop for CountedPage {
    fn drop(&mut self) {
        // The whole reservation counts as returned. A client with short pages would otherwise never
        // prove enough for its next one, and always wait among the new clients.
        self.permit.resize(self.permit.bytes().max(self.reserved));
    }
}

#[derive(Debug)]
struct PageBody {
    text: Bytes,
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
