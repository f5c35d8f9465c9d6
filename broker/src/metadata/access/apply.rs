//! Applies the commands that change access rules, and that begin and end a trial.

use std::sync::Arc;

use quorate_protocol::ErrorCode;

use crate::auth::{ACCESS_RULES_MAX, AccessRule, AccessRules};
use crate::metadata::access::state::AccessCommand;
use crate::metadata::access::trial::{AccessTrial, TrialCommand};
use crate::metadata::error::MetadataError;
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
}
