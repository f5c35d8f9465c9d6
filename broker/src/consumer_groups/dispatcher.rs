//! Runs one consumer group on this broker: passes events to its state, and carries out what follows.

mod loans;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::Assign;
use quorate_protocol::AssignTerm;
use quorate_protocol::Bounded;
use quorate_protocol::End;
use quorate_protocol::ErrorCode;
use quorate_protocol::GroupJoined;
use quorate_protocol::GroupOrder;
use quorate_protocol::Message;
use quorate_protocol::Offset;
use quorate_protocol::Recall;
use quorate_protocol::Settle;
use quorate_protocol::SettleLoans;
use quorate_protocol::Settled;
use quorate_protocol::Term;
use quorate_protocol::Text;
use quorate_protocol::Unassign;
use quorate_protocol::offset_runs;
use tokio::sync::mpsc;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::consumer_groups::balance::PartitionKey;
use crate::consumer_groups::dispatcher::loans::Lent;
use crate::consumer_groups::events::Action;
use crate::consumer_groups::events::GroupPartitions;
use crate::consumer_groups::events::JoinRefusal;
use crate::consumer_groups::events::Joining;
use crate::consumer_groups::events::Led;
use crate::consumer_groups::events::Ownership;
use crate::consumer_groups::events::QueueEvent;
use crate::consumer_groups::events::StreamNumber;
use crate::consumer_groups::positions;
use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::service::ConsumerGroups;
use crate::consumer_groups::settled_records::SettledRecords;
use crate::consumer_groups::sharing::Sharing;
use crate::consumer_groups::state::GroupState;
use crate::metadata::ConsumerGroup;
use crate::partition::Partition;
use crate::partition::cursors::CursorChange;

/// Pairs of numbers in an Assign frame.
const RUNS_MAX: usize = 16_384;

/// A member that is known to the group, for descriptions.
pub(super) type KnownMember = (Joining, bool);

/// What a dispatcher is told.
pub(super) enum Input {
    Join {
        joining: Joining,
        frames: mpsc::Sender<Bytes>,
        answer: oneshot::Sender<Result<StreamNumber, JoinRefusal>>,
    },
    Heard(StreamNumber),
    WillNotReturn(StreamNumber),
    Settle(StreamNumber, Box<Settle>),
    Closed {
        stream: StreamNumber,
        finished: bool,
    },
    /// What a member of a work queue says.
    Queue(QueueEvent),
    Members(oneshot::Sender<Vec<KnownMember>>),
    /// Answers for records that a member of a work queue has. `lost` gets those that it does not have, and `stored` the result.
    SettleLoans {
        wanted: Box<SettleLoans>,
        lost: oneshot::Sender<Option<Vec<Offset>>>,
        stored: oneshot::Sender<ErrorCode>,
    },
    /// Changes the position of the group in a partition.
    Move {
        partition: PartitionKey,
        change: CursorChange,
        answer: oneshot::Sender<ErrorCode>,
    },
}

/// The outcome of writing changes to the log of a partition.
struct Written {
    partition: PartitionKey,
    term: u64,
    result: Result<(), ErrorCode>,
    ownership: Ownership,
}

/// Runs one consumer group.
pub(super) struct Dispatcher {
    groups: ConsumerGroups,
    group: Arc<ConsumerGroup>,
    inputs: mpsc::Receiver<Input>,
    state: Box<dyn Sharing>,
    frames: BTreeMap<StreamNumber, mpsc::Sender<Bytes>>,
    moves: BTreeMap<u64, oneshot::Sender<ErrorCode>>,
    last_move: u64,
    /// Partitions whose position was to be moved, which the group may not consume at the moment.
    moved: BTreeSet<PartitionKey>,
    writes: JoinSet<Written>,
    loans: JoinSet<Lent>,
}

impl Dispatcher {
    pub(super) fn new(
        groups: ConsumerGroups,
        group: Arc<ConsumerGroup>,
        inputs: mpsc::Receiver<Input>,
    ) -> Self {
        let state: Box<dyn Sharing> = match group.settings.order {
            GroupOrder::Partition => Box::new(GroupState::default()),
            _ => Box::new(WorkQueue::new(&group.settings)),
        };
        Self {
            groups,
            group,
            inputs,
            state,
            frames: BTreeMap::new(),
            moves: BTreeMap::new(),
            last_move: 0,
            moved: BTreeSet::new(),
            writes: JoinSet::new(),
            loans: JoinSet::new(),
        }
    }

