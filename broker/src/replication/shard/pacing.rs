//! Paces a shard's appends by what has arrived.
//!
//! The engine sends whatever a follower lacks, and knows neither the other groups on the same lane
//! nor its rate. So each append that a turn has made must pass the [`SendWindow`] of the follower's
//! broker. One that does not is taken back, and its follower is *held*: it waits in the window's
//! queue, is granted one append, and waits again until it has been sent everything.
//!
//! No entry is sent again because time has passed. A follower that owes an answer for a while gets
//! an empty append, whose answer shows what has arrived and what was dropped.
//!
//! Without pacing, a broker that returns behind a slow link and lacks a gigabyte in each of 200
//! partitions would fill the lane, and the small append for which a publisher waits would queue
//! behind those. Pacing needs no messages of its own, so it works with followers of any version.
//!
//! - Small appends go first. Then come the followers of groups with uncommitted entries, and last
//!   those for which no publisher waits. Each class receives a share, so none shuts out the next.
//! - The entries for a held follower are read from the disk only when its turn has come.
//! - A follower that does not even reply to heartbeats is sent no more appends.
//! - A follower for which no publisher waits is sent only every second heartbeat while it is in the
//!   queue with others. The heartbeats of many groups would take a part of the link that it waits
//!   for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{BrokerId, GroupId, LogIndex, PeerBody, PeerMessage, ReplicaId};
use raft::{Progress, ProgressState};

use crate::replication::machine::StateMachine;
use crate::replication::routes::Routes;
use crate::replication::shard::action::Action;
use crate::replication::shard::followers::{Gate, PacedFollower, QueuePlace, Urgency};
use crate::replication::shard::limits::Limits;
use crate::replication::shard::replica::Replica;
use crate::replication::shard::send_window::{SendWindow, WindowBounds};
use crate::replication::shard::unanswered::SentAppend;

/// Ticks without an answer after which a follower gets an empty append. A second, at the default
/// tick.
const ANSWER_TICKS: u64 = 20;
/// One of so many large appends is for a follower that no publisher waits for, if there is one.
const BACKGROUND_SHARE: u64 = 4;

/// The window for one broker, and the followers there that wait for it.
#[derive(Debug)]
struct Destination {
    window: SendWindow,
    /// A follower may have left its place: its replica has the last word.
    queue: BTreeMap<QueuePlace, (GroupId, ReplicaId)>,
    large_grants: u64,
    /// When one of its followers last answered an append.
    answered_at: u64,
}

impl Destination {
    /// The place that is served next, if the window has room for it.
    fn next(&self) -> Option<QueuePlace> {
        let first_from = |urgency| {
            let start = QueuePlace { urgency, number: 0 };
            self.queue.range(start..).next().map(|(place, _)| *place)
        };
        let (&first, _) = self.queue.first_key_value()?;
        if matches!(first.urgency, Urgency::Small(_)) && self.window.admits_small() {
            return Some(first);
        }
        let background = first_from(Urgency::Background)
            .filter(|_| self.large_grants.is_multiple_of(BACKGROUND_SHARE));
        let large = background.or_else(|| first_from(Urgency::Needed));
        large.filter(|_| self.window.admits_large())
    }
}

/// The send windows of a shard.
#[derive(Debug)]
pub(super) struct Pacing {
    pub(super) routes: Arc<Routes>,
    /// The longest round trip to another broker.
    pub(super) round_trip: Duration,
    /// The bytes that a lane holds without dropping messages.
    pub(super) lane_bytes: usize,
    /// The memory for the appends in flight to all brokers.
    pub(super) in_flight_bytes_max: usize,
    limits: Limits,
    destinations: BTreeMap<Option<BrokerId>, Destination>,
    /// Ticks of the shard.
    now: u64,
    places: u64,
}

