//! Implements the gateway's `Host` trait with this broker: authentication, authorization, quotas
//! and health.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::QuotaLimit;
use quorate_broker::Monitor;
use quorate_broker::audit::CredentialOrigin;
use quorate_broker::auth::{
    AccessDenied, AuditedRequester, Certificate, Credential, Principal, Requester, Role,
    TrustDomain,
};
use quorate_broker::metadata::Metadata;
use quorate_broker::quotas::{Direction, QuotaRefusal, Throttle};
use quorate_broker::transport::RevocationLists;
use quorate_gateway::{
    Access, AccessChange, BrokerCounters, Caller, ClientsFuture, CountersFuture, Health, Host,
    JwtClaims, JwtSettings, OverQuota, Permission, QuotaConnection, QuotaTurns, StoreFuture,
    TunnelHost,
};
use quorate_net::clients::ClientRegistry;
use quorate_net::memory::MemoryAccount;

use crate::process::clock;

/// The broker in this process, as the gateway sees it.
#[derive(Clone, Debug)]
pub(crate) struct BrokerHost {
    cluster: TrustDomain,
    monitor: Monitor,
    jwt: Option<JwtSettings>,
    asks_for_certificates: bool,
    lists: RevocationLists,
    memory: MemoryAccount,
    tunnels: Option<Arc<dyn TunnelHost>>,
    stopping: Arc<AtomicBool>,
}

impl BrokerHost {
    pub(crate) fn new(
        cluster: TrustDomain,
        monitor: Monitor,
        jwt: Option<JwtSettings>,
        asks_for_certificates: bool,
        lists: RevocationLists,
        memory: MemoryAccount,
    ) -> Self {
        Self {
            jwt,
            asks_for_certificates,
            cluster,
            monitor,
            lists,
            memory,
            tunnels: None,
            stopping: Arc::default(),
        }
    }

    /// The same host with a relay of tunnels, or without.
    pub(super) fn with_tunnels(&self, tunnels: Option<Arc<dyn TunnelHost>>) -> Self {
        Self {
            tunnels,
            ..self.clone()
        }
    }

    /// Reports the broker as not ready from now on.
    pub(crate) fn set_stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    fn metadata(&self) -> Result<Metadata, String> {
        let metadata = self.monitor.metadata();
        metadata.ok_or_else(|| "the broker has shut down".to_owned())
    }

    /// The principal of a caller, unless the cluster has never had a quota. The name of an
    /// authenticated caller is valid.
    fn limited(&self, caller: &Caller) -> Option<Principal> {
        let is_in_use = self.monitor.quotas().is_in_use();
        is_in_use.then(|| principal(&self.cluster, caller.principal()).ok())?
    }

    /// Asks the broker's authorizer about a caller whose credentials are not revoked.
    fn ask(
        &self,
        caller: &Caller,
        question: impl FnOnce(&Principal, AuditedRequester<'_>) -> Result<(), AccessDenied>,
    ) -> Result<(), String> {
        let authorizer = self.monitor.authorizer();
        let principal = &principal(&self.cluster, caller.principal())?;
        authorizer
            .check_revocation(credential(caller, principal))
            .map_err(|revoked| revoked.to_string())?;
        let origin = origin(caller);
        let requester = authorizer.about(Requester::over_http(principal), origin.as_ref());
        question(principal, requester).map_err(|denied| denied.to_string())
    }

    /// Refuses a verified chain that does not name a broker of this cluster.
    pub(super) fn check_broker(&self, chain: &[&[u8]]) -> Result<(), String> {
        let leaf = chain.first().ok_or("the chain has no certificate")?;
        let certificate = Certificate::parse(leaf).map_err(|error| error.to_string())?;
        let found = self
            .monitor
            .identity_rules()
            .of_certificate(&certificate, chain);
        let principal = found.map_err(|error| error.to_string())?.principal;
        match principal.role() {
            Role::Broker => Ok(()),
            _ => Err(format!("{principal} is not a broker")),
        }
    }
}

#[derive(Debug)]
struct CallerThrottle(Throttle);

impl QuotaTurns for CallerThrottle {
    fn delay(&mut self, bytes: u64) -> Option<Duration> {
        self.0.poll(bytes).map(|delay| delay.time)
    }
}

const fn direction(limit: QuotaLimit) -> Direction {
    match limit {
        QuotaLimit::Publish => Direction::Publish,
        _ => Direction::Deliver,
    }
}

fn over_quota(refusal: QuotaRefusal) -> OverQuota {
    OverQuota {
        detail: refusal.detail,
        retry_after: refusal.retry_after,
    }
}

fn credential<'a>(caller: &'a Caller, principal: &'a Principal) -> Credential<'a> {
    Credential {
        principal,
        issued: caller.issued(),
        serial: caller.serial().unwrap_or_default(),
    }
}

fn origin(caller: &Caller) -> Option<CredentialOrigin> {
    let [name, issuer] = caller.origin()?;
    let serial = caller.serial().unwrap_or_default();
    Some(CredentialOrigin::new(name, issuer, serial))
}

fn principal(cluster: &TrustDomain, name: &str) -> Result<Principal, String> {
    Principal::named(name, cluster).map_err(|error| error.to_string())
}

/// The caller with a name such as `client/alice`.
pub(super) fn named(cluster: &TrustDomain, name: &str) -> Result<Caller, String> {
    caller(&principal(cluster, name)?, None)
}

/// The caller with this principal. A broker is never a caller.
fn caller(principal: &Principal, until: Option<Duration>) -> Result<Caller, String> {
    if principal.role() == Role::Broker {
        return Err(format!("{principal} is a broker, not a caller"));
    }
    Ok(Caller::new(&principal.short_name(), until))
}

impl Host for BrokerHost {
    fn time_task(
        &self,
        task: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let busiest = &self.monitor.catalogue().busiest_task_seconds;
        let began = clock::now();
        busiest
            .of("pool", "gateway")
            .time(move || clock::since(began), task)
    }

