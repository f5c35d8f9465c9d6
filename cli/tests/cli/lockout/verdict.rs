//! What a door answers to one attempt.

use std::fmt::{self, Display};
use std::time::Duration;

use bytes::Bytes;

/// How long one attempt waits for a record. The next attempt goes on waiting.
pub(super) const DELIVERY_TIME_MAX: Duration = Duration::from_secs(5);

/// Why an attempt did not get through, with the door's words.
#[derive(Clone, Debug)]
pub(super) enum Obstacle {
    /// The credential is not accepted.
    Refused(String),
    /// The credential is accepted, but lacks the right.
    Denied(String),
    /// The connection has ended without a reason that concerns the credential.
    Closed(String),
    /// The door has not decided: it is slow, or behind.
    Undecided(String),
}

impl Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(text) => write!(f, "refused ({text})"),
            Self::Denied(text) => write!(f, "denied ({text})"),
            Self::Closed(text) => write!(f, "closed ({text})"),
            Self::Undecided(text) => write!(f, "undecided ({text})"),
        }
    }
}

pub(super) type Verdict<T = ()> = Result<T, Obstacle>;

pub(super) fn closed(error: impl Display) -> Obstacle {
    Obstacle::Closed(error.to_string())
}

/// Reads the pieces of a stream up to the record with this value. Returns false if the stream ends
/// before.
pub(super) async fn delivers(
    mut next: impl AsyncFnMut() -> Option<Bytes>,
    tick: &str,
) -> Verdict<bool> {
    let reading = async {
        let mut received = Vec::new();
        while !String::from_utf8_lossy(&received).contains(tick) {
            let Some(piece) = next().await else {
                return false;
            };
            received.extend(piece);
        }
        true
    };
    let delivered = tokio::time::timeout(DELIVERY_TIME_MAX, reading).await;
    delivered.map_err(|_| Obstacle::Undecided("the stream is open and silent".to_owned()))
}
