//! Makes every access decision of a broker, for QUIC clients and for callers of its HTTP gateway.
//! Checks revocations and rules, records used access, counts refusals, and writes the audit log.

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{Access, ErrorCode, GroupOwner, Permission, SessionId};

use crate::audit::{Audit, AuditEvent, AuditedAction, CredentialOrigin, INTENT_REASON, flush};
use crate::auth::access_rules::{AccessDenied, AccessRules, GROUP_PREFIX};
use crate::auth::announced_origins::AnnouncedOrigins;
use crate::auth::identity::{Principal, Role, stable_hash};
use crate::auth::refusal_sampler::RefusalSampler;
use crate::auth::revocations::{Credential, Revocations, Revoked};
use crate::auth::used_access::AccessRecorder;
use crate::clock::Clock;
use crate::metrics::Metrics;

/// How often the audit log repeats a refusal.
const AUDIT_PERIOD: Duration = Duration::from_secs(1);
/// How often the broker's log repeats a refusal. Refusals must not displace other messages there.
const LOG_PERIOD: Duration = Duration::from_secs(60);

/// Resolves at the next change of a [`Policy`].
pub(crate) type PolicyChange = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The rules and revocations of the cluster, as far as this broker knows them.
pub(crate) trait Policy: Send + Sync {
    fn rules(&self) -> Arc<AccessRules>;

    fn revocations(&self) -> Arc<Revocations>;

    /// `None` if there is no such consumer group.
    fn group_owner(&self, group: &str) -> Option<GroupOwner>;

    fn has_join_token(&self, id: u64) -> bool;

    fn changed(&self) -> PolicyChange;
}

/// The sender of a request, as the audit log names it.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// The identity that is authorized.
    pub principal: &'a Principal,
    /// Its address, if this broker knows it.
    pub from: Option<SocketAddr>,
    /// The name of its program.
    pub via: &'a str,
    /// The session that the request came in, if there is one.
    pub session: Option<SessionId>,
}

impl<'a> Requester<'a> {
    /// A caller of an HTTP gateway.
    #[must_use]
    pub const fn over_http(principal: &'a Principal) -> Self {
        Self {
            principal,
            from: None,
            via: "gateway",
            session: None,
        }
    }
}

/// Decides what principals may do on one broker.
pub struct Authorizer {
    policy: Box<dyn Policy>,
    used: AccessRecorder,
    audit: Audit,
    refusals: Mutex<RefusalSampler>,
    logged_refusals: Mutex<RefusalSampler>,
    announced: Mutex<AnnouncedOrigins>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
}

impl fmt::Debug for Authorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorizer").finish_non_exhaustive()
    }
}