    /// Runs until the group has no members here and no partition has an owner, or the group is deleted.
    pub(super) async fn run(mut self) {
        let parts = &self.groups.shared.parts;
        let mut topology = parts.metadata.watch();
        let mut leaderships = parts.partitions.leadership_changes();
        self.refresh();
        loop {
            let now = self.now();
            let (actions, wake) = self.state.poll(now);
            for action in actions {
                self.act(action);
            }
            if self.state.is_idle()
                && self.writes.is_empty()
                && self.groups.retire(self.group.id, &mut self.inputs)
            {
                return;
            }
            tokio::select! {
                Some(input) = self.inputs.recv() => self.handle(input),
                Some(written) = self.writes.join_next() => self.handle_written(written),
                Some(lent) = self.loans.join_next() => self.handle_lent(lent),
                Ok(()) = topology.changed() => {
                    topology.mark_unchanged();
                    if self.is_deleted() {
                        self.end().await;
                        return;
                    }
                    self.refresh();
                }
                Ok(()) = leaderships.changed() => self.refresh(),
                () = tokio::time::sleep(wake.saturating_sub(now)) => {}
            }
        }
    }

    fn now(&self) -> Duration {
        self.groups.shared.parts.clock.monotonic()
    }

    fn is_deleted(&self) -> bool {
        let topology = self.groups.shared.parts.metadata.topology();
        !topology.has_consumer_group(self.group.id)
    }

    /// Tells the members that the group was deleted.
    async fn end(mut self) {
        self.state
            .end(ErrorCode::UNKNOWN_GROUP, "the consumer group was deleted");
        let (actions, _) = self.state.poll(self.now());
        for action in actions {
            self.act(action);
        }
        self.inputs.close();
        // Requests that are still queued fail when their answer channels are dropped.
        while self.inputs.recv().await.is_some() {}
    }

    fn settings(&self) -> GroupJoined {
        let settings = self.group.settings.to_texts();
        GroupJoined { settings }
    }

    /// Takes over the settings of the group if they were changed, and tells the members.
    fn refresh_settings(&mut self) {
        let topology = self.groups.shared.parts.metadata.topology();
        let current = topology.consumer_group(&self.group.name);
        let is_changed = |group: &&Arc<ConsumerGroup>| {
            group.id == self.group.id && group.settings != self.group.settings
        };
        let Some(group) = current.filter(is_changed) else {
            return;
        };
        self.group = Arc::clone(group);
        self.state.set_settings(&group.settings);
        let frame = self.settings().to_frame();
        for stream in self.frames.keys().copied().collect::<Vec<_>>() {
            self.send_frame(stream, frame.clone());
        }
    }

    /// Reads the settings, which partitions there are, and which of them this broker leads.
    fn refresh(&mut self) {
        self.refresh_settings();
        let parts = &self.groups.shared.parts;
        let topology = parts.metadata.topology();
        let mut cluster = Vec::new();
        let mut led = BTreeMap::new();
        let is_queue = self.group.settings.order != GroupOrder::Partition;
        for topic in topology.topics() {
            let is_readable = !(is_queue && topic.settings.is_compacted());
            let consumed = is_readable && self.state.members().consume(topic.name.as_str());
            for number in
                (0..topic.partitions.len()).filter_map(|number| u32::try_from(number).ok())
            {
                let id = quorate_protocol::PartitionId::new(number);
                let key = (topic.id, id);
                if consumed {
                    cluster.push((key, topic.name.as_str().to_owned()));
                }
                let Some(partition) = parts.partitions.get(topic.id, id) else {
                    continue;
                };
                let leadership = *partition.leadership().borrow();
                if leadership.ready {
                    let term = leadership.term.get();
                    let since = self.groups.leading_since(partition.spec().group, term);
                    let ownership = Ownership::of(partition.cursors().read().get(self.group.id));
                    let since = since + parts.election_max * 2;
                    let in_use = ownership.owner.is_some() || ownership.lent;
                    if consumed || in_use || self.moved.contains(&key) {
                        let high_watermark = *partition.high_watermark().borrow();
                        led.insert(
                            key,
                            Led {
                                term,
                                since,
                                ownership,
                                high_watermark,
                            },
                        );
                    }
                }
            }
        }
        let (partitions, group) = (&parts.partitions, self.group.id);
        let cursor = |(topic, partition): PartitionKey| {
            let partition = partitions.get(topic, partition)?;
            partition.cursors().read().get(group).cloned()
        };
        let partitions = GroupPartitions {
            cluster,
            led,
            cursor: &cursor,
            wall: Duration::from_micros(parts.clock.now_micros()),
        };
        self.state
            .set_partitions(parts.clock.monotonic(), partitions);
    }