    fn note_panic(&self, task: &'static str, is_lasting: bool) {
        self.monitor
            .catalogue()
            .note_gateway_panic(task, is_lasting);
    }

    fn memory(&self) -> Option<MemoryAccount> {
        Some(self.memory.clone())
    }

    fn identify(&self, certificate: &[u8]) -> Result<Caller, String> {
        self.identify_chain(&[certificate.to_vec()])
    }

    fn identify_chain(&self, chain: &[Vec<u8>]) -> Result<Caller, String> {
        let trusted = self.monitor.trust().check_chain(chain);
        let trusted = trusted.map_err(|distrust| distrust.text)?;
        let caller = caller(&trusted.principal, Some(trusted.until))?
            .issued_at(Some(trusted.certificate.issued()))
            .with_serial(trusted.certificate.serial());
        Ok(match trusted.origin {
            Some(origin) => caller.with_origin(&origin.name, &origin.issuer),
            None => caller,
        })
    }

    fn identity_version(&self) -> u64 {
        self.monitor.trust().version()
    }

    fn named(&self, principal: &str) -> Result<Caller, String> {
        named(&self.cluster, principal)
    }

    fn jwt_settings(&self) -> Option<JwtSettings> {
        self.jwt.clone()
    }

    fn identify_jwt(&self, claims: &JwtClaims) -> Result<Caller, String> {
        let rules = self.monitor.identity_rules();
        let found = rules.of_claims(&|claim| claims.values(claim));
        let found = found.map_err(|error| error.to_string())?;
        let issuer = claims.values("iss").join(",");
        Ok(caller(&found.principal, None)?.with_origin(&found.name, &issuer))
    }

    fn stored_token(&self, hash: &str) -> Option<Caller> {
        let token = self.monitor.metadata()?.bearer_token(hash)?;
        let caller = Caller::new(
            &token.principal,
            token.expires_us.map(Duration::from_micros),
        );
        Some(caller.issued_at(Some(Duration::from_micros(token.created_us))))
    }

    fn use_login_link<'a>(&'a self, hash: &'a str) -> StoreFuture<'a, Option<String>> {
        Box::pin(async move {
            let used = self.metadata()?.use_login_link(hash).await;
            let Some(link) = used.map_err(|error| error.detail)? else {
                return Ok(None);
            };
            let holder = principal(&self.cluster, &link.principal)?;
            let authorizer = self.monitor.authorizer();
            authorizer.record_login(Requester::over_http(&holder), &link.author);
            Ok(Some(link.principal))
        })
    }

