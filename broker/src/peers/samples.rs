//! Estimates round trip time and clock offset from the latest probes. No I/O, no clock.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_protocol::PeerClockReply;
use quorate_protocol::internal::micros;

/// Probes that are kept; the one with the shortest round trip has the smallest clock error.
const SAMPLES: usize = 8;

/// The result of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) rtt: Duration,
    /// How far the peer's wall clock is ahead of this broker's.
    pub(crate) offset_us: i64,
    /// The largest possible error of `offset_us`.
    pub(crate) error_us: u64,
    /// The peer's wall clock at the zero of this broker's monotonic clock; the arithmetic wraps.
    pub(crate) origin_us: u64,
}

impl Sample {
    /// `sent` and `sent_us` are this broker's monotonic and wall clock when the probe was sent,
    /// `took` the time until its response arrived.
    ///
    /// Request and response may have taken unequal time, so half of the round trip is uncertain.
    pub(crate) fn new(
        sent: Duration,
        sent_us: u64,
        took: Duration,
        reply: &PeerClockReply,
    ) -> Self {
        let took_us = micros(took);
        let held_us = reply.replied_us.saturating_sub(reply.received_us);
        let underway_us = took_us.saturating_sub(held_us);
        let middle = |from: u64, length: u64| i128::from(from) + i128::from(length / 2);
        let offset = middle(reply.received_us, held_us) - middle(sent_us, took_us);
        let clamped = offset.clamp(i128::from(i64::MIN), i128::from(i64::MAX));
        let offset_us = i64::try_from(clamped).unwrap_or_default();
        let sent = micros(sent);
        Self {
            rtt: Duration::from_micros(underway_us),
            offset_us,
            error_us: underway_us.div_ceil(2),
            origin_us: sent_us.wrapping_sub(sent).wrapping_add_signed(offset_us),
        }
    }
}

/// The latest probes of one peer.
#[derive(Debug, Default)]
pub(crate) struct Samples(VecDeque<Sample>);

impl Samples {
    pub(crate) fn add(&mut self, sample: Sample) {
        if self.0.len() == SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// The probe with the shortest round trip.
    pub(crate) fn best(&self) -> Option<Sample> {
        self.0.iter().min_by_key(|sample| sample.rtt).copied()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn true_clock_offset_is_within_the_error(
            sent_us in 1_000_000_000_u64..2_000_000_000,
            there in 0_u64..100_000,
            held in 0_u64..100_000,
            back in 0_u64..100_000,
            offset in -900_000_000_i64..900_000_000,
        ) {
            let remote = |at: u64| at.checked_add_signed(offset).unwrap();
            let reply = PeerClockReply {
                received_us: remote(sent_us + there),
                replied_us: remote(sent_us + there + held),
            };
            let took = Duration::from_micros(there + held + back);
            let sample = Sample::new(Duration::from_micros(7), sent_us, took, &reply);
            prop_assert_eq!(sample.rtt, Duration::from_micros(there + back));
            // The division by two rounds.
            prop_assert!(sample.offset_us.abs_diff(offset) <= sample.error_us + 1);
            prop_assert!(sample.origin_us.abs_diff(remote(sent_us) - 7) <= sample.error_us + 1);
        }

        #[test]
        fn sample_error_is_bounded_for_any_response(sent_us: u64, took: u64, received_us: u64, replied_us: u64) {
            let reply = PeerClockReply { received_us, replied_us };
            let took_time = Duration::from_micros(took);
            let sample = Sample::new(took_time, sent_us, took_time, &reply);
            prop_assert!(sample.error_us <= took.div_ceil(2));
        }
    }

    #[test]
    fn best_sample_is_the_quickest_of_the_last_eight() {
        let mut samples = Samples::default();
        let sample = |rtt_ms| Sample {
            rtt: Duration::from_millis(rtt_ms),
            offset_us: 0,
            error_us: 0,
            origin_us: 0,
        };
        assert_eq!(samples.best(), None);
        samples.add(sample(1));
        for rtt_ms in 5..12 {
            samples.add(sample(rtt_ms));
            assert_eq!(samples.best(), Some(sample(1)));
        }
        samples.add(sample(20));
        assert_eq!(samples.best(), Some(sample(5)));
    }
}
