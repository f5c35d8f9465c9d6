//! State that all request handlers share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate::admin::Admin;
use quorate::{AckLevel, Client, Error, ErrorCode, Message, Receipt};
use quorate_net::memory::{MemoryAccount, MemoryPermit, Purpose};
use quorate_net::waits::WaitScope;
use quorate_protocol::{Access, Permission};
use tokio_util::sync::CancellationToken;

use crate::access::{JwtVerifier, LoginCookies, LoginLinks, Logouts, RateLimiter, Tokens};
use crate::clients::caller_clients::CallerClients;
use crate::clients::producer_cache::{Batching, ProducerCache};
use crate::clients::publication::Publication;
use crate::clients::publish_backlog::{PublishBacklog, PublishTurn};
use crate::clients::queue_members::QueueMembers;
use crate::clients::totals_cache::{Totals, TotalsCache};
use crate::clock::{ClusterTime, GatewayClock};
use crate::config::Limits;
use crate::feeds::topic_feeds::TopicFeeds;
use crate::host::{AccessChange, Caller, Host, JwtClaims};
use crate::memory::CallerMemory;
use crate::problem::Problem;
use crate::response::page::PageEncoder;
use crate::tasks::GatewayTasks;

/// The least and the most time between two checks of whether a stream's credentials have expired.
/// Timers do not follow the wall clock when it is set.
const EXPIRY_CHECK_MIN: Duration = Duration::from_millis(10);
const EXPIRY_CHECK_MAX: Duration = Duration::from_secs(30);
/// Follows the reason why a JWT is revoked.
const JWT_AFTER_REVOCATION: &str = "; a JWT counts as issued a minute before its `iat`";

/// The state of the router; clones share it.
#[derive(Clone, Debug)]
pub(crate) struct App {
    shared: Arc<AppState>,
}

/// The contents of an [`App`].
#[derive(Debug)]
pub(crate) struct AppState {
    pub(crate) clients: Arc<CallerClients>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) cluster: String,
    pub(crate) limits: Limits,
    pub(crate) topics_in_memory: bool,
    pub(crate) tokens: Tokens,
    pub(crate) jwt: Option<Arc<JwtVerifier>>,
    pub(crate) login_links: LoginLinks,
    pub(crate) login_cookies: LoginCookies,
    pub(crate) logouts: Logouts,
    pub(crate) rate_limiter: RateLimiter,
    pub(crate) clock: GatewayClock,
    pub(crate) tasks: GatewayTasks,
    pub(crate) stop: CancellationToken,
    pub(crate) producers: ProducerCache,
    pub(crate) queue_members: QueueMembers,
    pub(crate) feeds: Arc<TopicFeeds>,
    pub(crate) memory: MemoryAccount,
    pub(crate) backlog: PublishBacklog,
    pub(crate) totals: TotalsCache,
    pub(crate) pages: PageEncoder,
}

impl App {
    pub(crate) fn new(shared: AppState) -> Self {
        Self {
            shared: Arc::new(shared),
        }
    }

    /// The client whose streams and requests the brokers authorize and audit for this caller.
    pub(crate) fn client_for(&self, caller: &Caller) -> Client {
        self.shared.clients.of(caller)
    }

    /// The admin client for this caller.
    pub(crate) fn admin_for(&self, caller: &Caller) -> Admin {
        self.client_for(caller).admin()
    }

    /// The client with the rights of the broker. What it returns must be filtered for a caller, or
    /// not be shown at all.
    pub(crate) fn unrestricted_client(&self) -> &Client {
        self.shared.clients.unrestricted()
    }

    pub(crate) fn host(&self) -> &dyn Host {
        self.shared.host.as_ref()
    }

    /// The name of the cluster.
    pub(crate) fn cluster(&self) -> &str {
        &self.shared.cluster
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.shared.limits
    }

    /// Whether `POST /topics` creates topics that are kept in memory only.
    pub(crate) fn topics_in_memory(&self) -> bool {
        self.shared.topics_in_memory
    }

