//! The few partitions of a broker that a periodic task has to visit, so that it does not visit the
//! idle ones.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use quorate_protocol::GroupId;
use quorate_storage::LogReader;
use tokio::sync::Notify;

/// A set of Raft groups. The visitor checks each one: an entry may be outdated.
#[derive(Debug, Default)]
pub(crate) struct Worklist(Mutex<BTreeSet<GroupId>>);

impl Worklist {
    pub(crate) fn add(&self, group: GroupId) {
        self.0.lock().insert(group);
    }

    pub(crate) fn remove(&self, group: GroupId) {
        self.0.lock().remove(&group);
    }

    pub(crate) fn get(&self) -> BTreeSet<GroupId> {
        self.0.lock().clone()
    }

    pub(crate) fn take(&self) -> BTreeSet<GroupId> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// The worklists of a broker.
#[derive(Debug, Default)]
pub(crate) struct Worklists {
    /// Stored records are damaged.
    pub(crate) damaged: Worklist,
    /// The topic is compacted, which never changes.
    pub(crate) compacted: Worklist,
    /// Message ids were dropped, so the deduplication window may be short.
    pub(crate) cut_window: Worklist,
    /// Work on the tables of message ids has ended since the last visit, and may have failed.
    pub(crate) changed_ids: Worklist,
    /// This replica may lead although it is not the preferred leader.
    pub(crate) stand_ins: Worklist,
    /// Another broker waits until the scrubber has read this replica.
    pub(crate) unchecked: Worklist,
    /// A read has failed, so the scrubber has to read that file.
    pub(crate) suspected: Worklist,
    /// The logs that may be `suspected` although they are no partitions.
    pub(crate) other_logs: Mutex<BTreeMap<GroupId, LogReader>>,
    /// Wakes the scrubber for `unchecked` and `suspected`.
    pub(crate) check_requested: Notify,
}

impl Worklists {
    /// Removes a replica that is closed.
    pub(crate) fn forget(&self, group: GroupId) {
        for worklist in [&self.damaged, &self.compacted, &self.cut_window] {
            worklist.remove(group);
        }
    }
}
