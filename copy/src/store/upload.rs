//! Limits the silence of an upload instead of its duration.
//!
//! The HTTP client reports no progress. But it holds a reference to the pieces that it is writing,
//! and to no others, so the first shared piece shows how far it has come.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

/// How long a request may make no progress. That includes the time in which the kernel sends the
/// end of an upload.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const PIECE_BYTES: usize = 64 << 10;

/// Copies a body into pieces that each count their own references.
pub(super) fn pieces(body: &[u8]) -> impl Iterator<Item = Bytes> {
    body.chunks(PIECE_BYTES).map(Bytes::copy_from_slice)
}

/// Awaits the request that sends `pieces`. `None`: it has made no progress for [`SILENCE_MAX`].
pub(super) async fn while_progressing<T>(
    pieces: &[Bytes],
    request: impl Future<Output = T>,
) -> Option<T> {
    let mut request = pin!(request);
    let (mut before, mut silence) = (None, Duration::ZERO);
    while silence < SILENCE_MAX {
        if let Ok(answer) = timeout(CHECK_INTERVAL, &mut request).await {
            return Some(answer);
        }
        let writing = pieces.iter().position(|piece| !piece.is_unique());
        if std::mem::replace(&mut before, writing) == writing {
            silence += CHECK_INTERVAL;
        } else {
            silence = Duration::ZERO;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn upload_fails_only_if_one_piece_takes_too_long() {
        let margin = 2 * CHECK_INTERVAL;
        for (each, answer) in [
            (SILENCE_MAX - margin, Some(())),
            (SILENCE_MAX + margin, None),
        ] {
            let pieces: Vec<_> = pieces(&vec![7; 4 * PIECE_BYTES]).collect();
            let request = async {
                for piece in &pieces {
                    let writing = piece.clone();
                    tokio::time::sleep(each).await;
                    drop(writing);
                }
            };
            assert_eq!(while_progressing(&pieces, request).await, answer);
        }
    }
}
