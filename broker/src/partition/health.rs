//! Whether a replica can read its log, and what its readers are told if it cannot.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::Term;
use quorate_storage::{ReadError, Storage};
use tokio::sync::watch;

use crate::metrics::Counter;
use crate::partition::progress::Progress;
use crate::replication::unreadable::report_read_error;

/// How long a reader still waits on a stalled disk. It may need no part of the disk that hangs.
const STALLED_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long even the shortest check proves a replica. The broker that waits asks once a second.
const PROOF_TIME_MIN: Duration = Duration::from_secs(5);

/// A check that has found all of a replica intact.
#[derive(Debug, Clone, Copy)]
struct IntactProof {
    term: Term,
    until: Duration,
}

impl IntactProof {
    /// A proof holds for twice as long as its check took. A move that adds several replicas needs
    /// the proofs of all at the same time, although their checks end at different times.
    fn new(term: Term, began: Duration, ended: Duration) -> Self {
        let until = ended + PROOF_TIME_MIN + 2 * ended.saturating_sub(began);
        Self { term, until }
    }

    /// A new term ends a proof, so a replica that was checked as a learner is checked again as a
    /// leader.
    fn holds(&self, term: Term, now: Duration) -> bool {
        self.term == term && now <= self.until
    }
}

/// What is known about a mark of damage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum DamageEvidence {
    #[default]
    Suspected,
    /// A check of the device has failed too.
    Confirmed,
    /// Records with valid checksums cannot be decoded, which no check refutes.
    Undecodable,
}

/// What the scrubber has found.
#[derive(Debug, Default)]
struct CheckResults {
    proof: Option<IntactProof>,
    was_proved: bool,
    has_advanced: bool,
    evidence: DamageEvidence,
}

/// Whether another replica can take over from a leader that cannot read its log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Successor {
    /// There is one, or none has been needed.
    #[default]
    Expected,
    /// None was found in this term, so redirected readers would come back.
    MissingIn(Term),
}

/// What a stalled disk does not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskStall {
    pub(crate) reads: bool,
    /// Without flushes, the replicas of this broker cannot vote.
    pub(crate) flushes: bool,
}

/// The health of one replica and of its disk.
#[derive(Debug)]
pub(crate) struct ReplicaHealth {
    label: String,
    /// Counts replicas whose stored records are damaged.
    damages: Counter,
    progress: Arc<Progress>,
    storage: Arc<dyn Storage>,
    stall: watch::Receiver<Option<DiskStall>>,
    is_replicated: AtomicBool,
    checks: Mutex<CheckResults>,
    successor: Mutex<Successor>,
    /// The name of the damaged file at which a reader has last stopped, and the term of that read.
    wanted_file: Mutex<Option<(String, Term)>>,
}

impl ReplicaHealth {
    pub(crate) fn new(
        label: String,
        damages: Counter,
        progress: Arc<Progress>,
        storage: Arc<dyn Storage>,
        stall: watch::Receiver<Option<DiskStall>>,
    ) -> Self {
        Self {
            label,
            damages,
            progress,
            storage,
            stall,
            is_replicated: AtomicBool::new(false),
            checks: Mutex::default(),
            successor: Mutex::default(),
            wanted_file: Mutex::default(),
        }
    }

    /// Marks the replica as damaged. The scrubber confirms or withdraws that.
    pub(crate) fn note_damage(&self, why: String) {
        if self.progress.note_damage(why.clone()) {
            self.damages.increment();
            let partition = &self.label;
            tracing::error!(partition, why, "a replica's stored records are damaged");
        }
    }

    /// Passes the error of any read of the log on to the repair. Returns whether it means damage.
    pub(crate) fn note_read_error(&self, error: &ReadError) -> bool {
        let is_damage = report_read_error(&*self.storage, error);
        if is_damage {
            self.note_damage(error.to_string());
        }
        if matches!(error, ReadError::Undecodable { .. }) {
            self.checks.lock().evidence = DamageEvidence::Undecodable;
        }
        is_damage
    }

    /// Passes the error of the scrubber's check on to the repair. Such damage counts as confirmed.
    pub(super) fn note_failed_check(&self, error: &ReadError) {
        let is_damage = self.note_read_error(error);
        let mut checks = self.checks.lock();
        checks.proof = None;
        if is_damage {
            checks.evidence = checks.evidence.max(DamageEvidence::Confirmed);
        }
    }

