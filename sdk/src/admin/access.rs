//! Access rules: which principals may do what with which topics.

use std::collections::BTreeSet;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use quorate_protocol::{
    AccessRuleList, AccessRuleText, AccessRulesChanged, AccessTested, AccessTrial,
    AccessTrialEnded, Bounded, BrokerId, ChangeAccessRules, EndAccessTrial, ErrorCode,
    ListAccessRules, ListUsedAccess, ShowAccessTrial, TestAccess, Text, TryAccessRules,
    UsedAccessList, rpc,
};

use crate::admin::{Admin, LostAnswer, Repeat, malformed};
use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::clock::time_of;

/// An access rule. A deny rule overrides all allow rules, and whatever no rule allows is denied.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessRule {
    /// The number of the rule, which is never reused.
    pub id: u32,
    /// Whether the rule denies.
    pub denies: bool,
    /// The principals: `client/billing`, a prefix such as `client/team-a/*`, or `*`.
    pub principals: String,
    /// The actions: `publish`, `consume`, `see`, `create`, `alter`, `delete`, `all` of these,
    /// `monitor` or `backup`; several are separated by commas.
    pub actions: String,
    /// The topics: a name, a prefix such as `orders.*`, or `*`.
    pub on: String,
    /// The note of an administrator.
    pub note: String,
}

/// The access rules at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessRules {
    /// How often the rules have changed.
    pub version: u64,
    /// The rules, ordered by number.
    pub rules: Vec<AccessRule>,
}

/// Whether a principal may do something.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessTest {
    /// Whether it may.
    pub allowed: bool,
    /// Why not, as a sentence.
    pub reason: String,
}

/// Something that a client has done with a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct UsedAccess {
    /// The principal, such as `client/billing`.
    pub principal: String,
    /// The topic, or a prefix followed by `*`.
    pub on: String,
    /// The action of a rule that allows it.
    pub action: String,
}

/// What clients have done since the brokers started.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UsedAccessReport {
    /// Each use once, ordered by principal and topic.
    pub used: Vec<UsedAccess>,
    /// The brokers that did not answer. Their clients may be missing.
    pub unanswered: Vec<BrokerId>,
}

impl From<&AccessRuleText> for AccessRule {
    fn from(rule: &AccessRuleText) -> Self {
        Self {
            id: rule.id,
            denies: rule.denies,
            principals: rule.principals.to_string(),
            actions: rule.actions.to_string(),
            on: rule.on.to_string(),
            note: rule.note.to_string(),
        }
    }
}

impl Admin {
    /// Returns the access rules.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not authorized.
    pub async fn access_rules(&self) -> Result<AccessRules> {
        self.access_rules_concerning("").await
    }

    /// The rules whose principals include these; all rules for an empty text. The future may be
    /// dropped at any time.
    ///
    /// # Errors
    /// As for [`Self::access_rules`].
    #[doc(hidden)]
    pub async fn access_rules_concerning(&self, principals: &str) -> Result<AccessRules> {
        let request = ListAccessRules {
            principal: text("principal of an access rule", principals)?,
        };
        let list: AccessRuleList = self.ask(rpc::LIST_ACCESS_RULES, &request).await?;
        Ok(AccessRules {
            version: list.version,
            rules: list.rules.iter().map(AccessRule::from).collect(),
        })
    }

    /// Returns whether a principal such as `client/billing` may do something, such as `publish`,
    /// with a topic.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// The principal or the action does not exist, no broker answers within
    /// `client.request_timeout_ms`, or this client is not authorized.
    pub async fn test_access(
        &self,
        principal: &str,
        action: &str,
        topic: &str,
    ) -> Result<AccessTest> {
        let request = TestAccess {
            principal: text("principal", principal)?,
            action: text("action", action)?,
            on: text("topic", topic)?,
        };
        let tested: AccessTested = self.ask(rpc::TEST_ACCESS, &request).await?;
        Ok(AccessTest {
            allowed: tested.allowed,
            reason: tested.reason.into_string(),
        })
    }

