//! The task that runs one consumer group on this broker: passes events to the group's strategy, and
//! executes the actions that it returns.

mod assignments;
mod jobs;
mod partitions;
mod reads;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_net::memory::Holder;
use quorate_protocol::internal::micros;
use quorate_protocol::{
    Announce, End, ErrorCode, GroupJoined, GroupOrder, JobState, Message, NumberDeliveries, Offset,
    Recall, Settle, Settled, Text, Unassign,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::consumer_groups::partitioned::PartitionedGroup;
use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::runtime::dispatcher::reads::ReadOutcome;
use crate::consumer_groups::runtime::service::ConsumerGroups;
use crate::consumer_groups::strategy::Strategy;
use crate::consumer_groups::strategy::crashes::Crashes;
use crate::consumer_groups::strategy::events::{
    Action, JoinRefusal, Joining, Led, NO_STREAM, OlderKeys, Ownership, PartitionKey, QueueEvent,
    ReceiptAnswers, StreamNumber, UnusedAnswers, WorkCounts,
};
use crate::consumer_groups::strategy::jobs::{FirstJobs, JobChange, JobFilter, JobRefusal};
use crate::metadata::{ConsumerGroup, GroupPause, Watch};
use crate::partition::Partition;
use crate::partition::cursors::CursorChange;
use crate::quotas::Throttle;
use crate::transport::Sampler;

/// How long a request for counts may wait for delivery times to be read.
const COUNT_TIME_MAX: Duration = Duration::from_secs(1);
/// Maximum log lines about parked records, per group and second.
const PARKED_LINES_MAX: u32 = 10;

/// A member's join request, and whether it is connected.
pub(crate) type KnownMember = (Joining, bool);

type CountsSender = oneshot::Sender<BTreeMap<PartitionKey, WorkCounts>>;

/// A request to retry or finish a record.
pub(crate) struct JobRequest {
    pub(crate) partition: PartitionKey,
    pub(crate) change: JobChange,
    /// Receives the state of the record before the change.
    pub(crate) decided: oneshot::Sender<Result<JobState, JobRefusal>>,
    /// Receives the result of the write.
    pub(crate) stored: oneshot::Sender<ErrorCode>,
}

/// A message to a dispatcher.
pub(crate) enum Input {
    Join {
        joining: Box<Joining>,
        frames: mpsc::Sender<Bytes>,
        answer: oneshot::Sender<Result<StreamNumber, JoinRefusal>>,
    },
    Heartbeat(StreamNumber),
    Limit(StreamNumber, Throttle, Holder),
    /// The member leaves when it closes its stream. `aborted`: its application has crashed.
    WillNotReturn {
        stream: StreamNumber,
        aborted: bool,
    },
    Announce(StreamNumber, Announce),
    Settle(StreamNumber, Box<Settle>),
    Closed {
        stream: StreamNumber,
        finished: bool,
    },
    /// Demand or claim of a work queue member.
    Queue(QueueEvent),
    Members(oneshot::Sender<Vec<KnownMember>>),
    Count(CountsSender),
    Jobs(PartitionKey, JobFilter, oneshot::Sender<FirstJobs>),
    ChangeJob(JobRequest),
    /// Asks for [`Strategy::older_keys`].
    OlderKeys(PartitionKey, Offset, oneshot::Sender<OlderKeys>),
    /// Asks for [`Strategy::retry_attempts_max`].
    RetryTurn(oneshot::Sender<u32>),
    /// Answers given with receipts. `unused` receives those that had no effect, and `stored` the
    /// result of the write.
    SettleReceipts {
        wanted: Box<ReceiptAnswers>,
        unused: oneshot::Sender<Option<UnusedAnswers>>,
        stored: oneshot::Sender<ErrorCode>,
    },
    /// Changes the position of the group in a partition.
    Move {
        partition: PartitionKey,
        change: CursorChange,
        answer: oneshot::Sender<ErrorCode>,
    },
}

impl Input {
    /// Whether it shows that an application uses the group. Members that send anything else also
    /// send heartbeats.
    const fn is_use(&self) -> bool {
        matches!(
            self,
            Self::Join { .. }
                | Self::Heartbeat(_)
                | Self::Closed { .. }
                | Self::SettleReceipts { .. }
        )
    }
}

/// The outcome of writing changes to the log of a partition.
struct Written {
    partition: PartitionKey,
    term: u64,
    result: Result<(), ErrorCode>,
    ownership: Ownership,
}

/// The partitions of a group.
#[derive(Debug, Clone, Default)]
struct FoundPartitions {
    /// Those of the topics that members consume, with the names of the topics.
    cluster: Vec<(PartitionKey, String)>,
    /// Those that this broker leads, and that are consumed or in use.
    led: BTreeMap<PartitionKey, Led>,
}

/// Runs one consumer group.
pub(crate) struct Dispatcher {
    groups: ConsumerGroups,
    group: Arc<ConsumerGroup>,
    inputs: mpsc::Receiver<Input>,
    strategy: Box<dyn Strategy>,
    pause: Option<GroupPause>,
    frames: BTreeMap<StreamNumber, mpsc::Sender<Bytes>>,
    /// The quotas of the streams in `frames`.
    throttles: BTreeMap<StreamNumber, (Throttle, Holder)>,
    moves: BTreeMap<u64, oneshot::Sender<ErrorCode>>,
    last_move: u64,
    /// Partitions with a requested change of position. The group may not be consuming them at the
    /// moment.
    moved: BTreeSet<PartitionKey>,
    /// Notifies of changes of the group, of its topics, and of the leaderships of their partitions
    /// on this broker.
    watch: Watch,
    /// What the last refresh has found, if wake-ups are checked.
    found: Option<FoundPartitions>,
    writes: JoinSet<Written>,
    reads: JoinSet<ReadOutcome>,
    /// For partitioned groups: the records that crashed owners may have held, and when to forget
    /// them.
    crashes: BTreeMap<PartitionKey, (Crashes, Duration)>,
    /// Pending requests for counts, with their deadlines.
    counting: Vec<(Duration, CountsSender)>,
    /// Requests that wait until the state of their record is certain, with their deadlines.
    job_requests: Vec<(Duration, JobRequest)>,
    parked_lines: Sampler,
    /// When each warning may be logged again.
    warnings: BTreeMap<&'static str, Duration>,
}

impl Dispatcher {
    pub(crate) fn new(
        groups: ConsumerGroups,
        group: Arc<ConsumerGroup>,
        inputs: mpsc::Receiver<Input>,
    ) -> Self {
        let now = groups.shared.parts.clock.monotonic();
        let mut strategy: Box<dyn Strategy> = match group.settings.order {
            GroupOrder::Partition => Box::new(PartitionedGroup::default()),
            _ => Box::new(WorkQueue::new(&group.settings, now)),
        };
        strategy.set_settings(&group.settings);
        let watchers = groups.shared.parts.metadata.dispatcher_watchers();
        let watch = watchers.watch(Some(group.id));
        Self {
            groups,
            group,
            inputs,
            strategy,
            pause: None,
            frames: BTreeMap::new(),
            throttles: BTreeMap::new(),
            moves: BTreeMap::new(),
            last_move: 0,
            moved: BTreeSet::new(),
            watch,
            found: None,
            writes: JoinSet::new(),
            reads: JoinSet::new(),
            crashes: BTreeMap::new(),
            counting: Vec::new(),
            job_requests: Vec::new(),
            parked_lines: Sampler::new(PARKED_LINES_MAX),
            warnings: BTreeMap::new(),
        }
    }

    /// Runs until the group is deleted, or has neither members nor state on this broker.
    pub(crate) async fn run(mut self) {
        // The group may have been deleted before its watch began.
        if self.is_deleted() {
            return self.end().await;
        }
        self.refresh();

        loop {
            self.check_wake_ups();
            let wall = Duration::from_micros(self.groups.shared.parts.clock.now_micros());
            let now = self.now();
            self.strategy.set_clock(now, wall);
            let pause_end = self.apply_pause(now, wall);

            let deadline = self.decide_job_requests(now);
            let (actions, wake) = self.strategy.poll(now);
            let wake = deadline
                .into_iter()
                .chain(pause_end)
                .fold(wake, Duration::min);
            for action in actions {
                self.act(action);
            }
            let wake = self
                .answer_counts(now)
                .map_or(wake, |until| until.min(wake));

            self.crashes.retain(|_, (_, until)| now < *until);
            if self.strategy.is_idle()
                && self.crashes.is_empty()
                && self.writes.is_empty()
                && self.groups.retire(self.group.id, &mut self.inputs)
            {
                return;
            }

            tokio::select! {
                Some(input) = self.inputs.recv() => self.handle(input),
                Some(written) = self.writes.join_next() => self.handle_written(written),
                Some(outcome) = self.reads.join_next() => self.handle_read(outcome),
                _ = self.watch.changed() => {
                    if self.is_deleted() {
                        self.end().await;
                        return;
                    }
                    self.refresh();
                }
                () = tokio::time::sleep(wake.saturating_sub(now)) => {}
            }
        }
    }

    fn now(&self) -> Duration {
        self.groups.shared.parts.clock.monotonic()
    }

    /// Tells the strategy whether the group is paused. Returns when the pause ends by itself.
    fn apply_pause(&mut self, now: Duration, wall: Duration) -> Option<Duration> {
        let pause = self.pause.filter(|pause| pause.is_active(micros(wall)));
        self.strategy.set_paused(now, pause.is_some());

        let left = Duration::from_micros(pause?.until_us?).saturating_sub(wall);
        Some(now.saturating_add(left))
    }

    /// Answers the requests for counts that are ready or overdue. Returns the next deadline.
    fn answer_counts(&mut self, now: Duration) -> Option<Duration> {
        let is_counting = !self.counting.is_empty() && self.strategy.is_counting();
        for (_, answer) in self
            .counting
            .extract_if(.., |(until, _)| !is_counting || now >= *until)
        {
            // The request may have timed out.
            let _ = answer.send(self.strategy.counts());
        }
        self.counting.first().map(|(until, _)| *until)
    }

    fn is_deleted(&self) -> bool {
        let topology = self.groups.shared.parts.metadata.topology();
        !topology.has_consumer_group(self.group.id)
    }

    /// Notifies the members that the group was deleted.
    async fn end(mut self) {
        self.strategy
            .end(ErrorCode::UNKNOWN_GROUP, "the consumer group was deleted");
        let (actions, _) = self.strategy.poll(self.now());
        for action in actions {
            self.act(action);
        }
        self.inputs.close();
        self.groups.forget_closed(self.group.id);
        // Requests that are still queued fail when their answer channels are dropped.
        while self.inputs.recv().await.is_some() {}
    }

    fn settings(&self) -> GroupJoined {
        let settings = self.group.settings.to_texts();
        GroupJoined { settings }
    }

    /// Applies changed group settings, and sends them to the members.
    fn refresh_settings(&mut self) {
        let topology = self.groups.shared.parts.metadata.topology();
        self.pause = topology.pause_of(self.group.id);

        let current = topology.consumer_group(&self.group.name);
        let is_changed = |group: &&Arc<ConsumerGroup>| {
            group.id == self.group.id
                && (&group.settings, &group.authors) != (&self.group.settings, &self.group.authors)
        };
        let Some(group) = current.filter(is_changed) else {
            return;
        };

        self.group = Arc::clone(group);
        self.strategy.set_settings(&group.settings);
        let frame = self.settings().to_frame();
        for stream in self.frames.keys().copied().collect::<Vec<_>>() {
            self.send_frame(stream, frame.clone());
        }
    }

    fn partition(&self, (topic, partition): PartitionKey) -> Option<Partition> {
        self.groups.shared.parts.partitions.get(topic, partition)
    }

    fn settle(&mut self, now: Duration, stream: StreamNumber, settle: &Settle) {
        let partitions = &self.groups.shared.parts.partitions;
        // The owner of a partition may read it from a follower; a work queue is served by the
        // leader.
        let is_queue = self.group.settings.order != GroupOrder::Partition;
        let high_watermark =
            |(topic, partition): PartitionKey| match partitions.get(topic, partition) {
                Some(partition) if is_queue => *partition.high_watermark().borrow(),
                Some(partition) => partition.deliverable_end(),
                None => Offset::ZERO,
            };
        self.strategy.settle(now, stream, settle, &high_watermark);
    }

    fn handle(&mut self, input: Input) {
        let now = self.now();
        if input.is_use() {
            self.groups.note_use(self.group.id);
        }
        match input {
            Input::Join {
                joining,
                frames,
                answer,
            } => {
                let joined = self.join(now, *joining, frames);
                // The client may have disconnected meanwhile.
                if answer.send(joined).is_err()
                    && let Ok(stream) = joined
                {
                    self.strategy.closed(now, stream, false);
                }
            }
            Input::Heartbeat(stream) => self.strategy.heartbeat(now, stream),
            Input::Limit(stream, throttle, holder) => self.limit(stream, throttle, holder),
            Input::WillNotReturn { stream, aborted } => {
                self.strategy.members_mut().will_not_return(stream, aborted)
            }
            Input::Announce(stream, running) => {
                self.strategy.members_mut().announce(stream, &running);
                let request = running.request;
                let code = ErrorCode::OK;
                self.send(stream, &Settled { request, code });
            }
            Input::Count(answer) => {
                // A queue does not follow the partitions that no member consumes.
                self.refresh();
                self.counting.push((now + COUNT_TIME_MAX, answer));
            }
            Input::Jobs(partition, filter, answer) => {
                // The request may have timed out.
                let _ = answer.send(self.jobs(now, partition, &filter));
            }
            Input::OlderKeys(partition, below, answer) => {
                // The request may have timed out.
                let _ = answer.send(self.strategy.older_keys(partition, below));
            }
            Input::RetryTurn(answer) => {
                // The request may have timed out.
                let _ = answer.send(self.strategy.retry_attempts_max(now));
            }
            Input::ChangeJob(request) => self.add_job_request(now, request),
            Input::Settle(stream, settle) => self.settle(now, stream, &settle),
            Input::Queue(event) => self.strategy.take_event(now, event),
            Input::Closed { stream, finished } => {
                self.forget_stream(stream);
                self.strategy.closed(now, stream, finished);
            }
            Input::Members(answer) => {
                let members = self.strategy.members().all();
                let members =
                    members.map(|member| (member.joining.clone(), member.stream.is_some()));
                // The request may have timed out.
                let _ = answer.send(members.collect());
            }
            Input::SettleReceipts {
                wanted,
                unused,
                stored,
            } => {
                let found = self.settle_receipts(now, &wanted, stored);
                // The request may have timed out.
                let _ = unused.send(found);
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
                self.strategy.change(self.last_move, partition, change);
            }
        }
    }

    fn join(
        &mut self,
        now: Duration,
        joining: Joining,
        frames: mpsc::Sender<Bytes>,
    ) -> Result<StreamNumber, JoinRefusal> {
        let after = u64::from(joining.epoch.get()) << u32::BITS;
        let stream = self.strategy.join(now, joining)?;
        self.refresh();
        self.frames.insert(stream, frames);
        self.send(stream, &self.settings());

        if self.group.settings.order != GroupOrder::Partition {
            self.send(stream, &NumberDeliveries { after });
        }
        Ok(stream)
    }

    /// Returns the answers that had no effect, or `None` if that is not known yet. Unless it is
    /// `None`, `stored` receives the result of the write.
    fn settle_receipts(
        &mut self,
        now: Duration,
        wanted: &ReceiptAnswers,
        stored: oneshot::Sender<ErrorCode>,
    ) -> Option<UnusedAnswers> {
        self.last_move += 1;
        let unused = self.strategy.settle_receipts(now, self.last_move, wanted)?;
        self.moves.insert(self.last_move, stored);
        Some(unused)
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Write { partition, changes } => self.write(partition, changes),
            Action::Assign {
                stream,
                assignment,
                partition,
            } => self.assign(stream, assignment, partition),
            Action::Suspect { partition, record } => self.suspect(partition, record),
            Action::CountRetryingLeaders => self.count_retrying_leaders(),
            Action::Warn { partition, what } => self.warn(partition, what),
            Action::ReadTimes { partition, from } => self.read_times(partition, from),
            Action::Recall { stream, assignment } => self.send(stream, &Recall { assignment }),
            Action::Unassign {
                stream,
                assignment,
                code,
            } => self.send(stream, &Unassign { assignment, code }),
            Action::Lease(lease) => self.read_lease(lease),
            Action::ReadKeys { partition, from } => self.read_keys(partition, from),
            Action::AskParents { partition, start } => self.ask_parents(partition, start),
            Action::Await { partition, above } => self.wait_for_records(partition, above),
            Action::Answer {
                stream: NO_STREAM,
                request,
                code,
            } => {
                if let Some(answer) = self.moves.remove(&request) {
                    // The request may have timed out.
                    let _ = answer.send(code);
                }
            }
            Action::Answer {
                stream,
                request,
                code,
            } => self.send(stream, &Settled { request, code }),
            Action::ReceiptsAnswered { stream, answered } => self.send(stream, &answered),
            Action::ReceiptsFailed { stream, failed } => self.send(stream, &failed),
            Action::Missed { stream, missed } => self.send(stream, &missed),
            Action::End {
                stream,
                code,
                detail,
            } => {
                let detail = Text::clipped(detail);
                self.send(stream, &End { code, detail });
                self.forget_stream(stream);
            }
        }
    }

    /// Sends a frame to a member. A member whose queue is full is not reading, and is disconnected.
    fn send(&mut self, stream: StreamNumber, message: &impl Message) {
        self.send_frame(stream, message.to_frame());
    }

    fn send_frame(&mut self, stream: StreamNumber, frame: Bytes) {
        let frames = self.frames.get(&stream);
        if frames.is_some_and(|frames| frames.try_send(frame).is_err()) {
            self.forget_stream(stream);
        }
    }
}
