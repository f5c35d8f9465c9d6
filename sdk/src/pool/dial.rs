//! Opens the pool's connections: chooses the brokers, and tries them in order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_protocol::{BrokerId, ErrorCode};
use tokio::sync::oneshot;

use crate::connection::{Dialled, Identity, Link};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::pool::refusals::is_refusal;
use crate::pool::{Pool, PoolState, State};
use crate::runtime::random::random;
use crate::runtime::timers::Timers;

/// How long the first server may take before the next one is tried too.
const STAGGER: Duration = Duration::from_millis(100);
/// How long the other servers may take once one has refused the certificate as revoked. That server
/// may not know yet that the revocation was undone.
const REVOKED_WAIT: Duration = Duration::from_millis(500);
/// The longest wait between two attempts while a request has no answer. Requests have a time limit,
/// and the wait may have grown to several seconds before they were made.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(1);
/// The time between two reads of the identity files, in the last minute of a certificate.
const IDENTITY_CHECK: Duration = Duration::from_secs(1);

/// Where to connect.
#[derive(Debug)]
struct DialTarget {
    /// `host:port`.
    address: String,
    /// The broker that must answer there; `None`: any will do.
    broker: Option<BrokerId>,
}

impl Pool {
    /// Tries every server once.
    pub(crate) async fn connect_once(self: &Arc<Self>) -> Result<Arc<Link>> {
        let _one_at_a_time = self.dialling.lock().await;
        self.attempt().await
    }

    /// Checks the options that no retry can repair, and lets the maintenance task connect.
    pub(crate) async fn connect_in_background(&self) -> Result<()> {
        if self.options.seeds().is_empty() {
            return Err(DialFailures::default().into_error());
        }
        self.dialer.identity().await?;
        self.wake_maintainer();
        Ok(())
    }

    /// Like [`any`](Self::any), within the request timeout.
    pub(crate) async fn any_in_time(self: &Arc<Self>) -> Result<Arc<Link>> {
        let _pending = self.begin_request();
        let link = self.executor.timeout(self.request_timeout(), self.any());
        link.await.unwrap_or_else(|_| Err(self.no_answer()))
    }

    /// Returns a connection to any broker. Without one, connects and retries until it succeeds or
    /// the client is closed. Fails at once if every broker refuses this client.
    pub(crate) async fn any(self: &Arc<Self>) -> Result<Arc<Link>> {
        if let Some(link) = self.usable(None) {
            return Ok(link);
        }
        let had_to_wait = self.dialling.try_lock().is_err();
        let mut backoff = self.dialling.lock().await;
        // The callers that waited for an attempt share its answer, or each would wait for a broker
        // that is down.
        let revoked = |error: &Error| had_to_wait && error.code() == ErrorCode::REVOKED;
        if let Some(error) = self.no_broker().filter(revoked) {
            return Err(error);
        }
        loop {
            if let Some(link) = self.usable(None) {
                return Ok(link);
            }
            let was_refused = self.state() == State::Refused;
            let error = match self.attempt().await {
                Ok(link) => {
                    backoff.reset();
                    return Ok(link);
                }
                Err(error) if error.code() == ErrorCode::CLOSED => return Err(error),
                Err(error) => error,
            };
            let refused = is_refusal(&error);
            let wait = backoff.full_jitter(random());
            if !(refused && was_refused) {
                self.events.publish(Event::Reconnecting {
                    attempt: backoff.attempts(),
                    error: error.clone(),
                });
            }
            if refused {
                return Err(error);
            }
            tokio::select! {
                () = self.executor.sleep(wait) => {}
                () = self.request_waits_since(self.clock.monotonic()) => {}
                () = self.cancel.cancelled() => return Err(self.closed()),
            }
        }
    }

    /// Returns when a request has no answer and the last attempt, which failed at `failed`, is
    /// `REQUEST_WAIT_MAX` ago.
    async fn request_waits_since(&self, failed: Duration) {
        let mut requests = self.requests.subscribe();
        // The wait cannot fail: `self` holds the sender of the watch channel.
        let _ = requests.wait_for(|requests| *requests > 0).await;
        let wait = (failed + REQUEST_WAIT_MAX).saturating_sub(self.clock.monotonic());
        self.executor.sleep(wait).await;
    }

    /// Returns a connection to this broker. Without one, tries to connect once.
    pub(crate) async fn connection_to(self: &Arc<Self>, broker: BrokerId) -> Result<Arc<Link>> {
        if let Some(link) = self.usable(Some(broker)) {
            return Ok(link);
        }
        let dial = self.dial_lock(broker);
        let _one_at_a_time = dial.lock().await;
        if let Some(link) = self.usable(Some(broker)) {
            return Ok(link);
        }
        self.dial_broker(broker).await
    }

