//! The consumer groups of one broker: starts a dispatcher for each group that has members here.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::Announce;
use quorate_protocol::Claim;
use quorate_protocol::ConsumerGroupId;
use quorate_protocol::Demand;
use quorate_protocol::ErrorCode;
use quorate_protocol::GroupId;
use quorate_protocol::GroupJoin;
use quorate_protocol::GroupOrder;
use quorate_protocol::GroupParams;
use quorate_protocol::Permission;
use quorate_protocol::Settle;
use quorate_protocol::TopicPatterns;
use quorate_protocol::offset_ranges;
use tokio::sync::mpsc;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::auth::Principal;
use crate::auth::TrustDomain;
use crate::clock::Clock;
use crate::consumer_groups::dispatcher::Dispatcher;
use crate::consumer_groups::dispatcher::Input;
use crate::consumer_groups::events::JoinRefusal;
use crate::consumer_groups::events::Joining;
use crate::consumer_groups::events::QueueEvent;
use crate::consumer_groups::events::StreamNumber;
use crate::consumer_groups::release;
use crate::consumer_groups::side_effects::Participant;
use crate::consumer_groups::side_effects::Participants;
use crate::metadata::ConsumerGroup;
use crate::metadata::Metadata;
use crate::metadata::MetadataError;
use crate::metadata::Topic;
use crate::metrics::Metrics;
use crate::partition::Partition;
use crate::partition::Registry;
use crate::partition::cursors::CURSORS_MAX;
use crate::partition::cursors::CursorChange;
use crate::quotas::Throttle;

/// Inputs that may wait for a dispatcher.
const INPUTS_MAX: usize = 1_024;
/// The session times that a member may ask for.
const SESSION_MIN: Duration = Duration::from_secs(2);
const SESSION_MAX: Duration = Duration::from_secs(60 * 60);
/// How often positions of deleted groups are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// What the consumer groups need.
pub struct GroupParts {
    /// Names and settings of the groups.
    pub metadata: Metadata,
    /// The partitions of this broker.
    pub partitions: Registry,
    /// Time of sessions.
    pub clock: Arc<dyn Clock>,
    /// `raft.election_ms_max`: a leader that is cut off may go on for twice this time.
    pub election_max: Duration,
    /// The metrics of this broker.
    pub metrics: Arc<Metrics>,
    /// Owns the background tasks.
    pub tracker: TaskTracker,
    /// Ends the background tasks.
    pub stop: CancellationToken,
}

impl fmt::Debug for GroupParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupParts").finish_non_exhaustive()
    }
}

/// The consumer groups of one broker. Clones share the same state.
#[derive(Clone)]
pub struct ConsumerGroups {
    pub(super) shared: Arc<GroupsInner>,
}

pub(super) struct GroupsInner {
    pub(super) parts: GroupParts,
    dispatchers: Mutex<BTreeMap<ConsumerGroupId, mpsc::Sender<Input>>>,
    pub(super) participants: Mutex<Participants>,
    /// For each partition that this broker leads: the term, and when it began to lead.
    leaderships: Mutex<BTreeMap<GroupId, (u64, Duration)>>,
}

impl fmt::Debug for ConsumerGroups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dispatchers = self.shared.dispatchers.lock().len();
        f.debug_struct("ConsumerGroups")
            .field("dispatchers", &dispatchers)
            .finish_non_exhaustive()
    }
}

/// Why a request about a consumer group was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct GroupError {
    /// The kind of the failure.
    pub code: ErrorCode,
    /// What failed, and what to do.
    pub detail: String,
}

impl GroupError {
    pub(super) fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self {
            code,
            detail: detail.into(),
        }
    }

    fn stopping() -> Self {
        Self::new(ErrorCode::DRAINING, "the broker is shutting down")
    }
}

impl From<MetadataError> for GroupError {
    fn from(error: MetadataError) -> Self {
        Self::new(error.code, error.detail)
    }
}

/// A member's stream. Dropping it counts as a lost connection.
#[derive(Debug)]
pub(crate) struct Membership {
    stream: StreamNumber,
    inputs: mpsc::Sender<Input>,
    finished: bool,
    pub(crate) participant: Arc<Participant>,
}

