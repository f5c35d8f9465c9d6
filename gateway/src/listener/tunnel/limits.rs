//! Limits the tunnels of each source, of each principal, and to each broker. No I/O, no clock.
//!
//! A broker counts all tunnels of a gateway under one address, and the gateway's own client too.
//! So tunnels get nine tenths of what a broker allows one address.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_net::{RecentSources, SourceKey};
use quorate_protocol::internal::{TokenBucket, TokenRate};
use quorate_protocol::{BrokerId, ErrorCode};

use crate::tunnel_host::{TunnelLimits, TunnelRefusal};

/// How long a new connection may wait for its turn at a broker. A client waits 5 s by default.
const HANDSHAKE_DELAY_MAX: Duration = Duration::from_secs(2);

pub(super) struct TunnelLimiter {
    source_rate: u32,
    sources: Mutex<RecentSources<TokenBucket>>,
    handshakes: Mutex<BTreeMap<BrokerId, TokenBucket>>,
    open: Arc<Mutex<OpenTunnels>>,
}

#[derive(Debug, Default)]
struct OpenTunnels {
    principals: BTreeMap<String, u32>,
    brokers: BTreeMap<BrokerId, u32>,
}

/// Counts one tunnel until it is dropped.
#[derive(Debug)]
pub(super) struct TunnelSlot {
    open: Arc<Mutex<OpenTunnels>>,
    principal: String,
    broker: Option<BrokerId>,
}

impl TunnelLimiter {
    /// `source_rate`: the handshakes of one source per second.
    pub(super) fn new(source_rate: u32) -> Self {
        Self {
            source_rate,
            sources: Mutex::default(),
            handshakes: Mutex::default(),
            open: Arc::default(),
        }
    }

    /// Counts a TLS handshake before any cryptography is spent on it.
    pub(super) fn count_source(&self, source: IpAddr, now: Duration) -> Result<(), TunnelRefusal> {
        let rate = TokenRate::new(self.source_rate, self.source_rate);
        let sources = &mut *self.sources.lock();
        let bucket = sources.get_or_insert(SourceKey::of(source), TokenBucket::full(now, rate));
        if bucket.try_take(now, rate) {
            return Ok(());
        }
        let text = "this address opens more than `gateway.tunnel_handshakes_per_second_max` allows";
        Err(TunnelRefusal::new(
            "source_rate",
            ErrorCode::OVERLOADED,
            text,
        ))
    }

    pub(super) fn count_principal(
        &self,
        principal: String,
        limits: TunnelLimits,
    ) -> Result<TunnelSlot, TunnelRefusal> {
        let max = limits.per_principal;
        if !acquire(&mut self.open.lock().principals, principal.clone(), max) {
            let text = format!(
                "{principal} has {max} tunnels here, as many as \
                 `gateway.tunnels_per_principal_max` allows"
            );
            let code = ErrorCode::TOO_MANY_CONNECTIONS;
            return Err(TunnelRefusal::new("principal_limit", code, text));
        }
        Ok(TunnelSlot {
            open: Arc::clone(&self.open),
            principal,
            broker: None,
        })
    }

    /// Counts a QUIC handshake with a broker, and returns how long it must wait.
    pub(super) fn handshake_delay(
        &self,
        broker: BrokerId,
        limits: TunnelLimits,
        now: Duration,
    ) -> Result<Duration, TunnelRefusal> {
        let per_second = share(limits.broker_handshakes_per_second);
        let rate = TokenRate::new(per_second, per_second.saturating_mul(2));
        let handshakes = &mut *self.handshakes.lock();
        let full = TokenBucket::full(now, rate);
        let bucket = handshakes.entry(broker).or_insert(full);
        let delay = bucket.time_until(now, rate, 1);
        if delay > HANDSHAKE_DELAY_MAX {
            let text = format!(
                "it passes {per_second} new connections per second to broker {broker}; raise \
                 `limits.handshakes_per_second_max` on all brokers"
            );
            return Err(TunnelRefusal::new(
                "broker_rate",
                ErrorCode::OVERLOADED,
                text,
            ));
        }
        bucket.take(1);
        Ok(delay)
    }
}

