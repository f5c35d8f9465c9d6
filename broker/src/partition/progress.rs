//! High watermark, log start and leadership of a partition, for sessions to watch.
//!
//! The partition's state machine writes these values; any number of sessions read them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use quorate_protocol::{GroupId, Offset, ReplicaId, Term};
use tokio::sync::watch;

use crate::metrics::{Counter, Metrics};
use crate::partition::boundary::LoggedBoundary;
use crate::partition::change_log::ChangeLog;
use crate::partition::compaction::CompactionHistory;
use crate::partition::copy::{CopyStatus, Fence};
use crate::partition::dedup::{SharedIds, Spools};
use crate::partition::worklists::Worklists;
use crate::replication::RaftRole;

/// The role of a replica in its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// Its role.
    pub role: RaftRole,
    /// The term of that role.
    pub term: Term,
    /// Whether this is a leader that has applied the first entry of its term: only then does it
    /// accept batches.
    pub ready: bool,
    /// The leader, as far as this replica knows.
    pub leader: Option<ReplicaId>,
}

impl Leadership {
    /// Whether this replica knows the leader, and is ready if it leads itself.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.ready || (self.role == RaftRole::Follower && self.leader.is_some())
    }
}

/// Counts the leadership changes of all partitions on this broker.
#[derive(Debug, Default)]
pub(crate) struct LeadershipChanges {
    /// The number of changes; wraps.
    pub(crate) count: watch::Sender<u64>,
    pub(crate) log: Mutex<ChangeLog>,
    /// The partitions that the registry has listed, and the tasks that changes have woken.
    pub(crate) visits: AtomicU64,
    won: Counter,
    lost: Counter,
    taken_over: Counter,
}

impl LeadershipChanges {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let elections = |result| metrics.raft_elections.of("result", result);
        Self {
            count: watch::Sender::default(),
            log: Mutex::default(),
            visits: AtomicU64::new(0),
            won: elections("won"),
            lost: elections("lost"),
            taken_over: metrics.raft_leader_changes.clone(),
        }
    }

    /// `taken_over`: another replica was the last known leader.
    fn count_election(&self, old: RaftRole, new: RaftRole, taken_over: bool) {
        match (old, new) {
            (RaftRole::Candidate, RaftRole::Follower) => self.lost.increment(),
            (RaftRole::Follower | RaftRole::Candidate, RaftRole::Leader) => {
                self.won.increment();
                self.taken_over.add(u64::from(taken_over));
            }
            _ => {}
        }
    }

    pub(crate) fn count_visits(&self, count: usize) {
        self.visits.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// Signals that the leadership of a partition may have changed.
    pub(crate) fn notify(&self, group: GroupId) {
        self.log.lock().note(group);
        self.count_visits(self.count.receiver_count());
        self.count
            .send_modify(|count| *count = count.wrapping_add(1));
    }
}

/// The values of one partition that other tasks watch.
#[derive(Debug)]
pub(crate) struct Progress {
    group: GroupId,
    changes: Arc<LeadershipChanges>,
    worklists: Arc<Worklists>,
    /// The last known leader; zero if there was none.
    last_leader: AtomicU64,
    /// Why the stored records are damaged, while they are.
    damage: Mutex<Option<String>>,
    /// Whether there is `damage`, for readers that take no lock.
    is_damaged: AtomicBool,
    first_damage: OnceLock<String>,
    pub(crate) ids: Arc<SharedIds>,
    /// Whether other replicas serve subscribers.
    pub(crate) followers_have_readers: AtomicBool,
    /// The end of the committed records when they were last ahead of the local disk.
    pub(crate) committed_elsewhere: AtomicU64,
    /// Bytes of the batches that were applied, and of those that were read, since the replica was
    /// opened.
    written: AtomicU64,
    delivered: AtomicU64,
    high_watermark: watch::Sender<Offset>,
    log_start: watch::Sender<Offset>,
    leadership: watch::Sender<Leadership>,
    /// The records below this offset were deleted by a request.
    deleted_below: AtomicU64,
    /// The compaction passes recorded in the log.
    pub(crate) compactions: RwLock<CompactionHistory>,
    /// The positions of spools, as far as the log is applied.
    pub(crate) spools: Arc<RwLock<Spools>>,
    pub(crate) boundary: Mutex<Option<LoggedBoundary>>,
    pub(crate) copy: CopyStatus,
    pub(crate) fence: Fence,
}

impl Progress {
    pub(crate) fn new(group: GroupId, changes: Arc<LeadershipChanges>) -> Self {
        let leadership = Leadership {
            role: RaftRole::Follower,
            term: Term::new(0),
            ready: false,
            leader: None,
        };
        Self {
            group,
            changes,
            worklists: Arc::default(),
            last_leader: AtomicU64::new(0),
            damage: Mutex::default(),
            is_damaged: AtomicBool::new(false),
            first_damage: OnceLock::new(),
            ids: Arc::default(),
            followers_have_readers: AtomicBool::new(false),
            committed_elsewhere: AtomicU64::new(0),
            written: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
            high_watermark: watch::Sender::new(Offset::ZERO),
            log_start: watch::Sender::new(Offset::ZERO),
            leadership: watch::Sender::new(leadership),
            deleted_below: AtomicU64::new(0),
            compactions: RwLock::default(),
            spools: Arc::default(),
            boundary: Mutex::default(),
            copy: CopyStatus::default(),
            fence: Fence::default(),
        }
    }

    /// Lets the periodic tasks find this partition in `worklists`.
    pub(crate) fn listed_in(self, worklists: Arc<Worklists>) -> Self {
        Self { worklists, ..self }
    }