    /// Waits for the first lookup of a broker's address, at most for the request timeout. A caller
    /// that gives a broker little time to answer calls this before: a lookup may take seconds.
    pub(crate) async fn look_up(&self, broker: BrokerId) {
        let address = self.links.lock().address_of(broker);
        if let Some(address) = address.filter(|_| self.usable(Some(broker)).is_none()) {
            let lookup = self.dialer.look_up(&address);
            // The dial that follows reports a lookup that has failed or not ended.
            let _ = self.executor.timeout(self.request_timeout(), lookup).await;
        }
    }

    pub(super) fn dial_lock(&self, broker: BrokerId) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(self.links.lock().dials.entry(broker).or_default())
    }

    /// Connects to the address that the cluster advertises for this broker.
    pub(crate) async fn dial_broker(self: &Arc<Self>, broker: BrokerId) -> Result<Arc<Link>> {
        let known = self.links.lock().brokers.get(&broker).cloned();
        let Some(known) = known else {
            let message = format!("the address of broker {broker} is not known");
            return Err(Error::new(ErrorCode::STALE_TOPOLOGY, message));
        };
        let destination = DialTarget {
            address: known.client_address.into_string(),
            broker: Some(broker),
        };
        let dialled = self.race(vec![destination]).await;
        dialled.map_err(|error| match error.code() {
            ErrorCode::CLOSED | ErrorCode::IDENTITY_FILES => error,
            _ => error.at(format_args!("broker {broker}")),
        })
    }

    /// Tries every known address once.
    async fn attempt(self: &Arc<Self>) -> Result<Arc<Link>> {
        let addresses = self.links.lock().addresses(self.options.seeds());
        // A tunnel leads to ids, not to addresses.
        let named = self.options.tunnel.as_ref().map(|_| self.brokers());
        let any_broker = |address: String| {
            let mut named = named.iter().flatten();
            let there = named.find(|broker| broker.client_address.as_str() == address);
            let broker = there.map(|broker| broker.id);
            DialTarget { address, broker }
        };
        let connected = self
            .race(addresses.into_iter().map(any_broker).collect())
            .await;
        if let Err(error) = &connected
            && error.code() != ErrorCode::CLOSED
        {
            self.note_no_broker(error);
        }
        connected
    }

    /// Notes why no known address could be used.
    fn note_no_broker(&self, error: &Error) {
        {
            let mut links = self.links.lock();
            links
                .refusals
                .note_everywhere(error, self.clock.monotonic());
            links.no_broker = Some(error.clone());
        }
        let state = if is_refusal(error) {
            State::Refused
        } else {
            State::Reconnecting
        };
        self.state.send_if_modified(|known| {
            let open = *known != State::Closed;
            if open {
                *known = state;
            }
            open
        });
    }

    /// A connection to another broker than this one. Without one, tries to connect once: a new
    /// client has only one connection, and its broker may be cut off from the metadata's leader.
    /// Cancel-safe.
    pub(crate) async fn reach_other_than(self: &Arc<Self>, broker: BrokerId) -> Option<Arc<Link>> {
        if let Some(other) = self.other_than(broker) {
            return Some(other);
        }
        let _one_at_a_time = self.dialling.lock().await;
        if self.other_than(broker).is_none()
            && let Err(error) = self.connect_another().await
        {
            tracing::debug!(%error, "could not connect to another broker");
        }
        self.other_than(broker)
    }

    /// Connects to a broker that has no connection yet.
    async fn connect_another(self: &Arc<Self>) -> Result<Arc<Link>> {
        let destinations = self.links.lock().destinations_elsewhere();
        self.race(destinations).await
    }

    /// The same, but leaves out the brokers that calls are connecting to.
    pub(super) async fn connect_spare(self: &Arc<Self>) -> Result<()> {
        let mut destinations = self.links.lock().destinations_elsewhere();
        let is_dialling = |broker| self.links.lock().is_dialling(broker);
        destinations.retain(|destination| !destination.broker.is_some_and(is_dialling));
        if !destinations.is_empty() {
            self.race(destinations).await?;
        }
        Ok(())
    }

    /// Connects to the addresses in this order. While one does not answer, the next one is tried
    /// too. Returns the first connection.
    async fn race(self: &Arc<Self>, destinations: Vec<DialTarget>) -> Result<Arc<Link>> {
        if self.cancel.is_cancelled() {
            return Err(self.closed());
        }
        if destinations.is_empty() {
            return Err(DialFailures::default().into_error());
        }
        let identity = Arc::new(self.dialer.identity().await?);
        let mut destinations = destinations.into_iter();
        let mut dials = FuturesUnordered::new();
        let mut failures = DialFailures::default();
        let mut more = true;
        loop {
            if let Some(destination) = destinations.next().filter(|_| more) {
                let pool = Arc::clone(self);
                let identity = Arc::clone(&identity);
                let (mut report, result) = oneshot::channel();
                self.executor.spawn(async move {
                    let dialled = tokio::select! {
                        biased;
                        () = report.closed() => return,
                        dialled = pool.dial(&destination, &identity) => dialled,
                    };
                    // A connection that is not needed any more is dropped.
                    drop(report.send(dialled));
                });
                dials.push(result);
            } else {
                more = false;
            }
            let finished = tokio::select! {
                finished = dials.next() => finished,
                () = self.executor.sleep(self.patience(STAGGER)), if more => continue,
                () = self.executor.sleep(REVOKED_WAIT), if failures.is_revoked() => None,
                () = self.cancel.cancelled() => return Err(self.closed()),
            };
            match finished {
                Some(Ok(Ok(dialled))) => return Ok(self.adopt(dialled)),
                Some(Ok(Err(error))) => {
                    self.links.lock().refusals.note_dial(&error);
                    failures.add(error);
                }
                Some(Err(_)) => {}
                None if more => {}
                None => return Err(failures.into_error()),
            }
        }
    }

    /// Connects to one address, unless its broker has refused the same identity a moment ago.
    async fn dial(&self, destination: &DialTarget, identity: &Identity) -> Result<Dialled> {
        let DialTarget { address, broker } = destination;
        let fingerprint = identity.fingerprint;
        let now = self.clock.monotonic();
        let refusal = {
            let links = self.links.lock();
            links.refusals.current(address, fingerprint, now)
        };
        if let Some(error) = refusal {
            return Err(error);
        }
        let dialled = self.dialer.dial(address, *broker, identity).await;
        let mut links = self.links.lock();
        match &dialled {
            Ok(_) => links.note_accepted(address),
            Err(error) => links.note_failed(address, fingerprint, error, self.clock.monotonic()),
        }
        dialled
    }

    /// Adds a new connection to the pool and starts its control task.
    fn adopt(self: &Arc<Self>, dialled: Dialled) -> Arc<Link> {
        let link = Arc::clone(&dialled.link);
        self.learn_brokers(&dialled.ack.brokers);
        self.links.lock().live.push(Arc::clone(&link));
        self.state.send_replace(State::Connected);
        self.events.publish(Event::Connected {
            address: Arc::clone(&link.address),
            broker: link.broker,
        });
        self.spawn(Arc::clone(self).run(Arc::clone(&link), dialled));
        self.wake_maintainer();
        link
    }

    /// Serves a connection until it ends.
    async fn run(self: Arc<Self>, link: Arc<Link>, dialled: Dialled) {
        let serving = dialled.serve();
        tokio::pin!(serving);
        let error = tokio::select! {
            error = &mut serving => error,
            _ = link.draining.run_until_cancelled(self.drain_at_new_identity(&link)) => {
                self.note_successors(&link);
                serving.await
            }
        };
        self.remove(&link, error);
    }

    /// Stops using a connection whose certificate is about to expire, once the identity files have
    /// changed. Until then, a new connection would end at the same time.
    async fn drain_at_new_identity(&self, link: &Link) {
        link.expiring.cancelled().await;
        let is_new = |identity: Identity| identity.fingerprint != link.identity;
        while !Box::pin(self.dialer.identity()).await.is_ok_and(is_new) {
            self.executor.sleep(IDENTITY_CHECK).await;
        }
        link.drain(Vec::new());
    }
}

