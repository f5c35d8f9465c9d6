//! The state that all tasks and handles of one client share.

pub(crate) mod budget;
mod keyed_semaphore;
pub(crate) mod renewal;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Once};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::internal::{Backoff, CONNECTION_REQUESTS_MAX, millis_u32};
use quorate_protocol::{
    Blob, Body, Bounded, BrokerId, DescribeTopic, ErrorClass, ErrorCode, InitProducer, InstanceId,
    ListTopics, MetadataReply, MetadataRequest, Outcome, PartitionId, ProducerGranted, Rpc,
    StreamOpen, StreamType, Text, Throttled, TopicId, TopicInfo, TopicList, TopicName, rpc,
    similar_names,
};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::{Hosting, Options};
use crate::connection::{Dialer, Environment, Link};
use crate::core::budget::{MemoryBudget, PageAdmission};
use crate::core::keyed_semaphore::KeyedSemaphore;
use crate::core::renewal::CertificateRenewer;
use crate::error::{Error, Result};
use crate::event::{Event, EventBus, QuotaLimit};
use crate::pool::{Pool, own_task};
use crate::position::Start;
use crate::record::expiry::Expiry;
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::clock::Clock;
use crate::runtime::cluster_clock::ClusterClock;
use crate::runtime::exit::ExitWait;
use crate::runtime::random::{random, random_id};
use crate::runtime::timers::Timers;
use crate::stats::Counters;
use crate::timeouts::silence::SilenceTimer;
use crate::timeouts::throttling::Throttling;
use crate::topology::Topology;

/// How long a broker may take to answer before another broker is asked too.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_millis(300);
/// How long the other broker may take.
pub(crate) const PROBE_LIMIT: Duration = Duration::from_secs(1);
/// How long a refused batch waits for the report that its topic has grown.
const GROWTH_WAIT: Duration = Duration::from_millis(200);

/// Lookups of keys at a time at one broker, which limits the requests of a connection. More than
/// `SAME_CALLS_MAX`, so that one partition that does not answer leaves room for the others.
const LOOKUPS_MAX: usize = 48;
/// Reads or lookups of one partition at a time, and admin requests of one kind. Without a limit, a
/// burst of calls would open connections until the broker refuses them.
const SAME_CALLS_MAX: usize = 32;
const _: () = assert!(
    SAME_CALLS_MAX < LOOKUPS_MAX && LOOKUPS_MAX < CONNECTION_REQUESTS_MAX,
    "one partition leaves room for other lookups, and lookups for other requests"
);

/// The options, connections, topology and tasks of one client.
#[derive(Clone)]
pub(crate) struct Core {
    /// The caller of the HTTP gateway that brokers authorize streams and requests for.
    pub(crate) caller: Option<Arc<Text<256>>>,
    pub(crate) options: Arc<Options>,
    pub(crate) clock: Clock,
    pub(crate) cluster_clock: ClusterClock,
    pub(crate) events: EventBus,
    pub(crate) counters: Arc<Counters>,
    pub(crate) throttling: Arc<Throttling>,
    pub(crate) topology: Arc<Topology>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) renewer: Arc<CertificateRenewer>,
    pub(crate) tracker: TaskTracker,
    /// Runs the client's tasks.
    pub(crate) executor: ClientRuntime,
    /// The runtime in which the program opened the client.
    pub(crate) opener: Option<Handle>,
    pub(crate) exit: Arc<ExitWait>,
    /// Whether consumers yield by elapsed time. The simulator must not depend on real time, and the
    /// C library takes a pending poll to mean that there is no record.
    pub(crate) consumers_yield: bool,
    /// One task for each member of a group, until it has left.
    pub(crate) members: TaskTracker,
    /// Tells the members to leave.
    pub(crate) closing: CancellationToken,
    pub(crate) cancel: CancellationToken,
    pub(crate) budget: Arc<MemoryBudget>,
    pub(crate) page_admission: PageAdmission,
    /// Allows one metadata request per topic at a time. The other callers wait for its answer.
    asking: KeyedSemaphore<String>,
    /// Lookups of keys at a time: brokers limit the requests of a connection.
    pub(crate) lookups: KeyedSemaphore<BrokerId>,
    /// Each caller has its own, so that its quota delays no other caller.
    pub(crate) turns: CallTurns,
    /// Topics whose leader another broker is being asked for.
    pub(crate) probing: Arc<Mutex<BTreeSet<String>>>,
    /// Brokers that have failed this client as followers, and until when it reads from leaders
    /// instead.
    pub(crate) failed_followers: Arc<Mutex<BTreeMap<BrokerId, Duration>>>,
    /// Warns that `client.zone` has no replica.
    pub(crate) zone_warning: Arc<Once>,
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("servers", &self.options.client.seeds())
            .field("client_id", &self.options.client.client_id)
            .field("state", &self.pool.state())
            .finish_non_exhaustive()
    }
}

