//! Authorizes the requests and streams of a session, and checks its streams again whenever the
//! rules change.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::{Access, ErrorCode, Permission};

use crate::auth::{AccessDenied, AccessRules, Principal, Role};
use crate::metadata::{Topic, Topology};
use crate::session::connection::Session;
use crate::session::stream::Refusal;

/// What the open streams of a session were allowed to do, on which topic and in which consumer
/// group.
#[derive(Debug, Default)]
pub(crate) struct GrantedAccess(Mutex<BTreeMap<u64, Grant>>);

/// Keeps an access among those that are checked again when the rules change.
#[derive(Debug)]
#[must_use = "a stream must hold it for as long as it uses the access"]
pub(crate) struct HeldGrant<'a> {
    granted: &'a GrantedAccess,
    number: u64,
}

impl Drop for HeldGrant<'_> {
    fn drop(&mut self) {
        self.granted.0.lock().remove(&self.number);
    }
}

#[derive(Debug)]
struct Grant {
    permission: Permission,
    topic: Option<String>,
    group: Option<String>,
}

impl From<AccessDenied> for Refusal {
    fn from(denied: AccessDenied) -> Self {
        Self::new(ErrorCode::AUTHORIZATION_FAILED, denied.to_string())
    }
}

impl Refusal {
    /// The refusal of an access that a setting of a consumer group needs.
    pub(crate) fn needed_by(self, setting: &str) -> Self {
        let detail = format!("{}; group.{setting} needs that right", self.detail);
        Self::new(self.code, detail)
    }
}

impl Session {
    /// A session that acts for the caller named by a broker's own gateway.
    pub(crate) fn acting_for(&self, caller: &str) -> Result<Arc<Self>, Refusal> {
        let gateway = self.identity();
        if gateway.role() != Role::Broker {
            let detail = "this principal may not act on behalf of another one";
            return Err(Refusal::new(ErrorCode::AUTHORIZATION_FAILED, detail));
        }
        let caller = Principal::named(caller, gateway.trust_domain())
            .map_err(|error| Refusal::new(ErrorCode::INVALID_ARGUMENT, error.to_string()))?;
        Ok(self.with_caller(caller))
    }

    /// Authorizes an access of a request. The audit log records the outcome of the whole request.
    pub(crate) fn check(&self, access: Access<'_>) -> Result<(), Refusal> {
        Ok(self.service().authorizer().check(self.identity(), access)?)
    }

    /// Authorizes an access of a stream. If a change of the rules forbids it while the result is
    /// held, the session ends.
    pub(crate) fn check_stream(&self, access: Access<'_>) -> Result<HeldGrant<'_>, Refusal> {
        self.requester().authorize_stream(access)?;
        let grant = Grant {
            permission: access.permission,
            topic: access.topic.map(str::to_owned),
            group: access.group.map(str::to_owned),
        };
        let granted = self.granted();
        let mut grants = granted.0.lock();
        let number = grants.last_key_value().map_or(0, |(last, _)| last + 1);
        grants.insert(number, grant);
        Ok(HeldGrant { granted, number })
    }

    /// Whether this client has a permission on a topic. Neither counted nor audited.
    pub(crate) fn may(&self, topology: &Topology, permission: Permission, topic: &str) -> bool {
        let rules = topology.access_rules();
        rules
            .check(self.identity(), permission, Some(topic))
            .is_ok()
    }

    /// Tells whether this client may know that a topic exists.
    pub(crate) fn visibility(&self, rules: &AccessRules) -> impl Fn(&Topic) -> bool + use<'_> {
        let rules = rules.of_principal(self.identity());
        move |topic| {
            let name = Some(topic.name.as_str());
            rules
                .check(self.identity(), Permission::Describe, name)
                .is_ok()
        }
    }

    /// Resolves when the cluster no longer accepts the client, or the access rules or a fence
    /// forbid something that an open stream does. In the second case the client reconnects, and
    /// only the forbidden streams are refused.
    pub(crate) async fn access_withdrawn(&self) -> Refusal {
        let authorizer = self.service().authorizer();
        let last_change = self.service().metadata().watch_policy();
        let mut checked = None;
        loop {
            // Created before the check, so that no change is missed.
            let changed = authorizer.changed();
            let membership = self.params.membership;
            if let Err(refusal) = self.service().check_holder(self.connection(), membership) {
                return refusal;
            }
            let rules = authorizer.rules();
            let allowed = |grant: &Grant| {
                let access = Access {
                    permission: grant.permission,
                    topic: grant.topic.as_deref(),
                    group: grant.group.as_deref(),
                };
                authorizer.decide(self.identity(), access).is_ok()
            };
            let is_concerned = checked.replace(rules.version).is_none_or(|earlier| {
                last_change
                    .borrow()
                    .concerns(self.identity(), earlier, rules.version)
            });
            if is_concerned && !self.granted().0.lock().values().all(allowed) {
                let detail = "the access rules have changed: connect again";
                return Refusal::new(ErrorCode::SESSION_EXPIRED, detail);
            }
            let is_member = |grant: &Grant| grant.group.is_some();
            if let Err(fenced) = self.service().metadata().check_fence()
                && self.granted().0.lock().values().any(is_member)
            {
                return Refusal::new(ErrorCode::SESSION_EXPIRED, fenced.detail);
            }
            changed.await;
        }
    }
}
