//! Responses with records or receipts, whose memory is counted until they are sent.
//!
//! A large page is encoded and sent in pieces, between which other requests are served.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::http::header;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use quorate_net::memory::{MemoryPermit, Purpose};
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::memory::{BATCH_BYTES, CallerMemory};
use crate::problem::Problem;
use crate::response::json_response::JsonResponse;

/// A page is in memory as batches, as decoded records and as JSON.
const COPIES: u64 = 3;
/// The largest page of the SDK.
const PAGE_BYTES_MAX: u32 = 16 << 20;
/// What is encoded or sent at a time. A record is always encoded whole.
const PIECE_BYTES: usize = 64 << 10;
/// How every page of records begins.
const RECORDS_START: &[u8] = b"{\"records\":[";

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

/// Lets pages take turns after their first piece. However many there are, another task then waits
/// for only one piece.
#[derive(Debug)]
pub(crate) struct PageEncoder {
    turns: Semaphore,
}

impl PageEncoder {
    /// With a turn for each thread of the current runtime.
    pub(crate) fn new() -> Self {
        Self {
            turns: Semaphore::new(Handle::current().metrics().num_workers()),
        }
    }

    /// Like [`respond`], with `records` in place of the empty list of `empty_page`.
    pub(crate) async fn respond<T: Serialize>(
        &self,
        permit: MemoryPermit,
        empty_page: T,
        records: Vec<impl Serialize>,
    ) -> Result<JsonResponse<T>, Problem> {
        let mut text = Vec::new();
        encode(&mut text, &empty_page)?;
        assert!(
            text.starts_with(RECORDS_START),
            "a page begins with its records"
        );
        let rest = text.split_off(RECORDS_START.len());

        let mut turn = None;
        let mut piece_end = PIECE_BYTES;
        for (index, record) in records.into_iter().enumerate() {
            if text.len() >= piece_end {
                drop(turn.take());
                // Cannot fail: the semaphore is never closed.
                turn = self.turns.acquire().await.ok();
                tokio::task::yield_now().await;
                piece_end = text.len() + PIECE_BYTES;
            }

            if index > 0 {
                text.push(b',');
            }
            encode(&mut text, &record)?;
        }

        text.extend(rest);
        Ok(counted_response(permit, text))
    }
}

/// A response whose text keeps the permit.
pub(crate) fn respond<T: Serialize>(
    permit: MemoryPermit,
    page: T,
) -> Result<JsonResponse<T>, Problem> {
    let mut text = Vec::new();
    encode(&mut text, &page)?;
    Ok(counted_response(permit, text))
}

fn encode(text: &mut Vec<u8>, value: &impl Serialize) -> Result<(), Problem> {
    serde_json::to_writer(text, value).map_err(|error| Problem::internal(error.to_string()))
}

fn counted_response<T: Serialize>(mut permit: MemoryPermit, mut text: Vec<u8>) -> JsonResponse<T> {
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

    let body = axum::body::Body::new(PageBody {
        text,
        must_yield: false,
    });
    JsonResponse::raw(([(header::CONTENT_TYPE, "application/json")], body))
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
    must_yield: bool,
}

impl hyper::body::Body for PageBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.text.is_empty() {
            return Poll::Ready(None);
        }

        // The buffers of a socket accept megabytes without a wait, even for a slow reader.
        if std::mem::take(&mut self.must_yield) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        self.must_yield = true;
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::response::IntoResponse;
    use futures_util::FutureExt;
    use http_body_util::BodyExt;
    use quorate_net::memory::MemoryAccount;
    use serde_json::json;
    use tokio::task::JoinSet;

    use super::*;

    /// A record that fills a piece, and counts how often it is encoded.
    #[derive(Clone, Default)]
    struct LargeRecord(Arc<AtomicUsize>);

    impl Serialize for LargeRecord {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            self.0.fetch_add(1, Ordering::Relaxed);
            serializer.serialize_str(&"x".repeat(PIECE_BYTES))
        }
    }

    async fn body_of(encoder: Arc<PageEncoder>, records: Vec<impl Serialize>) -> axum::body::Body {
        let permit = MemoryAccount::default().charge(Purpose::HttpPages, 0);
        let response = encoder.respond(permit, json!({"records": [], "tail": 7}), records);
        response.await.unwrap().into_response().into_body()
    }

    #[tokio::test]
    async fn large_pages_delay_a_task_by_one_piece_at_a_time() {
        const PAGES: usize = 8;
        let encoder = Arc::new(PageEncoder::new());
        let record = LargeRecord::default();
        let mut pages = JoinSet::new();
        for _ in 0..PAGES {
            pages.spawn(body_of(Arc::clone(&encoder), vec![record.clone(); 3]));
        }

        // The first piece of each page needs no turn.
        let mut seen = PAGES;
        while seen < 3 * PAGES {
            tokio::task::yield_now().await;
            let encoded = record.0.load(Ordering::Relaxed);
            assert!(encoded <= seen + 1, "{encoded} pieces after {seen}");
            seen = seen.max(encoded);

            let small = body_of(Arc::clone(&encoder), vec![1, 2])
                .now_or_never()
                .unwrap();
            assert_eq!(
                small.collect().await.unwrap().to_bytes(),
                r#"{"records":[1,2],"tail":7}"#
            );
        }
    }

    #[tokio::test]
    async fn page_is_sent_one_piece_at_a_time() {
        let mut body = body_of(PageEncoder::new().into(), vec![LargeRecord::default()]).await;

        let are_ready = [(); 3].map(|()| body.frame().now_or_never().is_some());
        assert_eq!(are_ready, [true, false, true]);
    }
}