impl Pacing {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            routes: Arc::default(),
            round_trip: Duration::ZERO,
            lane_bytes: limits.uncommitted,
            in_flight_bytes_max: usize::MAX,
            limits,
            destinations: BTreeMap::new(),
            now: 0,
            places: 0,
        }
    }

    fn bounds(&self) -> WindowBounds {
        // The smallest window holds two appends that are not small.
        let min = 2 * self.limits.small_append();
        let share = self.in_flight_bytes_max / self.destinations.len().max(1);
        WindowBounds {
            min,
            unused: self.limits.catch_up_bytes(0, self.round_trip).max(min),
            max: self.lane_bytes.min(share).max(min),
        }
    }

    /// The bytes in flight that cannot share their buffers with the `held` bytes of the tails.
    pub(super) fn in_flight_beyond(&self, held: usize) -> usize {
        let all = self.destinations.values();
        all.map(|destination| destination.window.in_flight().saturating_sub(held))
            .sum()
    }

    fn destination(&mut self, broker: Option<BrokerId>) -> &mut Destination {
        let bounds = self.bounds();
        let entry = self.destinations.entry(broker);
        entry.or_insert_with(|| Destination {
            window: SendWindow::new(bounds),
            queue: BTreeMap::new(),
            large_grants: 0,
            answered_at: 0,
        })
    }

    pub(super) fn tick(&mut self) {
        self.now += 1;
        let bounds = self.bounds();
        for destination in self.destinations.values_mut() {
            destination.window.tick(bounds, self.now);
        }
    }

    /// Messages to a follower were lost, and so was everything in flight to its broker. This comes
    /// before the turns of the groups: between them, it would give each group an empty window.
    pub(super) fn note_loss(&mut self, group: GroupId, id: ReplicaId) {
        let broker = self.routes.broker_of(group, id);
        self.destination(broker).window.restart();
    }

    /// Takes the next follower out of a queue whose window has room. `waits` says whether it still
    /// has that place. Returns it with the bytes that are reserved for it.
    pub(super) fn grant(
        &mut self,
        waits: impl Fn(GroupId, ReplicaId, QueuePlace) -> bool,
    ) -> Option<(GroupId, ReplicaId, usize)> {
        for destination in self.destinations.values_mut() {
            while let Some(place) = destination.next() {
                let (group, id) = destination.queue.remove(&place)?;
                if !waits(group, id, place) {
                    continue;
                }
                let bytes = if let Urgency::Small(bytes) = place.urgency {
                    bytes
                } else {
                    destination.large_grants += 1;
                    destination.window.append_bytes().min(self.limits.append)
                };
                destination.window.reserve(bytes);
                return Some((group, id, bytes));
            }
        }
        None
    }

    fn new_follower(&self, group: GroupId, id: ReplicaId) -> PacedFollower {
        let broker = self.routes.broker_of(group, id);
        PacedFollower::new(id, broker, self.limits.small_append())
    }
}

impl<M: StateMachine> Replica<M> {
    /// Ends a turn, whose actions begin at `out[first]`: takes back the appends that have to wait,
    /// and queues their followers.
    pub(super) fn pace(&mut self, pacing: &mut Pacing, out: &mut Vec<Action<M>>, first: usize) {
        self.forget_former_followers();
        if !self.is_leader() {
            return;
        }
        self.count_answers(pacing);
        let waits = |action: &mut Action<M>| match action {
            Action::Send(message) => {
                self.skips_heartbeat(pacing, message) || !self.admit_append(pacing, message)
            }
            _ => false,
        };
        out.extract_if(first.., waits).for_each(drop);
        let mut followers = std::mem::take(&mut self.followers.all);
        for follower in &mut followers {
            self.queue_if_held(pacing, follower);
            out.extend(self.empty_append(pacing, follower).map(Action::Send));
        }
        self.followers.all = followers;
    }

    /// Drops the followers of an earlier leadership, and those that were removed.
    fn forget_former_followers(&mut self) {
        let term = self.term();
        let is_same = self.is_leader() && std::mem::replace(&mut self.followers.term, term) == term;
        let raft = &mut self.raw.raft;
        self.followers.all.retain(|follower| {
            if !is_same {
                raft.adjust_max_inflight_msgs(follower.id.get(), raft.max_inflight);
            }
            is_same && raft.prs().get(follower.id.get()).is_some()
        });
    }

    fn count_answers(&mut self, pacing: &mut Pacing) {
        let (group, now) = (self.group(), pacing.now);
        let raft = &mut self.raw.raft;
        for follower in &mut self.followers.all {
            for answered in follower.answers.drain(..) {
                let destination = pacing.destination(follower.broker);
                destination.window.arrive(answered, now);
                destination.answered_at = now;
                follower.quiet_since = now;
            }
            if follower.has_lost {
                raft.adjust_max_inflight_msgs(follower.id.get(), raft.max_inflight);
                *follower = pacing.new_follower(group, follower.id);
            }
        }
    }

