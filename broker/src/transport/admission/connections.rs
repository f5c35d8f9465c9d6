//! Limits connections: in total, per principal and per address.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use quorate_net::SourceKey;
use thiserror::Error;

use crate::auth::PrincipalKey;
use crate::transport::settings::Limits;

/// The limit that refuses a connection, with the connections that count against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum ConnectionLimitReached {
    #[error("this broker has {0} connections, as many as `limits.connections_max` allows")]
    Broker(u32),
    #[error(
        "this principal has {0} connections, as many as `limits.connections_per_principal_max` allows"
    )]
    Principal(u32),
    #[error(
        "this address has {0} connections, as many as `limits.connections_per_address_max` allows; \
         all clients behind one NAT or relay, or in one IPv6 /64 network, count as one address"
    )]
    Address(u32),
}

#[derive(Debug, Default)]
struct Counts {
    all: u32,
    principals: HashMap<PrincipalKey, u32>,
    addresses: HashMap<SourceKey, u32>,
}

/// Counts the open connections of one plane against their limits.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionLimiter {
    limits: Arc<RwLock<Limits>>,
    counts: Arc<Mutex<Counts>>,
}

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    limiter: ConnectionLimiter,
    principal: PrincipalKey,
    /// `None` for an address that is not counted.
    address: Mutex<Option<SourceKey>>,
}

impl ConnectionLimiter {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits: Arc::new(RwLock::new(limits)),
            counts: Arc::default(),
        }
    }

    pub(crate) fn set_limits(&self, limits: Limits) {
        *self.limits.write() = limits;
    }

    /// Counts one more connection, unless a limit is reached.
    pub(crate) fn acquire(
        &self,
        principal: PrincipalKey,
        address: IpAddr,
    ) -> Result<ConnectionSlot, ConnectionLimitReached> {
        let address = self.counted(address);
        let mut counts = self.counts.lock();
        let limits = self.limits.read();
        if counts.all >= limits.connections_max {
            return Err(ConnectionLimitReached::Broker(counts.all));
        }
        let of_principal = count(&counts.principals, &principal);
        if of_principal >= limits.connections_per_principal_max {
            return Err(ConnectionLimitReached::Principal(of_principal));
        }
        let of_address = address.map_or(0, |address| count(&counts.addresses, &address));
        if of_address >= limits.connections_per_address_max {
            return Err(ConnectionLimitReached::Address(of_address));
        }
        counts.all += 1;
        *counts.principals.entry(principal).or_default() += 1;
        if let Some(address) = address {
            *counts.addresses.entry(address).or_default() += 1;
        }
        Ok(ConnectionSlot {
            limiter: self.clone(),
            principal,
            address: Mutex::new(address),
        })
    }

    /// The key to count an address under; `None` for loopback unless that is limited too.
    fn counted(&self, address: IpAddr) -> Option<SourceKey> {
        let address = address.to_canonical();
        let counted = self.limits.read().cap_loopback || !address.is_loopback();
        counted.then(|| SourceKey::of(address))
    }
}

impl ConnectionSlot {
    /// Counts the connection for the client's current address, even beyond the limit of that
    /// address.
    pub(crate) fn set_address(&self, address: IpAddr) {
        let new = self.limiter.counted(address);
        let mut current = self.address.lock();
        if *current == new {
            return;
        }
        let mut counts = self.limiter.counts.lock();
        if let Some(old) = &*current {
            release(&mut counts.addresses, old);
        }
        if let Some(new) = new {
            *counts.addresses.entry(new).or_default() += 1;
        }
        *current = new;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts.lock();
        counts.all = counts.all.saturating_sub(1);
        release(&mut counts.principals, &self.principal);
        if let Some(address) = &*self.address.lock() {
            release(&mut counts.addresses, address);
        }
    }
}

fn count<K: Eq + Hash>(counts: &HashMap<K, u32>, key: &K) -> u32 {
    counts.get(key).copied().unwrap_or(0)
}

fn release<K: Eq + Hash>(counts: &mut HashMap<K, u32>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count = count.saturating_sub(1);
        if *count == 0 {
            counts.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn address(last: u8) -> IpAddr {
        Ipv4Addr::new(10, 0, 0, last).into()
    }

    fn limiter() -> ConnectionLimiter {
        ConnectionLimiter::new(Limits {
            connections_max: 4,
            connections_per_principal_max: 2,
            connections_per_address_max: 3,
            ..Limits::default()
        })
    }

    const A: PrincipalKey = PrincipalKey::new(1);
    const B: PrincipalKey = PrincipalKey::new(2);
    const C: PrincipalKey = PrincipalKey::new(3);

    #[test]
    fn each_limit_holds_and_closed_connections_free_slots() {
        let limiter = limiter();
        let first = limiter.acquire(A, address(1)).unwrap();
        let _second = limiter.acquire(A, address(1)).unwrap();
        let third = limiter.acquire(A, address(2));
        assert_eq!(third.unwrap_err(), ConnectionLimitReached::Principal(2));
        let _third = limiter.acquire(B, address(1)).unwrap();
        assert_eq!(
            limiter.acquire(B, address(1)).unwrap_err(),
            ConnectionLimitReached::Address(3)
        );
        let _fourth = limiter.acquire(C, address(2)).unwrap();
        assert_eq!(
            limiter.acquire(C, address(3)).unwrap_err(),
            ConnectionLimitReached::Broker(4)
        );
        drop(first);
        limiter.acquire(A, address(1)).unwrap();
    }

    #[test]
    fn closed_connections_leave_no_counts() {
        let limiter = limiter();
        for last in 0..100 {
            limiter
                .acquire(PrincipalKey::new(last.into()), address(last))
                .unwrap();
        }
        let counts = limiter.counts.lock();
        assert_eq!(counts.all, 0);
        assert!(counts.principals.is_empty() && counts.addresses.is_empty());
    }

    #[test]
    fn connection_counts_for_its_current_address() {
        let limiter = limiter();
        let moving = limiter.acquire(A, address(1)).unwrap();
        moving.set_address(address(2));
        let counts = |last| {
            count(
                &limiter.counts.lock().addresses,
                &SourceKey::of(address(last)),
            )
        };
        assert_eq!((counts(1), counts(2)), (0, 1));
        drop(moving);
        assert_eq!(counts(2), 0);
    }
}