    fn partition(&self, (topic, partition): PartitionKey) -> Option<Partition> {
        self.groups.shared.parts.partitions.get(topic, partition)
    }

    fn handle(&mut self, input: Input) {
        let now = self.now();
        match input {
            Input::Join {
                joining,
                frames,
                answer,
            } => {
                let joined = self.join(now, joining, frames);
                // The client may have gone meanwhile.
                if answer.send(joined).is_err()
                    && let Ok(stream) = joined
                {
                    self.state.closed(now, stream, false);
                }
            }
            Input::Heard(stream) => self.state.heard(now, stream),
            Input::WillNotReturn(stream) => self.state.will_not_return(stream),
            Input::Settle(stream, settle) => {
                for failed in settle.failed.iter().filter(|failed| failed.aside) {
                    let (group, offset) = (&self.group.name, failed.offset);
                    let (attempts, reason) = (failed.attempts, failed.reason.as_str());
                    tracing::warn!(group, %offset, attempts, reason, "record set aside");
                }
                let partitions = &self.groups.shared.parts.partitions;
                let high_watermark = |(topic, partition): PartitionKey| {
                    let partition = partitions.get(topic, partition);
                    partition.map_or(Offset::ZERO, |partition| {
                        *partition.high_watermark().borrow()
                    })
                };
                self.state.settle(now, stream, &settle, &high_watermark);
            }
            Input::Queue(event) => self.state.take_event(now, event),
            Input::Closed { stream, finished } => {
                self.frames.remove(&stream);
                self.state.closed(now, stream, finished);
            }
            Input::Members(answer) => {
                let members = self.state.members().all();
                let members =
                    members.map(|member| (member.joining.clone(), member.stream.is_some()));
                // The request may have timed out.
                let _left = answer.send(members.collect()).is_err();
            }
            Input::SettleLoans {
                wanted,
                lost,
                stored,
            } => {
                let found = self.settle_loans(now, &wanted, stored);
                // The request may have timed out.
                let _left = lost.send(found).is_err();
            }
            Input::Move {
                partition,
                change,
                answer,
            } => {
                if self.moved.insert(partition) {
                    self.refresh();
                }
                self.last_move += 1;
                self.moves.insert(self.last_move, answer);
                self.state.change(self.last_move, partition, change);
            }
        }
    }

    fn join(
        &mut self,
        now: Duration,
        joining: Joining,
        frames: mpsc::Sender<Bytes>,
    ) -> Result<StreamNumber, JoinRefusal> {
        let (member, client) = (joining.member, joining.client.clone());
        let stream = self.state.join(now, joining)?;
        self.refresh();
        self.frames.insert(stream, frames);
        self.send(stream, &self.settings());
        let group = &self.group.name;
        tracing::info!(group, %member, client, "member joined the consumer group");
        Ok(stream)
    }

    /// Returns the records that the member does not have, if that is known. `stored` gets the result then.
    fn settle_loans(
        &mut self,
        now: Duration,
        wanted: &SettleLoans,
        stored: oneshot::Sender<ErrorCode>,
    ) -> Option<Vec<Offset>> {
        self.last_move += 1;
        let lost = self.state.settle_loans(now, self.last_move, wanted)?;
        self.moves.insert(self.last_move, stored);
        Some(lost)
    }

