//! Cumulative acks on a stream: 8 bytes with the highest acknowledged sequence number.

use quinn::{RecvStream, SendStream};
use tokio::sync::watch;

use crate::error::BenchError;

/// Sends each new value of `progress` until the stream or the sender of `progress` is closed.
pub(super) async fn send(mut progress: watch::Receiver<u64>, mut stream: SendStream) {
    while progress.changed().await.is_ok() {
        let sequence = *progress.borrow_and_update();
        if stream.write_all(&sequence.to_le_bytes()).await.is_err() {
            return;
        }
    }
}

pub(super) async fn receive(stream: &mut RecvStream) -> Result<u64, BenchError> {
    let mut sequence = [0; 8];
    stream
        .read_exact(&mut sequence)
        .await
        .map_err(BenchError::skeleton)?;
    Ok(u64::from_le_bytes(sequence))
}
