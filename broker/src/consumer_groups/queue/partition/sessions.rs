//! Maintains the list, in the partition's log, of the members that may hold leases and of their
//! session timeouts.

use std::time::Duration;

use quorate_protocol::MemberId;

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::partition::member_leases::MemberLeases;
use crate::consumer_groups::strategy::members::Members;
use crate::consumer_groups::strategy::session_remainder::{
    next_persist_time, remainder_to_persist, stored_ms,
};
use crate::partition::cursors::{CursorChange, HOLDERS_MAX};

/// The result of checking the sessions of disconnected members.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// The members whose sessions have expired.
    pub(crate) over: Vec<MemberId>,
    /// When to check again.
    pub(crate) next: Option<Duration>,
}

impl QueuePartition {
    /// Whether the partition has reached its limit of members.
    pub(crate) fn is_full(&self) -> bool {
        self.members.len() >= HOLDERS_MAX
    }

    /// Adds a member before its first lease. Returns whether that queued a write to the log.
    pub(crate) fn add_member(&mut self, id: MemberId, session: Duration) -> bool {
        if self.members.contains_key(&id) || self.is_full() {
            return false;
        }
        self.members.insert(id, MemberLeases::new(session));
        self.changes.push(CursorChange::Hold {
            member: id,
            session_ms: stored_ms(session),
        });
        true
    }

    /// Notes that a member which was just added gives out only receipt leases.
    pub(crate) fn note_stored_leases(&mut self, member: MemberId) {
        let leases = self
            .members
            .get_mut(&member)
            .expect("the member was just added");
        leases.stores_leases = true;
        self.changes.push(CursorChange::StoresLeases { member });
    }

    /// Frees the records that a disconnected member cannot have passed to its worker. Returns
    /// whether it is such a member.
    pub(crate) fn free_unsent(&mut self, id: MemberId) -> bool {
        let attached = self.attached_to(id);
        let Some(leases) = self
            .members
            .get_mut(&id)
            .filter(|leases| leases.stores_leases)
        else {
            return false;
        };
        leases.has_claimed = false;

        let mut unsent = leases.held.clone();
        for offset in attached {
            unsent.remove(offset, offset.next());
        }
        for (from, to) in unsent.iter() {
            self.take_back(id, from, to);
        }
        true
    }

    /// Whether a member gives out only receipt leases, and has not claimed its records yet.
    pub(super) fn is_unclaimed_gateway(&self, id: MemberId) -> bool {
        let leases = self.members.get(&id);
        leases.is_some_and(|leases| leases.stores_leases && !leases.has_claimed)
    }

    /// Checks the sessions of disconnected members, and persists how much of each remains.
    pub(crate) fn check_sessions(&mut self, now: Duration, members: &Members) -> Sessions {
        let mut sessions = Sessions::default();
        for (id, leases) in &mut self.members {
            let member = members.get(*id);
            if member.is_some_and(|member| member.stream.is_some()) {
                continue;
            }
            let last_heartbeat = member
                .map(|member| member.last_heartbeat)
                .unwrap_or_default();
            let end = last_heartbeat.max(leases.since) + leases.session;
            if let Some(left) = remainder_to_persist(now, end, leases.session) {
                leases.session = left;
                leases.since = now;
                self.changes.push(CursorChange::Hold {
                    member: *id,
                    session_ms: stored_ms(left),
                });
            }
            if member.is_none() && end <= now {
                sessions.over.push(*id);
            }
            // The time to persist may have passed without a write, because too little remained.
            let times = next_persist_time(end, leases.session)
                .into_iter()
                .chain([end]);
            let next = times.filter(|next| *next > now).min();
            sessions.next = [sessions.next, next].into_iter().flatten().min();
        }
        sessions
    }

    /// Restores the full session timeout of a member that has reconnected. Returns whether that has
    /// to be persisted before the member gets its assignment.
    pub(crate) fn restore_session(&mut self, id: MemberId, session: Duration) -> bool {
        let leases = self.members.get_mut(&id);
        let Some(leases) = leases.filter(|leases| leases.session != session) else {
            return false;
        };
        leases.session = session;
        leases.stored = false;
        leases.has_claimed = false;
        leases.assigned = None;
        self.changes.push(CursorChange::Hold {
            member: id,
            session_ms: stored_ms(session),
        });
        true
    }

    /// Marks the members whose session timeouts were persisted, and returns them: they may get
    /// leases now.
    pub(super) fn members_stored(&mut self, stored: &[(MemberId, u32)]) -> Vec<MemberId> {
        let mut may_have = Vec::new();
        for (id, session_ms) in stored {
            // The member may have reconnected while the remainder of its session was being written.
            let leases = self
                .members
                .get_mut(id)
                .filter(|leases| stored_ms(leases.session) == *session_ms);
            if let Some(leases) = leases {
                leases.stored = true;
                may_have.push(*id);
            }
        }
        may_have
    }
}
