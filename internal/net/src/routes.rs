//! How brokers and clients get from `host:port` to a connection.
//!
//! * A lookup takes as long as the resolver needs, and outlives the attempt that began it. If it is
//!   slow or fails, the addresses of the previous one are tried.
//! * All addresses are tried, the one that worked last first.
//! * Until the usual source port has reached a name, later attempts use a new port as well. A NAT
//!   or a router may have a dead path for one pair of ports, which retries would keep alive.
//! * Why an address is silent is found out once, and then only now and then.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, mem};

use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::unreached::{Cause, Unreached, probe};

/// How long a lookup or an address may take before the next address is tried too.
const STAGGER: Duration = Duration::from_millis(100);
/// How long the usual port is tried alone, unless a quarter of the time limit is less.
const USUAL_PORT_ALONE: Duration = Duration::from_millis(500);
/// The result of a probe explains this many further attempts. A probe is larger than an attempt.
const CAUSE_USES_MAX: u32 = 32;

/// A lookup in progress.
pub type Lookup = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;
/// Looks up `host:port`.
pub type Resolver = Arc<dyn Fn(String) -> Lookup + Send + Sync>;

/// Asks the system's resolver, unless the host is an IP address.
pub fn system_lookup(name: String) -> Lookup {
    Box::pin(async { Ok(tokio::net::lookup_host(name).await?.collect()) })
}

/// The source port of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourcePort {
    /// The one that the caller's connections share.
    Usual,
    /// One that has not been used before.
    New,
}

/// Why no address of a name gave a connection.
#[derive(Debug, PartialEq, Eq)]
pub enum DialFailure<E> {
    /// An attempt has ended with this error, such as a refusal.
    Attempt(E),
    /// Nothing has answered.
    Unreached(Unreached),
}

/// What a dialler remembers of the names that it has dialled.
pub struct NameDialer {
    resolver: Resolver,
    probes: bool,
    tries_new_ports: bool,
    stagger: Duration,
    names: Mutex<BTreeMap<String, KnownName>>,
}

impl fmt::Debug for NameDialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NameDialer").finish_non_exhaustive()
    }
}

type Found = Result<Vec<SocketAddr>, String>;

#[derive(Default)]
struct KnownName {
    /// From the last lookup that succeeded. The one that worked last comes first.
    addresses: Vec<SocketAddr>,
    lookup: Option<Shared<BoxFuture<'static, Found>>>,
    /// Why the last lookup has failed.
    lookup_failure: Option<String>,
    /// Whether an attempt has begun since the usual port last gave a connection.
    doubts_usual_port: bool,
    /// What probes have found since the last answer, and how often that was used.
    causes: BTreeMap<SocketAddr, (Cause, u32)>,
}

impl KnownName {
    fn learn(&mut self, found: Found) {
        self.lookup = None;
        self.lookup_failure = match found {
            Ok(found) if found.is_empty() => Some("it has no address".to_owned()),
            Ok(found) => {
                let earlier = mem::replace(&mut self.addresses, found);
                self.prefer(earlier.first().copied());
                self.causes
                    .retain(|address, _| self.addresses.contains(address));
                None
            }
            Err(why) => Some(why),
        };
    }

    fn reuse_cause(&mut self, address: SocketAddr) -> Option<Cause> {
        let (cause, uses) = self.causes.get_mut(&address)?;
        *uses = uses.saturating_add(1);
        (*uses <= CAUSE_USES_MAX).then(|| cause.clone())
    }

    fn prefer(&mut self, first: Option<SocketAddr>) {
        self.addresses
            .sort_by_key(|address| Some(*address) != first);
    }
}

/// A connection, and the way that it took.
struct Reached<T> {
    connection: T,
    address: SocketAddr,
    port: SourcePort,
}

/// Why one address gave no connection.
enum Miss<E> {
    Attempt(E),
    Unreached(SocketAddr, Cause),
}

impl NameDialer {
    /// With `probes`, a UDP socket of this machine finds out why an address is silent. That is
    /// wrong for TCP and for a simulated network.
    #[must_use]
    pub fn new(probes: bool) -> Self {
        Self {
            resolver: Arc::new(system_lookup),
            probes,
            tries_new_ports: true,
            stagger: STAGGER,
            names: Mutex::default(),
        }
    }

