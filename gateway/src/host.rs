//! The interface to the process around the gateway: identities, permissions and the broker's
//! health.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::{BrokerId, QuotaLimit};
use quorate_net::RevocationLists;
use quorate_net::clients::ClientRegistry;
use quorate_net::memory::{MemoryAccount, Party};
use quorate_net::waits::{ClientWaits, CountedWait, WaitCause, WaitScope};
use quorate_protocol::{Access, PeerClients, Permission};
use serde::Serialize;

use crate::tunnel_host::TunnelHost;

/// The authenticated principal that sent a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Caller {
    principal: Arc<str>,
    jwt: Option<Arc<JwtClaims>>,
    until: Option<Duration>,
    issued: Option<Duration>,
    serial: Option<Arc<str>>,
    login: Option<Arc<str>>,
    link: Option<Arc<str>>,
    token: Option<Arc<str>>,
    origin: Option<Arc<[String; 2]>>,
    chain: Option<Arc<MappedChain>>,
    connection: CallerConnection,
}

/// The connection of a request. A caller equals itself on another connection.
#[derive(Clone, Debug)]
struct CallerConnection(Option<(Party, ClientWaits)>);

impl Eq for CallerConnection {}

impl PartialEq for CallerConnection {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Hash for CallerConnection {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The certificates of a caller.
#[derive(Debug)]
struct MappedChain {
    /// The newest [`Host::identity_version`] at which they have named this caller.
    version: AtomicU64,
    chain: Arc<[Vec<u8>]>,
}

impl PartialEq for MappedChain {
    fn eq(&self, other: &Self) -> bool {
        self.chain == other.chain
    }
}

impl Eq for MappedChain {}

impl Hash for MappedChain {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.chain.hash(state);
    }
}

impl Caller {
    /// A principal such as `client/alice`. `until` is the time since the Unix epoch at which its
    /// credentials expire.
    #[must_use]
    pub fn new(principal: &str, until: Option<Duration>) -> Self {
        Self {
            principal: principal.into(),
            jwt: None,
            until,
            issued: None,
            serial: None,
            login: None,
            link: None,
            token: None,
            origin: None,
            chain: None,
            connection: CallerConnection(None),
        }
    }

    pub(crate) fn connected(mut self, party: Party, waits: ClientWaits) -> Self {
        self.connection = CallerConnection(Some((party, waits)));
        self
    }

    pub(crate) fn on_connection_of(mut self, other: &Self) -> Self {
        self.connection = other.connection.clone();
        self
    }

    /// Its connection in the account of memory.
    pub(crate) fn party(&self) -> Option<Party> {
        self.connection.0.as_ref().map(|(party, _)| *party)
    }

    pub(crate) fn waits(&self) -> Option<&ClientWaits> {
        self.connection.0.as_ref().map(|(_, waits)| waits)
    }

    /// Counts as a wait for the gateway until the result is dropped. A request waits for its
    /// turn with the scope `Publish`, and then goes on waiting for its receipts.
    pub(crate) fn await_gateway(&self, scope: WaitScope) -> Option<CountedWait> {
        let waits = self.waits()?;
        Some(match scope {
            WaitScope::Publish => waits.begin(scope, WaitCause::Gateway),
            WaitScope::Connection => waits.resume(scope, WaitCause::Gateway),
        })
    }

    /// The same caller, whose credentials were issued at this time since the Unix epoch.
    #[must_use]
    pub fn issued_at(self, issued: Option<Duration>) -> Self {
        Self { issued, ..self }
    }

    /// The same caller with the serial number of its certificate.
    #[must_use]
    pub fn with_serial(self, serial: &str) -> Self {
        let serial = Some(serial.into());
        Self { serial, ..self }
    }

    /// The same caller with the name and the issuer in its certificate or token, for the audit log.
    #[must_use]
    pub fn with_origin(self, name: &str, issuer: &str) -> Self {
        let origin = Some(Arc::new([name.to_owned(), issuer.to_owned()]));
        Self { origin, ..self }
    }

    /// The name and the issuer of [`with_origin`](Self::with_origin).
    #[must_use]
    pub fn origin(&self) -> Option<&[String; 2]> {
        self.origin.as_deref()
    }

    /// The same caller with the certificates that have named it at this
    /// [`Host::identity_version`].
    pub(crate) fn with_chain(self, chain: Arc<[Vec<u8>]>, version: u64) -> Self {
        let version = AtomicU64::new(version);
        let chain = Some(Arc::new(MappedChain { version, chain }));
        Self { chain, ..self }
    }