    /// Returns what clients have done since the brokers started, from every broker that answers.
    /// Rules that allow it keep these clients working.
    ///
    /// If this future is dropped, the requests are cancelled.
    ///
    /// # Errors
    /// No broker answers, or this client is not an administrator.
    pub async fn used_access(&self) -> Result<UsedAccessReport> {
        let mut used = BTreeSet::new();
        let mut unanswered = Vec::new();
        let mut failure = None;
        let brokers = self.cluster().await?.brokers;
        for broker in &brokers {
            match self.used_on(broker.id).await {
                Ok(uses) => used.extend(uses),
                Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED => return Err(error),
                Err(error) => {
                    unanswered.push(broker.id);
                    failure = Some(error);
                }
            }
        }
        match failure {
            Some(error) if unanswered.len() == brokers.len() => Err(error),
            _ => Ok(UsedAccessReport {
                used: used.into_iter().collect(),
                unanswered,
            }),
        }
    }

    async fn used_on(&self, broker: BrokerId) -> Result<Vec<UsedAccess>> {
        let mut used = Vec::new();
        let mut after = None;
        loop {
            let request = ListUsedAccess { after };
            let list: UsedAccessList = self
                .ask_broker(broker, rpc::LIST_USED_ACCESS, &request)
                .await?;
            used.extend(list.used.iter().map(|access| UsedAccess {
                principal: access.principal.to_string(),
                on: access.on.to_string(),
                action: access.action.to_string(),
            }));
            after = list.used.last().cloned();
            if !list.more || after.is_none() {
                return Ok(used);
            }
        }
    }

    /// Returns when the access rules from before a trial are restored; `None`: no rules are on
    /// trial.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not authorized.
    pub async fn access_trial(&self) -> Result<Option<SystemTime>> {
        let request = ShowAccessTrial { version: 0 };
        let trial: AccessTrial = self.ask(rpc::SHOW_ACCESS_TRIAL, &request).await?;
        Ok((trial.until_us > 0).then(|| time_of(trial.until_us)))
    }

    /// The rules from before a trial, or the present ones if none are on trial or the broker is
    /// older than 0.4. A copy of the rules has no end of the trial. The future may be dropped at
    /// any time.
    ///
    /// # Errors
    /// As for [`Self::access_rules`].
    #[doc(hidden)]
    pub async fn lasting_access_rules(&self) -> Result<Vec<AccessRule>> {
        let request = ShowAccessTrial { version: 0 };
        let (_, fields) = self
            .ask_with_fields(rpc::SHOW_ACCESS_TRIAL, &request)
            .await?;
        match fields.get::<AccessRuleList>().map_err(malformed)? {
            Some(list) => Ok(list.rules.iter().map(AccessRule::from).collect()),
            None => Ok(self.access_rules().await?.rules),
        }
    }

    /// Ends the trial of access rules: keeps the new rules, or restores the earlier ones.
    ///
    /// If this future is dropped, the trial may or may not have ended.
    ///
    /// # Errors
    /// No rules are on trial, no broker answers within `client.request_timeout_ms`, or this client
    /// is not an administrator.
    pub async fn end_access_trial(&self, keep: bool) -> Result<()> {
        let request = EndAccessTrial { keep };
        let lost_answer = LostAnswer {
            maybe_done: "the trial of access rules may have ended".to_owned(),
            check_with: "quorate acl list".to_owned(),
        };
        let ended: Result<AccessTrialEnded> = self
            .change(
                rpc::END_ACCESS_TRIAL,
                &request,
                Repeat::Forbidden,
                &lost_answer,
            )
            .await;
        ended.map(drop)
    }

    /// Removes and adds access rules in one step. Await the returned builder.
    pub fn change_access(&self) -> ChangeAccess {
        ChangeAccess {
            admin: self.clone(),
            version: 0,
            remove: Vec::new(),
            add: Vec::new(),
            trial: None,
            dry_run: false,
        }
    }
}