/// The errors of several attempts to connect.
#[derive(Debug, Default)]
struct DialFailures {
    /// The last error that is not a refusal.
    unreachable: Option<Error>,
    refusal: Option<Error>,
}

impl DialFailures {
    fn add(&mut self, error: Error) {
        if !is_refusal(&error) {
            self.unreachable = Some(error);
        } else if !self.is_revoked() {
            self.refusal = Some(error);
        }
    }

    fn is_revoked(&self) -> bool {
        let refusal = self.refusal.as_ref();
        refusal.is_some_and(|refusal| refusal.code() == ErrorCode::REVOKED)
    }

    /// The error for all attempts. It is a refusal only if every broker refused the client, or one
    /// knows it as revoked.
    fn into_error(self) -> Error {
        let revoked = self.is_revoked();
        match (self.unreachable.filter(|_| !revoked), self.refusal) {
            (Some(unreachable), Some(refusal)) => unreachable.and(&refusal),
            (Some(error), None) | (None, Some(error)) => error,
            (None, None) => Error::new(ErrorCode::CONNECT, "no server is known")
                .with_help("set client.servers, such as quorate://host:4747"),
        }
    }
}

impl PoolState {
    /// The addresses to try, in order: first the brokers that a leaving broker named; then the
    /// configured servers and the other brokers, starting at a random one; at the end those that
    /// failed last.
    fn addresses(&self, servers: &[String]) -> Vec<String> {
        let mut all = servers.to_vec();
        all.extend(self.brokers.keys().filter_map(|id| self.address_of(*id)));
        self.in_order(all)
    }