    pub(crate) fn tokens(&self) -> &Tokens {
        &self.shared.tokens
    }

    /// `None` without single sign-on.
    pub(crate) fn jwt(&self) -> Option<&JwtVerifier> {
        self.shared.jwt.as_deref()
    }

    pub(crate) fn login_links(&self) -> &LoginLinks {
        &self.shared.login_links
    }

    pub(crate) fn login_cookies(&self) -> &LoginCookies {
        &self.shared.login_cookies
    }

    pub(crate) fn logouts(&self) -> &Logouts {
        &self.shared.logouts
    }

    pub(crate) fn rate_limiter(&self) -> &RateLimiter {
        &self.shared.rate_limiter
    }

    pub(crate) fn clock(&self) -> GatewayClock {
        self.shared.clock
    }

    pub(crate) fn cluster_time(&self) -> ClusterTime {
        ClusterTime::of(self.unrestricted_client())
    }

    /// Spawns tasks that outlive a request. They must end when [`Self::stop`] is cancelled.
    pub(crate) fn tasks(&self) -> &GatewayTasks {
        &self.shared.tasks
    }

    /// Cancelled when the gateway shuts down. Streams then send a final message and end.
    pub(crate) fn stop(&self) -> &CancellationToken {
        &self.shared.stop
    }

    /// The producers of the callers.
    pub(crate) fn producers(&self) -> &ProducerCache {
        &self.shared.producers
    }

    /// The work-queue members that receive records on behalf of callers.
    pub(crate) fn queue_members(&self) -> &QueueMembers {
        &self.shared.queue_members
    }

    /// The live feeds of followed topics.
    pub(crate) fn feeds(&self) -> &Arc<TopicFeeds> {
        &self.shared.feeds
    }

    pub(crate) fn account(&self) -> &MemoryAccount {
        &self.shared.memory
    }

    pub(crate) fn memory_for(&self, caller: &Caller) -> CallerMemory {
        CallerMemory::new(self.account(), caller.principal())
            .paced_by(caller.party())
            .counted_in(caller.waits().cloned())
    }

    pub(crate) fn pages(&self) -> &PageEncoder {
        &self.shared.pages
    }

    pub(crate) fn backlog(&self) -> &PublishBacklog {
        &self.shared.backlog
    }

    /// Publishes the messages of a request, and keeps their permit until all have an outcome. If
    /// this future is dropped, all of them are published or none.
    pub(crate) async fn publish(
        &self,
        caller: Caller,
        topic: String,
        ack: Option<AckLevel>,
        messages: Vec<Message>,
        batching: Batching,
        permit: Arc<MemoryPermit>,
    ) -> Result<Vec<Result<Receipt, Error>>, Problem> {
        let turn = self.enter_backlog(&caller, &topic, permit.bytes()).await?;
        let is_accepted = Arc::<AtomicBool>::default();
        let (app, accepted) = (self.clone(), Arc::clone(&is_accepted));
        let work = async move {
            let _held = (turn, permit, caller.await_gateway(WaitScope::Connection));
            app.producers()
                .publish(&caller, &topic, ack, &messages, batching, &accepted)
                .await
        };
        Ok(Publication::new(self.tasks().clone(), is_accepted, work).await?)
    }

    /// Waits briefly for the caller's earlier messages to this topic.
    pub(crate) async fn enter_backlog(
        &self,
        caller: &Caller,
        topic: &str,
        bytes: u64,
    ) -> Result<PublishTurn, Problem> {
        let _wait = caller.await_gateway(WaitScope::Publish);
        let entering = self.backlog().enter_soon(caller.principal(), topic, bytes);
        entering.await.ok_or_else(|| {
            self.account().count_refusal(Purpose::HttpBodies);
            Problem::overloaded(format!(
                "the brokers have not stored your earlier messages to {topic} yet: try again"
            ))
        })
    }

    /// Sums over all topics, at most a second old.
    pub(crate) async fn totals(&self) -> Result<Totals, Problem> {
        let shared = &self.shared;
        Ok(shared
            .totals
            .get(self.unrestricted_client(), shared.clock)
            .await?)
    }

