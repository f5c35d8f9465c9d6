//! Joins consumer groups.

use std::collections::BTreeSet;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    Bounded, ErrorCode, InitProducer, MemberId, MemberWorker, MessageId, ProducerEpoch,
    SurveyGroup, Text, TopicPatterns, WorkerResumed, delivery_id, delivery_number, is_delivery_of,
    rpc,
};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::client_handle::ClientHandle;
use crate::config::{Commit, GroupOptions, Options};
use crate::consumer::time_slice::TimeSlice;
use crate::core::Hedging;
use crate::error::{Error, Result};
use crate::group::assigned::Assigned;
use crate::group::join_progress::{JoinProgress, other_brokers};
use crate::group::member::{MemberIdentity, MemberStream};
use crate::group::name::group_name;
use crate::group::queue::receipt::LoanReceipt;
use crate::group::record::ImplicitAck;
use crate::group::{CLOSE_TIME_MAX, Group};
use crate::position::Start;
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::random::random_id;
use crate::runtime::timers::Timers;

/// How often the member looks for new brokers.
const BROKERS_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of names and patterns of topics.
const TOPICS_MAX: usize = 64;

/// Joins a consumer group when awaited. The methods are named like the `group.*` options.
///
/// Waits until a broker has accepted the member, at most `client.request_timeout_ms`. Fails if an
/// option is invalid, if the group exists with another value of a shared setting, or if this client
/// may not subscribe.
///
/// If the future is dropped, the member leaves the group.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct JoinGroup {
    handle: Arc<ClientHandle>,
    name: String,
    topics: Vec<String>,
    options: GroupOptions,
    is_forwarding: bool,
    stores_leases: bool,
    worker: Option<MemberWorker>,
    resumed: Option<WorkerResumed>,
    error: Option<Error>,
}

impl JoinGroup {
    pub(crate) fn new(handle: &Arc<ClientHandle>, name: &str) -> Self {
        Self {
            options: handle.core.options.group.clone(),
            handle: Arc::clone(handle),
            name: name.to_owned(),
            topics: Vec::new(),
            is_forwarding: false,
            stores_leases: false,
            worker: None,
            resumed: None,
            error: None,
        }
    }