    fn handle_written(&mut self, written: Result<Written, tokio::task::JoinError>) {
        // A write panics only if the broker has a defect, which the panic reports.
        if let Ok(written) = written {
            let Written {
                partition,
                term,
                result,
                ownership,
            } = written;
            let now = self.now();
            if let Err(code) = result {
                let (group, code) = (&self.group.name, code.name());
                let partition = self.partition(partition).map(|known| known.spec().label());
                tracing::debug!(
                    group,
                    partition,
                    code,
                    "could not store the position of a consumer group; will retry"
                );
            }
            if self
                .state
                .written(now, (partition, term), result, ownership)
            {
                self.refresh();
            }
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Write { partition, changes } => self.write(partition, changes),
            Action::Assign {
                stream,
                assignment,
                partition,
            } => {
                let term = self.state.term(partition).map(Term::new);
                if let Some((assign, term)) = self.assign(assignment, partition).zip(term) {
                    self.send(stream, &AssignTerm { term });
                    self.send(stream, &assign);
                }
            }
            Action::Recall { stream, assignment } => self.send(stream, &Recall { assignment }),
            Action::Unassign {
                stream,
                assignment,
                code,
            } => self.send(stream, &Unassign { assignment, code }),
            Action::Lend(loan) => self.lend(loan),
            Action::ReadKeys { partition, from } => self.read_keys(partition, from),
            Action::Await { partition, above } => self.wait_for_records(partition, above),
            Action::Answer {
                stream: 0,
                request,
                code,
            } => {
                if let Some(answer) = self.moves.remove(&request) {
                    // The request may have timed out.
                    let _left = answer.send(code).is_err();
                }
            }
            Action::Answer {
                stream,
                request,
                code,
            } => self.send(stream, &Settled { request, code }),
            Action::LoansAnswered { stream, answered } => self.send(stream, &answered),
            Action::Missed { stream, missed } => self.send(stream, &missed),
            Action::End {
                stream,
                code,
                detail,
            } => {
                let detail = Text::clipped(detail);
                self.send(stream, &End { code, detail });
                self.frames.remove(&stream);
            }
        }
    }

    /// Sends a frame to a member. One whose queue is full does not read, and is disconnected.
    fn send(&mut self, stream: StreamNumber, message: &impl Message) {
        self.send_frame(stream, message.to_frame());
    }

    fn send_frame(&mut self, stream: StreamNumber, frame: Bytes) {
        let frames = self.frames.get(&stream);
        if frames.is_some_and(|frames| frames.try_send(frame).is_err()) {
            self.frames.remove(&stream);
        }
    }

    fn assign(&self, assignment: u32, key: PartitionKey) -> Option<Assign> {
        let partition = self.partition(key)?;
        let cursors = partition.cursors().read();
        let cursor = cursors.get(self.group.id)?;
        let next = cursor.next();
        let runs = offset_runs(next, cursor.settled(), RUNS_MAX);
        let failed = cursor.failed();
        let failed = failed.map(|(offset, failure)| (offset, failure.attempts));
        Some(Assign {
            assignment,
            topic: key.0,
            name: partition.spec().name.to_text(),
            partition: key.1,
            generation: cursor.generation(),
            next,
            settled: Bounded::clipped(runs),
            failed: Bounded::clipped(failed),
        })
    }

    fn write(&mut self, key: PartitionKey, changes: Vec<CursorChange>) {
        let Some((partition, term)) = self.partition(key).zip(self.state.term(key)) else {
            return;
        };
        self.groups.note_sessions(&partition, term, &changes);
        let group = Arc::clone(&self.group);
        let settled = SettledRecords::before(
            &self.groups.shared.parts.metrics,
            &partition,
            &group,
            &changes,
        );
        self.writes.spawn(async move {
            let result = positions::write(&partition, &group, changes).await;
            if let (Ok(()), Some(settled)) = (result, settled) {
                settled.count(&partition, &group);
            }
            Written {
                partition: key,
                term,
                result,
                ownership: Ownership::of(partition.cursors().read().get(group.id)),
            }
        });
    }
}
