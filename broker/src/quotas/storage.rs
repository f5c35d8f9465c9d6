//! Counts the stored bytes of each topic quota on this broker, and refuses batches once a quota is
//! full.
//!
//! The count is the last measurement of the whole cluster, plus the batches that this broker has
//! admitted since.
//!
//! A partition counts with at most its `retention_bytes`. Retention removes a segment only after
//! enough records have followed it, so a quota that counted the surplus would refuse the very
//! records that free it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use quorate_protocol::quantity::rounded_size;
use quorate_protocol::{TopicName, TopicSettings};

use crate::metrics::Counter;
use crate::quotas::topic_table::owner;

/// The most that one partition of a topic counts towards its quota, if its retention limits that.
pub(crate) fn counted_bytes_max(settings: &TopicSettings) -> Option<u64> {
    Some(settings.retention_bytes).filter(|bytes| *bytes > 0 && !settings.is_compacted())
}

/// The bytes of one topic quota.
#[derive(Debug)]
pub(crate) struct StorageAccount {
    pub(crate) name: String,
    /// 0 = no limit.
    pub(crate) limit: u64,
    pub(crate) stored: AtomicU64,
    pub(crate) refused: Counter,
}

impl StorageAccount {
    pub(crate) fn stored(&self) -> u64 {
        self.stored.load(Ordering::Relaxed)
    }

    fn is_full(&self) -> bool {
        self.limit > 0 && self.stored() >= self.limit
    }

    #[cold]
    fn refuse(&self) -> String {
        self.refused.increment();
        format!(
            "quota `{}` allows {}, and its topics store {}: delete records or topics, lower their retention, or ask \
             an administrator to raise the quota",
            self.name,
            rounded_size(self.limit),
            rounded_size(self.stored())
        )
    }
}

/// The accounts of all topic quotas.
#[derive(Debug, Default)]
pub(crate) struct StorageAccounts {
    /// Counts the replacements, so that a batch needs no lock.
    version: AtomicU64,
    by_pattern: RwLock<BTreeMap<String, Arc<StorageAccount>>>,
}

impl StorageAccounts {
    pub(crate) fn replace(&self, by_pattern: BTreeMap<String, Arc<StorageAccount>>) {
        *self.by_pattern.write() = by_pattern;
        self.version.fetch_add(1, Ordering::Release);
    }

    fn of(&self, topic: &TopicName) -> Option<Arc<StorageAccount>> {
        let by_pattern = self.by_pattern.read();
        owner(&by_pattern, topic.as_str()).map(|(_, account)| Arc::clone(account))
    }

    /// Whether the quota of a topic refuses new records.
    pub(crate) fn is_full(&self, topic: &TopicName) -> bool {
        self.of(topic).is_some_and(|account| account.is_full())
    }
}

/// Admits the batches of one partition.
#[derive(Debug)]
pub(crate) struct StorageGate {
    accounts: Arc<StorageAccounts>,
    topic: TopicName,
    /// The version of `accounts` that `account` comes from.
    version: u64,
    account: Option<Arc<StorageAccount>>,
}

impl StorageGate {
    pub(crate) const fn new(accounts: Arc<StorageAccounts>, topic: TopicName) -> Self {
        Self {
            accounts,
            topic,
            version: 0,
            account: None,
        }
    }

    /// Counts a batch, or says why it is refused. `below_retention` gives the bytes that the log
    /// lacks of [`counted_bytes_max`], and is asked only if there is a quota. `frees_space` is
    /// asked only if the quota is full.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        bytes: usize,
        below_retention: impl FnOnce() -> Option<u64>,
        frees_space: impl FnOnce() -> bool,
    ) -> Result<(), String> {
        let version = self.accounts.version.load(Ordering::Acquire);
        if version != self.version {
            self.version = version;
            self.account = self.accounts.of(&self.topic);
        }
        let Some(account) = &self.account else {
            return Ok(());
        };
        let growth = below_retention().unwrap_or(u64::MAX).min(bytes as u64);
        if growth > 0 && account.is_full() && !frees_space() {
            return Err(account.refuse());
        }
        account.stored.fetch_add(growth, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_of_a_broker_share_the_bytes_that_are_left() {
        let accounts = Arc::<StorageAccounts>::default();
        let gate =
            |topic| StorageGate::new(Arc::clone(&accounts), TopicName::try_from(topic).unwrap());
        let (mut one, mut other) = (gate("a.one"), gate("a.other"));
        one.admit(500, || None, || false).unwrap();
        let account = Arc::new(StorageAccount {
            name: "topic:a.*".to_owned(),
            limit: 100,
            stored: AtomicU64::new(90),
            refused: Counter::default(),
        });
        accounts.replace([("a.*".to_owned(), Arc::clone(&account))].into());
        one.admit(9, || None, || false).unwrap();
        other.admit(1, || None, || false).unwrap();
        one.admit(1, || None, || false).unwrap_err();
        one.admit(5, || None, || true).unwrap();
        gate("b").admit(500, || None, || false).unwrap();
        one.admit(500, || Some(0), || false).unwrap();
        one.admit(500, || Some(1), || false).unwrap_err();
        assert_eq!((account.stored(), account.refused.get()), (105, 2));
        accounts.replace(BTreeMap::new());
        one.admit(500, || None, || false).unwrap();
    }
}
