//! The connections of one client: opened at first use, and replaced when they are lost.
//!
//! Invariant: every attempt to connect follows the `schedule`. A broker that has refused this
//! client is tried again after some seconds, or when the identity files have changed.

mod attempts;
mod dial;
mod maintenance;
mod refusals;
mod rounds;
mod schedule;

pub(crate) use maintenance::PoolMaintainer;
pub(crate) use rounds::own_task;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{BrokerId, BrokerInfo, ClusterId, ErrorCode, Outcome, StreamOpen};
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::ClientOptions;
use crate::connection::{CertificateFile, Dialer, Link, Rejected, Stream};
use crate::error::{Error, Result};
use crate::event::{Event, EventBus};
use crate::pool::attempts::WantedLink;
use crate::pool::refusals::{Refusals, is_refusal};
use crate::pool::schedule::DialSchedule;
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::clock::Clock;
use crate::runtime::timers::Timers;
use crate::stats::LinkStats;
use crate::timeouts::congested_time::CongestedTime;

/// A client with producers or subscriptions keeps connections to this many brokers, if the cluster
/// has them.
const BROKERS_KEPT: usize = 2;
/// The round trips of a new connection: a retry, the handshake and the Hello.
const DIAL_ROUND_TRIPS: u32 = 3;

/// The state of a client's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// Connected to at least one broker.
    Connected,
    /// Not connected to any broker, also before the first connection of a client that was opened
    /// lazily. The client keeps retrying.
    Reconnecting,
    /// No broker accepts this client, usually because of its identity. The client tries again every
    /// 10 seconds, and with its next request after the identity files have changed.
    Refused,
    /// The client is closed.
    Closed,
}

/// The client's connections.
#[derive(Debug)]
pub(crate) struct Pool {
    dialer: Dialer,
    options: ClientOptions,
    clock: Clock,
    events: EventBus,
    tracker: TaskTracker,
    executor: ClientRuntime,
    cancel: CancellationToken,
    state: watch::Sender<State>,
    links: Mutex<PoolState>,
    /// Held by the call that searches for any broker. Counts the searches that failed in a row.
    searches: tokio::sync::Mutex<u32>,
    /// Wakes the calls that wait for their turn to connect.
    rescheduled: Notify,
    round_requested: Notify,
    /// How many producers and subscriptions there are.
    users: AtomicUsize,
    /// Wakes the maintenance task.
    wake: Notify,
}

#[derive(Debug, Default)]
struct PoolState {
    live: Vec<Arc<Link>>,
    brokers: BTreeMap<BrokerId, BrokerInfo>,
    schedule: DialSchedule,
    /// How long the last successful attempt took.
    handshake_time: Duration,
    /// Addresses whose last attempt failed. They are tried last.
    failed: BTreeSet<String>,
    /// The brokers that a leaving broker named, best first.
    preferred: Vec<BrokerId>,
    refusals: Refusals,
    /// Why no known address could be used, since the last connection was accepted.
    no_broker: Option<Error>,
    /// Why the client was closed, unless the application did it.
    abandoned: Option<Error>,
}

impl PoolState {
    fn usable(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.live.iter().filter(|link| link.is_usable())
    }

    /// The brokers with a usable connection that are not late with an answer.
    fn responsive(&self) -> BTreeSet<BrokerId> {
        let responsive = self.usable().filter(|link| !link.is_suspect());
        responsive.map(|link| link.broker).collect()
    }

    /// Whether there is a broker without a connection.
    fn has_unconnected(&self) -> bool {
        self.unconnected().next().is_some()
    }

    fn unconnected(&self) -> impl Iterator<Item = BrokerId> {
        let connected = |id: &BrokerId| self.usable().any(|link| link.broker == *id);
        let unconnected = move |id: &BrokerId| !connected(id);
        self.brokers.keys().copied().filter(unconnected)
    }
}

/// Counts a producer or a subscription in the pool until it is dropped.
#[derive(Debug)]
pub(crate) struct PoolUser {
    pool: Arc<Pool>,
}

