//! The members of a consumer group on one broker: their streams, heartbeats and crashes.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{
    Announce, ErrorCode, LeasedRecord, MemberId, Offset, Settle, offset_ranges,
};

use crate::consumer_groups::strategy::events::{
    Action, JoinRefusal, Joining, PartitionKey, StreamNumber,
};

/// Maximum members of one group on one broker.
const MEMBERS_MAX: usize = 4_096;

/// A member and its partition assignments.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) joining: Joining,
    /// None while it is not connected.
    pub(crate) stream: Option<StreamNumber>,
    /// When its last heartbeat arrived.
    pub(crate) last_heartbeat: Duration,
    pub(crate) assignments: BTreeMap<u32, PartitionKey>,
    last_assignment: u32,
    /// The record that it has announced as the only one in progress.
    running: Option<(PartitionKey, LeasedRecord)>,
    /// Whether it closed its stream cleanly.
    finished: bool,
    /// Whether it reported that its application crashed.
    aborted: bool,
}

/// A member that went away without closing its stream, or whose session expired.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Crash {
    pub(crate) member: MemberId,
    /// The record that it had announced as the only one in progress.
    pub(crate) running: Option<(PartitionKey, LeasedRecord)>,
    /// Whether it has lost a worker that does not continue its jobs.
    pub(crate) ends_leases: bool,
}

impl Member {
    fn crash(&self) -> Option<Crash> {
        (self.aborted || !self.finished).then_some(Crash {
            member: self.joining.member,
            running: self.running,
            ends_leases: self.aborted && !self.joining.resumes,
        })
    }

    /// When its stream is closed unless a heartbeat arrives.
    fn stream_deadline(&self) -> Duration {
        self.last_heartbeat + self.joining.session / 2
    }

    /// When its session expires unless a heartbeat arrives.
    fn session_deadline(&self) -> Duration {
        self.last_heartbeat + self.joining.session
    }
}

/// Identifies the assignment of a partition on a member's stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemberAssignment {
    pub(crate) stream: StreamNumber,
    pub(crate) number: u32,
}

/// The members of one group.
#[derive(Debug, Default)]
pub(crate) struct Members {
    by_id: BTreeMap<MemberId, Member>,
    streams: BTreeMap<StreamNumber, MemberId>,
    last_stream: StreamNumber,
    /// No stream or session expires before this time. Avoids scanning all members on every event.
    check_at: Option<Duration>,
    crashes: Vec<Crash>,
    /// Whether no partition was assigned since the last crash.
    has_new_crash: bool,
    /// When a partition was first assigned after a crash.
    resumed_at: Option<Duration>,
}

/// The result of a join.
pub(crate) struct Joined {
    pub(crate) stream: StreamNumber,
    /// Whether the member was known already, and consumes the same topics as before.
    pub(crate) as_before: bool,
    /// Ends the member's earlier stream.
    pub(crate) replaced: Option<Action>,
}

impl Members {
    /// Adds a member, or a new stream of a member that is known.
    pub(crate) fn join(&mut self, now: Duration, joining: Joining) -> Result<Joined, JoinRefusal> {
        let id = joining.member;
        let known = self.by_id.get(&id).map(|known| &known.joining);
        match known {
            Some(known) if known.principal != joining.principal => {
                return Err(JoinRefusal::ForeignId);
            }
            Some(known) if known.epoch > joining.epoch => return Err(JoinRefusal::Replaced),
            None if self.by_id.len() >= MEMBERS_MAX => return Err(JoinRefusal::Full),
            _ => {}
        }
        let as_before = known.is_some_and(|known| known.topics == joining.topics);
        let same_process = known.is_some_and(|known| known.epoch == joining.epoch);
        let earlier = self.by_id.get(&id).and_then(|known| known.stream);
        let replaced = earlier.map(|stream| {
            self.streams.remove(&stream);
            let (code, detail) = if same_process {
                (
                    ErrorCode::SESSION_EXPIRED,
                    "the member has opened another stream",
                )
            } else {
                (
                    ErrorCode::STALE_GENERATION,
                    "a newer process has joined with the same member name",
                )
            };
            Action::End {
                stream,
                code,
                detail,
            }
        });
        self.last_stream += 1;
        let stream = self.last_stream;
        self.streams.insert(stream, id);
        let member = Member {
            joining,
            stream: Some(stream),
            last_heartbeat: now,
            assignments: BTreeMap::new(),
            last_assignment: 0,
            running: None,
            finished: false,
            aborted: false,
        };
        let stream_deadline = member.stream_deadline();
        self.check_at = Some(
            self.check_at
                .map_or(stream_deadline, |at| at.min(stream_deadline)),
        );
        let earlier = self.by_id.insert(id, member).filter(|_| !same_process);
        self.crashes
            .extend(earlier.and_then(|earlier| earlier.crash()));
        Ok(Joined {
            stream,
            as_before,
            replaced,
        })
    }

