//! The client: connects to a cluster, and opens producers, subscriptions and readers.

pub(crate) mod topic_details;

use std::fmt;
use std::future::IntoFuture;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use quorate_net::memory::MemoryPermit;

use crate::admin::Admin;
use crate::caller::UnreportedResult;
use crate::client_handle::ClientHandle;
use crate::config::{Hosting, OpenLockFile, Options};
use crate::connection::Environment;
use crate::consumer::table::OpenTable;
use crate::consumer::{Subscribe, SubscribeTopics};
use crate::copy::Copies;
use crate::core::renewal::RenewCertificate;
use crate::error::{Error, Result};
use crate::event::Events;
use crate::group::{JoinGroup, SettleRecords};
use crate::message::Message;
use crate::pool::State;
use crate::producer::{ProducerBuilder, Publish, Unanswered};
use crate::reader::Read;
use crate::reader::get::Get;
use crate::record::Record;
use crate::requester;
use crate::requester::OpenRequester;
use crate::routing::broker_link::BrokerLink;
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::exit::{EXIT_WAIT_MAX, block_within};
use crate::runtime::timers::Timers;
use crate::spool::OpenSpool;
use crate::stats::{CloseReport, LinkStats, Stats};

/// A connection to a cluster. Clones share it. It closes when the last clone and the last of its
/// producers and subscriptions are dropped.
///
/// Await [`Client::close`] to learn whether every message is stored. A dropped client still sends
/// the messages that `send` accepted, within their delivery timeout. Each message that fails is
/// reported by an [`Event::DeliveryFailed`](crate::Event::DeliveryFailed) and in the log.
///
/// ```no_run
/// # async fn start() -> quorate::Result<()> {
/// use quorate::Client;
/// let client = Client::connect("quorate://localhost:4747").await?;
/// let receipt = client.publish("orders", "hello").await?;
/// println!("{}/{} {:?}", receipt.topic, receipt.partition, receipt.offset);
/// # Ok(()) }
/// ```
///
/// # The end of the program
///
/// A program that ends without a close waits up to 5 s for each client that has unconfirmed
/// messages or acknowledgements. It logs what is unconfirmed then, or prints it on standard error
/// if no subscriber takes warnings. The wait closes nothing, and it happens:
///
/// * when a tokio runtime ends that has opened or dropped the client, as at the end of
///   `#[tokio::main]`;
/// * when the client is dropped outside a tokio runtime. Inside one, a drop never blocks.
///
/// `std::process::exit` runs no destructors, and so does not wait.
///
/// # The background thread
///
/// The client runs its tasks, timers and sockets on a background thread, `quorate-client`. So any
/// executor can await its calls, and heartbeats, acknowledgements, retries and spools go on while
/// the program blocks. This costs two more wake-ups of a thread in each round trip.
/// [`ClientBuilder::on_current_runtime`] does without that thread.
///
/// The client's thread also compresses batches and calls a `ReportSink`. The caller's task copies
/// messages into batches and decodes records. The handlers of `run`, `process` and `for_each` run
/// as tasks of the caller's tokio runtime.
///
/// The network work of one client uses at most one core. Each new client starts a new thread until
/// the process runs one for each core. Further clients share these threads.
///
/// # If your program blocks
///
/// Your own futures wait while you block the runtime, so pass long work to `spawn_blocking`. That
/// includes a `publish` whose message the client has not accepted yet. If such a call was opening a
/// connection, other tasks that need the connection wait too.
///
/// Because the heartbeats go on, a program that hangs keeps its session in a group. Set
/// `group.handle_timeout_ms` to take its records away.
///
/// Subscriptions and groups yield after they have returned records for 10 ms without waiting, so
/// that your other tasks run. A single poll, as by `now_or_never`, can therefore be pending
/// although records have arrived.
///
/// You may await a call in another executor's `block_on` inside a tokio task. Under any executor
/// but tokio's, handlers run in the call's own future. If they use the timers or sockets of the
/// blocked runtime, put the `block_on` inside tokio's `block_in_place`.
///
/// # Forks, signals and namespaces
///
/// * A forked child cannot use the clients of its parent: such a call never ends. The clients that
///   the child opens start new threads.
/// * A client's thread inherits the signal mask of the thread that started it. If you read signals
///   from a `signalfd`, block them before you connect.
/// * A client runs in the network namespace of the thread that opens it, so namespaces do not share
///   threads.
///
/// # Logs
///
/// The client logs to the `tracing` subscriber that was current when the client was opened, or else
/// to the global one. Handlers run in the caller's span.
///
/// A subscriber may block, for example because the program keeps standard output locked. That must
/// not stop the heartbeats, so the client's thread passes its events, without their spans, to
/// another thread. If 10,000 events wait there, further ones are dropped, and a warning counts
/// them.
///
/// In these cases a logger is called directly, and must not block:
///
/// * for most events that a call logs on the caller's own thread;
/// * by a client that was opened with [`ClientBuilder::on_current_runtime`];
/// * if the program has no subscriber, and the feature `log` of `tracing` passes the events to that
///   crate.
#[derive(Clone)]
pub struct Client {
    handle: Arc<ClientHandle>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.handle, f)
    }
}

