//! Fencing: decides which process may act as a broker, based on the processes seen before. No I/O,
//! no clock.
//!
//! Invariant: of two processes that claim to be the same broker, at most one is accepted. A process
//! stays fenced once another one has replaced it. So does a data directory that lacks a start which
//! this broker has seen: it is a stale copy, however often the copy itself was started.

use std::collections::VecDeque;

use quorate_protocol::{BrokerId, ErrorCode, StorageId};
use quorate_storage::{KnownStart, StartHistory};
use thiserror::Error;

use crate::peers::settings::Member;

/// Replaced processes that are remembered per broker.
const FENCED_MAX: usize = 16;

/// Why a broker is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{code} {text}")]
pub(crate) struct Rejection {
    pub(crate) code: ErrorCode,
    pub(crate) text: String,
}

/// How a broker identifies its process and its data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProcessIdentity {
    pub(crate) storage: StorageId,
    pub(crate) incarnation: u64,
    /// The newest starts of its data directory.
    pub(crate) starts: StartHistory,
}

impl ProcessIdentity {
    /// The start to persist for this process.
    pub(crate) fn known_start(&self) -> KnownStart {
        KnownStart {
            storage: self.storage,
            start: self.starts.current(),
        }
    }
}

/// The processes of one broker that this broker has seen.
#[derive(Debug, Default)]
pub(crate) struct ProcessHistory {
    storage: Option<StorageId>,
    incarnation: Option<u64>,
    count: u64,
    fenced: VecDeque<u64>,
}

impl ProcessHistory {
    /// Whether a process with this identity may act as `member`. `start` is the newest persisted
    /// start of that broker.
    pub(crate) fn check(
        &self,
        member: &Member,
        identity: &ProcessIdentity,
        start: Option<KnownStart>,
    ) -> Result<(), Rejection> {
        let known = member.storage.or(self.storage);
        if known.is_some_and(|known| known != identity.storage) {
            return Err(unknown_storage(member.id));
        }
        // First, because a replaced process also lacks the start of its successor.
        if self.fenced.contains(&identity.incarnation) {
            return Err(fenced(member.id));
        }
        let start = start.filter(|start| start.storage == identity.storage);
        let lacks = |start: KnownStart| identity.starts.includes(start.start) == Some(false);
        if start.is_some_and(lacks) || identity.starts.current().number < self.count {
            return Err(older_copy(member.id));
        }
        Ok(())
    }

    /// Binds the broker to this data directory while its member record names none.
    pub(crate) fn set_storage(&mut self, storage: StorageId) {
        self.storage = Some(storage);
    }

    /// Makes this process the broker's current one and rejects the previous one from now on.
    /// Returns whether there was a previous one.
    pub(crate) fn admit(&mut self, identity: &ProcessIdentity) -> bool {
        self.set_storage(identity.storage);
        self.count = self.count.max(identity.starts.current().number);
        let older = self.incarnation.replace(identity.incarnation);
        let Some(older) = older.filter(|older| *older != identity.incarnation) else {
            return false;
        };
        if self.fenced.len() == FENCED_MAX {
            self.fenced.pop_front();
        }
        self.fenced.push_back(older);
        true
    }

    /// The broker's current process.
    pub(crate) const fn incarnation(&self) -> Option<u64> {
        self.incarnation
    }

    /// The member record has changed. Returns whether the broker's data directory was replaced, so
    /// that its current connections must be closed.
    pub(crate) fn handle_record(&mut self, old: &Member, new: &Member) -> bool {
        // A directory may be replaced before any record named it.
        let abandoned = old.replica.is_some() && old.replica != new.replica;
        if old.storage == new.storage && !abandoned {
            return false;
        }
        let fits = new.storage.is_some() && new.storage == self.storage;
        let replaced = self.storage.is_some() && !fits;
        if replaced {
            // Each data directory counts its own starts.
            self.storage = None;
            self.count = 0;
        }
        replaced
    }
}

fn unknown_storage(id: BrokerId) -> Rejection {
    Rejection {
        code: ErrorCode::NOT_MEMBER,
        text: format!(
            "broker {id} is known with another data directory; if its data is lost, run `quorate \
             cluster replace {id}`"
        ),
    }
}

fn fenced(id: BrokerId) -> Rejection {
    Rejection {
        code: ErrorCode::INCARNATION_FENCED,
        text: format!(
            "a newer process is broker {id}; stop one of the two, and never start a broker on a \
             copy of its data directory"
        ),
    }
}

