//! The consumer groups of one broker: starts and retires their dispatchers, and removes the
//! positions of deleted groups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_protocol::{ConsumerGroupId, ErrorCode, GroupId, Offset, Permission, TopicId};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::auth::{Principal, TrustDomain};
use crate::clock::Clock;
use crate::consumer_groups::log::shared_times::SharedTimes;
use crate::consumer_groups::release::side_effects::MemberHistory;
use crate::consumer_groups::runtime::dispatcher::{Dispatcher, Input};
use crate::consumer_groups::runtime::used_topics::UsedTopics;
use crate::metadata::{ConsumerGroup, Metadata, MetadataError};
use crate::metrics::{Metrics, Task};
use crate::partition::cursors::CursorChange;
use crate::partition::{ChangeCursor, Partition, Registry};

/// Capacity of a dispatcher's input queue.
const INPUTS_MAX: usize = 1_024;
/// How often positions of deleted groups are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The dependencies of [`ConsumerGroups`].
pub struct GroupParts {
    /// Names and settings of the groups.
    pub metadata: Metadata,
    /// The partitions of this broker.
    pub partitions: Registry,
    /// The clock for session timeouts.
    pub clock: Arc<dyn Clock>,
    /// `raft.election_ms_max`. An isolated leader may keep serving for twice this time.
    pub election_max: Duration,
    /// The metrics of this broker.
    pub metrics: Arc<Metrics>,
    /// Owns the background tasks.
    pub tracker: TaskTracker,
    /// Cancels the background tasks.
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
    pub(in crate::consumer_groups) shared: Arc<GroupsInner>,
}

pub(crate) struct GroupsInner {
    pub(crate) parts: GroupParts,
    dispatchers: Mutex<BTreeMap<ConsumerGroupId, mpsc::Sender<Input>>>,
    pub(crate) member_history: Mutex<MemberHistory>,
    /// For each partition that this broker leads: the term, and when it began to lead.
    leaderships: Mutex<BTreeMap<GroupId, (u64, Duration)>>,
    used_topics: Mutex<UsedTopics>,
    pub(super) times: SharedTimes,
    /// When this broker last saw each group in use, in microseconds since the Unix epoch.
    pub(super) last_uses: Mutex<BTreeMap<ConsumerGroupId, u64>>,
    /// For each position that has removed records: the log start up to which they are counted.
    pub(super) counted_below: Mutex<BTreeMap<(GroupId, ConsumerGroupId), Offset>>,
    /// For each position in a grown topic that is about to be moved: until when that is expected.
    pub(super) moving: Mutex<BTreeMap<(GroupId, ConsumerGroupId), Duration>>,
    checks_wake_ups: AtomicBool,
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
    pub(in crate::consumer_groups) fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self {
            code,
            detail: detail.into(),
        }
    }

    pub(super) fn stopping() -> Self {
        Self::new(ErrorCode::DRAINING, "the broker is shutting down")
    }
}

impl From<MetadataError> for GroupError {
    fn from(error: MetadataError) -> Self {
        Self::new(error.code, error.detail)
    }
}

impl ConsumerGroups {
    pub(in crate::consumer_groups) fn new(parts: GroupParts) -> Self {
        Self {
            shared: Arc::new(GroupsInner {
                parts,
                dispatchers: Mutex::default(),
                member_history: Mutex::default(),
                leaderships: Mutex::default(),
                used_topics: Mutex::default(),
                times: SharedTimes::default(),
                last_uses: Mutex::default(),
                counted_below: Mutex::default(),
                moving: Mutex::default(),
                checks_wake_ups: AtomicBool::new(false),
            }),
        }
    }

    /// Runs a task until it returns or the broker stops.
    pub(in crate::consumer_groups) fn start_task(
        &self,
        task: Task,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        let parts = &self.shared.parts;
        let stop = parts.stop.clone();
        parts
            .metrics
            .start_task(&parts.tracker, task, stop.run_until_cancelled_owned(work));
    }

