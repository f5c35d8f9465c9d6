//! Creates, changes and removes quotas.

use quorate_protocol::{ChangeQuota, QuotaText};

use crate::auth::check_principals;
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::quotas::state::QuotaCommand;
use crate::metadata::state::command::Command;
use crate::quotas::RATE_MIN;

impl Metadata {
    /// Creates, changes or removes a quota. Returns it as it is afterwards, or as it was before its removal.
    ///
    /// # Errors
    /// The pattern or a rate is not valid, there are too many quotas or none to remove, or the change was not committed.
    pub async fn change_quota(&self, wanted: &ChangeQuota) -> Result<QuotaText, MetadataError> {
        self.require_feature_level(3).await?;
        check_principals(wanted.principals.as_str()).map_err(MetadataError::invalid)?;
        let mut rates = wanted.publish.into_iter().chain(wanted.deliver);
        if let Some(rate) = rates.find(|rate| (1..RATE_MIN).contains(rate)) {
            return Err(MetadataError::invalid(format!(
                "{rate} B/s is below the lowest rate of a quota, {RATE_MIN} B/s: name a unit, as in 20MiB/s"
            )));
        }
        let command = QuotaCommand {
            principals: wanted.principals.as_str().to_owned(),
            publish: wanted.publish,
            deliver: wanted.deliver,
            connections: wanted.connections,
            remove: wanted.remove,
        };
        let before = self.topology();
        self.propose_and_apply(Command::Quota(command.clone()))
            .await?;
        let topology = if wanted.remove {
            before
        } else {
            self.topology()
        };
        Ok(command.quota_in(topology.quotas()).to_text())
    }
}