fn older_copy(id: BrokerId) -> Rejection {
    Rejection {
        code: ErrorCode::INCARNATION_FENCED,
        text: format!(
            "broker {id} was started on an older copy of its data directory, which lacks records that it has acknowledged since: \
             start it on the newest one; if that is lost, run `quorate cluster replace {id}` and start it with --replace"
        ),
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::ReplicaId;

    use super::*;

    fn member(storage: Option<u128>) -> Member {
        Member {
            id: BrokerId::new(2),
            name: "two".to_owned(),
            address: String::new(),
            storage: storage.map(StorageId::new),
            replica: Some(ReplicaId::new(2)),
        }
    }

    fn shown(storage: u128, incarnation: u64, count: u64) -> ProcessIdentity {
        started(storage, count, &[incarnation])
    }

    /// A process on a directory whose newest starts have these ids.
    fn started(storage: u128, last: u64, ids: &[u64]) -> ProcessIdentity {
        ProcessIdentity {
            storage: StorageId::new(storage),
            incarnation: ids[ids.len() - 1],
            starts: StartHistory::new(last, ids.to_vec()).unwrap(),
        }
    }

    fn code(result: Result<(), Rejection>) -> Option<ErrorCode> {
        result.err().map(|refusal| refusal.code)
    }

    #[test]
    fn second_data_directory_is_rejected_while_no_record_names_one() {
        let mut history = ProcessHistory::default();
        let unrecorded = member(None);
        assert_eq!(history.check(&unrecorded, &shown(7, 1, 1), None), Ok(()));
        history.admit(&shown(7, 1, 1));
        let refusal = history
            .check(&unrecorded, &shown(8, 2, 1), None)
            .unwrap_err();
        assert_eq!(refusal.code, ErrorCode::NOT_MEMBER);
        assert!(refusal.text.contains("quorate cluster replace 2"));
        let other = history.check(&member(Some(8)), &shown(7, 1, 1), None);
        assert_eq!(code(other), Some(ErrorCode::NOT_MEMBER));
    }

    #[test]
    fn replaced_process_and_older_start_are_rejected() {
        let mut history = ProcessHistory::default();
        let member = member(Some(7));
        history.admit(&shown(7, 1, 3));
        assert_eq!(
            history.check(&member, &shown(7, 1, 3), None),
            Ok(()),
            "the same process"
        );
        assert_eq!(history.check(&member, &shown(7, 2, 3), None), Ok(()));
        history.admit(&shown(7, 2, 3));
        let fenced = Some(ErrorCode::INCARNATION_FENCED);
        assert_eq!(code(history.check(&member, &shown(7, 1, 3), None)), fenced);
        assert_eq!(code(history.check(&member, &shown(7, 9, 2), None)), fenced);
        assert_eq!(history.check(&member, &shown(7, 9, 4), None), Ok(()));
    }

    #[test]
    fn older_copy_of_a_directory_is_rejected_at_every_start() {
        let history = ProcessHistory::default();
        let member = member(Some(7));
        let newest = Some(started(7, 4, &[11, 12, 13, 14]).known_start());
        let check = |shown: &ProcessIdentity| code(history.check(&member, shown, newest));
        assert_eq!(check(&started(7, 4, &[11, 12, 13, 14])), None);
        assert_eq!(check(&started(7, 5, &[11, 12, 13, 14, 15])), None);
        let fenced = Some(ErrorCode::INCARNATION_FENCED);
        let mut copy = vec![11, 12, 13];
        for (last, id) in (4..40).zip(100..) {
            copy.push(id);
            assert_eq!(check(&started(7, last, &copy)), fenced, "start {last}");
        }
        // This directory began to record its starts later than the start that was seen.
        assert_eq!(check(&started(7, 9, &[19])), None);
    }

    #[test]
    fn replaced_data_directory_may_count_its_starts_from_one() {
        let mut history = ProcessHistory::default();
        history.admit(&shown(7, 1, 30));
        assert!(!history.handle_record(&member(None), &member(Some(7))));
        assert!(history.handle_record(&member(Some(7)), &member(None)));
        assert_eq!(history.check(&member(None), &shown(8, 2, 1), None), Ok(()));
        history.admit(&shown(8, 2, 1));
        assert!(!history.handle_record(&member(None), &member(Some(8))));
        let old = history.check(&member(Some(8)), &shown(7, 1, 30), None);
        assert_eq!(code(old), Some(ErrorCode::NOT_MEMBER));
    }

    #[test]
    fn unrecorded_data_directory_is_forgotten_when_replaced() {
        let mut history = ProcessHistory::default();
        history.admit(&shown(7, 1, 1));
        let replaced = Member {
            replica: Some(ReplicaId::new(70_000)),
            ..member(None)
        };
        assert!(history.handle_record(&member(None), &replaced));
        assert_eq!(history.check(&replaced, &shown(8, 2, 1), None), Ok(()));
    }

    #[test]
    fn number_of_remembered_processes_is_bounded() {
        let mut history = ProcessHistory::default();
        for incarnation in 0..1_000 {
            history.admit(&shown(7, incarnation, 1));
        }
        assert_eq!(history.fenced.len(), FENCED_MAX);
    }
}
