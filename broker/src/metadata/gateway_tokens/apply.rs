//! Applies the commands that change gateway tokens.

use std::sync::Arc;

use crate::metadata::error::MetadataError;
use crate::metadata::gateway_tokens::state::{GatewayCommand, GatewayTokens};
use crate::metadata::state::apply::State;
use crate::metadata::state::effect::Effect;

impl State {
    pub(crate) fn change_gateway_tokens(
        &mut self,
        change: GatewayCommand,
    ) -> Result<Effect, MetadataError> {
        let mut tokens = GatewayTokens::clone(&self.topology.gateway_tokens);
        tokens.apply(change, self.topology.revocations())?;
        let epoch = self.update_topology(|topology| topology.gateway_tokens = Arc::new(tokens));
        Ok(Effect::Applied { epoch })
    }
}