    /// The brokers without a connection, in the same order.
    fn destinations_elsewhere(&self) -> Vec<DialTarget> {
        let destination = |id| {
            Some(DialTarget {
                address: self.address_of(id)?,
                broker: Some(id),
            })
        };
        let mut others: Vec<_> = self.unconnected().filter_map(destination).collect();
        let order = self.in_order(others.iter().map(|other| other.address.clone()).collect());
        others.sort_by_key(|other| order.iter().position(|address| *address == other.address));
        others
    }

    /// The address at which the cluster's clients reach a broker.
    pub(super) fn address_of(&self, broker: BrokerId) -> Option<String> {
        let address = self.brokers.get(&broker)?.client_address.as_str();
        (!address.is_empty()).then(|| address.to_owned())
    }

    fn in_order(&self, mut all: Vec<String>) -> Vec<String> {
        let start = usize::try_from(random()).unwrap_or_default() % all.len().max(1);
        all.rotate_left(start);
        let preferred: Vec<_> = self
            .preferred
            .iter()
            .filter_map(|id| self.address_of(*id))
            .collect();
        let rank = |address: &String| {
            let named = preferred.iter().position(|named| named == address);
            (self.failed.contains(address), named.unwrap_or(usize::MAX))
        };
        all.sort_by_key(rank);
        let mut seen = BTreeSet::new();
        all.retain(|address| seen.insert(address.clone()));
        all
    }

    /// Notes that the broker at `address` has accepted this client.
    fn note_accepted(&mut self, address: &str) {
        self.failed.remove(address);
        self.refusals.accepted(address);
        self.no_broker = None;
    }

    /// Notes that a connection with `address` has failed or ended. `identity` is the hash of the
    /// identity files that were used.
    pub(super) fn note_failed(
        &mut self,
        address: &str,
        identity: u64,
        error: &Error,
        now: Duration,
    ) {
        self.failed.insert(address.to_owned());
        self.refusals.note(address, identity, error, now);
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{BrokerInfo, Text};

    use super::*;

    fn links(brokers: u16) -> PoolState {
        let mut links = PoolState::default();
        for number in 1..=brokers {
            let id = BrokerId::new(number);
            let info = BrokerInfo {
                id,
                name: Text::default(),
                client_address: Text::clipped(&format!("b{number}:1")),
            };
            links.brokers.insert(id, info);
        }
        links
    }

    #[test]
    fn named_brokers_come_first_and_failed_addresses_last() {
        let mut links = links(4);
        links.preferred = vec![BrokerId::new(3), BrokerId::new(2)];
        let silent = Error::new(ErrorCode::CONNECT, "no answer");
        links.note_failed("b1:1", 0, &silent, Duration::ZERO);
        let servers = ["b1:1".to_owned(), "x:1".to_owned()];
        for _ in 0..20 {
            let order = links.addresses(&servers);
            assert_eq!(order.len(), 5);
            assert_eq!(order[..2], ["b3:1", "b2:1"]);
            assert_eq!(order[4], "b1:1");
        }
        links.note_failed("b3:1", 0, &silent, Duration::ZERO);
        assert_eq!(links.addresses(&servers)[0], "b2:1");
        links.note_accepted("b3:1");
        assert_eq!(links.addresses(&servers)[0], "b3:1");
    }

    #[test]
    fn attempts_fail_with_a_refusal_only_if_all_refuse() {
        let refused = || Error::new(ErrorCode::IDENTITY_REJECTED, "a:1 refused").with_help("issue");
        let mut failures = DialFailures::default();
        failures.add(refused());
        assert_eq!(failures.into_error().code(), ErrorCode::IDENTITY_REJECTED);
        let mut failures = DialFailures::default();
        failures.add(refused());
        failures.add(Error::new(ErrorCode::CONNECT, "b:1: no answer"));
        let error = failures.into_error();
        assert_eq!(error.code(), ErrorCode::CONNECT);
        assert_eq!(error.to_string(), "b:1: no answer; a:1 refused");
        assert_eq!(error.help(), Some("issue"));
    }
}