impl ConsumerGroups {
    /// Starts the tasks that all groups share.
    #[must_use]
    pub fn start(parts: GroupParts) -> Self {
        let groups = Self {
            shared: Arc::new(GroupsInner {
                parts,
                dispatchers: Mutex::default(),
                participants: Mutex::default(),
                leaderships: Mutex::default(),
            }),
        };
        let parts = &groups.shared.parts;
        let (follower, sweeper) = (groups.clone(), groups.clone());
        let stop = parts.stop.clone();
        parts.tracker.spawn(async move {
            // Ends with the broker.
            let _stopped = stop
                .run_until_cancelled(follower.follow_leaderships())
                .await;
        });
        let stop = parts.stop.clone();
        parts.tracker.spawn(async move {
            // Ends with the broker.
            let _stopped = stop.run_until_cancelled(sweeper.sweep()).await;
        });
        let (stop, releaser) = (parts.stop.clone(), groups.clone());
        parts.tracker.spawn(async move {
            let GroupsInner {
                parts,
                participants,
                ..
            } = &*releaser.shared;
            let releasing =
                release::run(&parts.metadata, participants, &*parts.clock, &parts.metrics);
            // Ends with the broker.
            let _stopped = stop.run_until_cancelled(releasing).await;
        });
        let (stop, meter) = (parts.stop.clone(), groups.clone());
        parts.tracker.spawn(async move {
            // Ends with the broker.
            let _stopped = stop.run_until_cancelled(meter.measure_lag()).await;
        });
        groups
    }

    /// Adds a member. Frames for it are sent to `frames`, until the membership is dropped or the dispatcher
    /// closes the channel after an End frame. `announces`: the client has `FEATURE_FAILING_JOBS`.
    pub(crate) async fn join(
        &self,
        principal: &Principal,
        params: &GroupParams,
        join: &GroupJoin,
        announces: bool,
        frames: mpsc::Sender<Bytes>,
    ) -> Result<Membership, GroupError> {
        let session = Duration::from_millis(u64::from(params.session_ms));
        if !(SESSION_MIN..=SESSION_MAX).contains(&session) {
            let detail = format!(
                "group.session_timeout_ms = {} is not between {} and {}",
                params.session_ms,
                SESSION_MIN.as_millis(),
                SESSION_MAX.as_millis()
            );
            return Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }
        let topics = TopicPatterns::new(join.topics.iter().map(|topic| topic.as_str()));
        let topics =
            topics.map_err(|detail| GroupError::new(ErrorCode::INVALID_ARGUMENT, detail))?;
        let metadata = &self.shared.parts.metadata;
        let group = metadata
            .consumer_group(params.group.as_str(), &join.settings, principal)
            .await?;
        if group.settings.order != GroupOrder::Partition {
            self.refuse_compacted(&topics)?;
        }
        self.refuse_full_partitions(&group, &topics)?;
        let participant = Participant {
            principal: principal.clone(),
            topics: topics.clone(),
            named: join.settings.to_vec(),
        };
        let participant = self.shared.participants.lock().add(group.id, participant);
        let joining = Joining {
            member: params.member,
            epoch: params.epoch,
            principal: principal.key(),
            client: principal.to_string(),
            topics,
            session,
            stays: params.stays,
            announces,
        };
        let (answer, joined) = oneshot::channel();
        let inputs = self
            .send(
                &group,
                |answer| Input::Join {
                    joining,
                    frames,
                    answer,
                },
                answer,
            )
            .await?;
        let stream = joined.await.map_err(|_| GroupError::stopping())?;
        let stream = stream.map_err(|refusal| refused(refusal, &group))?;
        Ok(Membership {
            stream,
            inputs,
            finished: false,
            participant,
        })
    }

    /// Whether a group deletes the records of a topic that it is done with, now or as soon as a member with the right joins.
    pub(crate) fn releases(
        &self,
        group: &ConsumerGroup,
        topic: &str,
        domain: &TrustDomain,
    ) -> bool {
        let rules = self.shared.parts.metadata.access_rules();
        let author = group
            .authors
            .release
            .as_deref()
            .and_then(|name| Principal::named(name, domain).ok());
        let may_delete = |author: Principal| {
            rules
                .check(&author, Permission::Delete, Some(topic))
                .is_ok()
        };
        let does_now = || {
            self.shared
                .participants
                .lock()
                .check_release(&rules, group, topic)
                .is_ok()
        };
        group.settings.release && (author.is_none_or(may_delete) || does_now())
    }

