//! Removes the revocations whose credentials have all expired.

use std::time::Duration;

use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::revocations::credentials::CredentialCommand;
use crate::metadata::revocations::issuers::IssuerValidity;
use crate::metadata::state::command::Command;

/// Time between two rounds.
const INTERVAL: Duration = Duration::from_secs(10);
/// The rounds in which the other brokers can store their issuers, before anything is removed.
const FIRST_ROUNDS: u32 = 2;

impl Metadata {
    /// Stores the issuers that this broker trusts, and removes expired revocations while it leads
    /// the metadata. Never returns.
    pub(crate) async fn expire_revocations(self, trusted: impl Fn() -> Vec<IssuerValidity>) {
        let mut rounds: u32 = 0;
        loop {
            tokio::time::sleep(INTERVAL).await;
            rounds = rounds.saturating_add(1);
            let may_remove =
                rounds > FIRST_ROUNDS && self.health().leader == Some(self.shared.config.id);
            if let Err(error) = self.expiry_round(&trusted(), may_remove).await {
                tracing::debug!(%error, "could not check for expired revocations; will retry");
            }
        }
    }

    async fn expiry_round(
        &self,
        trusted: &[IssuerValidity],
        may_remove: bool,
    ) -> Result<(), MetadataError> {
        let state = &self.shared.applied.state;
        for issuer in trusted {
            if !state.read().issuers.includes(*issuer) {
                let command = CredentialCommand::Trust(*issuer);
                self.propose(Command::Credential(command)).await?;
            }
        }
        let now_us = self.shared.clock.now_micros();
        // A time at which no CA is valid is more likely wrong, and must not admit a stolen key.
        let is_plausible = trusted.iter().any(|issuer| now_us <= issuer.until_us);
        if !(may_remove && is_plausible) {
            return Ok(());
        }
        let expired = state.read().expired_revocations(now_us);
        if expired > 0 {
            let command = CredentialCommand::Expire { now_us };
            self.propose(Command::Credential(command)).await?;
            tracing::info!(
                expired,
                "removed revocations whose credentials have all expired"
            );
        }
        Ok(())
    }
}