impl Client {
    /// How long an exit waits for the brokers.
    #[doc(hidden)]
    pub const EXIT_WAIT_MAX: Duration = EXIT_WAIT_MAX;

    /// Connects to these servers, such as `quorate://a:4747,b:4747`. Other options are read from
    /// the environment. Its `client.tunnel` is used only if a broker behind that tunnel advertises
    /// one of these servers.
    ///
    /// Waits until a broker has accepted this client. Tries each server once, until it has been
    /// silent for `client.connect_timeout_ms` after its DNS lookup. While a broker says that it is
    /// busy, tries again for about six times as long. If this future is dropped, the attempt is
    /// cancelled.
    ///
    /// If the environment names no certificates, those of the context in use are taken: the one
    /// that `QUORATE_CONTEXT` names, otherwise the one that `quorate dev` or `quorate ctx use`
    /// selected. An error about certificates names that context.
    ///
    /// # Errors
    /// An option is invalid, no server answers, or the cluster refuses this client.
    pub async fn connect(servers: &str) -> Result<Self> {
        let mut options = Options::of_environment()?;
        options.set("client.servers", servers)?;
        Self::start(options.complete()?, Environment::default()).await
    }

    /// Connects with the options of the environment: `QUORATE_CLIENT__SERVERS`,
    /// `QUORATE_CLIENT__CA_FILE` and so on. Servers and certificates that it does not name are
    /// taken from the context in use. Waits as [`connect`](Self::connect) does. If this future is
    /// dropped, the attempt is cancelled.
    ///
    /// # Errors
    /// An option is invalid, no server answers, or the cluster refuses this client.
    pub async fn from_env() -> Result<Self> {
        let options = Options::of_environment()?.complete()?;
        Self::start(options, Environment::default()).await
    }

    /// Starts a builder with all options of a context of the `quorate` command. Options in the
    /// environment override those of the context, and options set on the builder override both.
    /// Overriding `client.tunnel` drops `client.servers`. Overriding those keeps the tunnel only if
    /// it leads to them. Connecting fails if addresses in the environment may belong to another
    /// cluster than that of the context.
    /// Await the builder to connect.
    ///
    /// ```no_run
    /// # async fn start() -> quorate::Result<()> {
    /// let client = quorate::Client::from_context("prod").client_id("billing").await?;
    /// # Ok(()) }
    /// ```
    pub fn from_context(name: &str) -> ClientBuilder {
        let mut builder = Self::builder();
        builder.error = builder.load(Some(name)).err();
        builder
    }

    /// Starts a builder with the default options. It reads neither the environment nor a context.
    /// Await the builder to connect.
    pub fn builder() -> ClientBuilder {
        ClientBuilder {
            options: Options::default(),
            environment: Environment::default(),
            error: None,
        }
    }

    async fn start(options: Options, environment: Environment) -> Result<Self> {
        let client = Self {
            handle: ClientHandle::create(options, environment)?,
        };
        let core = &client.handle.core;
        if core.options.client.connects_lazily {
            on_any_executor(core.pool.connect_in_background()).await?;
        } else {
            on_any_executor(core.pool.connect_first()).await?;
        }
        client.handle.start_tasks();
        Ok(client)
    }

