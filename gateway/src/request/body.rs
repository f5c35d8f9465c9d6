//! Reads JSON request bodies, with limits on size, memory and time.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, header};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::listener::LINGER_TIMEOUT;
use crate::problem::Problem;
use crate::request::json::{BYTE_ORDER_MARK, is_shallow};

/// The largest body of a request that publishes no records.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// How long a body may take to arrive.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);
const _: () = assert!(
    ARRIVAL_TIMEOUT.as_millis() <= LINGER_TIMEOUT.as_millis(),
    "a client that is refused early can finish its body, and then read the response"
);
/// Memory for the bodies of all requests together.
const BUDGET_BYTES: usize = 256 << 20;

/// The memory budget for the bodies of all requests.
#[derive(Clone, Debug)]
pub(crate) struct BodyBudget {
    bytes: Arc<Semaphore>,
}

impl Default for BodyBudget {
    fn default() -> Self {
        Self {
            bytes: Arc::new(Semaphore::new(BUDGET_BYTES)),
        }
    }
}

impl BodyBudget {
    /// Reserves memory for bytes that have arrived; `Content-Length` alone reserves nothing.
    pub(crate) fn take(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Problem> {
        let count = u32::try_from(bytes).unwrap_or(u32::MAX);
        let taken = Arc::clone(&self.bytes).try_acquire_many_owned(count);
        taken.map_err(|_| Problem::overloaded("the gateway has no memory left for request bodies"))
    }
}

/// A complete body. It keeps its share of the budget until it is dropped.
#[derive(Debug)]
pub(crate) struct ReceivedBody {
    bytes: Bytes,
    _budget: OwnedSemaphorePermit,
}

/// A request whose body is a `T` in JSON. The handler decides when the body is read.
#[derive(Debug)]
pub(crate) struct JsonBody<T>(Request, PhantomData<fn() -> T>);

impl<T, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Infallible;

    async fn from_request(request: Request, _: &S) -> Result<Self, Infallible> {
        Ok(Self(request, PhantomData))
    }
}

impl<T: DeserializeOwned> JsonBody<T> {
    pub(crate) fn headers(&self) -> &HeaderMap {
        self.0.headers()
    }

    /// Reads and parses the body, which may have at most `bytes_max` bytes.
    pub(crate) async fn read(self, budget: &BodyBudget, bytes_max: usize) -> Result<T, Problem> {
        let (parts, body) = self.0.into_parts();
        if !is_json(&parts.headers) {
            return Err(Problem::media_type(
                "send JSON with the header `Content-Type: application/json`",
            ));
        }
        if let Some(encoding) = content_encoding(&parts.headers) {
            return Err(Problem::media_type(format!(
                "the body has the Content-Encoding `{encoding}`: send it without compression"
            )));
        }
        parse(&receive_in_time(body, budget, bytes_max).await?.bytes)
    }
}

/// Reads the body of a request whose route has none.
pub(crate) async fn read_unexpected(body: Body, budget: &BodyBudget) -> Result<Bytes, Problem> {
    Ok(receive_in_time(body, budget, DOCUMENT_BYTES_MAX)
        .await?
        .bytes)
}

async fn receive_in_time(
    body: Body,
    budget: &BodyBudget,
    bytes_max: usize,
) -> Result<ReceivedBody, Problem> {
    tokio::time::timeout(ARRIVAL_TIMEOUT, receive(body, budget, bytes_max))
        .await
        .map_err(|_| Problem::slow("the body did not arrive within 30 s"))?
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let mark = BYTE_ORDER_MARK.as_bytes();
    let bytes = bytes.strip_prefix(mark).unwrap_or(bytes);
    if matches!(
        bytes,
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, _, ..] | [_, 0, ..]
    ) {
        return Err(Problem::invalid("the body is UTF-16: send it as UTF-8"));
    }
    if !is_shallow(bytes) {
        return Err(Problem::invalid("the body is nested too deeply"));
    }
    serde_json::from_slice(bytes)
        .map_err(|error| Problem::invalid(format!("the body is invalid: {error}")))
}

fn is_json(headers: &HeaderMap) -> bool {
    let value = headers.get(header::CONTENT_TYPE);
    let text = value.and_then(|value| value.to_str().ok());
    let kind = text.and_then(|text| text.split(';').next());
    kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"))
}

/// The encoding that was applied to the body, if any.
fn content_encoding(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::CONTENT_ENCODING)?;
    let encoding = value.to_str().unwrap_or("unknown").trim();
    (!encoding.is_empty() && !encoding.eq_ignore_ascii_case("identity")).then_some(encoding)
}

async fn receive(
    mut body: Body,
    budget: &BodyBudget,
    bytes_max: usize,
) -> Result<ReceivedBody, Problem> {
    let too_large = || {
        Problem::too_large(format!(
            "the body is larger than {bytes_max} bytes: send less, or set gateway.body_bytes_max if it has records"
        ))
    };
    // A client that sends `Expect: 100-continue` sends the body only once it is read.
    if body.size_hint().lower() > u64::try_from(bytes_max).unwrap_or(u64::MAX) {
        return Err(too_large());
    }
    let mut taken = budget.take(0)?;
    let (mut first, mut all) = (Bytes::new(), BytesMut::new());
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| Problem::invalid(format!("the body ended early: {error}")));
        let Ok(piece) = frame?.into_data() else {
            continue;
        };
        if first.len() + all.len() + piece.len() > bytes_max {
            return Err(too_large());
        }
        taken.merge(budget.take(piece.len())?);
        // Most bodies arrive in one piece, which is used without a copy.
        if first.is_empty() && all.is_empty() {
            first = piece;
            continue;
        }
        all.extend_from_slice(&std::mem::take(&mut first));
        all.extend_from_slice(&piece);
    }
    let bytes = if all.is_empty() { first } else { all.freeze() };
    Ok(ReceivedBody {
        bytes,
        _budget: taken,
    })
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_body_times_out_and_releases_its_budget() {
        let bytes = stream::repeat_with(|| Ok::<_, Infallible>(Bytes::from_static(b"[")));
        let slowly = stream::StreamExt::then(bytes, async |byte| {
            tokio::time::sleep(Duration::from_secs(1)).await;
            byte
        });
        let request = Request::post("/")
            .header("content-type", "application/json")
            .body(Body::from_stream(slowly));
        let budget = BodyBudget::default();
        let body = JsonBody::<Vec<u8>>(request.unwrap(), PhantomData);
        let read = body.read(&budget, 1 << 20).await;
        assert_eq!(read.unwrap_err().status(), 408);
        assert_eq!(budget.bytes.available_permits(), BUDGET_BYTES);
    }
}