    /// Records a heartbeat.
    pub(crate) fn heartbeat(&mut self, now: Duration, stream: StreamNumber) {
        if let Some(member) = self.of_mut(stream) {
            member.last_heartbeat = now;
        }
    }

    /// Makes the member leave when it closes its stream, even if it is a named member. `aborted`:
    /// its application has crashed.
    pub(crate) fn will_not_return(&mut self, stream: StreamNumber, aborted: bool) {
        if let Some(member) = self.of_mut(stream) {
            member.joining.stays = false;
            member.aborted = aborted;
        }
    }

    /// Stores the record that a member has announced as the only one in progress.
    pub(crate) fn announce(&mut self, stream: StreamNumber, running: &Announce) {
        if let Some(member) = self.of_mut(stream) {
            let place = |(number, record)| Some((*member.assignments.get(&number)?, record));
            member.running = running.record.and_then(place);
        }
    }

    /// Clears the member's announced record if `settle` answers it.
    pub(crate) fn note_answers(&mut self, stream: StreamNumber, settle: &Settle) {
        let Some(member) = self.of_mut(stream) else {
            return;
        };
        let key = member.assignments.get(&settle.assignment);
        member.running.take_if(|(partition, record)| {
            let mut settled = offset_ranges(settle.from, &settle.settled);
            key == Some(partition)
                && (settled.any(|(from, to)| (from..to).contains(&record.offset))
                    || settle.failed.iter().any(|failed| {
                        failed.offset == record.offset && failed.attempts >= record.attempt
                    }))
        });
    }

    /// The record of a partition that a member has announced.
    pub(crate) fn announced(&self, id: MemberId, key: PartitionKey) -> Option<Offset> {
        let (partition, record) = self.get(id)?.running?;
        (partition == key).then_some(record.offset)
    }

    /// Forgets that record, so that a crash does not count for it.
    pub(crate) fn forget_announced(&mut self, id: MemberId, key: PartitionKey) {
        if let Some(member) = self.by_id.get_mut(&id) {
            member.running.take_if(|(partition, _)| *partition == key);
        }
    }

    /// The members that have crashed since the last call.
    pub(crate) fn take_crashes(&mut self) -> Vec<Crash> {
        self.has_new_crash |= !self.crashes.is_empty();
        std::mem::take(&mut self.crashes)
    }

    /// Notes that a partition is assigned. Returns how long ago the first one was assigned after
    /// the last crash.
    pub(crate) fn note_assignment(&mut self, now: Duration) -> Duration {
        if std::mem::take(&mut self.has_new_crash) {
            self.resumed_at = Some(now);
        }
        self.resumed_at.map_or(Duration::MAX, |at| now - at)
    }

    /// Handles the end of a member's stream. Returns the member if it has left the group: it
    /// `finished` the stream itself and does not keep its partitions.
    pub(crate) fn closed(&mut self, stream: StreamNumber, finished: bool) -> Option<MemberId> {
        let id = self.streams.remove(&stream)?;
        let member = self
            .by_id
            .get_mut(&id)
            .expect("a stream ends before its member is removed");
        member.stream = None;
        member.finished = finished;
        if !finished || member.joining.stays {
            return None;
        }
        self.crashes.extend(member.crash());
        self.by_id.remove(&id);
        Some(id)
    }

    /// The streams whose members have sent no heartbeat for half their session timeout, with the
    /// actions that end them. Such a member may have been killed, which QUIC detects late, so it is
    /// treated as disconnected. If it is only slow, it opens another stream.
    pub(crate) fn expired_streams(&self, now: Duration) -> Vec<(StreamNumber, Action)> {
        if !self.is_check_due(now) {
            return Vec::new();
        }
        let expired = self.all().filter(|member| now >= member.stream_deadline());
        let end = |stream| Action::End {
            stream,
            code: ErrorCode::SESSION_EXPIRED,
            detail: "the member has sent no heartbeat for half its session time",
        };
        let streams = expired.filter_map(|member| member.stream);
        streams.map(|stream| (stream, end(stream))).collect()
    }

