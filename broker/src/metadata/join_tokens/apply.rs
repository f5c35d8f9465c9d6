//! Applies the commands that change join tokens.

use crate::metadata::error::MetadataError;
use crate::metadata::join_tokens::state::JoinTokenCommand;
use crate::metadata::state::apply::State;
use crate::metadata::state::effect::Effect;

impl State {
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