    /// Refuses an access that this caller may not have. `action` names it in the audit log.
    pub(crate) fn authorize(
        &self,
        caller: &Caller,
        action: &str,
        access: Access<'_>,
    ) -> Result<(), Problem> {
        self.decide(|host| host.authorize(caller, action, access))
    }

    /// A denial gets the version of the rules, for [`Self::confirm_denial`].
    fn decide(&self, ask: impl FnOnce(&dyn Host) -> Result<(), String>) -> Result<(), Problem> {
        let version = self.host().rules_version();
        ask(self.host()).map_err(|reason| {
            let mut denied = Problem::forbidden(reason);
            denied.denied_by = Some(version);
            denied
        })
    }

    /// Like [`Self::authorize`], for a stream that is then opened for the caller.
    pub(crate) fn authorize_stream(
        &self,
        caller: &Caller,
        access: Access<'_>,
    ) -> Result<(), Problem> {
        self.authorize(caller, access.permission.name(), access)
    }

    /// Authorizes following a topic from the feed that all callers share.
    pub(crate) fn authorize_feed(&self, caller: &Caller, topic: &str) -> Result<(), Problem> {
        let access = Access::to(Permission::Subscribe).on(topic);
        self.decide(|host| host.authorize_stream(caller, access))
    }

    /// Returns once the host has every change from before the call. Otherwise the caller gets a
    /// retryable problem, with the `refusal` that it could expect in case no gateway can confirm.
    pub(crate) async fn catch_up_before(&self, refusal: &str) -> Result<(), Problem> {
        let confirmed = self.host().confirm_current().await;
        confirmed.map_err(|reason| Problem::behind(format!("{refusal}; but {reason}")))
    }

    /// What a caller gets after this gateway has denied its request: that problem if the access
    /// rules were current, and otherwise a retryable one.
    pub(crate) async fn confirm_denial(&self, denied: Problem) -> Problem {
        match self.catch_up_before(denied.detail()).await {
            Err(behind) => behind,
            Ok(()) if denied.denied_by == Some(self.host().rules_version()) => denied,
            Ok(()) => Problem::behind(format!(
                "{}; but the access rules have just changed: try again",
                denied.detail()
            )),
        }
    }

    /// Refuses at once what would wait for its timeout, because this gateway is behind and does not
    /// reach the topic.
    pub(crate) async fn check_reach(&self, topic: &str) -> Result<(), Problem> {
        if !self.host().cannot_reach(topic) {
            return Ok(());
        }
        let refusal = format!("there is no topic {topic}, or it has no leader");
        self.catch_up_before(&refusal).await
    }