    /// Refuses a caller whose certificates the host no longer trusts as it did.
    pub(crate) fn check_chain(&self, host: &dyn Host) -> Result<(), String> {
        let version = host.identity_version();
        let is_outdated = |known: &&MappedChain| known.version.load(Ordering::Relaxed) != version;
        let Some(outdated) = self.chain.as_deref().filter(is_outdated) else {
            return Ok(());
        };
        let now = host.identify_chain(&outdated.chain)?;
        if now.principal != self.principal {
            return Err(format!(
                "the identity rules have changed: the certificate names {now}"
            ));
        }
        if self.outlasts(&now) {
            return Err("the CAs of the certificate have changed; connect again".to_owned());
        }
        outdated.version.store(version, Ordering::Relaxed);
        Ok(())
    }

    /// Whether its credentials expire later than those of `other`.
    pub(crate) fn outlasts(&self, other: &Self) -> bool {
        self.until.unwrap_or(Duration::MAX) > other.until.unwrap_or(Duration::MAX)
    }

    /// The same caller with what identifies the login of its browser, and with the SHA-256 of its
    /// link if the host stores the login.
    pub(crate) fn with_login(self, login: &str, link: Option<&str>) -> Self {
        let (login, link) = (Some(login.into()), link.map(Arc::from));
        Self {
            login,
            link,
            ..self
        }
    }

    /// The SHA-256 of the link of the caller's login, if the host stores that login.
    pub(crate) fn link(&self) -> Option<&str> {
        self.link.as_deref()
    }

    /// The same caller with the SHA-256 of its bearer token.
    pub(crate) fn with_token(self, hash: &str) -> Self {
        let token = Some(hash.into());
        Self { token, ..self }
    }

    /// The SHA-256 of the caller's token, if that is in the token file or stored by the host.
    pub(crate) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// What identifies the caller's login; `None`: it has a token or a certificate.
    pub(crate) fn login(&self) -> Option<&str> {
        self.login.as_deref()
    }

    /// The time since the Unix epoch at which the credentials were issued; `None`: unknown, perhaps
    /// long ago.
    #[must_use]
    pub const fn issued(&self) -> Option<Duration> {
        self.issued
    }

    /// The serial number of the caller's certificate; `None`: the caller has a token or a login.
    #[must_use]
    pub fn serial(&self) -> Option<&str> {
        self.serial.as_deref()
    }

    /// `ROLE/NAME`, as in the principal's certificate.
    #[must_use]
    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// The time since the Unix epoch at which the credentials expire; `None`: unknown.
    #[must_use]
    pub const fn until(&self) -> Option<Duration> {
        self.until
    }
}

/// Which JSON Web Tokens a gateway accepts.
#[derive(Clone, Debug)]
pub struct JwtSettings {
    pub(crate) issuer: String,
    pub(crate) audience: String,
    pub(crate) keys_file: PathBuf,
}

impl JwtSettings {
    /// Those with this `iss` and `aud` that a key in the JSON Web Key Set `keys_file` has signed.
    #[must_use]
    pub fn new(issuer: &str, audience: &str, keys_file: &Path) -> Self {
        Self {
            issuer: issuer.to_owned(),
            audience: audience.to_owned(),
            keys_file: keys_file.to_owned(),
        }
    }
}

/// The content of a verified JSON Web Token.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct JwtClaims {
    pub(crate) values: BTreeMap<String, Vec<String>>,
    pub(crate) issued: Option<Duration>,
    pub(crate) until: Duration,
    /// The fingerprint of the key that has signed it.
    pub(crate) key: [u8; 32],
}

impl JwtClaims {
    /// The value of a claim, or the values of a list, as texts.
    #[must_use]
    pub fn values(&self, claim: &str) -> Vec<String> {
        self.values.get(claim).cloned().unwrap_or_default()
    }
}

impl Caller {
    /// The same caller with the token that names it.
    pub(crate) fn with_jwt(self, claims: JwtClaims) -> Self {
        Self {
            until: Some(claims.until),
            issued: claims.issued,
            jwt: Some(Arc::new(claims)),
            ..self
        }
    }

    /// The claims of the caller's JSON Web Token, if it has one.
    pub(crate) fn jwt(&self) -> Option<&JwtClaims> {
        self.jwt.as_deref()
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.principal)
    }
}

/// The health of this process's broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The broker makes progress. False only if a restart is the only remedy.
    pub live: bool,
    /// The broker can serve clients now.
    pub ready: bool,
    /// Why the broker is not live or not ready, one sentence each.
    pub reasons: Vec<String>,
}