    /// Publishes one message. Await the returned builder for the receipt.
    pub fn publish(&self, topic: &str, message: impl Into<Message>) -> Publish {
        Publish::new(self.handle.clone(), topic, message.into())
    }

    /// Opens a producer for a topic. Await the returned builder.
    pub fn producer(&self, topic: &str) -> ProducerBuilder {
        ProducerBuilder::new(self.handle.clone(), topic)
    }

    /// Opens a [`Spool`](crate::Spool) that forwards through this client. Await the returned
    /// builder. To open one while no broker answers, use [`ClientBuilder::spool`].
    pub fn spool(&self, directory: impl Into<PathBuf>, topic: &str) -> OpenSpool {
        OpenSpool::in_client(&self.handle, directory.into(), topic)
    }

    /// Subscribes to a topic. Await the returned builder.
    pub fn subscribe(&self, topic: &str) -> Subscribe {
        Subscribe::new(&self.handle, topic)
    }

    /// Subscribes to several topics. `*` in a name stands for any characters: `orders.*` also
    /// follows topics that are created later. Await the returned builder.
    pub fn subscribe_topics(
        &self,
        topics: impl IntoIterator<Item = impl Into<String>>,
    ) -> SubscribeTopics {
        let topics = topics.into_iter().map(Into::into);
        SubscribeTopics::new(&self.handle, topics.collect())
    }

    /// Opens a [`Requester`](crate::Requester), whose replies come through this topic. Await the
    /// returned builder.
    pub fn requester(&self, reply_topic: &str) -> OpenRequester {
        OpenRequester::new(&self.handle, reply_topic)
    }

    /// Answers a request of a [`Requester`](crate::Requester). Await the returned builder to
    /// publish the reply.
    ///
    /// The request names the topic for the reply. If requests come from applications with fewer
    /// rights than this one, compare the header `quorate-reply-to` with the topics that they may
    /// use.
    ///
    /// # Errors
    /// The record is not a request.
    pub fn reply(&self, request: &Record, message: impl Into<Message>) -> Result<Publish> {
        requester::reply(&self.handle, request, message.into())
    }

    /// A client on the same connections, whose streams and requests brokers authorize and audit for
    /// this principal. Only the HTTP gateway in a broker may use it.
    #[doc(hidden)]
    #[must_use]
    pub fn on_behalf_of(&self, caller: &str) -> Self {
        let handle = self.handle.with_caller(caller);
        Self { handle }
    }

    /// Makes subscriptions and members ask for memory at the header of each page. `admit` gets the
    /// caller, whether the subscription is ordered, and the bytes. Without a permit,
    /// ordered subscriptions and members of work queues fail, and others read the page again later.
    ///
    /// The first call applies, to all clients on these connections. Only for the HTTP gateway.
    #[doc(hidden)]
    pub fn admit_pages_with(
        &self,
        admit: impl Fn(Option<&str>, bool, u64) -> Option<MemoryPermit> + Send + Sync + 'static,
    ) {
        self.handle
            .core
            .page_admission
            .get_or_init(|| Box::new(admit));
    }

    /// Joins a consumer group. Name its topics with [`JoinGroup::topics`], and await the builder.
    pub fn group(&self, name: &str) -> JoinGroup {
        JoinGroup::new(&self.handle, name)
    }

    /// Answers records that members of a work queue have handed on as receipts: see
    /// [`GroupRecord::into_receipt`](crate::GroupRecord::into_receipt). Await the returned builder.
    pub fn settle(&self, group: &str) -> SettleRecords {
        SettleRecords::new(&self.handle, group)
    }

    /// Looks up the newest record of a key in a compacted topic. Await the returned builder.
    pub fn get(&self, topic: &str, key: impl Into<Bytes>) -> Get {
        Get::new(&self.handle, topic, key.into())
    }

    /// Keeps the newest record of every key of a compacted topic in memory. Await the returned
    /// builder.
    pub fn table(&self, topic: &str) -> OpenTable {
        OpenTable::new(&self.handle, topic)
    }

    /// Reads a page of a topic's history, or of one partition's. Await the returned builder.
    pub fn read(&self, topic: &str) -> Read {
        Read::new(&self.handle, topic)
    }