    /// Removes and returns the members whose session has expired. Their streams were closed
    /// earlier.
    pub(crate) fn take_expired(&mut self, now: Duration) -> Vec<MemberId> {
        if !self.is_check_due(now) {
            return Vec::new();
        }
        let silent = self
            .by_id
            .extract_if(.., |_, member| now >= member.session_deadline());
        let (silent, crashes): (_, Vec<_>) =
            silent.map(|(id, member)| (id, member.crash())).unzip();
        self.crashes.extend(crashes.into_iter().flatten());
        let end = |member: &Member| match member.stream {
            Some(_) => member.stream_deadline(),
            None => member.session_deadline(),
        };
        self.check_at = self.all().map(end).min();
        silent
    }

    fn is_check_due(&self, now: Duration) -> bool {
        self.check_at.is_some_and(|at| now >= at)
    }

    /// The earliest time at which a stream or session may expire.
    pub(crate) const fn next_deadline(&self) -> Option<Duration> {
        self.check_at
    }

    /// Removes all members, and returns the actions that end their streams.
    pub(crate) fn end(&mut self, code: ErrorCode, detail: &'static str) -> Vec<Action> {
        self.by_id.clear();
        let streams = std::mem::take(&mut self.streams).into_keys();
        let end = |stream| Action::End {
            stream,
            code,
            detail,
        };
        streams.map(end).collect()
    }

    pub(crate) fn id_of(&self, stream: StreamNumber) -> Option<MemberId> {
        self.streams.get(&stream).copied()
    }

    /// The member of a stream; `None` if the stream has ended.
    pub(crate) fn of(&self, stream: StreamNumber) -> Option<&Member> {
        let member = self.by_id.get(self.streams.get(&stream)?);
        Some(member.expect("a stream ends before its member is removed"))
    }

    pub(crate) fn of_mut(&mut self, stream: StreamNumber) -> Option<&mut Member> {
        let member = self.by_id.get_mut(self.streams.get(&stream)?);
        Some(member.expect("a stream ends before its member is removed"))
    }

    pub(crate) fn get(&self, id: MemberId) -> Option<&Member> {
        self.by_id.get(&id)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.by_id.keys().copied()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Member> {
        self.by_id.values()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Whether any member consumes this topic.
    pub(crate) fn consume(&self, topic: &str) -> bool {
        self.all()
            .any(|member| member.joining.topics.match_topic(topic))
    }

    /// Assigns a partition to a connected member, under a new assignment number.
    pub(crate) fn assign(
        &mut self,
        id: MemberId,
        partition: PartitionKey,
    ) -> Option<MemberAssignment> {
        let member = self.by_id.get_mut(&id)?;
        let stream = member.stream?;
        member.last_assignment += 1;
        let number = member.last_assignment;
        member.assignments.insert(number, partition);
        Some(MemberAssignment { stream, number })
    }

    /// Revokes an assignment. Returns the action that notifies the member, if it is still
    /// connected.
    pub(crate) fn unassign(
        &mut self,
        assignment: MemberAssignment,
        code: ErrorCode,
    ) -> Option<Action> {
        let MemberAssignment { stream, number } = assignment;
        self.of_mut(stream)?.assignments.remove(&number);
        Some(Action::Unassign {
            stream,
            assignment: number,
            code,
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{ProducerEpoch, TopicPatterns};

    use super::*;
    use crate::auth::PrincipalKey;

    #[test]
    fn only_known_members_join_a_full_group() {
        let mut members = Members::default();
        let mut join = |id: usize| {
            let joining = Joining {
                member: MemberId::new(id as u128),
                epoch: ProducerEpoch::new(0),
                principal: PrincipalKey::new(1),
                client: String::new(),
                topics: TopicPatterns::default(),
                session: Duration::from_secs(2),
                stays: false,
                resumes: false,
                process: Default::default(),
            };
            members.join(Duration::ZERO, joining).err()
        };
        assert!((0..MEMBERS_MAX).all(|id| join(id).is_none()));
        assert_eq!(
            [join(MEMBERS_MAX), join(0)],
            [Some(JoinRefusal::Full), None]
        );
    }
}