    /// Whether a message is a heartbeat that is left out. A follower that no publisher or reader
    /// waits for gets every second one while it is in the queue with others: those of 200 groups
    /// would take 112 kB/s of the link that it is waiting for. Alone, it would only lose time.
    fn skips_heartbeat(&self, pacing: &Pacing, message: &PeerMessage) -> bool {
        let PeerBody::Heartbeat { context: 0, .. } = message.body else {
            return false;
        };
        let raft = &self.raw.raft;
        // Even after the loss of another one, a heartbeat comes before an election begins.
        let has_time = 5 * raft.heartbeat_timeout() <= raft.election_timeout();
        let is_second = (pacing.now / raft.heartbeat_timeout() as u64) % 2 == 1;
        let is_queued = self.followers.get(message.to).is_some_and(|follower| {
            let destination = pacing.destinations.get(&follower.broker);
            matches!(follower.gate, Gate::Held(Some(place)) if place.urgency == Urgency::Background)
                && destination.is_some_and(|destination| destination.queue.len() > 1)
        });
        has_time && is_second && is_queued && self.is_active(message.to)
    }

    /// Whether a message may be sent. An append may be cut short.
    fn admit_append(&mut self, pacing: &mut Pacing, message: &mut PeerMessage) -> bool {
        let PeerBody::Append {
            previous, entries, ..
        } = &mut message.body
        else {
            return true;
        };
        let (id, previous, now) = (message.to, *previous, pacing.now);
        if message.term != self.term() || self.raw.raft.prs().get(id.get()).is_none() {
            return true;
        }
        if self.followers.get(id).is_none() {
            let follower = pacing.new_follower(self.group(), id);
            self.followers.all.push(follower);
        }
        let (last_index, is_active) = (self.last_index(), self.is_active(id));
        let index_after = |count: usize| LogIndex::new(previous.get() + count as u64);
        let is_next_on_disk = self.is_on_disk(index_after(entries.len()).next());
        let follower = self.followers.get_mut(id).expect("it was added above");
        let progress = self.raw.raft.mut_prs().get_mut(id.get());
        let progress = progress.expect("it was found above");
        if entries.is_empty() {
            return !follower.is_held();
        }

        let Destination { window, queue, .. } = pacing.destination(follower.broker);
        let mut bytes: usize = entries.iter().map(|entry| entry.batch.len()).sum();
        let is_small =
            bytes <= self.limits.small_append() && index_after(entries.len()) == last_index;
        let passes = match follower.gate {
            Gate::Held(_) => false,
            Gate::Granted(reserved) => {
                window.unreserve(reserved);
                window.has_capacity()
            }
            // A replica that has halted, or whose disk hangs, must not use up the window.
            Gate::Open if !is_active && follower.unanswered.bytes() > 0 => false,
            Gate::Open if is_small => window.admits_small(),
            Gate::Open => queue.is_empty() && window.admits_large(),
        };
        if !passes {
            follower.hold(progress, previous);
            return false;
        }

        let offered = entries.len();
        while bytes > window.append_bytes() && entries.len() > 1 {
            bytes -= entries.pop().map_or(0, |entry| entry.batch.len());
        }
        let last = index_after(entries.len());
        follower.read_bytes = window.append_bytes();
        if follower.unanswered.bytes() == 0 {
            follower.quiet_since = now;
        }
        follower.unanswered.push(SentAppend {
            previous,
            last,
            bytes,
            position: window.send(bytes, !is_small, now),
        });
        let was_granted = std::mem::replace(&mut follower.gate, Gate::Open) != Gate::Open;
        let is_behind = was_granted || is_next_on_disk || entries.len() < offered;
        // After a probe the engine waits for the answer by itself.
        if is_behind && last < last_index && progress.state == ProgressState::Replicate {
            follower.hold(progress, last);
        }
        true
    }

    fn is_on_disk(&self, index: LogIndex) -> bool {
        index <= self.last_index() && self.raw.store().tail().entry(index).is_none()
    }

    fn progress_of(&self, follower: &PacedFollower) -> &Progress {
        let progress = self.raw.raft.prs().get(follower.id.get());
        progress.expect("followers that were removed are forgotten first")
    }

    /// Gives a held follower the place in the queue that it should have now.
    fn queue_if_held(&self, pacing: &mut Pacing, follower: &mut PacedFollower) {
        let Gate::Held(old) = follower.gate else {
            return;
        };
        let urgency = self.urgency(follower, pacing.round_trip);
        if urgency == old.map(|place| place.urgency) {
            return;
        }
        pacing.places += 1;
        let number = old.map_or(pacing.places, |place| place.number);
        let new = urgency.map(|urgency| QueuePlace { urgency, number });
        let queue = &mut pacing.destination(follower.broker).queue;
        if let Some(old) = old {
            queue.remove(&old);
        }
        queue.extend(new.map(|place| (place, (self.group(), follower.id))));
        follower.gate = Gate::Held(new);
    }