/// Limits the calls of the same kind that are in progress. The others wait, within their timeouts.
#[derive(Debug, Clone)]
pub(crate) struct CallTurns {
    pub(crate) reads: KeyedSemaphore<(TopicId, PartitionId)>,
    pub(crate) lookups: KeyedSemaphore<(TopicId, PartitionId)>,
    /// By operation, and by broker if the request is for a certain one.
    pub(crate) admin_requests: KeyedSemaphore<(u16, Option<BrokerId>)>,
    /// By topic: one call opens the producer that `Client::publish` keeps.
    pub(crate) kept_producers: KeyedSemaphore<String>,
}

impl CallTurns {
    fn new() -> Self {
        Self {
            reads: KeyedSemaphore::new(SAME_CALLS_MAX),
            lookups: KeyedSemaphore::new(SAME_CALLS_MAX),
            admin_requests: KeyedSemaphore::new(SAME_CALLS_MAX),
            kept_producers: KeyedSemaphore::new(1),
        }
    }
}

impl Core {
    /// Tells the application that a broker delays a stream.
    pub(crate) fn report_quota(&self, limit: QuotaLimit, notice: &Throttled) {
        let now = self.clock.monotonic();
        self.throttling.report(&self.events, now, limit, notice);
    }

    /// The first frame of a stream of this client.
    pub(crate) fn stream_open(
        &self,
        stream: StreamType,
        topic: TopicId,
        partition: PartitionId,
        params: Blob<1024>,
    ) -> StreamOpen {
        StreamOpen {
            stream,
            topic,
            partition,
            topology_epoch: self.topology.epoch(),
            deadline_ms: millis_u32(self.options.client.request_timeout),
            on_behalf_of: self.caller.as_deref().cloned(),
            params,
        }
    }

    /// The cluster's time in microseconds since the Unix epoch. Waits for the first connection.
    pub(crate) async fn cluster_micros(&self) -> Result<u64> {
        if self.cluster_clock.known_micros().is_none() {
            Box::pin(self.pool.any_in_time()).await?;
        }
        Ok(self.cluster_clock.micros())
    }

    /// Waits for the start of a reader or a group if it is in the near future, and refuses a later
    /// one: brokers would begin with the next record. Afterwards the cluster's time is known, if the
    /// start depends on it.
    pub(crate) async fn await_start(&self, start: Start) -> Result<()> {
        /// A program may take the present from its own clock, which is seldom exact.
        const AHEAD_MAX: Duration = Duration::from_secs(5);

        if !matches!(start, Start::Time(_) | Start::Ago(_)) {
            return Ok(());
        }
        let ahead = start.ahead_of(self.cluster_micros().await?);
        if ahead > AHEAD_MAX {
            let message = format!(
                "the start is {} s ahead of the cluster's clock, and no record is from the future",
                ahead.as_secs()
            );
            return Err(Error::invalid(message).with_help(
                "check the time and its zone, write a time ago such as -1h, or start when the time has come",
            ));
        }

        if !ahead.is_zero() {
            self.executor.sleep(ahead).await;
        }
        Ok(())
    }

    /// How the expired records of a topic are handled.
    pub(crate) fn expiry(&self, topic: &str) -> Expiry {
        let known = self.topology.last_known(topic);
        Expiry {
            clock: self.cluster_clock.clone(),
            deletes: known.is_some_and(|topic| topic.settings.is_compacted()),
        }
    }

