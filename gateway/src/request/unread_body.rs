//! The body of a request that is refused before it is read.

use std::time::Duration;

use axum::body::Body;

const BYTES_MAX: usize = 64 << 10;
const TIME_MAX: Duration = Duration::from_secs(1);

/// Reads a small body, so that the caller can use its connection again. With a larger or slower one, the connection ends.
pub(crate) async fn discard_body(body: Body) {
    let reading = axum::body::to_bytes(body, BYTES_MAX);
    let _unread = !matches!(tokio::time::timeout(TIME_MAX, reading).await, Ok(Ok(_)));
}
