//! The membership of a Raft group and its changes, with their encoding in checkpoints and control
//! entries.
//!
//! A *voter* counts for the majority, and a *learner* only follows the log. Changes are log
//! entries, one at a time. Two or more changes together are one *joint change* (Raft's joint
//! consensus), for which majorities of the old and of the new voters must agree. The current leader
//! ends it with another entry.

use bytes::Bytes;
use quorate_protocol::{ControlRecord, ReplicaId};
use quorate_storage::Entry;

/// The members (replicas) of a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Replicas that vote and count for commits.
    pub voters: Vec<ReplicaId>,
    /// The voters before a joint change; empty unless one is in progress. Until it is left,
    /// elections and commits need a majority of both lists.
    pub outgoing: Vec<ReplicaId>,
    /// Replicas that receive entries and do not vote.
    pub learners: Vec<ReplicaId>,
    /// Outgoing voters that become learners when the joint change ends.
    pub next_learners: Vec<ReplicaId>,
}

/// One step of a membership change. Two or more together are one joint change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The replica becomes a voter.
    Voter(ReplicaId),
    /// The replica becomes a learner.
    Learner(ReplicaId),
    /// The replica leaves the group.
    Remove(ReplicaId),
}

impl Change {
    /// The replica that changes.
    pub const fn replica(self) -> ReplicaId {
        match self {
            Self::Voter(id) | Self::Learner(id) | Self::Remove(id) => id,
        }
    }
}

/// Bytes that do not encode a membership or its changes.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} bytes do not encode a membership; the log or checkpoint was written by an unknown version"
)]
pub struct MembershipError(usize);

impl Membership {
    /// A group's first members.
    pub fn of(voters: &[ReplicaId]) -> Self {
        Self {
            voters: voters.to_vec(),
            ..Self::default()
        }
    }

    /// Whether a joint change is in progress.
    pub fn joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether `replica` is the only voter.
    pub fn sole_voter(&self, replica: ReplicaId) -> bool {
        self.voters == [replica] && !self.joint()
    }

    /// Whether `replica` belongs to the group, as a voter, a learner or an outgoing voter.
    pub fn contains(&self, replica: ReplicaId) -> bool {
        [&self.voters, &self.outgoing, &self.learners]
            .iter()
            .any(|list| list.contains(&replica))
    }

    /// Checks whether these changes can be made now. An empty list leaves the joint state.
    pub(in crate::replication) fn check(&self, changes: &[Change]) -> Result<(), &'static str> {
        if self.joint() {
            return match changes {
                [] => Ok(()),
                _ => Err("another joint change is still in progress"),
            };
        }
        if changes.is_empty() {
            return Err("there is no joint change to leave");
        }
        let mut voters = self.voters.clone();
        for change in changes {
            let id = change.replica();
            let known = self.contains(id);
            voters.retain(|voter| *voter != id);
            match change {
                Change::Voter(_) if !known => return Err("a voter must be a learner first"),
                Change::Remove(_) if !known => return Err("the replica to remove is not a member"),
                Change::Voter(_) => voters.push(id),
                Change::Learner(_) | Change::Remove(_) => {}
            }
        }
        if voters.is_empty() {
            return Err("no voter would be left");
        }
        Ok(())
    }

    /// Encodes four lists, each as `count u32 | ids u64`.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for list in [
            &self.voters,
            &self.outgoing,
            &self.learners,
            &self.next_learners,
        ] {
            put_count(&mut out, list.len());
            for id in list {
                out.extend_from_slice(&id.get().to_le_bytes());
            }
        }
        out.into()
    }

    /// Decodes the bytes of [`encode`](Self::encode).
    ///
    /// # Errors
    /// If the bytes are of another format.
    pub fn decode(bytes: &[u8]) -> Result<Self, MembershipError> {
        let mut rest = bytes;
        let mut list = || take_ids(&mut rest).ok_or(MembershipError(bytes.len()));
        let voters = list()?;
        let outgoing = list()?;
        let learners = list()?;
        let next_learners = list()?;
        if rest.is_empty() {
            Ok(Self {
                voters,
                outgoing,
                learners,
                next_learners,
            })
        } else {
            Err(MembershipError(bytes.len()))
        }
    }
}