    pub(crate) fn new(
        options: Options,
        environment: Environment,
        executor: ClientRuntime,
    ) -> Arc<Self> {
        let consumers_yield =
            environment.is_real() && options.client.hosting != Hosting::DedicatedRuntime;
        let clock = if environment.is_real() {
            Clock::start_real(None)
        } else {
            executor.start_clock(environment.wall)
        };
        let cluster_clock = ClusterClock::new(clock);
        let events = EventBus::new();
        let topology = Arc::new(Topology::new(events.clone()));
        let tracker = TaskTracker::new();
        let cancel = CancellationToken::new();

        let dialer = Dialer::new(
            options.client.clone(),
            environment,
            cluster_clock.clone(),
            instance(),
            Arc::clone(&topology),
            events.clone(),
            executor.clone(),
        );

        let opener = Handle::try_current().ok();
        let exit = ExitWait::new(cancel.clone());
        // A client on a runtime of the program ends with it, and logs what is unconfirmed.
        if let Some(opener) = opener.as_ref().filter(|_| executor.is_client_thread()) {
            exit.watch(opener);
        }

        let pool = Arc::new(Pool::new(
            dialer,
            options.client.clone(),
            clock,
            events.clone(),
            tracker.clone(),
            cancel.clone(),
        ));

        Arc::new(Self {
            renewer: Arc::new(CertificateRenewer::new(
                &pool,
                cluster_clock.clone(),
                &events,
            )),
            budget: MemoryBudget::new(options.client.in_flight_bytes_max),
            page_admission: Arc::default(),
            caller: None,
            options: Arc::new(options),
            clock,
            cluster_clock,
            events,
            counters: Arc::default(),
            throttling: Arc::default(),
            topology,
            pool,
            tracker,
            executor,
            opener,
            exit,
            consumers_yield,
            members: TaskTracker::new(),
            closing: CancellationToken::new(),
            cancel,
            asking: KeyedSemaphore::new(1),
            lookups: KeyedSemaphore::new(LOOKUPS_MAX),
            turns: CallTurns::new(),
            probing: Arc::default(),
            failed_followers: Arc::default(),
            zone_warning: Arc::new(Once::new()),
        })
    }

    /// The same connections, topology and tasks for a caller of the HTTP gateway.
    pub(crate) fn with_caller(&self, caller: &str) -> Arc<Self> {
        let caller = Some(Arc::new(Text::clipped(caller)));
        Arc::new(Self {
            caller,
            turns: CallTurns::new(),
            ..self.clone()
        })
    }

    /// Sends a request on one connection, for the caller if there is one.
    pub(crate) async fn request<Question: Body, Answer: Body>(
        &self,
        link: &Link,
        op: Rpc<Question, Answer>,
        request: &Question,
        timeout: Duration,
    ) -> Result<Answer> {
        link.request_for(self.caller.as_deref(), op, request, timeout)
            .await
    }

    /// The timer for a call that begins now.
    pub(crate) fn silence_timer(&self) -> SilenceTimer {
        SilenceTimer::start(self.clock, self.pool.congested())
    }

    /// The client without a caller. It keeps the topology, which all callers share.
    fn own(&self) -> Self {
        Self {
            caller: None,
            ..self.clone()
        }
    }

    /// Makes the members of groups store their answers and leave, and waits for that. Cancel-safe.
    pub(crate) async fn leave_groups(&self) {
        self.closing.cancel();
        self.members.close();
        self.members.wait().await;
    }