impl Drop for PoolUser {
    fn drop(&mut self) {
        self.pool.users.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pool {
    pub(crate) fn new(
        dialer: Dialer,
        options: ClientOptions,
        clock: Clock,
        events: EventBus,
        tracker: TaskTracker,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            executor: dialer.executor.clone(),
            dialer,
            options,
            clock,
            events,
            tracker,
            cancel,
            state: watch::Sender::new(State::Reconnecting),
            links: Mutex::default(),
            searches: tokio::sync::Mutex::new(0),
            rescheduled: Notify::new(),
            round_requested: Notify::new(),
            users: AtomicUsize::new(0),
            wake: Notify::new(),
        }
    }

    pub(crate) fn state(&self) -> State {
        *self.state.borrow()
    }

    /// Waits until there is a connection. Cancel-safe.
    pub(crate) async fn connected(&self) {
        let mut state = self.state.subscribe();
        // The wait cannot fail: `self` holds the sender of the watch channel.
        let _ = state.wait_for(|state| *state == State::Connected).await;
    }

    /// Returns when a client without a connection gets one, and never if it has one. Cancel-safe.
    pub(crate) async fn reconnected(&self) {
        if self.state() == State::Connected {
            std::future::pending::<()>().await;
        }
        self.connected().await;
    }

    /// Waits until there is a connection to a broker that renews certificates. Cancel-safe.
    pub(crate) async fn connected_to_issuer(&self) {
        // Each new connection sets the state, also if it stays the same.
        let mut state = self.state.subscribe();
        while self.link_that_renews().is_none() {
            // The wait cannot fail: `self` holds the sender of the watch channel.
            let _ = state.changed().await;
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.executor
            .spawn(self.tracker.track_future(own_task(task)));
    }

    /// The runtime of the client.
    pub(crate) const fn executor(&self) -> &ClientRuntime {
        &self.executor
    }

    /// Why there is no connection to any broker, if the last attempt has failed.
    pub(crate) fn no_broker(&self) -> Option<Error> {
        self.links.lock().no_broker.clone()
    }

    /// The error of a request that has found no broker within the request timeout.
    pub(crate) fn no_answer(&self) -> Error {
        let message = format!("no broker answered within {:?}", self.request_timeout());
        let lookup = || {
            let mut servers = self.options.servers.iter();
            servers.find_map(|server| self.dialer.pending_lookup(server))
        };
        let reason = self.no_broker().or_else(lookup);
        let error = Error::new(ErrorCode::TIMEOUT, message).because(reason);
        error.with_outcome(Outcome::NotApplied)
    }

    /// The error of a call after the client was closed.
    fn closed(&self) -> Error {
        let abandoned = self.links.lock().abandoned.clone();
        abandoned.unwrap_or_else(|| Error::closed("client"))
    }

    /// Says that a broker has not answered yet, if there is no connection with it.
    pub(crate) fn missing_connection(&self, broker: BrokerId) -> Option<Error> {
        let links = self.links.lock();
        if links.usable().any(|link| link.broker == broker) {
            return None;
        }
        let target = links.target_of(broker)?;
        let address = &target.address;
        let failure = || Some(links.schedule.failure(&target)?.error.clone());
        let silent = || {
            Error::new(
                ErrorCode::CONNECT,
                format!("{address} has not answered yet"),
            )
        };
        let error = self
            .dialer
            .pending_lookup(address)
            .or_else(failure)
            .unwrap_or_else(silent);
        Some(error.at(format_args!("broker {broker}")))
    }

    /// Whether a producer or subscription may still succeed after this error: one broker and this
    /// client do not accept each other, but another one does, or did until a moment ago.
    pub(crate) fn may_recover(&self, error: &Error) -> bool {
        let refusals = &self.links.lock().refusals;
        is_refusal(error)
            && !refusals.is_revocation(error)
            && !refusals.are_final(self.clock.monotonic())
    }

    pub(crate) fn brokers(&self) -> Vec<BrokerInfo> {
        self.links.lock().brokers.values().cloned().collect()
    }

    pub(crate) fn learn_brokers(&self, brokers: &[BrokerInfo]) {
        let mut links = self.links.lock();
        for broker in brokers {
            links.brokers.insert(broker.id, broker.clone());
        }
    }

    /// Counts a producer or subscription. While there are any, the client keeps connections to two
    /// brokers.
    pub(crate) fn register_user(self: &Arc<Self>) -> PoolUser {
        self.users.fetch_add(1, Ordering::Relaxed);
        self.wake.notify_one();
        PoolUser {
            pool: Arc::clone(self),
        }
    }

    /// How long an answer may take before the same is tried elsewhere: `least`, or more if even the
    /// quickest connection is slow. When a whole fleet starts, such attempts would multiply the
    /// work that makes the brokers late.
    pub(crate) fn patience(&self, least: Duration) -> Duration {
        let links = self.links.lock();
        let quickest = links.usable().map(|link| link.round_trip()).min();
        least.max(quickest.unwrap_or_default() * DIAL_ROUND_TRIPS)
    }

    /// Lets the maintenance task check for missing connections and topics.
    pub(crate) fn wake_maintainer(&self) {
        self.wake.notify_one();
    }

    /// Notes that a broker is late with an answer. Other brokers are preferred until something is
    /// received from it.
    pub(crate) fn suspect(&self, broker: BrokerId) {
        for link in self.links.lock().live.iter() {
            if link.broker == broker {
                link.mark_suspect();
            }
        }
        self.wake.notify_one();
    }

    /// Opens a stream with `broker`, or with any broker if it is `None`. If a connection allows no
    /// more streams, another one to the same broker is opened.
    pub(crate) async fn open(
        self: &Arc<Self>,
        broker: Option<BrokerId>,
        open: &StreamOpen,
        priority: i32,
    ) -> Result<Stream, Rejected> {
        let (link, slot) = self.stream_slot(broker).await?;
        self.opened_in_time(&link, link.open(slot, open, priority))
            .await
    }

    /// Gives a broker the request timeout to answer a new stream.
    pub(crate) async fn opened_in_time(
        &self,
        link: &Link,
        opening: impl Future<Output = Result<Stream, Rejected>>,
    ) -> Result<Stream, Rejected> {
        let timeout = self.options.request_timeout;
        match self.executor.timeout(timeout, opening).await {
            Ok(opened) => opened,
            Err(_) => {
                let message = format!("{} did not answer a new stream in time", link.address);
                Err(Error::new(ErrorCode::TIMEOUT, message).into())
            }
        }
    }

    /// Returns a connection that allows one more stream, and the permit for that stream.
    pub(crate) async fn stream_slot(
        self: &Arc<Self>,
        broker: Option<BrokerId>,
    ) -> Result<(Arc<Link>, OwnedSemaphorePermit)> {
        let mut link = match broker {
            Some(broker) => self.connection_to(broker).await?,
            None => self.any().await?,
        };
        loop {
            if let Some(slot) = link.try_slot() {
                return Ok((link, slot));
            }
            link = self.reach(link.broker, WantedLink::WithFreeSlot).await?;
        }
    }

    fn usable(&self, broker: Option<BrokerId>) -> Option<Arc<Link>> {
        let links = self.links.lock();
        let fits = |link: &&Arc<Link>| broker.is_none_or(|broker| link.broker == broker);
        let responsive = links
            .usable()
            .filter(|link| !link.is_suspect())
            .find(fits)
            .cloned();
        responsive.or_else(|| links.usable().find(fits).cloned())
    }

    /// A connection to another broker than this one, if there is one that is not late.
    pub(crate) fn other_than(&self, broker: BrokerId) -> Option<Arc<Link>> {
        let links = self.links.lock();
        let mut others = links
            .usable()
            .filter(|link| link.broker != broker && !link.is_suspect());
        others.next().cloned()
    }

    pub(crate) fn congested(&self) -> CongestedTime {
        self.dialer.congested.clone()
    }

    /// The sum of the busy times of all connections.
    pub(crate) fn busy_time(&self) -> Duration {
        self.links
            .lock()
            .live
            .iter()
            .map(|link| link.busy_time())
            .sum()
    }

    /// The measurements of all usable connections.
    pub(crate) fn link_stats(&self) -> Vec<LinkStats> {
        self.links
            .lock()
            .usable()
            .map(|link| link.stats())
            .collect()
    }

    /// A connection to a broker that renews certificates.
    pub(crate) fn link_that_renews(&self) -> Option<Arc<Link>> {
        let links = self.links.lock();
        let mut renewing = links.usable().filter(|link| link.renews_certificates);
        renewing.next().cloned()
    }

    /// When this client's certificate is valid, since the Unix epoch.
    pub(crate) async fn certificate_validity(&self) -> Result<RangeInclusive<Duration>> {
        self.dialer.certificate_validity().await
    }

    /// Prepares the replacement of this client's certificate.
    pub(crate) async fn certificate_file(&self) -> Result<CertificateFile> {
        self.dialer.certificate_file().await
    }

    /// The id of this client's cluster, if it is known.
    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.dialer.cluster_id()
    }

    /// How long a request may take.
    pub(crate) const fn request_timeout(&self) -> Duration {
        self.options.request_timeout
    }

    /// Removes a connection that has ended.
    fn remove(&self, link: &Arc<Link>, error: Error) {
        let left = {
            let mut links = self.links.lock();
            links.live.retain(|live| !Arc::ptr_eq(live, link));
            let now = self.clock.monotonic();
            links.note_failed(&link.address, link.identity, &error, now);
            links.live.len()
        };
        if self.cancel.is_cancelled() {
            return;
        }
        if left == 0 && self.state() == State::Connected {
            self.state.send_replace(State::Reconnecting);
        }
        let address = Arc::clone(&link.address);
        self.events.publish(Event::Disconnected { address, error });
        self.wake.notify_one();
    }

    /// Prefers the brokers that a leaving broker named.
    fn note_successors(&self, link: &Link) {
        self.links.lock().preferred = link.successors();
        self.wake.notify_one();
    }

    /// Closes every connection.
    pub(crate) async fn close(&self) {
        let is_sent = self.close_links();
        self.dialer.close(is_sent).await;
    }

    /// Closes the client because its runtime has ended. Does not wait.
    pub(crate) fn abandon(&self, error: Error) {
        if self.cancel.is_cancelled() {
            return;
        }
        self.links.lock().abandoned = Some(error);
        self.cancel.cancel();
        drop(self.close_links());
        self.events.close();
    }

    /// The result says whether all close frames have left.
    fn close_links(&self) -> impl Fn() -> bool + use<> {
        self.state.send_replace(State::Closed);
        let links = std::mem::take(&mut self.links.lock().live);
        let close = |link: Arc<Link>| link.close_watched("closed by the client");
        let closing: Vec<_> = links.into_iter().map(close).collect();
        move || closing.iter().all(|is_sent| is_sent())
    }
}