    /// Ends a stream of these topics and patterns that is better served by another gateway.
    pub(crate) fn check_staying<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a String>,
    ) -> Result<(), Problem> {
        let topics: Vec<_> = topics.into_iter().map(String::as_str).collect();
        let reason = self.host().reason_to_move(&topics);
        reason.map_or(Ok(()), |reason| Err(Problem::behind(reason)))
    }

    /// Checks whether a caller may still follow a topic.
    pub(crate) fn check_following(&self, caller: &Caller, topic: &str) -> Result<(), Problem> {
        let checked = self
            .host()
            .check(caller, Permission::Subscribe, Some(topic));
        checked.map_err(Problem::forbidden)
    }

    /// Refuses a token whose key was removed, or that the identity rules give another principal.
    fn check_jwt(&self, caller: &Caller, claims: &JwtClaims) -> Result<(), Problem> {
        let is_same = |mapped: Caller| mapped.principal() == caller.principal();
        let reason = if !self.jwt().is_some_and(|jwt| jwt.has_key_of(claims)) {
            "the key of this JWT was removed from gateway.jwt.keys_file; get a new token"
        } else if !self.host().identify_jwt(claims).is_ok_and(is_same) {
            "the identity rules for this JWT have changed; connect again"
        } else {
            return Ok(());
        };
        Err(Problem::unauthorized(reason))
    }

    /// Refuses a caller whose credentials are no longer trusted. Every request asks this, and every
    /// stream again after [`Self::access_changed`].
    pub(crate) fn check_credentials(&self, caller: &Caller) -> Result<(), Problem> {
        let mapped = caller.check_chain(self.host());
        mapped.map_err(Problem::unauthorized)?;
        if caller
            .until()
            .is_some_and(|until| until < self.clock().wall())
        {
            let principal = caller.principal();
            let detail = format!("these credentials have expired: get new ones for {principal}");
            return Err(Problem::unauthorized(detail));
        }
        if let Some(claims) = caller.jwt() {
            self.check_jwt(caller, claims)?;
        }
        let checked = self.host().check_revocation(caller);
        checked.map_err(|revoked| {
            let hint = caller.jwt().map_or("", |_| JWT_AFTER_REVOCATION);
            Problem::of(ErrorCode::REVOKED, revoked + hint)
        })?;
        let is_known =
            |hash| self.tokens().lists(hash, caller) || self.host().stored_token(hash).is_some();
        if !caller.token().is_none_or(is_known) {
            return Err(Problem::of(
                ErrorCode::REVOKED,
                "this token was withdrawn, or has expired",
            ));
        }
        let has_ended = |login| {
            let is_removed = caller
                .link()
                .is_some_and(|link| !self.host().has_login(link));
            if is_removed || self.host().login_has_ended(login) {
                return Ok(true);
            }
            self.logouts().contains(login)
        };
        match caller.login().map(has_ended) {
            None | Some(Ok(false)) => Ok(()),
            Some(Ok(true)) => Err(Problem::unauthorized(
                "this login was ended; run `quorate gateway login` for a new link",
            )),
            Some(Err(error)) => Err(Problem::internal(format!(
                "cannot check the login: make gateway.login_dir readable for the broker ({error})"
            ))),
        }
    }

    /// Resolves at the next change of the host's trust and rules, of logouts, tokens or keys, and
    /// when the caller's credentials may have expired.
    pub(crate) fn access_changed(&self, caller: &Caller) -> AccessChange {
        let (of_host, mut logouts) = (self.host().access_changed(), self.logouts().watch());
        let keys = caller
            .jwt()
            .and_then(|_| self.jwt())
            .map(JwtVerifier::watch);
        let file = keys.or_else(|| caller.token().map(|_| self.tokens().watch()));
        let left = caller
            .until()
            .map(|until| until.saturating_sub(self.clock().wall()));
        let expiry = left.map(|left| left.clamp(EXPIRY_CHECK_MIN, EXPIRY_CHECK_MAX));
        AccessChange::new(async move {
            tokio::select! {
                () = of_host => {}
                Ok(()) = logouts.changed() => {}
                Some(()) = async { file?.changed().await.ok() } => {}
                Some(()) = async {
                    tokio::time::sleep(expiry?).await;
                    Some(())
                } => {}
            }
        })
    }

    /// Waits until this caller's credentials are refused, it may not subscribe to one of these
    /// topics any more, or it should move to another gateway.
    pub(crate) async fn access_withdrawn(&self, caller: &Caller, topics: &[String]) -> Problem {
        loop {
            // Created before the check, so that no change is missed.
            let changed = self.access_changed(caller);
            let following = |()| {
                topics
                    .iter()
                    .try_for_each(|topic| self.check_following(caller, topic))
            };
            if let Err(problem) = self.check_credentials(caller).and_then(following) {
                return problem;
            }
            changed.await;
            // Not at the start: a caller without a better gateway gets what this one can deliver.
            if let Err(problem) = self.check_staying(topics) {
                return problem;
            }
        }
    }

    /// Whether this caller may know that a topic exists.
    pub(crate) fn may_see(&self, caller: &Caller, topic: &str) -> bool {
        let checked = self.host().check(caller, Permission::Describe, Some(topic));
        checked.is_ok()
    }
}