    /// Ends every task and closes the connections. Takes at most one second.
    pub(crate) async fn end(&self) {
        self.cancel.cancel();
        self.pool.close().await;
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// The topic, from the topology or from a broker. With `create`, which only producers set, a
    /// missing topic is created if the cluster is configured to do so, and a `TopicCreated` event
    /// is published.
    pub(crate) async fn topic(&self, name: &str, create: bool) -> Result<Arc<TopicInfo>> {
        let valid = TopicName::try_from(name).map_err(|error| Error::invalid(error.to_string()))?;
        if let Some(topic) = self.topology.topic(name) {
            return Ok(topic);
        }
        self.pool.note_need();
        if let Some(_turn) = self.asking.try_acquire(name.to_owned()) {
            return self.find_topic(&valid, create).await;
        }
        // The wait counts, or the calls for a cluster that is down would fail one request timeout
        // after the other.
        let in_turn = Box::pin(async {
            let _turn = self.asking.acquire(name.to_owned()).await;
            self.find_topic(&valid, create).await
        });
        let silence = self.silence_timer();
        let found = silence.within(&self.executor, self.pool.request_timeout(), in_turn);
        found.await.unwrap_or_else(|| Err(self.pool.no_answer()))
    }

    async fn find_topic(&self, name: &TopicName, create: bool) -> Result<Arc<TopicInfo>> {
        if let Some(topic) = self.topology.topic(name.as_str()) {
            return Ok(topic);
        }
        if let Some(topic) = self.look_up(name, false).await? {
            return Ok(topic);
        }
        if create && let Some(topic) = self.look_up(name, true).await? {
            self.report_created(&topic).await;
            return Ok(topic);
        }
        self.topology.forget(name.as_str());
        Err(self.absent(name).await)
    }

    /// Asks a broker for the topics that match these names and patterns.
    pub(crate) async fn look_up_matching(&self, patterns: &[String]) -> Result<()> {
        let request = MetadataRequest {
            topics: Bounded::clipped(patterns.iter().map(|name| Text::clipped(name))),
            create: false,
        };
        let reply = self
            .own()
            .ask(rpc::METADATA, &request, Hedging::IfLate)
            .await?;
        self.pool.learn_brokers(&reply.brokers);
        self.topology.learn(&reply);
        self.pool.wake_maintainer();
        Ok(())
    }

    /// Asks a broker for a topic. With `create`, the broker may create it.
    async fn look_up(&self, name: &TopicName, create: bool) -> Result<Option<Arc<TopicInfo>>> {
        let request = MetadataRequest {
            topics: Bounded::clipped([name.to_text()]),
            create,
        };
        let reply = if create {
            self.ask(rpc::METADATA, &request, Hedging::IfLate).await
        } else {
            self.own()
                .ask(rpc::METADATA, &request, Hedging::IfLate)
                .await
        };
        // Without an answer the caller has no topic, so it publishes nothing.
        let reply: MetadataReply =
            reply.map_err(|error| error.with_outcome(Outcome::NotApplied))?;
        let found = self.learn(name.as_str(), &reply);
        if found.is_none() && reply.epoch < self.topology.epoch() {
            let name = name.as_str();
            let message = format!(
                "the broker is behind with the metadata and does not know the topic `{name}` yet"
            );
            return Err(Error::new(ErrorCode::STALE_TOPOLOGY, message));
        }
        Ok(found)
    }

    /// Publishes an event for a topic that the cluster created, with similar names that may have
    /// been meant.
    async fn report_created(&self, topic: &TopicInfo) {
        let request = ListTopics { internal: false };
        let listing = self.ask(rpc::LIST_TOPICS, &request, Hedging::IfLate);
        let listed: Option<TopicList> = match self.executor.timeout(PROBE_LIMIT, listing).await {
            Ok(listed) => listed.ok(),
            Err(_) => None,
        };

        // If the list fails, the event has no similar names.
        let listed = listed.map_or_else(Bounded::default, |list| list.topics);
        let name = topic.name.as_str();
        let others = listed.iter().map(|other| other.name.as_str());
        let similar: Arc<[String]> = similar_names(name, others.filter(|other| *other != name))
            .into_iter()
            .map(str::to_owned)
            .collect();

        let partitions = topic.partitions.len();
        // Only a similar name suggests a mistake.
        if similar.is_empty() {
            tracing::info!(
                topic = name,
                partitions,
                "the topic did not exist and was created"
            );
        } else {
            tracing::warn!(
                topic = name,
                partitions,
                ?similar,
                "the topic did not exist and was created"
            );
        }
        self.events.publish(Event::TopicCreated {
            topic: Arc::from(name),
            partitions,
            similar,
        });
    }

    /// The error for a topic that does not exist. The broker's own text is preferred, because it
    /// suggests similar names.
    async fn absent(&self, name: &TopicName) -> Error {
        let request = DescribeTopic {
            name: name.to_text(),
        };
        let asking = self.ask(rpc::DESCRIBE_TOPIC, &request, Hedging::IfLate);
        let message = match self.executor.timeout(PROBE_LIMIT, asking).await {
            Ok(Err(error)) if error.code() == ErrorCode::UNKNOWN_TOPIC => error.to_string(),
            _ => format!("there is no topic {}", name.as_str()),
        };
        Error::new(ErrorCode::UNKNOWN_TOPIC, message)
            .with_help(format!("quorate topic create {}", name.as_str()))
    }

    /// Runs a task on the client's runtime, where it may use tokio's timers. Works from any thread,
    /// which `tokio::spawn` does not: the caller may have no runtime.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.executor
            .spawn(self.tracker.track_future(own_task(task)));
    }

