//! Filters out records whose `quorate-expires` time has passed.

use crate::record::Record;
use crate::runtime::cluster_clock::ClusterClock;

/// How expired records are handled.
#[derive(Debug, Clone)]
pub(crate) struct Expiry {
    pub(crate) clock: ClusterClock,
    /// The topic is compacted: then the record counts as a tombstone. An application that keeps the
    /// newest value of each key would otherwise keep an older one.
    pub(crate) deletes: bool,
}

impl Expiry {
    /// The record, unless it has expired.
    pub(crate) fn apply(&self, mut record: Record) -> Option<Record> {
        let Some(expires_us) = record.expires_micros() else {
            return Some(record);
        };
        record.tombstone_at_expiry = self.deletes;

        if self.clock.micros() < expires_us {
            return Some(record);
        }
        record.value = None;
        self.deletes.then_some(record)
    }
}
