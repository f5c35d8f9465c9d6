//! Which members may have records of a partition, and for how long they may be silent: what the log says, and when it has
//! to say something else.

use std::time::Duration;

use quorate_protocol::MemberId;

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::partition::member_leases::Holder;
use crate::consumer_groups::strategy::members::Members;
use crate::consumer_groups::strategy::session_remainder::left_to_note;
use crate::consumer_groups::strategy::session_remainder::next_note;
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
    pub(crate) fn has_all_holders(&self) -> bool {
        self.holders.len() >= HOLDERS_MAX
    }

    /// A member is to get records. Returns whether the log has to say so first.
    pub(crate) fn add_holder(&mut self, id: MemberId, session: Duration) -> bool {
        if self.holders.contains_key(&id) || self.has_all_holders() {
            return false;
        }
        self.holders.insert(id, Holder::new(session));
        self.changes.push(CursorChange::Hold {
            member: id,
            session_ms: stored_ms(session),
        });
        true
    }

    /// Looks at the sessions of the members that are away: the log is to say how much is left of them.
    pub(crate) fn look_at_sessions(&mut self, now: Duration, members: &Members) -> Sessions {
        let mut sessions = Sessions::default();
        for (id, holder) in &mut self.holders {
            let member = members.get(*id);
            if member.is_some_and(|member| member.stream.is_some()) {
                continue;
            }
            let heard = member.map(|member| member.heard).unwrap_or_default();
            let end = heard.max(holder.since) + holder.session;
            if let Some(left) = left_to_note(now, end, holder.session) {
                (holder.session, holder.since) = (left, now);
                self.changes.push(CursorChange::Hold {
                    member: *id,
                    session_ms: stored_ms(left),
                });
            }
            if member.is_none() && end <= now {
                sessions.over.push(*id);
            }
            // The time for a note may have passed without one, because too little was left.
            let times = next_note(end, holder.session).into_iter().chain([end]);
            let next = times.filter(|next| *next > now).min();
            sessions.next = [sessions.next, next].into_iter().flatten().min();
        }
        sessions
    }

    /// A member has come back. Returns whether the log has to get its whole session time before it learns what it may have.
    pub(crate) fn restore_session(&mut self, id: MemberId, session: Duration) -> bool {
        let holder = self.holders.get_mut(&id);
        let Some(holder) = holder.filter(|holder| holder.session != session) else {
            return false;
        };
        holder.session = session;
        (holder.stored, holder.answered, holder.told) = (false, false, None);
        self.changes.push(CursorChange::Hold {
            member: id,
            session_ms: stored_ms(session),
        });
        true
    }

    /// The log has got session times of members. Returns those that may have records now.
    pub(super) fn holders_stored(&mut self, stored: &[(MemberId, u32)]) -> Vec<MemberId> {
        let mut may_have = Vec::new();
        for (id, session_ms) in stored {
            // The member may have come back while the log got what was left of its session.
            let holder = self.holders.get_mut(id);
            let holder = holder.filter(|holder| stored_ms(holder.session) == *session_ms);
            if let Some(holder) = holder {
                holder.stored = true;
                may_have.push(*id);
            }
        }
        may_have
    }
}