impl Authorizer {
    pub(crate) fn new(
        policy: impl Policy + 'static,
        audit: Audit,
        metrics: Arc<Metrics>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            policy: Box::new(policy),
            used: AccessRecorder::default(),
            audit,
            refusals: Mutex::new(RefusalSampler::new(AUDIT_PERIOD)),
            logged_refusals: Mutex::new(RefusalSampler::new(LOG_PERIOD)),
            announced: Mutex::default(),
            metrics,
            clock,
        }
    }

    /// Decides and audits for a requester whose principal may come from an `[[identity]]` rule.
    #[must_use]
    pub const fn about<'a>(
        &'a self,
        who: Requester<'a>,
        origin: Option<&'a CredentialOrigin>,
    ) -> AuditedRequester<'a> {
        AuditedRequester {
            authorizer: self,
            who,
            origin,
        }
    }

    /// The current access rules. Checks against them are neither counted nor audited, which suits
    /// filtering what a principal sees.
    #[must_use]
    pub fn rules(&self) -> Arc<AccessRules> {
        self.policy.rules()
    }

    /// Resolves at the next change of the access rules, revocations, gateway tokens or the fence.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.policy.changed()
    }

    /// Whether this is the holder of a join token that this broker does not have: it was withdrawn,
    /// or the broker has not applied its creation yet.
    pub(crate) fn lacks_join_token(&self, principal: &Principal) -> bool {
        let is_known = |id| self.policy.has_join_token(id);
        principal.role() == Role::Join && !principal.join_token().is_some_and(is_known)
    }

    /// Refuses credentials that were revoked, and join tokens that were withdrawn.
    ///
    /// # Errors
    /// The credentials were revoked, with the reason.
    pub fn check_revocation(&self, credential: Credential<'_>) -> Result<(), Revoked> {
        if self.lacks_join_token(credential.principal) {
            return Err(Revoked::join_token());
        }
        self.policy.revocations().check(credential)
    }

    /// Checks the credentials of a new connection or HTTP request. A refusal is counted and
    /// audited.
    ///
    /// # Errors
    /// The credentials were revoked, with the reason.
    pub fn admit(&self, who: Requester<'_>, credential: Credential<'_>) -> Result<(), Revoked> {
        self.about(who, None).admit(credential)
    }

    /// Decides on an access, without counting or auditing it.
    ///
    /// # Errors
    /// The principal may not do this, with the reason.
    pub fn decide(&self, principal: &Principal, access: Access<'_>) -> Result<(), AccessDenied> {
        let rules = self.rules();
        let owner = self.owner_in(access);
        rules.decide(principal, access, owner.as_ref())
    }

    /// The owner of the consumer group that an access names.
    pub(crate) fn owner_in(&self, access: Access<'_>) -> Option<GroupOwner> {
        self.policy.group_owner(access.group?)
    }

    /// Decides on an access, and writes a refusal to the audit log under the name `action`.
    ///
    /// # Errors
    /// The requester may not do this, with the reason.
    pub fn authorize(
        &self,
        who: Requester<'_>,
        action: &str,
        access: Access<'_>,
    ) -> Result<(), AccessDenied> {
        self.about(who, None).authorize(action, access)
    }

    /// Like [`authorize`](Self::authorize), for a stream of records. With
    /// `logging.audit = "access"`, the audit log also gets those that are allowed.
    ///
    /// # Errors
    /// The requester may not do this, with the reason.
    pub fn authorize_stream(
        &self,
        who: Requester<'_>,
        access: Access<'_>,
    ) -> Result<(), AccessDenied> {
        self.about(who, None).authorize_stream(access)
    }

    /// Decides on an access of a request whose outcome is [recorded](AuditedRequester::record)
    /// afterwards.
    pub(crate) fn check(
        &self,
        principal: &Principal,
        access: Access<'_>,
    ) -> Result<(), AccessDenied> {
        self.decide(principal, access)
            .inspect_err(|_| self.count_refusal(access.permission))?;
        // A rule that is suggested from this use must not give the client of a backup `consume`.
        let (permission, topic) = (access.permission, access.topic);
        let rules = self.rules();
        if rules.is_for_backup(principal, permission, topic) {
            self.used.note(principal, Permission::Backup, topic);
        } else if permission != Permission::DescribeGroup || rules.monitors(principal) {
            // Looking at groups would suggest `monitor` for a client that does without it.
            self.used.note(principal, permission, topic);
        }
        self.note_outsider(principal, access);
        Ok(())
    }

    /// In an open cluster every client may use the groups of others. The rules that are suggested
    /// to close it must share these groups.
    fn note_outsider(&self, principal: &Principal, access: Access<'_>) {
        if matches!(
            access.permission,
            Permission::Subscribe | Permission::ManageGroup
        ) && let Some(group) = access.group
            && let Some(owner @ GroupOwner::Application(_)) = self.owner_in(access)
            && self.rules().is_outsider(principal, group, &owner)
        {
            let on = format!("{GROUP_PREFIX}{group}");
            self.used.note(principal, Permission::Subscribe, Some(&on));
        }
    }

    /// Writes to the audit log that a browser has logged in with the link of an administrator.
    pub fn record_login(&self, who: Requester<'_>, author: &str) {
        let mut action = AuditedAction::new("gateway.login", Access::to(Permission::Connect));
        action.detail = format!("link of {author}");
        self.about(who, None).record(action, None);
    }

    /// Counts a refusal in the metrics.
    pub(crate) fn count_refusal(&self, permission: Permission) {
        self.metrics
            .authz_denied
            .of("op", permission.name())
            .increment();
    }

    /// What clients have done since the start of the broker.
    pub(crate) const fn used(&self) -> &AccessRecorder {
        &self.used
    }
}

/// The decisions about one requester that the audit log records.
#[derive(Clone, Copy, Debug)]
pub struct AuditedRequester<'a> {
    authorizer: &'a Authorizer,
    who: Requester<'a>,
    origin: Option<&'a CredentialOrigin>,
}

