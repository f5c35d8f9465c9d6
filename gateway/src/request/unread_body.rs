//! Discards the body of a request that is refused before the body is read.

use std::time::Duration;

use axum::body::Body;

const BYTES_MAX: usize = 64 << 10;
const TIME_MAX: Duration = Duration::from_secs(1);

/// Drains a small body, so that the connection can be reused. After a larger or slower one, the
/// connection is closed.
pub(crate) async fn discard_body(body: Body) {
    let reading = axum::body::to_bytes(body, BYTES_MAX);
    let _ = tokio::time::timeout(TIME_MAX, reading).await;
}