impl TunnelSlot {
    pub(super) fn principal(&self) -> &str {
        &self.principal
    }

    pub(super) fn count_broker(
        &mut self,
        broker: BrokerId,
        limits: TunnelLimits,
    ) -> Result<(), TunnelRefusal> {
        let max = share(limits.broker_connections);
        if !acquire(&mut self.open.lock().brokers, broker, max) {
            let text = format!(
                "it has {max} tunnels to broker {broker}; raise \
                 `limits.connections_per_address_max` on all brokers"
            );
            let code = ErrorCode::TOO_MANY_CONNECTIONS;
            return Err(TunnelRefusal::new("broker_limit", code, text));
        }
        self.broker = Some(broker);
        Ok(())
    }
}

impl Drop for TunnelSlot {
    fn drop(&mut self) {
        let open = &mut *self.open.lock();
        release(&mut open.principals, std::mem::take(&mut self.principal));
        if let Some(broker) = self.broker {
            release(&mut open.brokers, broker);
        }
    }
}

fn share(limit: u32) -> u32 {
    (limit - limit.div_ceil(10)).max(1)
}

fn acquire<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K, max: u32) -> bool {
    let count = counts.entry(key).or_default();
    let is_free = *count < max;
    *count += u32::from(is_free);
    is_free
}

fn release<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K) {
    let Entry::Occupied(mut count) = counts.entry(key) else {
        unreachable!("a slot is counted until it is dropped");
    };
    *count.get_mut() -= 1;
    if *count.get() == 0 {
        count.remove();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: TunnelLimits = TunnelLimits {
        handshakes_per_second: 200,
        per_principal: 200,
        broker_connections: 500,
        broker_handshakes_per_second: 20,
    };
    const ONE: BrokerId = BrokerId::new(1);
    const TWO: BrokerId = BrokerId::new(2);

    #[test]
    fn source_gets_its_rate_and_no_more() {
        let limiter = TunnelLimiter::new(LIMITS.handshakes_per_second);
        let count = |source: &str, millis| {
            limiter.count_source(source.parse().unwrap(), Duration::from_millis(millis))
        };
        (0..200).for_each(|_| count("10.0.0.1", 0).unwrap());
        assert_eq!(count("10.0.0.1", 0).unwrap_err().reason, "source_rate");
        count("10.0.0.2", 0).unwrap();
        count("10.0.0.1", 5).unwrap();
        count("10.0.0.1", 5).unwrap_err();
    }

    #[test]
    fn tunnels_leave_a_tenth_of_a_broker_to_the_gateway() {
        let limiter = TunnelLimiter::new(1);
        let open = |principal: usize, broker| {
            let mut slot = limiter.count_principal(principal.to_string(), LIMITS)?;
            slot.count_broker(broker, LIMITS).map(|()| slot)
        };
        let mut slots: Vec<_> = (0..450).map(|n| open(n / 200, ONE).unwrap()).collect();
        assert_eq!(open(0, TWO).unwrap_err().reason, "principal_limit");
        assert_eq!(open(3, ONE).unwrap_err().reason, "broker_limit");
        open(3, TWO).unwrap();
        slots.swap_remove(0);
        open(0, ONE).unwrap();
        slots.clear();
        let open = limiter.open.lock();
        assert!(open.principals.is_empty() && open.brokers.is_empty());
    }

    #[test]
    fn handshakes_beyond_the_rate_wait_and_are_then_refused() {
        let limiter = TunnelLimiter::new(1);
        let next = |broker| limiter.handshake_delay(broker, LIMITS, Duration::ZERO);
        let delays: Vec<_> = (0..72).map(|_| next(ONE).unwrap()).collect();
        assert_eq!(
            (delays[35], delays[71]),
            (Duration::ZERO, HANDSHAKE_DELAY_MAX)
        );
        assert!(delays[36] > Duration::ZERO);
        assert_eq!(next(ONE).unwrap_err().reason, "broker_rate");
        assert_eq!(next(TWO), Ok(Duration::ZERO));
    }
}