    /// The topics to consume, at most 64. `*` stands for any characters, also of topics that are
    /// created later. With `group.priority`, the member prefers them in this order.
    pub fn topics<T: Into<String>>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        self.topics.extend(topics.into_iter().map(Into::into));
        self
    }

    /// Sets a `group.*` option by its name. An invalid name or value is reported when the builder
    /// is awaited.
    pub fn set(mut self, name: &str, value: &str) -> Self {
        let mut options = Options {
            group: self.options.clone(),
            ..Options::default()
        };
        match options.set(name, value) {
            Ok(()) => self.options = options.group,
            Err(error) => {
                self.error.get_or_insert(error);
            }
        }
        self
    }

    /// Where the group begins if it does not exist yet: `Earliest`, `Latest` or a time. Default: at
    /// the first record in the log. A partition that is created later is consumed from its first
    /// record.
    pub fn from(mut self, start: Start) -> Self {
        if let Err(problem) = self.options.start_at(start) {
            self.error.get_or_insert_with(|| Error::invalid(problem));
        }
        self
    }

    /// A static name for this member. The member keeps its partitions across a restart within its
    /// session timeout. If two processes use the same name, the newer one takes over.
    pub fn member(self, name: &str) -> Self {
        self.set("group.member", name)
    }

    /// How long this member may miss heartbeats before its partitions are reassigned: 2 s to 1 h.
    pub fn session_timeout(self, timeout: Duration) -> Self {
        self.set(
            "group.session_timeout_ms",
            &format!("{}ms", timeout.as_millis()),
        )
    }

    /// The maximum number of records that are delivered and not yet answered.
    pub fn in_flight_max(self, records: usize) -> Self {
        self.set("group.in_flight_max", &records.to_string())
    }

    /// The member passes its records on to another process. Only [`Group::abort`] then counts as a
    /// crash with a record, and the end of this process does not.
    #[doc(hidden)]
    pub const fn forwarding(mut self) -> Self {
        self.is_forwarding = true;
        self
    }

    /// Promises that a forwarding member of a work queue passes on only the records that
    /// [`Group::store_leases`] returns. No leader then waits for the member after its end.
    #[doc(hidden)]
    pub const fn stores_leases(mut self, stores_leases: bool) -> Self {
        self.stores_leases = stores_leases;
        self
    }

    /// The one process that gets all records of this member. Operators see it in its place.
    #[doc(hidden)]
    pub fn worker(mut self, worker: Option<MemberWorker>) -> Self {
        self.worker = worker;
        self
    }

    /// The worker holds only these jobs of its earlier connections, of which the last had the
    /// member `previous`. The other leases of those connections end.
    #[doc(hidden)]
    pub fn resumes(mut self, previous: Option<MemberId>, held: &[LoanReceipt]) -> Self {
        let ids = held.iter().map(|receipt| receipt.id).chain(previous);
        let members: BTreeSet<_> = ids.map(|id| delivery_id(id, 0)).collect();
        let members: Bounded<_, 64> = Bounded::clipped(members);

        // Each member numbers its deliveries from the same start.
        let deliveries = (0..).zip(members.iter()).flat_map(|(index, member)| {
            let own = held
                .iter()
                .filter(|receipt| is_delivery_of(receipt.id, *member));
            own.map(move |receipt| (index, delivery_number(receipt.id)))
        });

        // A part of the list would end the leases of running jobs.
        let held = Bounded::new(deliveries.collect()).ok();
        self.resumed = held
            .filter(|_| !members.is_empty())
            .map(|held| WorkerResumed { members, held });
        self
    }

    /// In a work queue: how long the application may take for a record before the attempt counts as
    /// failed and the record goes to another member. [`crate::GroupRecord::extend`] restarts this
    /// timeout. Zero, the default, means no limit.
    pub fn handle_timeout(self, timeout: Duration) -> Self {
        self.set(
            "group.handle_timeout_ms",
            &format!("{}ms", timeout.as_millis()),
        )
    }

    /// When acknowledgements are committed.
    pub fn commit(mut self, commit: Commit) -> Self {
        self.options.commit = commit;
        self
    }

    /// How long acknowledgements may be batched before they are committed.
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.options.commit_interval = interval;
        self
    }

    /// Asks one broker whether the group exists, because joining would create it.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// There is no such group, or the request has failed.
    #[doc(hidden)]
    pub async fn check_exists(&self) -> Result<()> {
        // A survey waits for no leader. Its page is empty, because no topic's name sorts after `~`.
        let request = SurveyGroup {
            name: group_name(&self.name)?,
            topic: Text::default(),
            after: Text::clipped("~"),
            for_change: false,
        };
        self.handle
            .core
            .ask(rpc::SURVEY_GROUP, &request, Hedging::IfLate)
            .await
            .map(drop)
    }

    /// The topics as they are sent, and as patterns.
    fn check_names(&self) -> Result<(Vec<Text<128>>, TopicPatterns)> {
        if self.topics.is_empty() || self.topics.len() > TOPICS_MAX {
            let message = format!(
                "a member consumes 1 to {TOPICS_MAX} topics, not {}",
                self.topics.len()
            );
            return Err(Error::invalid(message));
        }
        group_name(&self.name)?;
        let topics = self
            .topics
            .iter()
            .map(|topic| Text::try_from(topic.as_str()));
        let topics: Vec<Text<128>> = topics
            .collect::<Result<_, _>>()
            .map_err(|error| Error::invalid(format!("name of a topic: {error}")))?;
        let patterns =
            TopicPatterns::new(self.topics.iter().map(String::as_str)).map_err(Error::invalid)?;
        Ok((topics, patterns))
    }

    async fn join(self) -> Result<Group> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let (topics, patterns) = self.check_names()?;

        let core = Arc::clone(&self.handle.core);
        // A client that was opened lazily learns the brokers from its first connection.
        core.pool.any_in_time().await?;
        if let Some(from) = self.options.from {
            core.await_start(from).await?;
        }
        let named = self.options.member.clone();
        let (member, epoch) = match &named {
            Some(member) => claim(&self.handle, &self.name, member).await?,
            None => (random_member(), ProducerEpoch::new(0)),
        };

        let assigned = Assigned::new(&self.handle, self.name, member, patterns, self.options);
        {
            let mut state = assigned.state.lock();
            state.stores_leases = self.stores_leases;
            state.guard.is_forwarding = self.is_forwarding;
            state.guard.is_shared = self.stores_leases && self.worker.is_none();
        }
        core.exit.add(&assigned);

        let cancel = CancellationToken::new();
        let leave = CancellationToken::new();
        let brokers = core.pool.brokers().into_iter().map(|broker| broker.id);
        let (joining, mut progress) = watch::channel(JoinProgress::asking(brokers));
        let template = MemberStream {
            assigned: Arc::clone(&assigned),
            identity: MemberIdentity {
                member,
                epoch,
                topics: Bounded::clipped(topics),
                stays: named.is_some(),
                worker: self.worker,
                resumed: self.resumed.map(Arc::new),
            },
            broker: quorate_protocol::BrokerId::new(0),
            cancel: cancel.clone(),
            leave: leave.clone(),
            joining,
            expects_all: true,
        };

        let tasks = TaskTracker::new();
        let streams = follow_brokers(template, tasks.clone());
        let failing = Arc::clone(&assigned);
        core.spawn_or(tasks.track_future(streams), move |error| {
            failing.fail(error)
        });
        let leaving = leave_with_client(Arc::clone(&assigned), cancel.clone(), tasks.clone());
        core.spawn(core.members.track_future(leaving));

        let group = Group {
            handle: self.handle,
            commit: assigned.options.commit,
            named: self
                .topics
                .into_iter()
                .filter(|topic| !topic.contains('*'))
                .collect(),
            assigned,
            timer: None,
            slice: TimeSlice::new(&core),
            deferred_error: None,
            implicit_ack: ImplicitAck::OnNext,
            tasks,
            cancel: Some(cancel.drop_guard()),
            leave,
        };

        let limit = core.options.client.request_timeout;
        let decided = async {
            // The sender lives as long as the member's tasks, which do not end before.
            let _ = progress.wait_for(|progress| progress.is_decided).await;
            group.fail_if_ended()
        };
        let joined = core.executor.timeout(limit, decided).await;
        joined.unwrap_or_else(|_| {
            let message = format!("no broker accepted the member within {limit:?}");
            Err(Error::new(ErrorCode::TIMEOUT, message))
        })?;
        other_brokers(&core, &mut progress).await;

        warn_of_missing_topics(&group);
        Ok(group)
    }
}