/// Counters of one broker since its start.
#[derive(Clone, Debug, Serialize)]
pub struct BrokerCounters {
    /// The broker.
    pub broker: BrokerId,
    /// Records sent to subscribers and readers.
    pub delivered: u64,
    /// Cumulative histogram of the time from a batch's arrival to its outcome: (upper bound in
    /// microseconds, number of batches up to it). The last entry counts all batches.
    pub ack: Vec<(u64, u64)>,
}

/// Resolves to the counters of several brokers.
pub type CountersFuture<'a> = Pin<Box<dyn Future<Output = Vec<BrokerCounters>> + Send + 'a>>;

/// Resolves to the clients of each broker; `None` for one that has not reported them.
pub type ClientsFuture<'a> =
    Pin<Box<dyn Future<Output = BTreeMap<BrokerId, Option<PeerClients>>> + Send + 'a>>;

/// Resolves when the host has stored a change, or with the reason why it could not.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, String>> + Send + 'a>>;

/// Resolves when the permissions of any caller change.
pub struct AccessChange(Pin<Box<dyn Future<Output = ()> + Send>>);

impl AccessChange {
    /// Resolves with `change`.
    pub fn new(change: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(Box::pin(change))
    }
}

impl fmt::Debug for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessChange").finish_non_exhaustive()
    }
}

impl Future for AccessChange {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(cx)
    }
}

/// A caller's quota does not allow a request or a connection now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverQuota {
    /// A sentence that names the quota.
    pub detail: String,
    /// When to try again.
    pub retry_after: Duration,
}

/// Counts against a quota of connections until it is dropped.
pub type QuotaConnection = Box<dyn fmt::Debug + Send + Sync>;

/// Throttles one stream to a rate of its caller's quota.
pub trait QuotaTurns: fmt::Debug + Send + Sync {
    /// Asks the quota to admit `bytes`. `None`: they are admitted and charged. Otherwise the delay
    /// after which to ask again for the same bytes.
    fn delay(&mut self, bytes: u64) -> Option<Duration>;
}