    /// Records that a reader needs a file that is wrong or missing. Other errors may be those of
    /// storage that all replicas share.
    pub(super) fn note_stopped_reader(&self, error: &ReadError) {
        let path = match error {
            ReadError::Damaged { path, .. } => path,
            ReadError::Undecodable { dir, .. } => dir,
            ReadError::Io { path, source } if source.kind() == io::ErrorKind::NotFound => path,
            _ => return,
        };

        let term = self.progress.current_leadership().term;
        let name = path.file_name().map(|name| name.to_string_lossy());
        *self.wanted_file.lock() = name.map(|name| (name.into_owned(), term));
    }

    /// The file at which a reader has stopped in this term, since the last call.
    pub(crate) fn take_wanted_file(&self) -> Option<String> {
        let (name, term) = self.wanted_file.lock().take()?;
        (term == self.progress.current_leadership().term).then_some(name)
    }

    pub(super) fn damage(&self) -> Option<String> {
        self.progress.damage()
    }

    pub(crate) fn is_damage_confirmed(&self) -> bool {
        self.checks.lock().evidence >= DamageEvidence::Confirmed
    }

    pub(super) fn has_revocable_damage(&self) -> bool {
        self.progress.is_damaged() && self.checks.lock().evidence != DamageEvidence::Undecodable
    }

    /// Removes the mark after a check has passed.
    pub(super) fn withdraw_damage(&self) {
        if !self.has_revocable_damage() {
            return;
        }

        self.checks.lock().evidence = DamageEvidence::Suspected;
        *self.successor.lock() = Successor::Expected;
        let was = self.progress.withdraw_damage();
        tracing::info!(
            partition = self.label,
            was,
            "a replica's stored records are intact again"
        );
    }

    /// Whether the replica is not known to be damaged, and its disk responds.
    pub(crate) fn is_good(&self) -> bool {
        !self.progress.is_damaged() && self.stall.borrow().is_none()
    }

    /// Records a complete check, with its monotonic times.
    pub(super) fn set_proved(&self, began: Duration, ended: Duration) {
        let term = self.progress.current_leadership().term;
        let mut checks = self.checks.lock();
        checks.proof = Some(IntactProof::new(term, began, ended));
        checks.was_proved = true;
    }

    pub(super) fn expire_proof(&self, now: Duration) {
        let term = self.progress.current_leadership().term;
        let mut checks = self.checks.lock();
        checks.proof.take_if(|proof| !proof.holds(term, now));
    }

    /// Only the first check of a replica counts as progress of its move. A check is repeated when
    /// its proof has expired unused, and counting that would hide a move that is stuck.
    pub(super) fn note_check_progress(&self) {
        let mut checks = self.checks.lock();
        checks.has_advanced = !checks.was_proved;
    }

    pub(super) fn take_check_progress(&self) -> bool {
        std::mem::take(&mut self.checks.lock().has_advanced)
    }

    /// Whether the check is still to be made. A damaged replica needs none.
    pub(super) fn needs_check(&self) -> bool {
        self.checks.lock().proof.is_none() && !self.progress.is_damaged()
    }

    pub(crate) fn are_reads_stalled(&self) -> bool {
        self.stall.borrow().is_some_and(|stall| stall.reads)
    }

    /// Waits for work that may need the disk; `None` if the disk is stalled. Cancel safe.
    pub(crate) async fn unless_stalled<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let stalled = async {
            let is_watched = self.stall.clone().wait_for(Option::is_some).await.is_ok();
            if is_watched {
                tokio::time::sleep(STALLED_WAIT_MAX).await
            } else {
                std::future::pending().await
            }
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = stalled => None,
        }
    }

    pub(crate) fn set_replicated(&self, is_replicated: bool) {
        self.is_replicated.store(is_replicated, Ordering::Relaxed);
    }

    /// Records whether another replica can take over the leadership, which this one should give up.
    pub(crate) fn set_has_successor(&self, has_successor: bool) {
        let successor = if has_successor || self.is_good() {
            Successor::Expected
        } else {
            Successor::MissingIn(self.progress.current_leadership().term)
        };
        *self.successor.lock() = successor;
    }

    /// Whether a reader that this replica cannot serve will soon find one that can.
    pub(crate) fn can_redirect(&self) -> bool {
        let now = self.progress.current_leadership();
        let stays = now.ready && *self.successor.lock() == Successor::MissingIn(now.term);
        self.is_replicated.load(Ordering::Relaxed) && !stays
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_ends_with_its_time_or_its_term() {
        let (term, at) = (Term::new(3), Duration::from_secs);
        let proof = IntactProof::new(term, at(100), at(110));
        assert!(proof.holds(term, at(135)));
        assert!(!proof.holds(term, at(136)));
        assert!(!proof.holds(Term::new(4), at(110)));
    }
}