/// Changes the access rules when awaited. Returns the added rules with their numbers.
///
/// Affected open connections are reauthorized immediately. Fails if a rule is not valid, if this
/// client is not an administrator, or if the cluster still has the feature level of an earlier
/// version. If no answer comes within `client.request_timeout_ms`, the outcome of the error is
/// `Unknown`.
///
/// If this future is dropped, the change may or may not be made.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct ChangeAccess {
    admin: Admin,
    version: u64,
    remove: Vec<u32>,
    add: Vec<AccessRule>,
    trial: Option<Duration>,
    dry_run: bool,
}

impl ChangeAccess {
    /// Allows principals to do something with topics. See [`AccessRule`] for the syntax.
    pub fn allow(self, principals: &str, actions: &str, on: &str) -> Self {
        self.add(false, principals, actions, on)
    }

    /// Denies it, whatever other rules allow.
    pub fn deny(self, principals: &str, actions: &str, on: &str) -> Self {
        self.add(true, principals, actions, on)
    }

    /// A note on the rule that was added last.
    pub fn note(mut self, note: &str) -> Self {
        if let Some(last) = self.add.last_mut() {
            note.clone_into(&mut last.note);
        }
        self
    }

    /// Removes the rule with this number.
    pub fn remove(mut self, id: u32) -> Self {
        self.remove.push(id);
        self
    }

    /// Changes nothing if the rules do not have this version any more.
    pub fn if_version(mut self, version: u64) -> Self {
        self.version = version;
        self
    }

    /// Restores the earlier rules after this time, in whole seconds, unless
    /// [`Admin::end_access_trial`] keeps the new ones.
    pub fn trial(mut self, time: Duration) -> Self {
        self.trial = Some(time);
        self
    }

    /// Checks the request, but changes nothing.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    fn add(mut self, denies: bool, principals: &str, actions: &str, on: &str) -> Self {
        self.add.push(AccessRule {
            id: 0,
            denies,
            principals: principals.to_owned(),
            actions: actions.to_owned(),
            on: on.to_owned(),
            note: String::new(),
        });
        self
    }

    async fn change(self) -> Result<Vec<AccessRule>> {
        let too_many = |_| {
            Error::invalid(
                "a change has at most 1000 access rules; each topic and each group in a file of rules counts as one",
            )
        };
        let added = self.add.iter().map(encode).collect::<Result<Vec<_>>>()?;
        let request = ChangeAccessRules {
            version: self.version,
            remove: Bounded::new(self.remove).map_err(too_many)?,
            add: Bounded::new(added).map_err(too_many)?,
            dry_run: self.dry_run,
        };
        let lost_answer = LostAnswer {
            maybe_done: "the access rules may have been changed".to_owned(),
            check_with: "quorate acl list".to_owned(),
        };
        let admin = &self.admin;
        let once = Repeat::Forbidden;
        let changed: AccessRulesChanged = match self.trial {
            None => {
                let op = rpc::CHANGE_ACCESS_RULES;
                admin.change(op, &request, once, &lost_answer).await?
            }
            Some(trial) => {
                let request = TryAccessRules {
                    change: request,
                    trial_s: u32::try_from(trial.as_secs()).unwrap_or(u32::MAX),
                };
                let op = rpc::TRY_ACCESS_RULES;
                admin.change(op, &request, once, &lost_answer).await?
            }
        };
        Ok(changed.added.iter().map(AccessRule::from).collect())
    }
}

impl IntoFuture for ChangeAccess {
    type Output = Result<Vec<AccessRule>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.change()))
    }
}

fn encode(rule: &AccessRule) -> Result<AccessRuleText> {
    Ok(AccessRuleText {
        id: rule.id,
        denies: rule.denies,
        principals: text("principal of an access rule", &rule.principals)?,
        actions: text("list of actions", &rule.actions)?,
        on: text("topic of an access rule", &rule.on)?,
        note: text("note of an access rule", &rule.note)?,
    })
}

fn text<const N: usize>(what: &str, text: &str) -> Result<Text<N>> {
    Text::try_from(text).map_err(|_| Error::invalid(format!("the {what} is longer than {N} bytes")))
}
