//! Applies the commands that change quotas.

use std::sync::Arc;

use crate::metadata::error::MetadataError;
use crate::metadata::quotas::state::QuotaCommand;
use crate::metadata::state::apply::State;
use crate::metadata::state::effect::Effect;

impl State {
    pub(crate) fn change_quota(&mut self, change: &QuotaCommand) -> Result<Effect, MetadataError> {
        let quotas = change.applied_to(self.topology.quotas())?;
        let epoch = self.update_topology(|topology| topology.quotas = Arc::new(quotas));
        Ok(Effect::Applied { epoch })
    }
}