    /// Like [`spawn`](Self::spawn). If the runtime ends before the task, `abandoned` gets the error
    /// for the callers that wait for it.
    pub(crate) fn spawn_or(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
        abandoned: impl FnOnce(Error) + Send + 'static,
    ) {
        let (task, guard) = (Box::pin(task), UnfinishedTask(Some(abandoned)));
        self.spawn(async move {
            task.await;
            guard.finish();
        });
    }

    /// Asks a broker for the topic even if it is known: it may have been deleted and recreated.
    pub(crate) async fn topic_now(&self, name: &str, create: bool) -> Result<Arc<TopicInfo>> {
        self.topology.mark_stale(name, self.topology.version());
        self.topic(name, create).await
    }

    /// Waits a short time for a topic to have more than `count` partitions, after a batch was
    /// refused at a boundary.
    pub(crate) async fn await_growth(&self, name: &str, id: TopicId, count: usize) {
        let seen = self.topology.version();
        let growing = self.topology.more_partitions(name, id, count);
        if self.executor.timeout(GROWTH_WAIT, growing).await.is_err() {
            // The broker that reports changes may be behind.
            self.topology.mark_stale(name, seen);
        }
    }

    /// The topic, if it still has this id. `what` names the value that the id came with, such as
    /// "the cursor".
    pub(crate) async fn topic_with_id(
        &self,
        name: &str,
        id: TopicId,
        what: &str,
    ) -> Result<Arc<TopicInfo>> {
        let known = self.topic(name, false).await?;
        if known.id == id {
            return Ok(known);
        }
        // The known topic may be older than the id.
        let topic = self.topic_now(name, false).await?;
        if topic.id == id {
            return Ok(topic);
        }
        let message = format!(
            "the topic `{name}` was deleted and created again, or is a copy from a mirror or a restore: {what} belongs to the \
             earlier topic; start at `earliest` instead, or in a copy at the same offsets, up to the ends at its promotion"
        );
        Err(Error::new(ErrorCode::TOPIC_MISMATCH, message)
            .with_help(format!("quorate read {name} --from earliest; `quorate topic describe {name}` shows `copy_of` and the ends of a copy")))
    }

    /// Merges a broker's answer into the topology. Returns the topic if the answer has it.
    pub(crate) fn learn(&self, name: &str, reply: &MetadataReply) -> Option<Arc<TopicInfo>> {
        self.pool.learn_brokers(&reply.brokers);
        self.topology.learn(reply);
        // The maintenance task asks every broker to report changes of the topic.
        self.pool.wake_maintainer();
        let there = |topic: &TopicInfo| topic.name.as_str() == name;
        let found = reply.topics.iter().any(there);
        self.topology.last_known(name).filter(|_| found)
    }

    /// Asks a broker which brokers there are.
    pub(crate) async fn refresh_brokers(&self) -> Result<()> {
        self.current_brokers().await.map(drop)
    }

    /// Like [`Self::refresh_brokers`]. The pool also keeps brokers that have left the cluster.
    pub(crate) async fn current_brokers(&self) -> Result<Vec<quorate_protocol::BrokerInfo>> {
        let request = brokers_request();
        let reply = self
            .own()
            .ask(rpc::METADATA, &request, Hedging::IfLate)
            .await?;
        self.pool.learn_brokers(&reply.brokers);
        Ok(reply.brokers.into_vec())
    }

    /// Gets a producer id and epoch.
    pub(crate) async fn init_producer(&self, request: &InitProducer) -> Result<ProducerGranted> {
        let Some(name) = &request.name else {
            let granted = self.ask(rpc::INIT_PRODUCER, request, Hedging::IfLate).await;
            // A producer id whose reply was lost is never used.
            return granted.map_err(|error| error.with_outcome(Outcome::NotApplied));
        };
        // A second request would fence the producer that the first one opened.
        let granted = self.ask(rpc::INIT_PRODUCER, request, Hedging::Never).await;
        granted.map_err(|error| match error.outcome() {
            Outcome::Unknown => error.with_unknown_outcome(
                &format!(
                    "an older producer named `{}` may have been fenced",
                    name.as_str()
                ),
                "open the producer again",
            ),
            _ => error,
        })
    }