    /// Publishes up to when message ids were dropped.
    pub(crate) fn set_ids_cut(&self, micros: u64) {
        if self.ids.cut_micros.swap(micros, Ordering::Relaxed) == 0 && micros > 0 {
            self.worklists.cut_window.add(self.group);
        }
    }

    pub(crate) fn moved(&self, high_watermark: Offset, log_start: Offset) {
        replace(&self.log_start, log_start.max(self.deleted_below()));
        // Most replicas have no subscriber, and a notification costs the same without one. A
        // receiver that is created meanwhile waits for the lock, and then reads the new value.
        self.high_watermark.send_if_modified(|current| {
            let changed = std::mem::replace(current, high_watermark) != high_watermark;
            changed && self.high_watermark.receiver_count() > 0
        });
    }

    pub(crate) fn count_written(&self, bytes: usize) {
        self.written.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_delivered(&self, bytes: usize) {
        self.delivered.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The bytes written and the bytes delivered.
    pub(crate) fn traffic(&self) -> [u64; 2] {
        [&self.written, &self.delivered].map(|count| count.load(Ordering::Relaxed))
    }

    /// Hides the records below an offset from readers.
    pub(crate) fn delete_below(&self, start: Offset) {
        self.deleted_below.fetch_max(start.get(), Ordering::Relaxed);
        let log_start = (*self.log_start.borrow()).max(start);
        replace(&self.log_start, log_start);
    }

    /// Ends the read-only state of a copy. Consumer groups look for their partitions again.
    pub(crate) fn promote(&self, end: Offset) {
        self.copy.promote(end);
        self.changes.notify(self.group);
    }

    /// Replaces what was known: the state of the partition was restored.
    pub(crate) fn restore_deleted_below(&self, start: Offset) {
        self.deleted_below.store(start.get(), Ordering::Relaxed);
    }

    /// The records from an offset on were lost, so their offsets are used again.
    pub(crate) fn lose_from(&self, from: Offset) {
        self.deleted_below.fetch_min(from.get(), Ordering::Relaxed);
    }

    pub(crate) fn deleted_below(&self) -> Offset {
        Offset::new(self.deleted_below.load(Ordering::Relaxed))
    }

    pub(crate) fn set_leadership(&self, leadership: Leadership) {
        let old = self.leadership.borrow().role;
        if !replace(&self.leadership, leadership) {
            return;
        }
        if leadership.ready {
            self.worklists.stand_ins.add(self.group);
        }
        let taken_over = leadership.leader.is_some_and(|leader| {
            let before = self.last_leader.swap(leader.get(), Ordering::Relaxed);
            before != 0 && before != leader.get()
        });
        self.changes
            .count_election(old, leadership.role, taken_over);
        self.changes.notify(self.group);
    }

    /// Marks the replica as damaged. Returns whether it was not marked.
    pub(crate) fn note_damage(&self, why: String) -> bool {
        let mut damage = self.damage.lock();
        self.first_damage.get_or_init(|| why.clone());
        damage.get_or_insert(why);
        self.worklists.damaged.add(self.group);
        !self.is_damaged.swap(true, Ordering::Relaxed)
    }

    /// Removes the mark, and returns its reason.
    pub(crate) fn withdraw_damage(&self) -> Option<String> {
        let mut damage = self.damage.lock();
        self.is_damaged.store(false, Ordering::Relaxed);
        damage.take()
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    pub(crate) fn damage(&self) -> Option<String> {
        self.damage.lock().clone()
    }

    /// The reason of the first mark, while the replica has any.
    pub(crate) fn first_damage(&self) -> Option<&str> {
        let first = self.first_damage.get().filter(|_| self.is_damaged());
        first.map(String::as_str)
    }

    pub(crate) fn high_watermark(&self) -> watch::Receiver<Offset> {
        self.high_watermark.subscribe()
    }

    pub(crate) fn log_start(&self) -> watch::Receiver<Offset> {
        self.log_start.subscribe()
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    pub(crate) fn current_leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    pub(crate) fn is_ready_leader(&self) -> bool {
        self.leadership.borrow().ready
    }

    /// Log start and high watermark, with start <= end.
    pub(crate) fn range(&self) -> (Offset, Offset) {
        // An entry that skips offsets moves the start a moment before the end.
        let start = *self.log_start.borrow();
        (start, start.max(*self.high_watermark.borrow()))
    }
}

/// Sets the value; returns whether it has changed.
fn replace<T: PartialEq>(watch: &watch::Sender<T>, value: T) -> bool {
    watch.send_if_modified(|current| {
        let changed = *current != value;
        *current = value;
        changed
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now(role: RaftRole, leader: u64) -> Leadership {
        Leadership {
            role,
            term: Term::new(leader),
            ready: role == RaftRole::Leader,
            leader: (leader > 0).then(|| ReplicaId::new(leader)),
        }
    }

    #[test]
    fn takeover_is_counted_only_after_another_leader() {
        let metrics = Metrics::default();
        let progress = Progress::new(GroupId::new(1), Arc::new(LeadershipChanges::new(&metrics)));
        progress.set_leadership(now(RaftRole::Leader, 1));
        assert_eq!(metrics.raft_leader_changes.get(), 0, "no leader before");
        progress.set_leadership(now(RaftRole::Follower, 2));
        progress.set_leadership(now(RaftRole::Candidate, 0));
        progress.set_leadership(now(RaftRole::Follower, 3));
        progress.set_leadership(now(RaftRole::Candidate, 0));
        progress.set_leadership(now(RaftRole::Leader, 1));
        assert_eq!(metrics.raft_leader_changes.get(), 1);
        let elections = |result| metrics.raft_elections.of("result", result).get();
        assert_eq!((elections("won"), elections("lost")), (2, 1));
    }
}
