//! Reads request bodies, with limits on size, memory and time.

use std::convert::Infallible;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, header};
use bytes::{Bytes, BytesMut};
use hyper::body::Frame;
use quorate_net::memory::{MemoryPermit, Purpose};
use serde::de::DeserializeOwned;

use crate::listener::LINGER_TIMEOUT;
use crate::memory::CallerMemory;
use crate::memory::arrival::{ArrivingBody, UNRESERVED_BYTES_MAX, body_cost};
use crate::problem::Problem;
use crate::request::headers::encodings;
use crate::request::json::{BYTE_ORDER_MARK, is_shallow};

/// The largest body of a request that publishes no records.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// A body may take `ARRIVAL_TIMEOUT` for each part of this size.
const PART_BYTES: usize = 64 << 10;
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);
const _: () = assert!(
    ARRIVAL_TIMEOUT.as_millis() <= LINGER_TIMEOUT.as_millis(),
    "a client that is refused early can finish a part of its body, and then read the response"
);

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

    /// Reads and parses a body without records, which may have at most `bytes_max` bytes. The
    /// permit counts the result.
    pub(crate) async fn read(self, bytes_max: usize) -> Result<(T, MemoryPermit), Problem> {
        self.read_for(Purpose::Requests, bytes_max).await
    }

    /// Like [`Self::read`], for messages to publish.
    pub(crate) async fn read_messages(
        self,
        bytes_max: usize,
    ) -> Result<(T, MemoryPermit), Problem> {
        self.read_for(Purpose::HttpBodies, bytes_max).await
    }

    async fn read_for(
        self,
        purpose: Purpose,
        bytes_max: usize,
    ) -> Result<(T, MemoryPermit), Problem> {
        let (mut parts, body) = self.0.into_parts();
        if !is_json(&parts.headers) {
            return Err(Problem::media_type(
                "send JSON with the header `Content-Type: application/json`",
            ));
        }
        check_transfer_encoding(&parts.headers)?;
        let encoding = encodings(&parts.headers, header::CONTENT_ENCODING);
        if !encoding.is_empty() {
            return Err(Problem::media_type(format!(
                "the body has the Content-Encoding `{encoding}`: send it without compression"
            )));
        }
        let memory = CallerMemory::of_request(&mut parts.extensions)?;
        let (bytes, permit) = receive(body, &memory, purpose, bytes_max).await?;
        Ok((parse(&bytes)?, permit))
    }
}

/// A request with a body of any type, for messages to publish.
#[derive(Debug)]
pub(crate) struct RawBody(Request);

impl<S: Send + Sync> FromRequest<S> for RawBody {
    type Rejection = Infallible;

    async fn from_request(request: Request, _: &S) -> Result<Self, Infallible> {
        Ok(Self(request))
    }
}

impl RawBody {
    pub(crate) fn headers(&self) -> &HeaderMap {
        self.0.headers()
    }

    /// Reads the bytes as they were sent. The permit counts them.
    pub(crate) async fn read(
        self,
        memory: &CallerMemory,
        bytes_max: usize,
    ) -> Result<(Bytes, MemoryPermit), Problem> {
        check_transfer_encoding(self.headers())?;
        receive(self.0.into_body(), memory, Purpose::HttpBodies, bytes_max).await
    }
}

/// Reads the body of a request whose route has none.
pub(crate) async fn read_unexpected(body: Body, memory: &CallerMemory) -> Result<Bytes, Problem> {
    let (bytes, permit) = receive(body, memory, Purpose::Requests, DOCUMENT_BYTES_MAX).await?;
    Ok(permit.attach(bytes))
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let mark = BYTE_ORDER_MARK.as_bytes();
    let bytes = bytes.strip_prefix(mark).unwrap_or(bytes);
    if !is_shallow(bytes) {
        return Err(Problem::invalid("the body is nested too deeply"));
    }
    serde_json::from_slice(bytes).map_err(|error| match str::from_utf8(bytes) {
        Err(cause) => not_utf_8(cause.valid_up_to()),
        // serde takes the items for the fields of the object, so its error is about the first item.
        Ok(text) if text.trim_ascii_start().starts_with('[') => Problem::invalid(
            r#"the body is a JSON array: send an object, such as {"records":[{"value":..}]} to publish"#,
        ),
        Ok(_) => Problem::invalid(format!("the body is invalid: {error}")),
    })
}

pub(super) fn not_utf_8(at: usize) -> Problem {
    Problem::invalid(format!(
        "the body is not UTF-8, at byte {at}: send it as UTF-8"
    ))
}

fn is_json(headers: &HeaderMap) -> bool {
    let value = headers.get(header::CONTENT_TYPE);
    let text = value.and_then(|value| value.to_str().ok());
    let kind = text.and_then(|text| text.split(';').next());
    kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"))
}

/// The HTTP library removes the last `chunked`, and passes all other encodings on.
fn check_transfer_encoding(headers: &HeaderMap) -> Result<(), Problem> {
    match encodings(headers, header::TRANSFER_ENCODING).as_str() {
        "" | "chunked" => Ok(()),
        other => Err(Problem::media_type(format!(
            "the body has the Transfer-Encoding `{other}`: use only `chunked`"
        ))),
    }
}

