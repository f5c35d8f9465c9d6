//! A permit for memory that changes with each batch, which rarely takes the lock of the account.

use quorate_net::memory::{MemoryAccount, MemoryPermit, Purpose};

/// Counts the bytes in use, and up to a quarter more.
#[derive(Debug)]
pub(crate) struct RoundedPermit(MemoryPermit);

impl RoundedPermit {
    pub(crate) fn new(account: &MemoryAccount, purpose: Purpose) -> Self {
        Self(account.charge(purpose, 0))
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    /// Sets the bytes in use. Returns whether the account has changed.
    pub(crate) fn set(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let changes = !(bytes..=bytes + bytes / 4).contains(&self.bytes());
        if changes {
            self.0.resize(bytes + bytes / 8);
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permit_follows_only_large_changes() {
        let account = MemoryAccount::default();
        let mut permit = RoundedPermit::new(&account, Purpose::Caches);
        let used = [800, 900, 720, 719, 809, 0].map(|bytes| {
            permit.set(bytes);
            account.used(Purpose::Caches)
        });
        assert_eq!(used, [900, 900, 900, 808, 910, 0]);
    }
}
