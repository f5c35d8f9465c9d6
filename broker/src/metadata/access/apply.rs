//! Applies changes of access rules, revocations, quotas, join tokens and gateway tokens.

use std::sync::Arc;

use quorate_protocol::ErrorCode;

use crate::auth::{ACCESS_RULES_MAX, AccessRule, AccessRules, Revocation, Revocations};
use crate::metadata::access::state::AccessCommand;
use crate::metadata::access::trial::{AccessTrial, TrialCommand};
use crate::metadata::error::MetadataError;
use crate::metadata::gateway_tokens::state::{GatewayCommand, GatewayTokens};
use crate::metadata::join_tokens::state::JoinTokenCommand;
use crate::metadata::quotas::state::QuotaCommand;
use crate::metadata::revocations::credentials::{CredentialCommand, covering};
use crate::metadata::revocations::state::{REVOCATIONS_MAX, RevocationCommand, key};
use crate::metadata::state::apply::State;
use crate::metadata::state::effect::Effect;

impl State {
    pub(crate) fn change_access(&mut self, change: AccessCommand) -> Result<Effect, MetadataError> {
        self.check_no_trial()?;
        let mut rules = AccessRules::clone(self.topology.access_rules());
        if change.version != 0 && change.version != rules.version {
            let detail = "the access rules were changed meanwhile: read them again".to_owned();
            return Err(MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail));
        }
        for id in &change.remove {
            let Some(at) = rules.rules.iter().position(|rule| rule.id == *id) else {
                return Err(MetadataError::invalid(format!(
                    "there is no access rule {id}"
                )));
            };
            rules.rules.remove(at);
        }
        if rules.rules.len() + change.add.len() > ACCESS_RULES_MAX {
            let detail = format!("a cluster has at most {ACCESS_RULES_MAX} access rules");
            return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        for rule in change.add {
            rules.last_id += 1;
            let id = rules.last_id;
            rules.rules.push(AccessRule { id, ..rule });
        }
        rules.version += 1;
        let epoch = self.update_topology(|topology| topology.access_rules = Arc::new(rules));
        Ok(Effect::Applied { epoch })
    }

    pub(crate) fn change_trial(&mut self, command: TrialCommand) -> Result<Effect, MetadataError> {
        match command {
            TrialCommand::Begin { change, until_us } => {
                let before = Arc::clone(self.topology.access_rules());
                let effect = self.change_access(change)?;
                self.access_trial = Some(AccessTrial { until_us, before });
                Ok(effect)
            }
            TrialCommand::End { version, keep } => self.end_trial(version, keep),
        }
    }

    fn end_trial(&mut self, version: u64, keep: bool) -> Result<Effect, MetadataError> {
        let present = self.topology.access_rules();
        let last_id = present.last_id;
        let next_version = present.version + 1;
        let is_meant = version == 0 || version == present.version;
        let Some(trial) = self.access_trial.take_if(|_| is_meant) else {
            let detail = "no access rules are on trial".to_owned();
            return Err(MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail));
        };
        let epoch = self.update_topology(|topology| {
            if !keep {
                // Rule ids are never reused.
                topology.access_rules = Arc::new(AccessRules {
                    version: next_version,
                    last_id,
                    rules: trial.before.rules.clone(),
                });
            }
        });
        Ok(Effect::Applied { epoch })
    }

    /// Refuses a change while other rules are on trial: it would be rolled back with them.
    pub(crate) fn check_no_trial(&self) -> Result<(), MetadataError> {
        if self.access_trial.is_none() {
            return Ok(());
        }
        let detail =
            "access rules are on trial: first run `quorate acl keep`, or `quorate acl undo`";
        Err(MetadataError::new(
            ErrorCode::PRECONDITION_FAILED,
            detail.to_owned(),
        ))
    }

    pub(crate) fn change_revocation(
        &mut self,
        change: RevocationCommand,
    ) -> Result<Effect, MetadataError> {
        let mut revocations = Revocations::clone(self.topology.revocations());
        let RevocationCommand { revocation, undo } = change;
        let found = revocations
            .list
            .binary_search_by(|one| key(one).cmp(&key(&revocation)));
        match (found, undo) {
            (Ok(at), true) => drop(revocations.list.remove(at)),
            (Err(_), true) => {
                let principal = &revocation.principal;
                let detail = format!("there is no such revocation of {principal}");
                return Err(MetadataError::invalid(detail));
            }
            (Ok(at), false) => {
                if let Some(known) = revocations.list.get_mut(at) {
                    *known = revocation;
                }
            }
            (Err(_), false) if revocations.list.len() >= REVOCATIONS_MAX => {
                let detail =
                    format!("a cluster has at most {REVOCATIONS_MAX} revocations: undo some");
                return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
            }
            (Err(at), false) => revocations.list.insert(at, revocation),
        }
        revocations.version += 1;
        let epoch = self.update_topology(|topology| topology.revocations = Arc::new(revocations));
        Ok(Effect::Applied { epoch })
    }

    pub(crate) fn change_credentials(
        &mut self,
        change: CredentialCommand,
    ) -> Result<Effect, MetadataError> {
        match change {
            CredentialCommand::Issue { issued_us } => {
                self.last_issued_us = covering(issued_us, self.last_issued_us);
                Ok(self.unchanged())
            }
            CredentialCommand::CreateToken { token, now_us } => {
                self.change_join_tokens(JoinTokenCommand::Create { token, now_us })
            }
            CredentialCommand::Revoke(wanted) => {
                let effect = self.change_revocation(RevocationCommand {
                    revocation: self.widened(&wanted),
                    undo: false,
                })?;
                self.join_tokens.withdraw_for(&wanted);
                if let Some(left) = self.topology.gateway_tokens.after(&wanted) {
                    // A part of the same epoch as the revocation.
                    Arc::make_mut(&mut self.topology).gateway_tokens = Arc::new(left);
                }
                Ok(effect)
            }
        }
    }

    /// Widens a new revocation to also cover the one that it replaces, and everything that brokers
    /// have issued so far.
    pub(crate) fn widened(&self, wanted: &Revocation) -> Revocation {
        let mut revocation = wanted.clone();
        revocation.issued_until_us = covering(wanted.issued_until_us, self.last_issued_us);
        let mut known = self.topology.revocations().list.iter();
        if let Some(known) = known.find(|known| key(known) == key(wanted)) {
            revocation.banned |= known.banned;
            revocation.issued_until_us = known.issued_until_us.max(revocation.issued_until_us);
        }
        revocation
    }

    pub(crate) fn change_quota(&mut self, change: &QuotaCommand) -> Result<Effect, MetadataError> {
        let quotas = change.applied_to(self.topology.quotas())?;
        let epoch = self.update_topology(|topology| topology.quotas = Arc::new(quotas));
        Ok(Effect::Applied { epoch })
    }

    pub(crate) fn change_gateway_tokens(
        &mut self,
        change: GatewayCommand,
    ) -> Result<Effect, MetadataError> {
        let mut tokens = GatewayTokens::clone(&self.topology.gateway_tokens);
        tokens.apply(change, self.topology.revocations())?;
        let epoch = self.update_topology(|topology| topology.gateway_tokens = Arc::new(tokens));
        Ok(Effect::Applied { epoch })
    }

    pub(crate) fn change_join_tokens(
        &mut self,
        change: JoinTokenCommand,
    ) -> Result<Effect, MetadataError> {
        self.join_tokens.apply(change)?;
        // Brokers wait for the epoch to see their own change.
        let epoch = self.update_topology(|_| {});
        Ok(Effect::Applied { epoch })
    }
}