    /// Manages topics and the cluster.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(&self.handle)
    }

    /// Reads and writes copies of topics. Not part of the stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn copies(&self) -> Copies {
        Copies::new(&self.handle)
    }

    /// The events of this client from now on. Does not wait.
    #[must_use]
    pub fn events(&self) -> Events {
        self.handle.core.events.subscribe()
    }

    /// The current state of the connections. Does not wait, so it can take some seconds to show
    /// that a broker is gone; [`ping`](Self::ping) asks one.
    #[must_use]
    pub fn state(&self) -> State {
        self.handle.core.pool.state()
    }

    /// The time by the cluster's clock, or before the first connection by that of this machine.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster_time(&self) -> std::time::SystemTime {
        crate::runtime::clock::time_of(self.handle.core.cluster_clock.micros())
    }

    /// What a subscription would return now for a record that it has returned earlier.
    #[doc(hidden)]
    #[must_use]
    pub fn unless_expired(&self, record: Record) -> Option<Record> {
        self.handle.core.expiry(&record.topic).apply(record)
    }

    /// Counters since the start of the client. Does not wait.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let core = &self.handle.core;
        let in_flight = u64::try_from(core.budget.used()).unwrap_or(u64::MAX);
        core.counters.read(in_flight)
    }

    /// Sends a request that needs no permission to any broker, and waits for the answer.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`.
    pub async fn ping(&self) -> Result<()> {
        self.handle.core.refresh_brokers().await
    }

    /// Round-trip time and lost packets of each open connection to a broker. Does not wait.
    #[must_use]
    pub fn links(&self) -> Vec<LinkStats> {
        self.handle.core.pool.link_stats()
    }

    /// Opens a new connection to a broker, as work with that broker would. If this future is
    /// dropped, the attempt is cancelled. Not part of the stable interface.
    ///
    /// # Errors
    /// Why this client cannot reach the broker at the address that it advertises.
    #[doc(hidden)]
    pub async fn connect_to(&self, broker: quorate_protocol::BrokerId) -> Result<BrokerLink> {
        BrokerLink::open(&self.handle.core, broker).await
    }

    /// Replaces `client.cert_file` with a new certificate for the same name and private key. Await
    /// the returned builder.
    ///
    /// Brokers with `authority.dir` issue the certificate. It has the same lifetime as the current
    /// one. A client renews automatically after about two thirds of the lifetime, if it may write
    /// the file.
    pub fn renew_certificate(&self) -> RenewCertificate {
        RenewCertificate::new(Arc::clone(&self.handle.core.renewer))
    }

    /// Finishes a renewal of the certificate that is due, as [`close`](Self::close) does within its
    /// timeout. Waits at most two seconds. If this future is dropped, the certificate may or may
    /// not be replaced.
    #[doc(hidden)]
    pub async fn finish_renewal(&self) {
        self.handle.core.renewer.finish().await;
    }

    /// Refuses new work, waits at most `timeout` until accepted messages are answered, and closes
    /// the connections. Closing them takes at most one second more. May be called again. The
    /// message of a [`publish`](Self::publish) that has begun counts as accepted. Up to two
    /// seconds of `timeout` go to a renewal of the certificate, if one is due.
    ///
    /// Members of groups first store their acknowledgements and leave. Their dead letters need
    /// producers, so messages are accepted until then, for at most half of `timeout`. With a
    /// `timeout` of zero they do not leave, and their sessions time out.
    ///
    /// If this future is dropped, the members still leave, producers that were closed stay closed,
    /// and the connections stay open until the client is dropped.
    ///
    /// # Errors
    /// [`Closed`](crate::ErrorKind::Closed), with the number of messages and a cause: a message has
    /// no receipt, and no delivery, report, flush or earlier close has said so. The client is
    /// closed all the same.
    pub async fn close(&self, timeout: Duration) -> Result<CloseReport> {
        let (report, result) = self.close_unreported(timeout).await;
        result.report().map(|()| report)
    }

    /// Like [`Self::close`], also if this future is dropped, for a binding whose program may not
    /// get the result.
    #[doc(hidden)]
    pub async fn close_unreported(&self, timeout: Duration) -> (CloseReport, UnreportedResult) {
        let core = &self.handle.core;
        let producers = &self.handle.producers;
        let began = core.clock.monotonic();
        if !timeout.is_zero() {
            // The wait for members that need longer continues below.
            let _ = core
                .executor
                .timeout(timeout / 2, core.leave_groups())
                .await;
        }
        let timeout = timeout.saturating_sub(core.clock.monotonic().saturating_sub(began));
        let mut unanswered = Unanswered::close(producers);
        let answering = async {
            unanswered.wait_for_calls().await;
            unanswered.close_rest(producers);
            unanswered.wait(&core.executor).await;
            if core.closing.is_cancelled() {
                core.members.wait().await;
            }
            core.renewer.finish().await;
        };
        if core.executor.timeout(timeout, answering).await.is_err() {
            // The report counts the messages without an answer.
            unanswered.close_rest(producers);
        }
        core.end().await;
        core.events.close();
        (unanswered.report(), unanswered.into_result())
    }

    /// For the C library, at the exit of the process: blocks at most `limit` until the messages and
    /// answers of these clients are confirmed, and logs the rest. Returns whether all are.
    #[doc(hidden)]
    pub fn wait_before_exit(clients: &[Self], limit: Duration) -> bool {
        let confirmations = clients.iter().map(|client| {
            let exit = &client.handle.core.exit;
            let acceptance = client.handle.producers.lock().acceptance();
            join(
                exit.confirmation(),
                acceptance.then(|()| exit.confirmation()),
            )
        });
        if block_within(limit, join_all(confirmations).map(drop)) {
            return true;
        }

        for client in clients {
            let mut losses = client.handle.core.exit.losses();
            losses.messages += client.handle.producers.lock().unaccepted_calls();
            losses.log();
        }
        false
    }
}