/// Encodes changes as `count u32 | (operation u8, id u64)..`. An empty list leaves the joint state.
pub fn encode_changes(changes: &[Change]) -> Bytes {
    let mut out = Vec::new();
    put_count(&mut out, changes.len());
    for change in changes {
        let (operation, id) = match change {
            Change::Voter(id) => (0_u8, id),
            Change::Remove(id) => (1, id),
            Change::Learner(id) => (2, id),
        };
        out.push(operation);
        out.extend_from_slice(&id.get().to_le_bytes());
    }
    out.into()
}

/// Decodes the bytes of [`encode_changes`].
///
/// # Errors
/// If the bytes are of another format.
pub fn decode_changes(bytes: &[u8]) -> Result<Vec<Change>, MembershipError> {
    let wrong = || MembershipError(bytes.len());
    let mut rest = bytes;
    let count = take_u32(&mut rest).ok_or_else(wrong)?;
    let mut changes = Vec::new();
    for _ in 0..count {
        let (operation, after) = rest.split_first().ok_or_else(wrong)?;
        rest = after;
        let id = take_id(&mut rest).ok_or_else(wrong)?;
        changes.push(match operation {
            0 => Change::Voter(id),
            1 => Change::Remove(id),
            2 => Change::Learner(id),
            _ => return Err(wrong()),
        });
    }
    if rest.is_empty() {
        Ok(changes)
    } else {
        Err(wrong())
    }
}

/// The changes in a membership entry.
pub(in crate::replication) fn of_entry(entry: &Entry) -> Result<Vec<Change>, MembershipError> {
    match ControlRecord::decode(&entry.batch) {
        Ok(ControlRecord::Membership(changes)) => decode_changes(&changes),
        _ => Err(MembershipError(entry.batch.len())),
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    let count = u32::try_from(count).expect("a group has few members");
    out.extend_from_slice(&count.to_le_bytes());
}

fn take_ids(rest: &mut &[u8]) -> Option<Vec<ReplicaId>> {
    let count = take_u32(rest)?;
    (0..count).map(|_| take_id(rest)).collect()
}

fn take_u32(rest: &mut &[u8]) -> Option<u32> {
    let (bytes, after) = rest.split_first_chunk::<4>()?;
    *rest = after;
    Some(u32::from_le_bytes(*bytes))
}

fn take_id(rest: &mut &[u8]) -> Option<ReplicaId> {
    let (bytes, after) = rest.split_first_chunk::<8>()?;
    *rest = after;
    Some(ReplicaId::new(u64::from_le_bytes(*bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> Vec<ReplicaId> {
        ids.iter().copied().map(ReplicaId::new).collect()
    }

    #[test]
    fn membership_decodes_from_all_its_bytes_only() {
        let membership = Membership {
            voters: ids(&[1, 2, u64::MAX]),
            outgoing: ids(&[1]),
            learners: ids(&[7]),
            next_learners: Vec::new(),
        };
        let bytes = membership.encode();
        assert_eq!(Membership::decode(&bytes).unwrap(), membership);
        for end in 0..bytes.len() {
            assert!(Membership::decode(&bytes[..end]).is_err());
        }
    }

    #[test]
    fn changes_that_would_break_the_group_are_refused() {
        let id = ReplicaId::new;
        let mut members = Membership::of(&ids(&[1, 2, 3]));
        for wrong in [
            vec![],
            vec![Change::Voter(id(4))],
            vec![Change::Remove(id(4))],
            vec![
                Change::Remove(id(1)),
                Change::Remove(id(2)),
                Change::Learner(id(3)),
            ],
        ] {
            assert!(members.check(&wrong).is_err(), "{wrong:?}");
        }
        members.check(&[Change::Learner(id(4))]).unwrap();
        members.learners = ids(&[4]);
        let replace = [Change::Voter(id(4)), Change::Remove(id(3))];
        members.check(&replace).unwrap();
        members.outgoing = ids(&[1, 2, 3]);
        assert!(members.check(&replace).is_err());
        members.check(&[]).unwrap();
    }

    #[test]
    fn changes_with_an_unknown_operation_are_refused() {
        let id = ReplicaId::new(9);
        let changes = [Change::Voter(id), Change::Learner(id), Change::Remove(id)];
        let bytes = encode_changes(&changes);
        assert_eq!(decode_changes(&bytes).unwrap(), changes);
        assert_eq!(decode_changes(&encode_changes(&[])).unwrap(), []);
        let mut unknown = bytes.to_vec();
        unknown[4] = 3;
        assert!(decode_changes(&unknown).is_err());
        assert!(decode_changes(&bytes[..bytes.len() - 1]).is_err());
    }
}