    /// Asks any broker, and retries within the request timeout while that may help. The outcome of
    /// an error is `Unknown` if a broker may have carried out the request.
    pub(crate) async fn ask<Question: Body, Answer: Body>(
        &self,
        op: Rpc<Question, Answer>,
        request: &Question,
        hedging: Hedging,
    ) -> Result<Answer> {
        let limit = self.options.client.request_timeout;
        let mut last = None;
        let mut open = false;
        let asking = async {
            let client = &self.options.client;
            let mut backoff = Backoff::new(client.reconnect_min / 4, client.reconnect_max);
            let mut failed = None;
            loop {
                let link = match failed.and_then(|failed| self.pool.other_than(failed)) {
                    Some(other) => other,
                    None => self.pool.any().await?,
                };
                // The timeout drops this future at any await, so the state is noted before.
                let earlier = std::mem::replace(&mut open, true);
                let error = match self.exchange(&link, op, request, hedging).await {
                    Ok(answer) => return Ok(answer),
                    Err(error) => error,
                };
                open = earlier || error.outcome() == Outcome::Unknown;
                if !error.is_retryable() && error.code().class() != ErrorClass::Local {
                    return Err(error);
                }
                failed = Some(link.broker);
                let wait = backoff.full_jitter(random());
                let wait = error.retry_after().unwrap_or(wait);
                last = Some(error);
                self.executor.sleep(wait).await;
            }
        };
        let asked = self
            .silence_timer()
            .within(&self.executor, limit, Box::pin(asking))
            .await
            .unwrap_or_else(|| Err(last.unwrap_or_else(|| self.pool.no_answer())));
        asked.map_err(|error| {
            if open {
                error.with_outcome(Outcome::Unknown)
            } else {
                error.with_outcome(Outcome::NotApplied)
            }
        })
    }

    /// Sends a request to one broker and, if it is late and `hedging` allows it, to another one
    /// too.
    async fn exchange<Question: Body, Answer: Body>(
        &self,
        link: &Link,
        op: Rpc<Question, Answer>,
        request: &Question,
        hedging: Hedging,
    ) -> Result<Answer> {
        let limit = self.options.client.request_timeout;
        let asked = self.request(link, op, request, limit);
        tokio::pin!(asked);
        let patience = self.pool.patience(ANSWER_WAIT);
        match self.executor.timeout(patience, &mut asked).await {
            Ok(answer) => return answer,
            Err(_) => self.pool.suspect(link.broker),
        }
        let other = match hedging {
            Hedging::IfLate => tokio::select! {
                biased;
                other = self.pool.reach_other_than(link.broker) => other,
                answer = &mut asked => return answer,
            },
            Hedging::Never => None,
        };
        let Some(other) = other else {
            return asked.await;
        };
        let also = self.request(&other, op, request, limit);
        tokio::pin!(also);
        tokio::select! {
            answer = &mut asked => match answer {
                Ok(answer) => Ok(answer),
                Err(_) => also.await,
            },
            answer = &mut also => match answer {
                Ok(answer) => Ok(answer),
                Err(_) => asked.await,
            },
        }
    }
}

/// Calls its function if it is dropped before the task has finished.
struct UnfinishedTask<F: FnOnce(Error)>(Option<F>);

impl<F: FnOnce(Error)> UnfinishedTask<F> {
    fn finish(mut self) {
        self.0 = None;
    }
}

impl<F: FnOnce(Error)> Drop for UnfinishedTask<F> {
    fn drop(&mut self) {
        if let Some(abandoned) = self.0.take() {
            let message = "the client is closed, because the tokio runtime in which it was connected has ended";
            let help = "connect in a runtime that lives as long as the client; in tests with paused time, connect in each test";
            let error = Error::new(ErrorCode::CLOSED, message).with_help(help);
            abandoned(error.with_outcome(Outcome::NotApplied));
        }
    }
}

/// Whether a request may be sent to two brokers at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hedging {
    /// Yes, if the first broker is late.
    IfLate,
    /// No.
    Never,
}

/// A random number that identifies this client in all its connections.
fn instance() -> InstanceId {
    InstanceId::new(random_id())
}

/// A request for the list of brokers.
pub(crate) fn brokers_request() -> MetadataRequest {
    // The answer has all brokers, whatever the topic. No topic has this name.
    MetadataRequest {
        topics: Bounded::clipped([Text::clipped("__brokers")]),
        create: false,
    }
}