    /// Whether a group deletes the finished records of a topic, now or as soon as an authorized
    /// member joins.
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
                .member_history
                .lock()
                .check_release(&rules, group, topic)
                .is_ok()
        };
        group.settings.release && (author.is_none_or(may_delete) || does_now())
    }

    pub(crate) fn group(&self, name: &str) -> Result<Arc<ConsumerGroup>, GroupError> {
        let topology = self.shared.parts.metadata.topology();
        let group = topology.consumer_group(name).cloned();
        group.ok_or_else(|| {
            let detail = format!("there is no consumer group {name}");
            GroupError::new(ErrorCode::UNKNOWN_GROUP, detail)
        })
    }

    /// Sends an input to the dispatcher of a group, and starts the dispatcher if there is none.
    pub(in crate::consumer_groups) async fn send<A>(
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
    pub(in crate::consumer_groups) async fn ask(
        &self,
        group: &ConsumerGroup,
        input: Input,
    ) -> bool {
        let inputs = self.shared.dispatchers.lock().get(&group.id).cloned();
        match inputs {
            Some(inputs) => inputs.send(input).await.is_ok(),
            None => false,
        }
    }

    fn dispatcher(&self, group: &Arc<ConsumerGroup>) -> mpsc::Sender<Input> {
        let mut dispatchers = self.shared.dispatchers.lock();
        // The channel of a dispatcher that has panicked is closed, so another one takes its place.
        if let Some(inputs) = dispatchers
            .get(&group.id)
            .filter(|inputs| !inputs.is_closed())
        {
            return inputs.clone();
        }
        let (inputs, received) = mpsc::channel(INPUTS_MAX);
        dispatchers.insert(group.id, inputs.clone());
        let dispatcher = Dispatcher::new(self.clone(), Arc::clone(group), received);
        self.start_task(
            Task::transient("consumer group").for_client(true),
            dispatcher.run(),
        );
        inputs
    }

    /// Retires an idle dispatcher. Returns false if an input has arrived or may be on its way.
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

    /// Forgets the dispatcher of a deleted group, unless a late request has started another one.
    pub(super) fn forget_closed(&self, group: ConsumerGroupId) {
        let mut dispatchers = self.shared.dispatchers.lock();
        if dispatchers.get(&group).is_some_and(mpsc::Sender::is_closed) {
            dispatchers.remove(&group);
        }
    }

    /// Restarts the clock of a partition's persisted session timeouts if `changes` writes one.
    pub(super) fn note_sessions(&self, partition: &Partition, term: u64, changes: &[CursorChange]) {
        if changes.iter().any(CursorChange::has_session) {
            let now = self.shared.parts.clock.monotonic();
            let mut leaderships = self.shared.leaderships.lock();
            leaderships.insert(partition.spec().group, (term, now));
        }
    }

    /// When the persisted session timeouts of a partition began to run: when this broker became its
    /// leader in this term, or when it last wrote one.
    pub(super) fn leading_since(&self, group: GroupId, term: u64) -> Duration {
        let now = self.shared.parts.clock.monotonic();
        let mut leaderships = self.shared.leaderships.lock();
        let known = leaderships.entry(group).or_insert((term, now));
        if known.0 != term {
            *known = (term, now);
        }
        known.1
    }

    /// The topics in which a group may have a position on this broker.
    pub(super) fn used_topics(&self, group: ConsumerGroupId) -> BTreeSet<TopicId> {
        self.update_used_topics().of(group)
    }

    pub(super) fn add_used_topics(
        &self,
        group: ConsumerGroupId,
        topics: impl Iterator<Item = TopicId>,
    ) {
        self.shared.used_topics.lock().add(group, topics);
    }

    /// Inspects the latest changes of leadership, and wakes the dispatchers that they concern.
    fn update_used_topics(&self) -> MutexGuard<'_, UsedTopics> {
        let parts = &self.shared.parts;
        let mut used = self.shared.used_topics.lock();
        used.follow_leaderships(&parts.partitions, parts.metadata.dispatcher_watchers());
        used
    }

    /// Makes the dispatchers walk all topics after each event, and panic if they have missed a
    /// change.
    pub(crate) fn check_wake_ups(&self) {
        self.shared.checks_wake_ups.store(true, Ordering::Relaxed);
    }

    pub(super) fn checks_wake_ups(&self) -> bool {
        self.shared.checks_wake_ups.load(Ordering::Relaxed)
    }

    fn note_leadership(&self, group: GroupId) {
        let partition = self.shared.parts.partitions.by_group(group);
        let leadership = partition.map(|partition| *partition.leadership().borrow());
        if let Some(leadership) = leadership.filter(|leadership| leadership.ready) {
            self.leading_since(group, leadership.term.get());
        } else {
            self.shared.leaderships.lock().remove(&group);
        }
    }

    /// Records when this broker becomes the leader of each partition, even while no group uses it.
    pub(in crate::consumer_groups) async fn follow_leaderships(self) {
        let mut changes = self.shared.parts.partitions.leadership_changes();
        let mut cursor = ChangeCursor::default();
        loop {
            for group in self.shared.parts.partitions.changed_since(&mut cursor) {
                self.note_leadership(group);
            }
            drop(self.update_used_topics());
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Removes positions of groups that were deleted, and frees what else is no longer needed.
    pub(in crate::consumer_groups) async fn sweep(self) {
        let parts = &self.shared.parts;
        loop {
            tokio::time::sleep(parts.clock.interval(SWEEP_INTERVAL)).await;
            let topology = parts.metadata.topology();
            let dispatchers = parts.metadata.dispatcher_watchers();
            self.update_used_topics()
                .sweep(&topology, &parts.partitions, dispatchers);
            self.shared.times.clear();
            // A replica is closed without a change of its leadership.
            let is_open = |group: &GroupId| parts.partitions.by_group(*group).is_some();
            self.shared
                .leaderships
                .lock()
                .retain(|group, _| is_open(group));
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