    /// None if the follower has to answer first.
    fn urgency(&self, follower: &PacedFollower, round_trip: Duration) -> Option<Urgency> {
        let next = LogIndex::new(self.progress_of(follower).next_idx);
        let uncommitted = self.raw.raft.uncommitted_size();
        let has_enough = self.is_on_disk(next)
            && follower.unanswered.bytes() >= self.limits.catch_up_bytes(uncommitted, round_trip);
        let is_silent = follower.gate == Gate::Held(None) && !self.is_active(follower.id);
        if has_enough || is_silent {
            return None;
        }
        Some(match self.small_backlog(next) {
            Some(bytes) => Urgency::Small(bytes),
            None if self.committed() < self.last_index() => Urgency::Needed,
            None => Urgency::Background,
        })
    }

    /// The bytes of the entries from `next` on, if they are known to fit into a small append. The
    /// offer of a snapshot, which replaces removed entries, has none.
    fn small_backlog(&self, next: LogIndex) -> Option<usize> {
        let store = self.raw.store();
        if next <= store.point().index {
            return Some(0);
        }
        (next.get()..=self.last_index().get()).try_fold(0, |bytes, index| {
            let bytes = bytes + store.tail().entry(LogIndex::new(index))?.batch.len();
            (bytes <= self.limits.small_append()).then_some(bytes)
        })
    }

    /// The empty append for a follower that replies to heartbeats, and has owed an answer or been
    /// held for long. A held one gets it only while no follower on its broker answers: the window
    /// may then be full of appends that others have dropped.
    fn empty_append(
        &self,
        pacing: &mut Pacing,
        follower: &mut PacedFollower,
    ) -> Option<PeerMessage> {
        if !std::mem::take(&mut follower.has_replied) {
            return None;
        }
        let progress = self.progress_of(follower);
        let now = pacing.now;
        let is_due = now - follower.quiet_since >= ANSWER_TICKS
            && progress.state != ProgressState::Snapshot
            && progress.matched < self.last_index().get();
        if !is_due {
            return None;
        }
        let is_moving = now - pacing.destination(follower.broker).answered_at < ANSWER_TICKS;
        if is_moving && follower.is_held() && follower.unanswered.bytes() == 0 {
            return None;
        }
        follower.quiet_since = now;
        // The entry before the next one may be removed already.
        let previous = LogIndex::new(progress.next_idx - 1).max(self.raw.store().point().index);
        let previous_term = self.raw.store().term_at(previous)?;
        let window = &mut pacing.destination(follower.broker).window;
        follower.unanswered.push(SentAppend {
            previous,
            last: previous,
            bytes: 0,
            position: window.send(0, false, now),
        });
        Some(PeerMessage {
            group: self.group(),
            tag: self.identity.tag,
            from: self.identity.replica,
            to: follower.id,
            term: self.term(),
            body: PeerBody::Append {
                previous,
                previous_term,
                commit: self.committed(),
                entries: Vec::new(),
            },
        })
    }

    /// Whether a follower has this place in a queue.
    pub(super) fn waits_at(&self, id: ReplicaId, place: QueuePlace) -> bool {
        let follower = self.followers.get(id);
        follower.is_some_and(|follower| follower.gate == Gate::Held(Some(place)))
    }

    /// Lets the engine send one append to a follower that was first in its queue.
    pub(super) fn grant_append(&mut self, id: ReplicaId, reserved: usize) {
        let follower = self.followers.get_mut(id).expect("it has waited");
        follower.gate = Gate::Granted(reserved);
        follower.read_bytes = reserved.max(self.limits.small_append());
        let raft = &mut self.raw.raft;
        raft.adjust_max_inflight_msgs(id.get(), raft.max_inflight);
        let progress = raft.mut_prs().get_mut(id.get());
        progress.expect("followers are members").resume();
        raft.send_append(id.get());
    }

    /// How much to read from the disk for the followers whose next entry is `from`.
    pub(super) fn read_bytes(&self, from: LogIndex) -> usize {
        let readers = self.followers.all.iter().filter(|follower| {
            let progress = self.raw.raft.prs().get(follower.id.get());
            progress.is_some_and(|progress| progress.next_idx == from.get())
        });
        let most = readers.map(|follower| follower.read_bytes).max();
        most.map_or(self.limits.page, |bytes| bytes.min(self.limits.page))
    }
}
