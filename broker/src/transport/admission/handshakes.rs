//! Limits handshakes: decides about each connection attempt before any cryptography is spent on it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_net::{RecentSources, SourceKey};
use quorate_protocol::internal::{TokenBucket, TokenRate};

use crate::transport::settings::Limits;

/// What to do with a connection attempt.
#[derive(Debug)]
pub(crate) enum Admission {
    /// Begin the handshake; keep the guard until it ends.
    Accept(HandshakeGuard),
    /// Make the source validate its address with a QUIC Retry packet; that costs no memory here.
    Retry,
    /// Begin no handshake.
    Shed(ShedReason),
}

/// Why a connection attempt is shed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShedReason {
    /// Too many handshakes are in flight, in all or from the source address.
    Busy,
    /// The source address began too many handshakes.
    Rate,
}

/// Counts one handshake as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct HandshakeGuard {
    in_flight: InFlightSources,
    source: SourceKey,
}

/// The source of each handshake in flight.
type InFlightSources = Arc<Mutex<Vec<SourceKey>>>;

impl Drop for HandshakeGuard {
    fn drop(&mut self) {
        let mut in_flight = self.in_flight.lock();
        let Some(at) = in_flight.iter().position(|source| *source == self.source) else {
            unreachable!("each guard has an entry");
        };
        in_flight.swap_remove(at);
    }
}

/// Limits the handshakes in flight, and the rate of each source address.
#[derive(Debug)]
pub(crate) struct HandshakeLimiter {
    limits: Limits,
    sources: RecentSources<TokenBucket>,
    in_flight: InFlightSources,
}

impl HandshakeLimiter {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            sources: RecentSources::default(),
            in_flight: Arc::default(),
        }
    }

    /// Decides about one connection attempt. `validated`: the source has validated its address.
    pub(crate) fn check(&mut self, source: IpAddr, validated: bool, now: Duration) -> Admission {
        let source = source.to_canonical();
        let in_flight = self.in_flight.lock().len();
        if in_flight >= self.limits.handshakes_max || self.has_its_share(source) {
            return Admission::Shed(ShedReason::Busy);
        }
        let retry = in_flight >= self.limits.handshakes_unproved_max && !validated;
        if !self.is_within_rate(source, retry, now) {
            return Admission::Shed(ShedReason::Rate);
        }
        if retry {
            return Admission::Retry;
        }

        let source = SourceKey::of(source);
        self.in_flight.lock().push(source);
        Admission::Accept(HandshakeGuard {
            in_flight: Arc::clone(&self.in_flight),
            source,
        })
    }

    fn is_exempt(&self, source: IpAddr) -> bool {
        source.is_loopback() && !self.limits.cap_loopback
    }

    /// The slow handshakes of one site must leave half of the places to the others.
    fn has_its_share(&self, source: IpAddr) -> bool {
        let key = SourceKey::of(source);
        let in_flight = self.in_flight.lock();
        let own = in_flight.iter().filter(|other| **other == key);
        !self.is_exempt(source) && own.count() * 2 >= self.limits.handshakes_max
    }

    /// Whether the source may begin a handshake now. An attempt that is answered with a Retry uses
    /// up no token (`peek`): the attempt that follows it does.
    fn is_within_rate(&mut self, source: IpAddr, peek: bool, now: Duration) -> bool {
        if self.is_exempt(source) {
            return true;
        }
        let rate = TokenRate::new(
            self.limits.handshakes_per_second,
            self.limits.handshakes_burst,
        );
        let full = TokenBucket::full(now, rate);
        let bucket = self.sources.get_or_insert(SourceKey::of(source), full);
        if peek {
            bucket.has_token(now, rate)
        } else {
            bucket.try_take(now, rate)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn source(number: u32) -> IpAddr {
        Ipv4Addr::from(0x0a00_0000 + number).into()
    }

    fn accepted(admission: Admission) -> Option<HandshakeGuard> {
        match admission {
            Admission::Accept(guard) => Some(guard),
            Admission::Retry | Admission::Shed(_) => None,
        }
    }

    #[test]
    fn source_gets_its_burst_and_then_its_rate() {
        let mut limiter = HandshakeLimiter::new(Limits::default());
        let mut count = 0;
        for millis in 0..1_000 {
            let admission = limiter.check(source(1), false, Duration::from_millis(millis));
            count += u32::from(accepted(admission).is_some());
        }
        assert!((518..=520).contains(&count), "{count}");
        assert!(accepted(limiter.check(source(2), false, Duration::ZERO)).is_some());
    }

    #[test]
    fn busy_limiter_sends_retries_and_a_full_one_sheds_attempts() {
        let mut limiter = HandshakeLimiter::new(Limits::default());
        let mut guards = Vec::new();
        for number in 0..64 {
            guards.extend(accepted(limiter.check(
                source(number),
                false,
                Duration::ZERO,
            )));
        }
        assert_eq!(guards.len(), 64);
        let unproved = limiter.check(source(1_000), false, Duration::ZERO);
        assert!(matches!(unproved, Admission::Retry), "{unproved:?}");
        for number in 64..512 {
            guards.extend(accepted(limiter.check(
                source(number),
                true,
                Duration::ZERO,
            )));
        }
        assert_eq!(guards.len(), 512);
        let full = limiter.check(source(2_000), true, Duration::ZERO);
        assert!(
            matches!(full, Admission::Shed(ShedReason::Busy)),
            "{full:?}"
        );
        guards.clear();
        assert!(accepted(limiter.check(source(2_001), false, Duration::ZERO)).is_some());
    }

    #[test]
    fn one_source_gets_half_of_the_handshakes_in_flight() {
        let mut limiter = HandshakeLimiter::new(Limits::default());
        let mut begin = |number| accepted(limiter.check(source(number), true, Duration::ZERO));
        let mut guards: Vec<_> = (0..257).filter_map(|_| begin(1)).collect();
        assert_eq!(guards.len(), 256);
        assert!(begin(2).is_some());

        guards.pop();
        assert!(begin(1).is_some());
    }

    #[test]
    fn retry_uses_no_token_but_needs_one() {
        let mut limiter = HandshakeLimiter::new(Limits::default());
        let mut guards = Vec::new();
        for number in 0..64 {
            guards.extend(accepted(limiter.check(
                source(number),
                false,
                Duration::ZERO,
            )));
        }
        for _ in 0..1_000 {
            let admission = limiter.check(source(9_999), false, Duration::ZERO);
            assert!(matches!(admission, Admission::Retry), "{admission:?}");
        }
        for _ in 0..500 {
            let admission = limiter.check(source(9_999), true, Duration::ZERO);
            assert!(accepted(admission).is_some());
        }
        let admission = limiter.check(source(9_999), false, Duration::ZERO);
        assert!(
            matches!(admission, Admission::Shed(ShedReason::Rate)),
            "{admission:?}"
        );
    }

    #[test]
    fn loopback_has_no_rate_unless_it_is_capped() {
        let open = (0..500).filter(|_| {
            let mut limiter = HandshakeLimiter::new(Limits::default());
            accepted(limiter.check(Ipv4Addr::LOCALHOST.into(), false, Duration::ZERO)).is_some()
        });
        assert_eq!(open.count(), 500);
        let mut limiter = HandshakeLimiter::new(Limits {
            cap_loopback: true,
            ..Limits::default()
        });
        let capped = (0..501).filter(|_| {
            accepted(limiter.check(Ipv4Addr::LOCALHOST.into(), false, Duration::ZERO)).is_some()
        });
        assert_eq!(capped.count(), 500);
    }
}