/// The process that runs the gateway.
pub trait Host: fmt::Debug + Send + Sync + 'static {
    /// The caller that a client certificate (DER) names. The certificate's chain, validity and
    /// purpose have been verified.
    ///
    /// # Errors
    /// Why the certificate names no permitted caller, as a sentence.
    fn identify(&self, certificate: &[u8]) -> Result<Caller, String>;

    /// Like [`identify`](Self::identify), for the certificate and the intermediate CAs after it. It
    /// is asked again for open connections, when the chain may no longer be trusted.
    ///
    /// # Errors
    /// Why the certificate names no permitted caller, as a sentence.
    fn identify_chain(&self, chain: &[Vec<u8>]) -> Result<Caller, String>;

    /// Changes whenever [`identify_chain`](Self::identify_chain) may give other callers.
    /// [`access_changed`](Self::access_changed) resolves then too.
    fn identity_version(&self) -> u64;

    /// The caller with a name such as `client/alice`, as written in the token file.
    ///
    /// # Errors
    /// Why there is no such caller, as a sentence.
    fn named(&self, principal: &str) -> Result<Caller, String>;

    /// The caller whose bearer token has this SHA-256, in hexadecimal digits.
    fn stored_token(&self, hash: &str) -> Option<Caller>;

    /// Redeems the login link whose token has this SHA-256, and returns its principal; `None`: it
    /// is unknown, used or expired.
    fn use_login_link<'a>(&'a self, hash: &'a str) -> StoreFuture<'a, Option<String>>;

    /// Ends a login until its cookie expires, at the Unix time `expires`.
    fn end_login<'a>(&'a self, login: &'a str, expires: Duration) -> StoreFuture<'a, ()>;

    /// Whether [`end_login`](Self::end_login) has ended this login.
    fn login_has_ended(&self, login: &str) -> bool;

    /// Whether the login that [`use_login_link`](Self::use_login_link) has begun with this SHA-256
    /// lasts.
    fn has_login(&self, link: &str) -> bool;

    /// Ends such a login.
    fn remove_login<'a>(&'a self, link: &'a str) -> StoreFuture<'a, ()>;

    /// Lets the host measure a task that the gateway is about to start.
    fn time_task(
        &self,
        task: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>>;

    /// A task of the gateway has panicked. `is_lasting`: no other task replaces it.
    fn note_panic(&self, task: &'static str, is_lasting: bool);

    /// Which JSON Web Tokens the gateway accepts.
    fn jwt_settings(&self) -> Option<JwtSettings>;

    /// The caller that a verified token names.
    ///
    /// # Errors
    /// Why it names none, as a sentence.
    fn identify_jwt(&self, claims: &JwtClaims) -> Result<Caller, String>;

    /// Refuses a caller whose credentials were revoked.
    ///
    /// # Errors
    /// The credentials were revoked; the text says why.
    fn check_revocation(&self, caller: &Caller) -> Result<(), String>;

    /// Checks whether a caller has a permission on a topic, or on all topics that a pattern with
    /// `*` matches. `None`: on some topic, or on the cluster. Is neither counted nor audited, so it
    /// can filter what a caller sees.
    ///
    /// # Errors
    /// The caller lacks the permission; the text says why.
    fn check(
        &self,
        caller: &Caller,
        permission: Permission,
        topic: Option<&str>,
    ) -> Result<(), String>;

    /// Authorizes a request, and counts and audits a denial under the name `action`.
    ///
    /// # Errors
    /// Access is denied; the text says why.
    fn authorize(&self, caller: &Caller, action: &str, access: Access<'_>) -> Result<(), String>;

    /// Like [`authorize`](Self::authorize), for records that the gateway delivers from a shared
    /// subscription, where no broker sees the caller.
    ///
    /// # Errors
    /// Access is denied; the text says why.
    fn authorize_stream(&self, caller: &Caller, access: Access<'_>) -> Result<(), String>;

    /// Refuses a request while a rate of the caller's quota is used up.
    ///
    /// # Errors
    /// The quota is exhausted.
    fn check_quota(&self, caller: &Caller, limit: QuotaLimit) -> Result<(), OverQuota>;

    /// Counts bytes of a request or a response that [`check_quota`](Self::check_quota) has allowed.
    fn charge_quota(&self, caller: &Caller, limit: QuotaLimit, bytes: u64);

    /// The throttle of a new event stream or WebSocket; `None`: it never waits.
    fn quota_turns(&self, caller: &Caller, limit: QuotaLimit) -> Option<Box<dyn QuotaTurns>>;

    /// Counts a new event stream or WebSocket.
    ///
    /// # Errors
    /// The caller's quota allows no more connections.
    fn count_connection(&self, caller: &Caller) -> Result<QuotaConnection, OverQuota>;

    /// The next change of what [`check`](Self::check) returns, from now on.
    fn access_changed(&self) -> AccessChange;

    /// Resolves once the host has every change of topics, rules and tokens from before the call, or
    /// after a short time with the reason why it may not.
    fn confirm_current(&self) -> StoreFuture<'_, ()>;

    /// Why the host must serve no caller, if it may have missed revocations for too long.
    fn why_cut_off(&self) -> Option<String>;

    /// A number that changes with the access rules.
    fn rules_version(&self) -> u64;

    /// Whether the host knows no way to a topic, which may be because it is behind.
    fn cannot_reach(&self, topic: &str) -> bool;

    /// Why a stream of these topics and patterns should move to another gateway, if it should.
    /// While the host is behind, [`access_changed`](Self::access_changed) resolves every few
    /// seconds.
    fn reason_to_move(&self, topics: &[&str]) -> Option<String>;

    /// The revocation lists for client certificates.
    fn revocation_lists(&self) -> RevocationLists;

    /// Counts a socket among the open files of the process until the result is dropped; `None` if
    /// there is no room for it.
    fn admit_socket(&self) -> Option<Box<dyn Send + Sync>>;

    /// The account of the process's memory; `None`: the gateway has one of its own, of 1 GiB.
    fn memory(&self) -> Option<MemoryAccount>;

    /// Whether the TLS handshake of HTTPS asks for a client certificate. That of a tunnel always
    /// does.
    fn asks_for_certificates(&self) -> bool;

    /// What the relay of tunnels needs; `None`: the gateway accepts no tunnels.
    fn tunnels(&self) -> Option<Arc<dyn TunnelHost>>;

    /// The health of the broker.
    fn health(&self) -> Health;

    /// Whether all replicas of the cluster have been in sync since the broker started.
    fn was_in_sync(&self) -> bool;

    /// The broker's metrics in the text format of Prometheus.
    fn metrics(&self) -> String;

    /// The counters of all brokers that answer, for the dashboard.
    fn counters(&self) -> CountersFuture<'_>;

    /// The clients of all brokers, for the dashboard.
    fn clients(&self) -> ClientsFuture<'_>;

    /// The list to which the gateway adds its connections.
    fn client_registry(&self) -> ClientRegistry;

    /// Counts a request of an authenticated caller, for [`clients`](Self::clients).
    fn count_request(&self, caller: &Caller);

    /// Counts a request that was refused or has failed, for [`metrics`](Self::metrics).
    fn count_error(&self, status: u16, is_token_refused: bool);

    /// Counts such a request if it publishes. Its sender may not report it to anyone.
    fn count_publish_error(&self, status: u16);
}