    /// A group would get no records of a partition that has the positions of too many others.
    fn refuse_full_partitions(
        &self,
        group: &ConsumerGroup,
        topics: &TopicPatterns,
    ) -> Result<(), GroupError> {
        let is_full = |partition: &&Partition| {
            let cursors = partition.cursors().read();
            cursors.len() >= CURSORS_MAX
                && cursors.get(group.id).is_none()
                && topics.match_topic(partition.spec().name.as_str())
        };
        self.shared.parts.partitions.led().iter().find(is_full).map_or(Ok(()), |partition| {
            let detail = format!(
                "{CURSORS_MAX} consumer groups have a position in {}: delete one with `quorate group delete`, and join again after 10 s",
                partition.spec().label()
            );
            Err(GroupError::new(ErrorCode::QUOTA_EXCEEDED, detail))
        })
    }

    /// A work queue notes each record that it has handled, and compaction removes records without asking it.
    fn refuse_compacted(&self, topics: &TopicPatterns) -> Result<(), GroupError> {
        let topology = self.shared.parts.metadata.topology();
        let named = |topic: &&Arc<Topic>| {
            topics
                .as_slice()
                .iter()
                .any(|name| name == topic.name.as_str())
        };
        let mut compacted = topology
            .topics()
            .filter(|topic| topic.settings.is_compacted());
        compacted.find(named).map_or(Ok(()), |topic| {
            let detail = format!(
                "topic {} is compacted, and a work queue needs every message: consume it with group.order = partition",
                topic.name
            );
            Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail))
        })
    }

    /// Sends an input to the dispatcher of a group, and starts the dispatcher if there is none.
    pub(super) async fn send<A>(
        &self,
        group: &Arc<ConsumerGroup>,
        input: impl FnOnce(A) -> Input,
        answer: A,
    ) -> Result<mpsc::Sender<Input>, GroupError> {
        let inputs = self.dispatcher(group);
        let sent = inputs.send(input(answer)).await;
        sent.map_err(|_| GroupError::stopping())?;
        Ok(inputs)
    }

    /// Sends an input to the dispatcher of a group. Returns false if there is none.
    pub(super) async fn ask(&self, group: &ConsumerGroup, input: Input) -> bool {
        let inputs = self.shared.dispatchers.lock().get(&group.id).cloned();
        match inputs {
            Some(inputs) => inputs.send(input).await.is_ok(),
            None => false,
        }
    }

    fn dispatcher(&self, group: &Arc<ConsumerGroup>) -> mpsc::Sender<Input> {
        let mut dispatchers = self.shared.dispatchers.lock();
        if let Some(inputs) = dispatchers
            .get(&group.id)
            .filter(|inputs| !inputs.is_closed())
        {
            return inputs.clone();
        }
        let (inputs, received) = mpsc::channel(INPUTS_MAX);
        dispatchers.insert(group.id, inputs.clone());
        let dispatcher = Dispatcher::new(self.clone(), Arc::clone(group), received);
        let parts = &self.shared.parts;
        let stop = parts.stop.clone();
        parts.tracker.spawn(async move {
            // Ends with the broker.
            let _stopped = stop.run_until_cancelled(dispatcher.run()).await;
        });
        inputs
    }

    /// Ends a dispatcher that has nothing to do. Returns false if an input has arrived.
    pub(super) fn retire(
        &self,
        group: ConsumerGroupId,
        received: &mut mpsc::Receiver<Input>,
    ) -> bool {
        let mut dispatchers = self.shared.dispatchers.lock();
        // Inputs are sent through clones of the sender in the map, which are taken under its lock.
        let only = dispatchers
            .get(&group)
            .is_none_or(|inputs| inputs.strong_count() == 1);
        if !only || !received.is_empty() {
            return false;
        }
        dispatchers.remove(&group);
        received.close();
        true
    }

    /// The session times that the log of a partition gets count from now on.
    pub(super) fn note_sessions(&self, partition: &Partition, term: u64, changes: &[CursorChange]) {
        if changes.iter().any(CursorChange::has_session) {
            let now = self.shared.parts.clock.monotonic();
            let mut leaderships = self.shared.leaderships.lock();
            leaderships.insert(partition.spec().group, (term, now));
        }
    }

    /// From when on the session times in the log of a partition count: since this broker leads the partition in this term, or
    /// since it wrote one.
    pub(super) fn leading_since(&self, group: GroupId, term: u64) -> Duration {
        let now = self.shared.parts.clock.monotonic();
        let mut leaderships = self.shared.leaderships.lock();
        let known = leaderships.entry(group).or_insert((term, now));
        if known.0 != term {
            *known = (term, now);
        }
        known.1
    }

    fn note_leaderships(&self) {
        let mut groups = BTreeSet::new();
        for partition in self.shared.parts.partitions.led() {
            let (group, term) = (partition.spec().group, partition.leadership().borrow().term);
            self.leading_since(group, term.get());
            groups.insert(group);
        }
        let mut leaderships = self.shared.leaderships.lock();
        leaderships.retain(|group, _| groups.contains(group));
    }

    /// Notes when this broker begins to lead partitions, also while no group uses them.
    async fn follow_leaderships(self) {
        let mut changes = self.shared.parts.partitions.leadership_changes();
        loop {
            self.note_leaderships();
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Removes positions of groups that were deleted.
    async fn sweep(self) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let parts = &self.shared.parts;
            let topology = parts.metadata.topology();
            for partition in parts.partitions.led() {
                let deleted: Vec<_> = {
                    let cursors = partition.cursors().read();
                    let groups = cursors.groups();
                    let deleted = groups.filter(|group| !topology.has_consumer_group(*group));
                    deleted.map(|group| (group, CursorChange::End)).collect()
                };
                if deleted.is_empty() {
                    continue;
                }
                // A leadership may end at any time; the next leader tries again.
                if let Err(error) = partition.change_cursors(&deleted).await {
                    let partition = partition.spec().label();
                    tracing::debug!(partition, %error, "could not remove positions of deleted groups");
                }
            }
        }
    }
}

