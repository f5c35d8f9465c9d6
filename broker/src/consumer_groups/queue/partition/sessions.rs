//! Which members may have records of a partition, and for how long they may be silent: what the log says, and when it has
//! to say something else.

use std::time::Duration;

use quorate_protocol::MemberId;

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::partition::member_leases::MemberLeases;
use crate::consumer_groups::strategy::members::Members;
use crate::consumer_groups::strategy::session_remainder::next_persist_time;
use crate::consumer_groups::strategy::session_remainder::remainder_to_persist;
use crate::consumer_groups::strategy::session_remainder::stored_ms;
use crate::partition::cursors::CursorChange;
use crate::partition::cursors::HOLDERS_MAX;

/// What there is to do for members that are away.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// The members whose sessions are over.
    pub(crate) over: Vec<MemberId>,
    /// When to look again.
    pub(crate) next: Option<Duration>,
}

impl QueuePartition {
    /// Whether no further member can get records.
    pub(crate) fn is_full(&self) -> bool {
        self.members.len() >= HOLDERS_MAX
    }

    /// A member is to get records. Returns whether the log has to say so first.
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

    /// Looks at the sessions of the members that are away: the log is to say how much is left of them.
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
                (leases.session, leases.since) = (left, now);
                self.changes.push(CursorChange::Hold {
                    member: *id,
                    session_ms: stored_ms(left),
                });
            }
            if member.is_none() && end <= now {
                sessions.over.push(*id);
            }
            // The time for a note may have passed without one, because too little was left.
            let times = next_persist_time(end, leases.session)
                .into_iter()
                .chain([end]);
            let next = times.filter(|next| *next > now).min();
            sessions.next = [sessions.next, next].into_iter().flatten().min();
        }
        sessions
    }

    /// A member has come back. Returns whether the log has to get its whole session time before it learns what it may have.
    pub(crate) fn restore_session(&mut self, id: MemberId, session: Duration) -> bool {
        let leases = self.members.get_mut(&id);
        let Some(leases) = leases.filter(|leases| leases.session != session) else {
            return false;
        };
        leases.session = session;
        (leases.stored, leases.has_claimed, leases.assigned) = (false, false, None);
        self.changes.push(CursorChange::Hold {
            member: id,
            session_ms: stored_ms(session),
        });
        true
    }

    /// The log has got session times of members. Returns those that may have records now.
    pub(super) fn members_stored(&mut self, stored: &[(MemberId, u32)]) -> Vec<MemberId> {
        let mut may_have = Vec::new();
        for (id, session_ms) in stored {
            // The member may have come back while the log got what was left of its session.
            let leases = self.members.get_mut(id);
            let leases = leases.filter(|leases| stored_ms(leases.session) == *session_ms);
            if let Some(leases) = leases {
                leases.stored = true;
                may_have.push(*id);
            }
        }
        may_have
    }
}