impl AuditedRequester<'_> {
    /// See [`Authorizer::admit`].
    ///
    /// # Errors
    /// The credentials were revoked, with the reason.
    pub fn admit(self, credential: Credential<'_>) -> Result<(), Revoked> {
        let checked = self.authorizer.check_revocation(credential);
        checked.inspect_err(|revoked| {
            let connect = Permission::Connect;
            self.authorizer.count_refusal(connect);
            let action = AuditedAction::new(connect.name(), Access::to(connect));
            self.record(action, Some((ErrorCode::REVOKED, &revoked.to_string())));
        })
    }

    /// See [`Authorizer::authorize`].
    ///
    /// # Errors
    /// The requester may not do this, with the reason.
    pub fn authorize(self, action: &str, access: Access<'_>) -> Result<(), AccessDenied> {
        let checked = self.authorizer.check(self.who.principal, access);
        checked.inspect_err(|denied| {
            let failure = (ErrorCode::AUTHORIZATION_FAILED, &*denied.to_string());
            self.record(AuditedAction::new(action, access), Some(failure));
        })
    }

    /// See [`Authorizer::authorize_stream`].
    ///
    /// # Errors
    /// The requester may not do this, with the reason.
    pub fn authorize_stream(self, access: Access<'_>) -> Result<(), AccessDenied> {
        let name = access.permission.name();
        self.authorize(name, access)?;
        if self.authorizer.audit.access {
            self.record(AuditedAction::new(name, access), None);
        }
        Ok(())
    }

    /// Writes the origin of a gateway's caller to the audit log, once an hour.
    pub fn announce_origin(self) {
        let authorizer = self.authorizer;
        let (Some(origin), Some(_)) = (self.origin, &authorizer.audit.log) else {
            return;
        };
        let principal = self.who.principal.short_name();
        let texts = [&principal, &origin.name, &origin.issuer, &origin.serial];
        let hash = stable_hash(texts.into_iter().flat_map(|text| text.bytes().chain([0])));
        let now = authorizer.clock.monotonic();
        let is_due = authorizer.announced.lock().is_due(now, hash);
        if is_due {
            let access = Access::to(Permission::Connect);
            self.record(AuditedAction::new("gateway.authenticate", access), None);
        }
    }

    /// Writes a refusal to the broker's log, because the audit log is optional.
    fn log_refusal(self, action: &AuditedAction, reason: &str) {
        let principal = self.who.principal.short_name();
        let now = self.authorizer.clock.monotonic();
        let sampled = self
            .authorizer
            .logged_refusals
            .lock()
            .sample(now, &principal, action);
        if let Some(suppressed) = sampled {
            tracing::info!(
                principal,
                remote = self.who.from.map(tracing::field::display),
                action = action.name,
                reason,
                suppressed = (suppressed > 0).then_some(suppressed),
                "access denied"
            );
        }
    }

    /// Writes that an action begins. A log that fails or hangs does not prevent the action.
    pub(crate) async fn record_intent(self, action: AuditedAction) {
        let Some(log) = &self.authorizer.audit.log else {
            return;
        };
        self.record(action, Some((ErrorCode::AMBIGUOUS_COMMIT, INTENT_REASON)));
        if !flush(log.as_ref()).await {
            tracing::warn!("a consumer group is changed before the audit log has its line");
        }
    }

    /// Writes an action to the audit log, with the code and the reason if it has failed.
    pub(crate) fn record(self, action: AuditedAction, failure: Option<(ErrorCode, &str)>) {
        let (authorizer, who) = (self.authorizer, self.who);
        if let Some((ErrorCode::AUTHORIZATION_FAILED | ErrorCode::REVOKED, reason)) = failure {
            self.log_refusal(&action, reason);
        }
        let Some(log) = &authorizer.audit.log else {
            return;
        };
        let principal = who.principal.short_name();
        let (code, reason) = failure.unwrap_or((ErrorCode::OK, ""));
        let suppressed = match code {
            ErrorCode::AUTHORIZATION_FAILED | ErrorCode::REVOKED => {
                let now = authorizer.clock.monotonic();
                authorizer.refusals.lock().sample(now, &principal, &action)
            }
            _ => Some(0),
        };
        let Some(suppressed) = suppressed else {
            return;
        };
        let event = AuditEvent {
            time_us: authorizer.clock.now_micros(),
            principal,
            from: who.from,
            via: who.via.to_owned(),
            action: action.name,
            on: action.on,
            detail: action.detail,
            code,
            reason: reason.to_owned(),
            session: who.session.map(|id| id.to_string()).unwrap_or_default(),
            suppressed,
        };
        match self.origin {
            Some(origin) => log.write_with_origin(event, origin),
            None => log.write(event),
        }
    }
}
