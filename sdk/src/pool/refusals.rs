//! Remembers the brokers that this client cannot use because one side refuses the other: an
//! identity, a protocol version or a cluster does not fit. The refusal of one broker says nothing
//! about the others, and it may end: a broker is reconfigured, or a certificate becomes valid.
//!
//! Pure: the time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::ErrorCode;

use crate::error::Error;

/// How long a refusal counts. After that the broker is tried again with the same identity.
pub(super) const REFUSAL_KEPT: Duration = Duration::from_secs(10);
/// For how long every broker must refuse this client before its producers and subscriptions fail.
const REFUSED_MAX: Duration = Duration::from_secs(30);

/// Whether client and broker do not accept each other.
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::IDENTITY_REJECTED
            | ErrorCode::CERTIFICATE_EXPIRED
            | ErrorCode::REVOKED
            | ErrorCode::NOT_MEMBER
            | ErrorCode::UNSUPPORTED_VERSION
            | ErrorCode::WRONG_CLUSTER
            | ErrorCode::TLS
            | ErrorCode::IDENTITY_FILES
    )
}

/// The refusals of a client's brokers.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    by_address: BTreeMap<String, BrokerRefusal>,
    /// Since when no broker accepts this client.
    everywhere_since: Option<Duration>,
    /// A broker has refused the current identity files as revoked, and none has accepted the client
    /// since.
    revoked: bool,
}

#[derive(Debug)]
struct BrokerRefusal {
    /// The hash of the identity files that were used.
    identity: u64,
    error: Error,
    until: Duration,
}

impl Refusals {
    /// The refusal of this identity by the broker at `address`, if it still counts.
    pub(super) fn current(&self, address: &str, identity: u64, now: Duration) -> Option<Error> {
        let refusal = self.by_address.get(address)?;
        let counts = refusal.identity == identity && now < refusal.until;
        counts.then(|| refusal.error.clone())
    }

    /// Notes that a connection with `address` has failed or ended.
    pub(super) fn note(&mut self, address: &str, identity: u64, error: &Error, now: Duration) {
        self.by_address.retain(|_, refusal| now < refusal.until);
        if is_refusal(error) {
            let refusal = BrokerRefusal {
                identity,
                error: error.clone(),
                until: now + REFUSAL_KEPT,
            };
            self.by_address.insert(address.to_owned(), refusal);
        }
    }

    /// Notes that the broker at `address` has accepted this client.
    pub(super) fn accepted(&mut self, address: &str) {
        self.by_address.remove(address);
        self.everywhere_since = None;
        self.revoked = false;
    }

    /// Notes why a new connection was not possible. One that merely ends may have had files that
    /// were replaced since.
    pub(super) fn note_dial(&mut self, error: &Error) {
        self.revoked |= error.code() == ErrorCode::REVOKED;
    }

    /// Whether the client's certificate is revoked. That applies to the whole cluster, so waiting
    /// does not help.
    pub(super) fn is_revocation(&self, error: &Error) -> bool {
        self.revoked && error.code() == ErrorCode::REVOKED
    }

    /// Notes why no known address could be used.
    pub(super) fn note_everywhere(&mut self, error: &Error, now: Duration) {
        self.everywhere_since = if is_refusal(error) {
            self.everywhere_since.or(Some(now))
        } else {
            None
        };
    }

    /// Whether every broker has refused this client for so long that waiting does not help.
    pub(super) fn are_final(&self, now: Duration) -> bool {
        self.everywhere_since
            .is_some_and(|since| now.saturating_sub(since) >= REFUSED_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn refused() -> Error {
        Error::new(ErrorCode::IDENTITY_REJECTED, "refused")
    }

    #[test]
    fn refusal_counts_for_one_broker_for_a_while() {
        let mut refusals = Refusals::default();
        refusals.note("a:1", 7, &refused(), s(100));
        assert!(refusals.current("a:1", 7, s(109)).is_some());
        assert!(refusals.current("b:1", 7, s(109)).is_none());
        assert!(refusals.current("a:1", 7, s(110)).is_none());
    }

    #[test]
    fn refusal_does_not_count_for_new_identity_files() {
        let mut refusals = Refusals::default();
        refusals.note("a:1", 7, &refused(), s(100));
        assert!(refusals.current("a:1", 8, s(100)).is_none());
    }

    #[test]
    fn broker_that_does_not_answer_has_not_refused() {
        let mut refusals = Refusals::default();
        let silent = Error::new(ErrorCode::CONNECT, "no answer");
        refusals.note("a:1", 7, &silent, s(100));
        assert!(refusals.current("a:1", 7, s(100)).is_none());
    }

    #[test]
    fn refusals_are_final_when_all_brokers_persist() {
        let mut refusals = Refusals::default();
        refusals.note_everywhere(&refused(), s(100));
        refusals.note_everywhere(&refused(), s(120));
        assert!(!refusals.are_final(s(129)));
        assert!(refusals.are_final(s(130)));
        refusals.accepted("a:1");
        assert!(!refusals.are_final(s(130)));

        refusals.note_everywhere(&refused(), s(200));
        // One of the brokers is restarting: it may accept the client.
        refusals.note_everywhere(&Error::new(ErrorCode::CONNECT, "no answer"), s(220));
        refusals.note_everywhere(&refused(), s(225));
        assert!(!refusals.are_final(s(240)));
    }

    #[test]
    fn revocation_is_final_once_the_present_files_are_refused() {
        let mut refusals = Refusals::default();
        let revoked = Error::new(ErrorCode::REVOKED, "revoked");
        refusals.note("a:1", 7, &revoked, s(100));
        assert!(!refusals.is_revocation(&revoked));
        refusals.note_dial(&revoked);
        refusals.note_dial(&Error::new(ErrorCode::CONNECT, "no answer"));
        assert!(refusals.is_revocation(&revoked) && !refusals.is_revocation(&refused()));
        refusals.accepted("a:1");
        assert!(!refusals.is_revocation(&revoked));
    }
}