/// Makes the member leave when its client closes. Ends when it has left, for whatever reason.
async fn leave_with_client(assigned: Arc<Assigned>, cancel: CancellationToken, tasks: TaskTracker) {
    let core = &assigned.core;
    tokio::select! {
        biased;
        // The streams report that the client has ended.
        () = core.cancel.cancelled() => return,
        () = cancel.cancelled() => {}
        () = core.closing.cancelled() => assigned.end_with_client(),
    }
    cancel.cancel();
    tasks.close();
    // If the member cannot reach its brokers, its sessions time out.
    let _ = core.executor.timeout(CLOSE_TIME_MAX, tasks.wait()).await;
    assigned.fail(Error::closed("client"));
}

/// A misspelled name would otherwise look like a topic without records.
fn warn_of_missing_topics(group: &Group) {
    let missing = group.missing_topics();
    let name = group.name().to_owned();
    let core = &group.assigned.core;
    let cancel = core.cancel.clone();
    core.spawn(async move {
        for error in cancel
            .run_until_cancelled(missing)
            .await
            .unwrap_or_default()
        {
            tracing::warn!(
                group = name,
                "{error}; the group gets its records once it is created"
            );
        }
    });
}

/// Keeps a stream to each broker of the cluster.
async fn follow_brokers(template: MemberStream, tasks: TaskTracker) {
    let assigned = Arc::clone(&template.assigned);
    let core = Arc::clone(&assigned.core);
    let cancel = template.cancel.clone();
    let mut known = BTreeSet::new();
    let mut lost_leaders = assigned.lost_leaders();

    loop {
        for broker in core.pool.brokers() {
            if known.insert(broker.id) {
                assigned.add_broker(broker.id);
                let stream = MemberStream {
                    broker: broker.id,
                    ..template.clone()
                };
                core.spawn(tasks.track_future(stream.run()));
            }
        }

        if assigned.failure().is_some() {
            return;
        }
        tokio::select! {
            () = sleep(BROKERS_INTERVAL) => {}
            // The next leader may be a new broker or one that was away, and has to hear from the
            // member within its session timeout.
            Ok(()) = lost_leaders.changed() => core.pool.request_round(),
            () = cancel.cancelled() => return,
            () = core.cancel.cancelled() => return,
        }
        if let Err(error) = core.refresh_brokers().await {
            tracing::debug!(%error, "could not ask for the brokers of the cluster");
        }
    }
}

fn random_member() -> MemberId {
    // Ids that fit in 64 bits are reserved for named members.
    MemberId::new(random_id() | 1 << 64)
}

/// Names of members are kept with those of producers; the hash keeps the two apart and short.
pub(crate) fn stored_member_name(group: &str, member: &str) -> String {
    let hash = MessageId::hash(format!("{group}\n{member}").as_bytes());
    format!("member-{hash}")
}

/// The id of a named member, and an epoch that fences earlier processes with this name.
async fn claim(
    handle: &ClientHandle,
    group: &str,
    member: &str,
) -> Result<(MemberId, ProducerEpoch)> {
    let request = InitProducer {
        name: Some(Text::clipped(&stored_member_name(group, member))),
        resume: None,
    };
    let granted = handle.core.init_producer(&request).await?;
    let member = MemberId::new(u128::from(granted.producer.get()));
    Ok((member, granted.epoch))
}

impl IntoFuture for JoinGroup {
    type Output = Result<Group>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.join()))
    }
}
