//! The memory of a TCP connection, and the reserve for those that find none.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_net::memory::{Holder, MemoryAccount, MemoryPermit, Party, Purpose};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The state of TLS, the buffers of HTTP, and the beginning of a body.
const HTTP_BYTES: u64 = 48 << 10;
/// A WebSocket has no buffers of HTTP.
pub(crate) const SOCKET_BYTES: u64 = 24 << 10;
/// The state of TLS, a UDP socket, and a queue of datagrams that is short most of the time.
pub(crate) const TUNNEL_BYTES: u64 = 96 << 10;
/// Connections beyond the account's limit.
const RESERVE_CONNECTIONS: usize = 64;
/// A connection has no principal before its requests. As one identity, all of them leave memory to
/// the broker's native clients.
const ALL_CONNECTIONS: Holder = Holder::of(1);

#[derive(Debug)]
pub(crate) struct ConnectionAdmission {
    account: MemoryAccount,
    reserve: Arc<Semaphore>,
}

impl ConnectionAdmission {
    pub(crate) fn new(account: MemoryAccount) -> Self {
        let reserve = Arc::new(Semaphore::new(RESERVE_CONNECTIONS));
        Self { account, reserve }
    }

    /// `None`: the reserve is in use too.
    pub(crate) fn admit(&self) -> Option<Arc<TcpMemory>> {
        let (account, purpose) = (self.account.clone(), Purpose::Connections);
        let (permit, reserve) =
            if let Some(permit) = account.try_take(purpose, ALL_CONNECTIONS, HTTP_BYTES) {
                (permit, None)
            } else if let Ok(slot) = Arc::clone(&self.reserve).try_acquire_owned() {
                (account.charge(purpose, HTTP_BYTES), Some(slot))
            } else {
                account.count_refusal(purpose);
                return None;
            };
        Some(Arc::new(TcpMemory {
            party: account.new_party(),
            account,
            permit: Mutex::new(permit),
            reserve,
        }))
    }
}

#[derive(Debug)]
pub(crate) struct TcpMemory {
    pub(crate) account: MemoryAccount,
    pub(crate) party: Party,
    permit: Mutex<MemoryPermit>,
    reserve: Option<OwnedSemaphorePermit>,
}

impl TcpMemory {
    /// Whether the connection may make only one request, which moves no records.
    pub(crate) const fn is_from_reserve(&self) -> bool {
        self.reserve.is_some()
    }

    /// Corrects the estimate when the connection changes its protocol.
    pub(crate) fn resize(&self, bytes: u64) {
        self.permit.lock().resize(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_beyond_the_reserve_is_refused() {
        let account = MemoryAccount::new(16 << 20);
        let admission = ConnectionAdmission::new(account.clone());
        let mut open: Vec<_> = std::iter::from_fn(|| admission.admit()).collect();
        let usual = open.iter().filter(|open| !open.is_from_reserve()).count();
        assert!(usual > 200);
        assert_eq!(open.len(), usual + RESERVE_CONNECTIONS);
        assert_eq!(account.refusals(Purpose::Connections), 1);
        open.clear();
        assert!(!admission.admit().unwrap().is_from_reserve());
    }
}