/// Connects a [`Client`] when awaited. The methods are named like the `client.*` options.
///
/// Waits until a broker has accepted the client. Fails if an option is invalid, no server answers,
/// or the cluster refuses the client. With [`connect_lazily`](Self::connect_lazily), it waits for
/// no broker.
///
/// If the future is dropped, the attempt is cancelled.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct ClientBuilder {
    options: Options,
    environment: Environment,
    error: Option<Error>,
}

impl ClientBuilder {
    /// Sets any option by its name, such as `producer.linger_us`. An invalid name or value is
    /// reported when the builder is awaited.
    pub fn set(mut self, name: &str, value: &str) -> Self {
        if let Err(error) = self.options.set(name, value) {
            self.error.get_or_insert(error);
        }
        self
    }

    /// Sets any option by its name, and reports an invalid name or value at once.
    ///
    /// # Errors
    /// There is no such option, or the value is invalid. The option keeps its value.
    pub fn try_set(&mut self, name: &str, value: &str) -> Result<()> {
        self.options.set(name, value)
    }

    /// Sets all options of a context, by default of the context in use, and then those of the
    /// environment. They replace options set before. Returns what was set, in this order.
    ///
    /// # Errors
    /// There is no such context, or an option is invalid. The options before it are set.
    pub fn load(&mut self, context: Option<&str>) -> Result<Vec<(String, String)>> {
        self.options.load(context)
    }

    /// The host by which telemetry names the cluster.
    #[doc(hidden)]
    #[must_use]
    pub fn first_host(&self) -> Option<&str> {
        self.options.client.first_host()
    }

    /// The servers to connect to first, such as `quorate://a:4747,b:4747`.
    pub fn servers(self, servers: &str) -> Self {
        self.set("client.servers", servers)
    }

    /// The file with the certificates of the CAs that brokers are verified with.
    pub fn ca_file(self, file: impl Into<PathBuf>) -> Self {
        self.file("ca_file", file.into())
    }

    /// The file with this client's certificate.
    pub fn cert_file(self, file: impl Into<PathBuf>) -> Self {
        self.file("cert_file", file.into())
    }

    /// The file with this client's private key.
    pub fn key_file(self, file: impl Into<PathBuf>) -> Self {
        self.file("key_file", file.into())
    }

    /// The identity as PEM text, for applications that have it in memory: the CAs that brokers are
    /// verified with, this client's certificate, and its private key. Replaces the three files.
    ///
    /// The client renews the certificate in memory, if the brokers issue certificates.
    pub fn identity_pem(
        mut self,
        ca: impl Into<Vec<u8>>,
        cert: impl Into<Vec<u8>>,
        key: impl Into<Vec<u8>>,
    ) -> Self {
        let options = &mut self.options.client;
        options.set_text("ca_pem", ca.into());
        options.set_text("cert_pem", cert.into());
        options.set_text("key_pem", key.into());
        self
    }