fn refused(refusal: JoinRefusal, group: &ConsumerGroup) -> GroupError {
    let name = &group.name;
    match refusal {
        JoinRefusal::ForeignId => {
            let detail = format!("the member id of group {name} belongs to another principal");
            GroupError::new(ErrorCode::AUTHORIZATION_FAILED, detail)
        }
        JoinRefusal::Replaced => {
            let detail =
                format!("a newer process has joined group {name} with the same member name");
            GroupError::new(ErrorCode::STALE_GENERATION, detail)
        }
        JoinRefusal::Full => {
            let detail = format!("group {name} has too many members");
            GroupError::new(ErrorCode::QUOTA_EXCEEDED, detail)
        }
    }
}

impl Membership {
    /// Applies a quota to the records that a work queue lends to the member.
    pub(crate) async fn limit(&self, throttle: Throttle) {
        let input = Input::Limit(self.stream, throttle);
        // A dispatcher that has ended lends nothing.
        let _ended = self.inputs.send(input).await.is_err();
    }

    /// The member has sent a heartbeat. Returns false if the group has ended here.
    pub(crate) async fn heard(&self) -> bool {
        self.inputs.send(Input::Heard(self.stream)).await.is_ok()
    }

    /// The member keeps no partitions when it closes its stream, although it has a name. `aborted`: its program has crashed.
    pub(crate) async fn will_not_return(&self, aborted: bool) -> bool {
        let stream = self.stream;
        self.inputs
            .send(Input::WillNotReturn { stream, aborted })
            .await
            .is_ok()
    }

    /// The member says which record its program has. The answer is a frame.
    pub(crate) async fn announce(&self, running: Announce) -> bool {
        self.inputs
            .send(Input::Announce(self.stream, running))
            .await
            .is_ok()
    }

    /// The member has settled records. The answer is a frame.
    pub(crate) async fn settle(&self, settle: Settle) -> bool {
        let input = Input::Settle(self.stream, Box::new(settle));
        self.inputs.send(input).await.is_ok()
    }

    /// How many records of a work queue the member may have.
    pub(crate) async fn set_demand(&self, demand: Demand) -> bool {
        let stream = self.stream;
        let event = QueueEvent::Demand { stream, demand };
        self.inputs.send(Input::Queue(event)).await.is_ok()
    }

    /// The member has said which records of a work queue it has.
    pub(crate) async fn claim(&self, claim: &Claim) -> bool {
        let event = QueueEvent::Claim {
            stream: self.stream,
            assignment: claim.assignment,
            held: offset_ranges(claim.from, &claim.held).collect(),
        };
        self.inputs.send(Input::Queue(event)).await.is_ok()
    }

    /// The member has closed its stream.
    pub(crate) async fn leave(mut self) {
        self.finished = true;
        let (stream, finished) = (self.stream, true);
        // If the dispatcher has ended, the member is gone already.
        let _ended = self
            .inputs
            .send(Input::Closed { stream, finished })
            .await
            .is_err();
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        if !self.finished {
            let (stream, finished) = (self.stream, false);
            // If the queue is full, the member's session ends by itself.
            let _full = self
                .inputs
                .try_send(Input::Closed { stream, finished })
                .is_err();
        }
    }
}