async fn receive(
    mut body: Body,
    memory: &CallerMemory,
    purpose: Purpose,
    bytes_max: usize,
) -> Result<(Bytes, MemoryPermit), Problem> {
    let too_large = || {
        Problem::too_large(format!(
            "the body is larger than {bytes_max} bytes: send less, or set gateway.body_bytes_max if it has records"
        ))
    };
    // A client that sends `Expect: 100-continue` sends the body only once it is read.
    if body.size_hint().lower() > u64::try_from(bytes_max).unwrap_or(u64::MAX) {
        return Err(too_large());
    }
    let announced = body
        .size_hint()
        .exact()
        .and_then(|length| usize::try_from(length).ok());
    let mut arriving = None;
    let (mut first, mut all) = (Bytes::new(), BytesMut::new());
    let mut late = pin!(tokio::time::sleep(ARRIVAL_TIMEOUT));
    loop {
        let received = first.len() + all.len();
        let frame = tokio::select! {
            biased;
            frame = next_frame(&mut body, arriving.as_mut()) => frame?,
            () = &mut late => return Err(Problem::slow("less than 64 KiB of the body arrived within 30 s")),
        };
        let Some(frame) = frame else {
            break;
        };
        let Ok(piece) = frame.into_data() else {
            continue;
        };
        let length = received + piece.len();
        if length / PART_BYTES > received / PART_BYTES {
            late.set(tokio::time::sleep(ARRIVAL_TIMEOUT));
        }
        if length > bytes_max {
            return Err(too_large());
        }
        if length > UNRESERVED_BYTES_MAX && arriving.is_none() {
            let length_max = announced.unwrap_or(bytes_max);
            arriving = Some(ArrivingBody::reserve(memory.clone(), purpose, length_max).await?);
            all.reserve(announced.unwrap_or(length).saturating_sub(all.len()));
        }
        // Most bodies arrive in one piece, which is used without a copy.
        if first.is_empty() && all.is_empty() {
            first = piece;
            continue;
        }
        all.extend_from_slice(&std::mem::take(&mut first));
        all.extend_from_slice(&piece);
    }
    let bytes = if all.is_empty() { first } else { all.freeze() };
    let permit = match arriving {
        Some(arriving) => arriving.finish(bytes.len()),
        // A connection has one request at a time, so small acks need not wait for anything.
        None if purpose == Purpose::Requests => {
            memory.account.charge(purpose, body_cost(bytes.len()))
        }
        None => memory.take(purpose, body_cost(bytes.len())).await?,
    };
    Ok((bytes, permit))
}

async fn next_frame(
    body: &mut Body,
    mut arriving: Option<&mut ArrivingBody>,
) -> Result<Option<Frame<Bytes>>, Problem> {
    let ended = |error| Problem::invalid(format!("the body ended early: {error}"));
    poll_fn(
        |cx| match (Pin::new(&mut *body).poll_frame(cx), &mut arriving) {
            (Poll::Ready(frame), _) => Poll::Ready(frame.transpose().map_err(ended)),
            (Poll::Pending, Some(arriving)) => arriving.poll_refusal(cx).map(Err),
            (Poll::Pending, None) => Poll::Pending,
        },
    )
    .await
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use quorate_net::memory::MemoryAccount;

    use super::*;

    async fn read(account: &MemoryAccount, body: Body) -> Result<(Vec<u8>, MemoryPermit), Problem> {
        let request = Request::post("/")
            .header("content-type", "application/json")
            .extension(CallerMemory::new(account, "a").paced_by(Some(account.new_party())))
            .body(body);
        JsonBody(request.unwrap(), PhantomData)
            .read_messages(1 << 20)
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn slow_body_times_out_and_releases_its_budget() {
        let bytes = stream::repeat_with(|| Ok::<_, Infallible>(Bytes::from_static(&[b' '; 1024])));
        let slowly = stream::StreamExt::then(bytes, async |byte| {
            tokio::time::sleep(Duration::from_secs(1)).await;
            byte
        });
        let account = MemoryAccount::default();
        let read = read(&account, Body::from_stream(slowly)).await;
        assert_eq!(read.unwrap_err().status(), 408);
        assert_eq!(account.used(Purpose::HttpBodies), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn half_sent_body_yields_its_memory_to_a_waiting_one() {
        for (length, status) in [(UNRESERVED_BYTES_MAX, 408), (UNRESERVED_BYTES_MAX + 1, 503)] {
            let account = MemoryAccount::new(4 << 20);
            tokio::spawn(crate::memory::keep_reviewing(account.clone()));
            let half = stream::iter([Ok::<_, Infallible>(vec![b' '; length])]);
            let half = Body::from_stream(stream::StreamExt::chain(half, stream::pending()));
            let (half, whole) = tokio::join!(read(&account, half), read(&account, "[1]".into()));
            assert_eq!(half.unwrap_err().status(), status);
            assert_eq!(account.used(Purpose::HttpBodies), body_cost(3));
            assert_eq!(whole.unwrap().0, [1]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn body_may_take_long_while_its_parts_arrive() {
        for (length, arrives) in [(PART_BYTES, true), (PART_BYTES - 1, false)] {
            let parts = [vec![b' '; length], vec![b' '; length], b"[1]".to_vec()];
            let slowly = stream::StreamExt::then(stream::iter(parts), async |part| {
                tokio::time::sleep(ARRIVAL_TIMEOUT - Duration::from_secs(1)).await;
                Ok::<_, Infallible>(part)
            });
            let read = read(&MemoryAccount::default(), Body::from_stream(slowly)).await;
            assert_eq!(read.is_ok(), arrives);
        }
    }
}