    fn end_login<'a>(&'a self, login: &'a str, expires: Duration) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let ended = self.metadata()?.end_login(login, expires).await;
            ended.map_err(|error| error.detail)
        })
    }

    fn login_has_ended(&self, login: &str) -> bool {
        let metadata = self.monitor.metadata();
        metadata.is_none_or(|metadata| metadata.login_has_ended(login))
    }

    fn has_login(&self, link: &str) -> bool {
        let metadata = self.monitor.metadata();
        metadata.is_some_and(|metadata| metadata.has_login(link))
    }

    fn remove_login<'a>(&'a self, link: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let removed = self.metadata()?.remove_login(link).await;
            removed.map_err(|error| error.detail)
        })
    }

    fn check(
        &self,
        caller: &Caller,
        permission: Permission,
        topic: Option<&str>,
    ) -> Result<(), String> {
        let access = Access {
            topic,
            ..Access::to(permission)
        };
        self.ask(caller, |principal, _| {
            self.monitor.authorizer().decide(principal, access)
        })
    }

    fn authorize(&self, caller: &Caller, action: &str, access: Access<'_>) -> Result<(), String> {
        self.ask(caller, |_, requester| requester.authorize(action, access))
    }

    fn authorize_stream(&self, caller: &Caller, access: Access<'_>) -> Result<(), String> {
        self.ask(caller, |_, requester| requester.authorize_stream(access))
    }

    fn check_revocation(&self, caller: &Caller) -> Result<(), String> {
        let principal = principal(&self.cluster, caller.principal())?;
        let (who, origin) = (Requester::over_http(&principal), origin(caller));
        let requester = self.monitor.authorizer().about(who, origin.as_ref());
        let admitted = requester.admit(credential(caller, &principal));
        admitted.map_err(|revoked| revoked.to_string())?;
        requester.announce_origin();
        Ok(())
    }

    fn check_quota(&self, caller: &Caller, limit: QuotaLimit) -> Result<(), OverQuota> {
        let Some(principal) = self.limited(caller) else {
            return Ok(());
        };
        let checked = self.monitor.quotas().check(&principal, direction(limit));
        checked.map_err(over_quota)
    }

    fn charge_quota(&self, caller: &Caller, limit: QuotaLimit, bytes: u64) {
        if let Ok(principal) = principal(&self.cluster, caller.principal()) {
            self.monitor
                .quotas()
                .charge(&principal, direction(limit), bytes);
        }
    }

    fn quota_turns(&self, caller: &Caller, limit: QuotaLimit) -> Option<Box<dyn QuotaTurns>> {
        let principal = principal(&self.cluster, caller.principal()).ok()?;
        let throttle = Throttle::new(
            self.monitor.quotas(),
            Some(&principal),
            direction(limit),
            false,
        );
        Some(Box::new(CallerThrottle(throttle)))
    }

    fn count_connection(&self, caller: &Caller) -> Result<QuotaConnection, OverQuota> {
        let principal = principal(&self.cluster, caller.principal()).ok();
        let counted =
            principal.map(|principal| self.monitor.quotas().connect_over_http(&principal));
        Ok(Box::new(counted.transpose().map_err(over_quota)?))
    }

    fn access_changed(&self) -> AccessChange {
        let access = self.monitor.authorizer().changed();
        let chains = self.monitor.trust().changed();
        let metadata = self.monitor.metadata();
        let behind = metadata.map(|metadata| metadata.streams_need_check());
        AccessChange::new(async move {
            tokio::select! {
                () = access => {}
                () = chains => {}
                Some(()) = async { behind?.await; Some(()) } => {}
            }
        })
    }

    fn confirm_current(&self) -> StoreFuture<'_, ()> {
        Box::pin(async {
            let confirmed = self.metadata()?.confirm_current().await;
            confirmed.map_err(|error| error.detail)
        })
    }

    fn why_cut_off(&self) -> Option<String> {
        let why = "this broker has not been able to confirm its metadata within \
                   limits.metadata_silence_ms_max: use another one";
        self.monitor.is_cut_off().then(|| why.to_owned())
    }

    fn rules_version(&self) -> u64 {
        self.monitor.authorizer().rules().version
    }

    fn cannot_reach(&self, topic: &str) -> bool {
        let metadata = self.monitor.metadata();
        metadata.is_none_or(|metadata| metadata.cannot_reach(topic))
    }

    fn reason_to_move(&self, topics: &[&str]) -> Option<String> {
        let metadata = self.monitor.metadata()?;
        metadata
            .why_behind()
            .filter(|_| metadata.should_move(topics))
            .or_else(|| self.why_cut_off())
    }

    fn revocation_lists(&self) -> RevocationLists {
        self.lists.clone()
    }

    fn admit_socket(&self) -> Option<Box<dyn Send + Sync>> {
        self.monitor.admit_socket()
    }

    fn asks_for_certificates(&self) -> bool {
        self.asks_for_certificates
    }

    fn tunnels(&self) -> Option<Arc<dyn TunnelHost>> {
        self.tunnels.clone()
    }

    fn health(&self) -> Health {
        let health = self.monitor.health();
        let stopping = self.stopping.load(Ordering::Relaxed);
        let shutdown = stopping.then(|| "the broker is shutting down".to_owned());
        let metadata = self.monitor.metadata();
        let behind = metadata.and_then(|metadata| metadata.why_behind());
        Health {
            live: health.live,
            ready: health.ready && !stopping && behind.is_none(),
            reasons: health
                .reasons
                .into_iter()
                .chain(behind)
                .chain(shutdown)
                .collect(),
        }
    }

    fn was_in_sync(&self) -> bool {
        self.monitor.was_in_sync()
    }

    fn metrics(&self) -> String {
        self.monitor.metrics()
    }

    fn client_registry(&self) -> ClientRegistry {
        self.monitor.catalogue().clients.clone()
    }

    fn count_request(&self, caller: &Caller) {
        self.monitor.quotas().count_request(caller.principal());
    }

    fn count_error(&self, status: u16, is_token_refused: bool) {
        let metrics = self.monitor.catalogue();
        metrics
            .http_errors
            .of("status", &status.to_string())
            .increment();
        if is_token_refused {
            metrics.auth_failures.of("reason", "token").increment();
        }
    }

    fn count_publish_error(&self, status: u16) {
        let errors = &self.monitor.catalogue().http_publish_errors;
        errors.of("status", &status.to_string()).increment();
    }

    fn clients(&self) -> ClientsFuture<'_> {
        Box::pin(self.monitor.clients())
    }

    fn counters(&self) -> CountersFuture<'_> {
        Box::pin(async {
            let figures = self.monitor.figures().await.into_iter();
            let figures = figures.map(|(broker, figures)| BrokerCounters {
                broker,
                delivered: figures.delivered,
                ack: figures.ack.into_vec(),
            });
            figures.collect()
        })
    }
}