    /// Replaces the system's resolver.
    #[must_use]
    pub fn with_resolver(self, resolver: Resolver) -> Self {
        Self { resolver, ..self }
    }

    /// Sets how long an address may take before the next one is tried too.
    #[must_use]
    pub fn with_stagger(self, stagger: Duration) -> Self {
        Self { stagger, ..self }
    }

    /// Makes one attempt for each address, for a caller that chooses its source ports itself.
    #[must_use]
    pub fn with_one_port(self) -> Self {
        Self {
            tries_new_ports: false,
            ..self
        }
    }

    /// Lets the next dial begin at another address than this one, whose connection was unusable.
    /// Repeated calls go through all addresses, in whatever order lookups return them.
    pub fn avoid(&self, name: &str, address: SocketAddr) {
        self.with(name, |known| {
            let all = known.addresses.iter().copied();
            known.prefer(all.min_by_key(|other| (*other <= address, *other)));
        });
    }

    /// Whether no address of this name is known yet, and a lookup has not ended.
    #[must_use]
    pub fn awaits_lookup(&self, name: &str) -> bool {
        self.with(name, |known| {
            known.addresses.is_empty() && known.lookup.is_some()
        })
    }

    /// Waits for a lookup, unless addresses of this name are known. For callers that give a dial
    /// less time than a lookup may take. Cancel-safe.
    pub async fn prepare(&self, name: &str) {
        if self.addresses(name).is_empty() {
            self.look_up(name).await;
        }
    }

    /// Returns the first connection to an address of `name`, which is `host:port`. `connect` begins
    /// one attempt, or fails if it has no socket for it. Each address may take `limit`, which does
    /// not include the lookup. Dropping the future ends the attempts.
    ///
    /// # Errors
    /// No address has given a connection. An error of an attempt says more than the silence of
    /// other addresses, so it is preferred.
    pub async fn dial<T, E, Attempt: Future<Output = Result<T, E>>>(
        &self,
        name: &str,
        limit: Duration,
        connect: impl Fn(SocketAddr, SourcePort) -> io::Result<Attempt>,
    ) -> Result<T, DialFailure<E>> {
        let connect = |address, port| Ok(connect(address, port)?.map_ok(|done| ready(Ok(done))));
        self.dial_in_steps(name, limit, connect).await
    }

    /// Like [`Self::dial`], but `limit` applies only until an address answers. The attempt then
    /// returns its remaining work, which must have a limit of its own.
    ///
    /// # Errors
    /// As for [`Self::dial`].
    pub async fn dial_in_steps<T, E, Rest, Attempt>(
        &self,
        name: &str,
        limit: Duration,
        connect: impl Fn(SocketAddr, SourcePort) -> io::Result<Attempt>,
    ) -> Result<T, DialFailure<E>>
    where
        Attempt: Future<Output = Result<Rest, E>>,
        Rest: Future<Output = Result<T, E>>,
    {
        let mut lookup = pin!(self.look_up(name).fuse());
        let is_late = if self.addresses(name).is_empty() {
            lookup.as_mut().await;
            false
        } else {
            timeout(STAGGER, lookup.as_mut()).await.is_err()
        };
        let new_port = self.with(name, |known| {
            mem::replace(&mut known.doubts_usual_port, true) && self.tries_new_ports
        });
        let attempt = |address| self.try_address(name, address, limit, new_port, &connect);
        let first = self.addresses(name);
        let later = async {
            // The wait is bounded, so that the known addresses are soon tried again.
            if !is_late || timeout(limit, lookup).await.is_err() {
                return Err(Vec::new());
            }
            let mut added = self.addresses(name);
            added.retain(|address| !first.contains(address));
            try_each(added, self.stagger, &attempt).await
        };
        let reached = either(try_each(first.clone(), self.stagger, &attempt), later).await;
        self.with(name, |known| match reached {
            Ok(reached) => {
                known.prefer(Some(reached.address));
                known.doubts_usual_port = reached.port == SourcePort::New;
                Ok(reached.connection)
            }
            Err(misses) => Err(failure(misses, known.lookup_failure.clone())),
        })
    }

