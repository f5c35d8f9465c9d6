//! Refuses messages that a broker would store, but that would be dropped or never delivered.

use std::time::Duration;

use quorate_protocol::{DELIVER_AT_HEADER, EXPIRES_HEADER, MessageId};

use crate::error::{Error, Result};
use crate::message::MessageRef;
use crate::message::times::{duration_in, is_time};

/// `MessageId::hash("")`.
const ID_OF_EMPTY_NAME: MessageId = MessageId::new(0x0a68_eb57_c88a_5f34_9e9d_27f8_5e68_af4f);

const YEAR_US: u64 = 365 * 86_400 * 1_000_000;
/// Every Unix time since 2020 is longer, if it is mistaken for a delay.
const UNIX_TIME_US_MIN: u64 = 50 * YEAR_US;

impl MessageRef<'_> {
    /// The checks that need no topic, so that producers and spools share them. Returns the delay
    /// of a message that has a due time.
    #[inline]
    pub(crate) fn check(&self, now_us: impl FnOnce() -> u64) -> Result<Option<Duration>> {
        if self.id == Some(ID_OF_EMPTY_NAME) {
            return Err(Error::invalid(
                "the message has the id of an empty name, which would make all such messages \
                 duplicates: give each its own id, or none",
            ));
        }

        self.check_time_units()?;
        if !self
            .headers
            .iter()
            .any(|(name, _)| *name == DELIVER_AT_HEADER)
        {
            return Ok(None);
        }
        self.check_due_time(now_us())
    }

    /// The time in the first header of this name, which is the one that readers use.
    fn header_time(&self, header: &str, now_us: u64) -> Option<u64> {
        let (_, value) = self.headers.iter().find(|(name, _)| *name == header)?;
        let value = (*value)?;
        match duration_in(value) {
            Some(duration_us) => Some(now_us.saturating_add(duration_us)),
            None => std::str::from_utf8(value).ok()?.parse().ok(),
        }
    }

    /// Refuses a time of expiry or delivery that readers would ignore or misread.
    #[inline]
    fn check_time_units(&self) -> Result<()> {
        for (name, value) in self.headers {
            if is_time(name)
                && let Some(problem) = value.and_then(time_problem)
            {
                return Err(Error::invalid(format!(
                    "the header {name} {problem}: write the Unix time in microseconds, such as 1800000000000000"
                )));
            }
        }
        Ok(())
    }

    fn check_due_time(&self, now_us: u64) -> Result<Option<Duration>> {
        let Some(due_us) = self.header_time(DELIVER_AT_HEADER, now_us) else {
            return Ok(None);
        };

        // A program may choose another distant time on purpose, to keep a job from running.
        let delay_us = due_us.saturating_sub(now_us);
        if delay_us > UNIX_TIME_US_MIN && delay_us.abs_diff(now_us) < YEAR_US {
            return Err(Error::invalid(
                "the message is due in more than fifty years: give a delay as a duration, not as \
                 a Unix time",
            ));
        }

        let expires_us = self.header_time(EXPIRES_HEADER, now_us);
        if expires_us.is_some_and(|expires_us| expires_us <= due_us) {
            return Err(Error::invalid(
                "the message expires before it is due, so no work queue would deliver it: set a \
                 later expiry, or remove a copied header quorate-expires",
            ));
        }
        Ok(Some(Duration::from_micros(delay_us)))
    }
}

/// What is wrong with the value of a header that must be a Unix time in microseconds.
fn time_problem(value: &[u8]) -> Option<&'static str> {
    // As microseconds, the first two ranges are before 1974, and the last one is after the year
    // 30,000.
    match std::str::from_utf8(value).map(str::parse::<u64>) {
        Ok(Ok(1_000_000_000..100_000_000_000)) => Some("seems to be in seconds"),
        Ok(Ok(100_000_000_000..100_000_000_000_000)) => Some("seems to be in milliseconds"),
        Ok(Ok(1_000_000_000_000_000_000..5_000_000_000_000_000_000)) => {
            Some("seems to be in nanoseconds")
        }
        Ok(Ok(_)) => None,
        _ if duration_in(value).is_some() => None,
        _ => Some("is not a whole number"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;

    const NOW_US: u64 = 1_800_000_000_000_000;

    fn check(message: &Message, now_us: u64) -> Result<(), String> {
        let checked = message.with_ref(|message| message.check(|| now_us));
        checked.map(drop).map_err(|error| error.to_string())
    }

    fn due_at(micros: u64) -> Message {
        Message::empty().header(DELIVER_AT_HEADER, micros.to_string())
    }

    #[test]
    fn id_of_an_empty_name_is_refused() {
        let named = |name| check(&Message::empty().id(MessageId::hash(name)), NOW_US);

        assert!(named("").unwrap_err().contains("empty name"));
        named("order-1").unwrap();
    }

    #[test]
    fn expiry_must_follow_the_due_time() {
        let expiring = |micros: u64| due_at(NOW_US).header(EXPIRES_HEADER, micros.to_string());

        let refused = check(&expiring(NOW_US), NOW_US).unwrap_err();
        assert!(refused.contains("expires before it is due"));
        check(&expiring(NOW_US + 1), NOW_US).unwrap();
    }

    #[test]
    fn durations_are_checked_like_times() {
        let second = Duration::from_secs(1);
        let delayed = || Message::empty().delay(second);

        check(&delayed().ttl(2 * second), NOW_US).unwrap();
        check(&delayed().ttl(second), NOW_US).unwrap_err();
        check(&due_at(NOW_US + 1_000_000).ttl(second), NOW_US).unwrap_err();
        let unix_time = Duration::from_micros(NOW_US);
        check(&Message::empty().delay(unix_time), NOW_US).unwrap_err();
    }

    #[test]
    fn unix_time_is_refused_as_a_delay() {
        let refused = check(&due_at(NOW_US + NOW_US), NOW_US).unwrap_err();
        assert!(refused.contains("fifty years"));
        check(&due_at(NOW_US + 70 * YEAR_US), NOW_US).unwrap();
    }

    #[test]
    fn clock_that_is_not_set_refuses_no_due_time_of_today() {
        check(&due_at(NOW_US), 0).unwrap();
    }

    #[test]
    fn time_header_in_another_unit_is_refused() {
        for name in [EXPIRES_HEADER, DELIVER_AT_HEADER] {
            let check = |value| {
                let message = Message::empty().header(name, value);
                message.with_ref(|message| message.check_time_units())
            };
            for (value, problem) in [
                ("1800000000", "in seconds"),
                ("1800000000000", "in milliseconds"),
                ("1800000000000000000", "in nanoseconds"),
                ("1800000000000000.0", "whole number"),
                ("2027-01-15T08:00:00Z", "whole number"),
            ] {
                let refused = check(value).unwrap_err().to_string();
                assert!(refused.contains(name) && refused.contains(problem));
            }
            for value in ["0", "1800000000000000", "9223372036854775807"] {
                assert!(check(value).is_ok(), "{value}");
            }
        }
    }
}
