//! How long a connection may last: until the client's certificate expires, and at most the maximum
//! age.

use std::time::Duration;

/// How long before the end the client is notified.
pub(crate) const NOTICE: Duration = Duration::from_secs(60);

/// When the client is notified and when the connection ends, counted from the start of the session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lifetime {
    /// When the client is asked to connect again.
    pub(crate) notice_after: Duration,
    /// When the connection ends.
    pub(crate) end_after: Duration,
}

impl Lifetime {
    /// `now` and `not_after`, the last moment the certificate is valid, are Unix times.
    ///
    /// The notice is at most a fifth of the certificate's lifetime, because issuers renew at two
    /// thirds of it. A client that connects after that time is notified only at the end, or it
    /// would connect again and again with the same certificate.
    pub(crate) fn new(
        now: Duration,
        not_after: Duration,
        certificate_lifetime: Duration,
        age_max: Duration,
    ) -> Self {
        let end_after = not_after.saturating_sub(now).min(age_max);
        let notice = NOTICE.min(certificate_lifetime.min(age_max) / 5);
        Self {
            notice_after: end_after.checked_sub(notice).unwrap_or(end_after),
            end_after,
        }
    }

    /// The time between notification and end.
    pub(crate) fn notice(&self) -> Duration {
        self.end_after.saturating_sub(self.notice_after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    const NOW: Duration = Duration::from_secs(1_000_000);

    #[test]
    fn connection_ends_with_its_certificate_or_at_its_maximum_age() {
        let end_after = |not_after| Lifetime::new(NOW, not_after, 48 * HOUR, 24 * HOUR).end_after;
        assert_eq!(
            [NOW - HOUR, NOW + HOUR, NOW + 48 * HOUR].map(end_after),
            [Duration::ZERO, HOUR, 24 * HOUR]
        );
    }

    #[test]
    fn notice_is_at_most_a_fifth_of_the_certificate_or_the_age() {
        let lengths = [120, 300, 301].map(Duration::from_secs);
        let expected = [Duration::from_secs(24), NOTICE, NOTICE];
        let of_certificate = |length| Lifetime::new(NOW, NOW + length, length, HOUR).notice();
        assert_eq!(lengths.map(of_certificate), expected);
        let of_age = |length| Lifetime::new(NOW, NOW + HOUR, HOUR, length).notice();
        assert_eq!(lengths.map(of_age), expected);
    }

    #[test]
    fn connection_in_the_last_minute_is_notified_at_its_end() {
        let notice_after = |left| Lifetime::new(NOW, NOW + left, HOUR, HOUR).notice_after;
        let seconds = Duration::from_secs;
        assert_eq!(
            [61, 59].map(seconds).map(notice_after),
            [1, 59].map(seconds)
        );
    }
}