    async fn try_address<T, E, Rest, Attempt>(
        &self,
        name: &str,
        address: SocketAddr,
        limit: Duration,
        new_port: bool,
        connect: &impl Fn(SocketAddr, SourcePort) -> io::Result<Attempt>,
    ) -> Result<Reached<T>, Miss<E>>
    where
        Attempt: Future<Output = Result<Rest, E>>,
        Rest: Future<Output = Result<T, E>>,
    {
        let usual = connect(address, SourcePort::Usual)
            .map_err(|error| Miss::Unreached(address, Cause::Socket(error.to_string())))?;
        let new = async {
            sleep(USUAL_PORT_ALONE.min(limit / 4)).await;
            match connect(address, SourcePort::New) {
                Ok(attempt) => attempt.await,
                // The usual port may still get through.
                Err(_) => pending().await,
            }
        };
        // The probe only explains a failure and never causes one: the broker may be starting.
        let cause = async {
            if !self.probes {
                return Cause::Silence;
            }
            if let Some(cause) = self.with(name, |known| known.reuse_cause(address)) {
                return cause;
            }

            sleep(limit / 2).await;
            let cause = probe(address, limit / 2).await;
            self.with(name, |known| {
                known.causes.insert(address, (cause.clone(), 0))
            });
            cause
        };
        let silence = async { tokio::join!(cause, sleep(limit)).0 };
        let (ended, port) = tokio::select! {
            biased;
            ended = usual => (ended, SourcePort::Usual),
            ended = new, if new_port => (ended, SourcePort::New),
            cause = silence => return Err(Miss::Unreached(address, cause)),
        };
        self.with(name, |known| known.causes.remove(&address));

        let rest = ended.map_err(Miss::Attempt)?;
        Ok(Reached {
            connection: rest.await.map_err(Miss::Attempt)?,
            address,
            port,
        })
    }

    /// Joins the running lookup of a name, or begins one.
    async fn look_up(&self, name: &str) {
        let lookup = self.with(name, |known| {
            // An answer that no dial has waited for may be old, so a new lookup begins as well.
            if let Some(found) = known.lookup.clone().and_then(FutureExt::now_or_never) {
                known.learn(found);
            }
            let begin = || {
                let lookup = (self.resolver)(name.to_owned());
                let found = lookup.map(|found| found.map_err(|error| error.to_string()));
                found.boxed().shared()
            };
            known.lookup.get_or_insert_with(begin).clone()
        });
        let found = lookup.await;
        self.with(name, |known| known.learn(found));
    }

    fn addresses(&self, name: &str) -> Vec<SocketAddr> {
        self.with(name, |known| known.addresses.clone())
    }

    fn with<T>(&self, name: &str, act: impl FnOnce(&mut KnownName) -> T) -> T {
        act(self.names.lock().entry(name.to_owned()).or_default())
    }
}

/// The first success, or all failures. An attempt begins when the one before has failed or taken
/// `stagger`.
async fn try_each<T, E, Attempt: Future<Output = Result<T, E>>>(
    addresses: Vec<SocketAddr>,
    stagger: Duration,
    attempt: &impl Fn(SocketAddr) -> Attempt,
) -> Result<T, Vec<E>> {
    let mut waiting = addresses.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        running.extend(waiting.next().map(attempt));
        tokio::select! {
            biased;
            ended = running.next() => match ended {
                Some(Ok(success)) => return Ok(success),
                Some(Err(failure)) => failures.push(failure),
                None => return Err(failures),
            },
            () = sleep(stagger), if waiting.len() > 0 => {}
        }
    }
}

/// The first success, or the failures of both.
async fn either<T, E>(
    one: impl Future<Output = Result<T, Vec<E>>>,
    other: impl Future<Output = Result<T, Vec<E>>>,
) -> Result<T, Vec<E>> {
    let mut running = FuturesUnordered::from_iter([one.left_future(), other.right_future()]);
    let mut failures = Vec::new();
    while let Some(ended) = running.next().await {
        match ended {
            Ok(success) => return Ok(success),
            Err(more) => failures.extend(more),
        }
    }
    Err(failures)
}