    /// Replaces the check of a broker's URI. `check` gets the verified chain as DER, and says why
    /// it is not that of a broker. The gateway in a broker applies the identity rules with it.
    #[doc(hidden)]
    pub fn check_brokers_with(
        mut self,
        check: impl Fn(&[&[u8]]) -> std::result::Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.options.client.verify = crate::config::BrokerCheck::Custom(Arc::new(check));
        self
    }

    /// Reaches `server` at these addresses, without a lookup. The certificate must still name its
    /// host. Not part of the stable interface.
    #[doc(hidden)]
    pub fn resolve(mut self, server: &str, addresses: Vec<std::net::SocketAddr>) -> Self {
        self.options.client.fixed_addresses = Some((server.to_owned(), addresses));
        self
    }

    fn file(mut self, key: &str, path: PathBuf) -> Self {
        if let Err(problem) = self.options.client.set_file(key, path) {
            let error = Error::invalid(format!("option `client.{key}`: {problem}"));
            self.error.get_or_insert(error);
        }
        self
    }

    /// A name that brokers show in logs and lists of connections.
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.options.client.client_id = id.into();
        self
    }

    /// Opens the client without waiting for a broker, as `client.connect = lazy` does. The client
    /// connects in the background, and each call waits for that within its own time limit. Opening
    /// still fails if no server is named or the identity cannot be read.
    pub fn connect_lazily(mut self) -> Self {
        self.options.client.connects_lazily = true;
        self
    }

    /// How long an attempt to connect may get no answer. A DNS lookup does not count.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.options.client.connect_timeout = timeout;
        self
    }

    /// How long a request may take, including retries.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.options.client.request_timeout = timeout;
        self
    }

    /// How many bytes of messages all producers together may have accepted and not yet answered.
    pub fn in_flight_bytes_max(mut self, bytes: usize) -> Self {
        self.options.client.in_flight_bytes_max = bytes.max(1 << 16);
        self
    }

    /// Replaces the sockets, the cryptography and the clock, for simulators. Not part of the stable
    /// interface.
    #[doc(hidden)]
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = environment;
        self
    }

    /// Runs the client on the tokio runtime in which it connects, instead of a background thread.
    /// That saves two wake-ups of a thread in each round trip, and the client follows
    /// `tokio::time::pause`. A client always runs like this if it connects in paused time, or with
    /// injected sockets or an injected clock, because tests must not depend on real time. The
    /// subscriptions and groups of such a client do not yield after 10 ms.
    ///
    /// While the program blocks that runtime, the client sends nothing, not even heartbeats. When
    /// the runtime ends, the client is closed.
    pub fn on_current_runtime(mut self) -> Self {
        self.options.client.hosting = Hosting::CurrentRuntime;
        self
    }

    /// Like [`Self::on_current_runtime`], for a runtime without application code: consumers do not
    /// yield. Not part of the stable interface.
    #[doc(hidden)]
    pub fn on_dedicated_runtime(mut self) -> Self {
        self.options.client.hosting = Hosting::DedicatedRuntime;
        self
    }

    /// Opens the lock files of spools with this function, so that the C library can close them in a
    /// forked child. Not part of the stable interface.
    #[doc(hidden)]
    pub fn open_lock_files_with(mut self, open: OpenLockFile) -> Self {
        self.options.spool.open_lock_file = Some(open);
        self
    }

    /// Opens a [`Spool`](crate::Spool) with a client of its own, which connects in the background.
    /// Await the returned builder; it needs no broker.
    pub fn spool(self, directory: impl Into<PathBuf>, topic: &str) -> OpenSpool {
        let client = (self.options, self.environment);
        OpenSpool::with_own_client(client, self.error, directory.into(), topic)
    }

    async fn connect(self) -> Result<Client> {
        match self.error {
            Some(error) => Err(error),
            None => Client::start(self.options, self.environment).await,
        }
    }
}

impl IntoFuture for ClientBuilder {
    type Output = Result<Client>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.connect())
    }
}
