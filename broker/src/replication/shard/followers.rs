//! What a leader keeps about each follower to pace its appends, and how it stops the engine from
//! sending more. [`pacing`](super::pacing) decides.

use quorate_protocol::{BrokerId, LogIndex, PeerBody, PeerMessage, ReplicaId, Term};
use raft::{Progress, ProgressState};

use crate::replication::shard::send_window::Answered;
use crate::replication::shard::unanswered::Unanswered;

/// The largest probe that is repeated before it is answered. Hundreds of groups may probe at once.
const REPEATED_PROBE_BYTES_MAX: usize = 4 << 10;

/// The order in which followers that wait for the window are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// It lacks only so many bytes, which fit into a small append.
    Small(usize),
    /// Entries of its group are not committed, so publishers may be waiting for it.
    Needed,
    /// No publisher waits for it.
    Background,
}

/// A follower's place in the queue for a window; the lowest is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueuePlace {
    pub(super) urgency: Urgency,
    /// Increases with each follower that begins to wait.
    pub(super) number: u64,
}

/// Whether a follower gets appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gate {
    /// It gets them while the window has room.
    Open,
    /// It gets none. It takes no place in the queue while it is silent, or has enough in flight.
    Held(Option<QueuePlace>),
    /// It was first in the queue, and gets one append, for which so many bytes are reserved.
    Granted(usize),
}

/// One follower or learner. Times are in ticks of the shard.
#[derive(Debug)]
pub(super) struct PacedFollower {
    pub(super) id: ReplicaId,
    /// The broker whose window it uses; none if there is no route to it.
    pub(super) broker: Option<BrokerId>,
    pub(super) gate: Gate,
    pub(super) unanswered: Unanswered,
    /// Answers that the window has not counted yet.
    pub(super) answers: Vec<Answered>,
    /// Messages to it were lost, so what it has not answered is to be forgotten.
    pub(super) has_lost: bool,
    /// When it last answered an append, or began to owe an answer.
    pub(super) quiet_since: u64,
    /// The replica's own tick at the last answer to an append, which shows that its disk works.
    pub(super) flushed_at: u64,
    /// It has replied to a heartbeat in this turn, which the engine has not acted on.
    pub(super) has_replied: bool,
    /// How much to read from the disk for its next append.
    pub(super) read_bytes: usize,
}

impl PacedFollower {
    pub(super) fn new(id: ReplicaId, broker: Option<BrokerId>, read_bytes: usize) -> Self {
        Self {
            id,
            broker,
            gate: Gate::Open,
            unanswered: Unanswered::default(),
            answers: Vec::new(),
            has_lost: false,
            quiet_since: 0,
            flushed_at: 0,
            has_replied: false,
            read_bytes,
        }
    }

    pub(super) const fn is_held(&self) -> bool {
        matches!(self.gate, Gate::Held(_))
    }

    /// Stops the engine's appends. The last one that was sent ends at `sent_until`.
    pub(super) fn hold(&mut self, progress: &mut Progress, sent_until: LogIndex) {
        if !self.is_held() {
            self.gate = Gate::Held(None);
        }
        match progress.state {
            ProgressState::Replicate => {
                let next = progress.next_idx.min(sent_until.next().get());
                progress.next_idx = next.max(progress.matched + 1);
            }
            ProgressState::Probe => progress.pause(),
            ProgressState::Snapshot => {}
        }
        progress.ins.reset();
        progress.ins.set_cap(0);
    }
}

/// The followers of one leadership. It is empty on other replicas.
#[derive(Debug, Default)]
pub(super) struct Followers {
    pub(super) term: Term,
    pub(super) all: Vec<PacedFollower>,
}

impl Followers {
    pub(super) fn get(&self, id: ReplicaId) -> Option<&PacedFollower> {
        self.all.iter().find(|follower| follower.id == id)
    }

    pub(super) fn get_mut(&mut self, id: ReplicaId) -> Option<&mut PacedFollower> {
        self.all.iter_mut().find(|follower| follower.id == id)
    }

    /// Notes the answer to an append.
    pub(super) fn note_answer(&mut self, message: &PeerMessage, replica_ticks: u64) {
        let is_current = message.term == self.term;
        let Some(follower) = self.get_mut(message.from).filter(|_| is_current) else {
            return;
        };
        let answered = match message.body {
            PeerBody::Appended { index, .. } => follower.unanswered.accept(index),
            PeerBody::Mismatch { index, .. } => follower.unanswered.reject(index),
            _ => None,
        };
        follower.flushed_at = replica_ticks;
        follower.answers.extend(answered);
    }

    /// Whether the reply to a heartbeat must not make the engine send an append. The engine takes
    /// it as a sign that earlier appends were lost, but heartbeats overtake those. A small probe is
    /// repeated: it costs little, and a new replica misses its first ones.
    pub(super) fn takes_heartbeat_reply(&mut self, id: ReplicaId, state: ProgressState) -> bool {
        let Some(follower) = self.get_mut(id).filter(|follower| !follower.has_lost) else {
            return false;
        };
        let repeated_bytes = match state {
            ProgressState::Probe => REPEATED_PROBE_BYTES_MAX,
            ProgressState::Replicate | ProgressState::Snapshot => 0,
        };
        follower.has_replied = follower.is_held() || follower.unanswered.bytes() > repeated_bytes;
        follower.has_replied
    }

    pub(super) fn note_loss(&mut self, id: ReplicaId) {
        if let Some(follower) = self.get_mut(id) {
            follower.has_lost = true;
        }
    }
}