fn failure<E>(misses: Vec<Miss<E>>, lookup_failure: Option<String>) -> DialFailure<E> {
    let mut addresses = Vec::new();
    for miss in misses {
        match miss {
            Miss::Attempt(error) => return DialFailure::Attempt(error),
            Miss::Unreached(address, cause) => addresses.push((address, cause)),
        }
    }
    DialFailure::Unreached(Unreached {
        addresses,
        lookup_failure,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);
    const SLOW: Duration = Duration::from_secs(30);
    const NAME: &str = "broker:1";

    /// A name server, and hosts that are numbered. Those with even numbers have IPv6 addresses.
    #[derive(Default)]
    struct Network {
        delay: Duration,
        /// `None`: the lookup fails.
        listed: Option<Vec<u8>>,
        accepting: Vec<u8>,
        refusing: Vec<u8>,
        dead_port: Option<SourcePort>,
        lookups: usize,
        attempts: Vec<(u8, SourcePort)>,
    }

    struct Dialler {
        routes: NameDialer,
        network: Arc<Mutex<Network>>,
    }

    fn address(host: u8) -> SocketAddr {
        let ip = ["2001:db8::1", "192.0.2.1"][usize::from(host % 2)];
        SocketAddr::new(ip.parse().unwrap(), host.into())
    }

    impl Dialler {
        fn new(listed: &[u8], accepting: &[u8]) -> Self {
            let network = Arc::new(Mutex::new(Network {
                listed: Some(listed.to_vec()),
                accepting: accepting.to_vec(),
                ..Network::default()
            }));
            let asked = Arc::clone(&network);
            let resolver = move |_| -> Lookup {
                let mut network = asked.lock();
                network.lookups += 1;
                let (answered, listed) = (sleep(network.delay), network.listed.clone());
                Box::pin(async move {
                    answered.await;
                    let listed = listed.ok_or_else(|| io::Error::other("no name server"))?;
                    Ok(listed.into_iter().map(address).collect())
                })
            };
            let routes = NameDialer::new(false).with_resolver(Arc::new(resolver));
            Self { routes, network }
        }

        async fn dial(&self) -> Result<u8, DialFailure<u8>> {
            self.network.lock().attempts.clear();
            let connect = |address: SocketAddr, port| {
                let host = u8::try_from(address.port()).unwrap();
                let mut network = self.network.lock();
                network.attempts.push((host, port));
                let accepts = network.accepting.contains(&host) && network.dead_port != Some(port);
                let refuses = network.refusing.contains(&host);
                Ok(async move {
                    match (accepts, refuses) {
                        (true, _) => Ok(host),
                        (_, true) => Err(host),
                        _ => pending().await,
                    }
                })
            };
            self.routes.dial(NAME, LIMIT, connect).await
        }

        async fn unreached(&self) -> String {
            match self.dial().await {
                Err(DialFailure::Unreached(unreached)) => unreached.to_string(),
                other => panic!("{other:?}"),
            }
        }

        fn attempts(&self) -> Vec<(u8, SourcePort)> {
            self.network.lock().attempts.clone()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lookup_outlives_limits_and_dropped_dials() {
        let dialler = Dialler::new(&[1], &[1]);
        dialler.network.lock().delay = SLOW;
        assert!(timeout(SLOW / 2, dialler.dial()).await.is_err());
        assert!(dialler.routes.awaits_lookup(NAME));
        assert_eq!(dialler.dial().await, Ok(1));
        assert_eq!(dialler.network.lock().lookups, 1);
        assert!(!dialler.routes.awaits_lookup(NAME));
    }

    #[tokio::test(start_paused = true)]
    async fn known_address_is_used_while_lookups_are_slow_or_fail() {
        for (delay, listed) in [(SLOW, Some(vec![1])), (SLOW, None), (Duration::ZERO, None)] {
            let dialler = Dialler::new(&[1], &[1]);
            dialler.routes.prepare(NAME).await;
            dialler.network.lock().delay = delay;
            dialler.network.lock().listed = listed;
            for _ in 0..3 {
                assert_eq!(timeout(2 * STAGGER, dialler.dial()).await, Ok(Ok(1)));
                sleep(SLOW).await;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn new_address_is_found_however_slow_the_lookup_is() {
        for (delay, failures) in [(Duration::ZERO, 0), (LIMIT / 2, 0), (LIMIT * 2, 1)] {
            let dialler = Dialler::new(&[1], &[3]);
            dialler.routes.prepare(NAME).await;
            dialler.network.lock().delay = delay;
            dialler.network.lock().listed = Some(vec![3]);
            for _ in 0..failures {
                assert_eq!(dialler.unreached().await, "192.0.2.1:1 is silent");
            }
            assert_eq!(dialler.dial().await, Ok(3));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn address_that_a_name_has_lost_is_not_used() {
        let dialler = Dialler::new(&[1], &[1, 3]);
        assert_eq!(dialler.dial().await, Ok(1));
        dialler.network.lock().listed = Some(vec![3]);
        assert_eq!(dialler.dial().await, Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn any_working_address_is_found_and_then_comes_first() {
        let hosts = [1, 2, 3, 4];
        for working in hosts {
            let dialler = Dialler::new(&hosts, &[working]);
            dialler.network.lock().refusing = vec![2];
            assert_eq!(timeout(LIMIT / 2, dialler.dial()).await, Ok(Ok(working)));
            assert_eq!(dialler.dial().await, Ok(working));
            assert_eq!(dialler.attempts(), [(working, SourcePort::Usual)]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn both_ports_are_tried_after_a_failure() {
        let both = [(1, SourcePort::Usual), (1, SourcePort::New)];
        let dialler = Dialler::new(&[1], &[1]);
        dialler.network.lock().dead_port = Some(SourcePort::Usual);
        dialler.unreached().await;
        assert_eq!(dialler.attempts(), both[..1]);
        for _ in 0..2 {
            assert_eq!(dialler.dial().await, Ok(1));
            assert_eq!(dialler.attempts(), both);
        }
        // A firewall that admits only the usual port.
        dialler.network.lock().dead_port = Some(SourcePort::New);
        assert_eq!(dialler.dial().await, Ok(1));
        dialler.network.lock().accepting.clear();
        dialler.unreached().await;
        assert_eq!(dialler.attempts(), both[..1]);
    }

    #[tokio::test(start_paused = true)]
    async fn failure_names_the_answer_or_the_lookup() {
        let dialler = Dialler::new(&[], &[]);
        assert_eq!(dialler.unreached().await, "it has no address");
        dialler.network.lock().listed = None;
        assert_eq!(dialler.unreached().await, "no name server");
        dialler.network.lock().listed = Some(vec![1, 2]);
        dialler.network.lock().refusing = vec![2];
        assert_eq!(dialler.dial().await, Err(DialFailure::Attempt(2)));
        dialler.network.lock().refusing.clear();
        dialler.network.lock().listed = None;
        assert_eq!(
            dialler.unreached().await,
            "192.0.2.1:1 is silent; [2001:db8::1]:2 is silent; \
             the name may have other addresses now, but its lookup failed: no name server"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn probe_is_repeated_only_rarely_or_after_an_answer() {
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let name = silent.local_addr().unwrap().to_string();
        silent.set_nonblocking(true).unwrap();
        let routes = NameDialer::new(true);
        let is_probed = async || {
            let connect = |_, _| Ok(pending::<Result<(), ()>>());
            routes.dial(&name, LIMIT, connect).await.unwrap_err();
            std::iter::from_fn(|| silent.recv(&mut [0; 2_000]).ok()).count() > 0
        };

        assert!(is_probed().await);
        for _ in 0..CAUSE_USES_MAX {
            assert!(!is_probed().await);
        }
        assert!(is_probed().await);

        let answer = |_, _| Ok(ready(Ok::<(), ()>(())));
        routes.dial(&name, LIMIT, answer).await.unwrap();
        assert!(is_probed().await);
    }

    #[tokio::test]
    async fn avoided_addresses_take_turns() {
        let all = [2, 1, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let resolver = move |_| -> Lookup { Box::pin(ready(Ok(all.to_vec()))) };
        let routes = NameDialer::new(false).with_resolver(Arc::new(resolver));
        for port in [2, 3, 1, 2] {
            let connect = |address, _| Ok(ready(Ok::<SocketAddr, ()>(address)));
            let reached = routes.dial("name:1", STAGGER, connect).await.unwrap();
            assert_eq!(reached.port(), port);
            routes.avoid("name:1", reached);
        }
    }
}
