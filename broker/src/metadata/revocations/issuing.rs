//! Orders certificate issuance against revocations, so that no new certificate escapes a
//! revocation.
//!
//! The broker chooses the certificate's issue time, commits a command, and applies the log up to
//! it. A revocation before that command is then known here. A revocation after it covers the issue
//! time, regardless of clock skew between the two brokers (feature level 3).

use std::time::Duration;

use quorate_protocol::ErrorCode;

use crate::auth::{Credential, Principal};
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::revocations::credentials::CredentialCommand;
use crate::metadata::state::command::Command;

/// Issue times are whole seconds, so a new certificate has to wait for the second after a
/// revocation.
const SECOND: Duration = Duration::from_secs(1);
/// Maximum number of seconds to wait. The revocation may have been timestamped by a clock that is
/// ahead.
const WAITS_MAX: usize = 2;

impl Metadata {
    /// The Unix time for a certificate that is issued to the owner of `shown`.
    ///
    /// # Errors
    /// `shown` was revoked, or no majority of the brokers answers.
    pub async fn time_of_renewal(&self, shown: Credential<'_>) -> Result<Duration, MetadataError> {
        let now = self.announce_issue().await?;
        self.check_not_revoked(shown)?;
        Ok(now)
    }

    /// The Unix time for the first certificate of the holder of a join token whose use was counted.
    ///
    /// # Errors
    /// The token was withdrawn meanwhile, the holder is banned, or no majority of the brokers
    /// answers.
    pub async fn time_of_joining(
        &self,
        token: u64,
        holder: &Principal,
    ) -> Result<Duration, MetadataError> {
        let mut waits = 0;
        loop {
            let now = self.announce_issue().await?;
            self.join_token(token)?;
            let checked = self.check_not_revoked(Credential {
                principal: holder,
                issued: Some(Duration::from_secs(now.as_secs())),
                serial: "",
            });
            if checked.is_ok() || waits == WAITS_MAX {
                return checked.map(|()| now);
            }
            waits += 1;
            tokio::time::sleep(SECOND).await;
        }
    }

    pub(in crate::metadata) fn check_not_revoked(
        &self,
        shown: Credential<'_>,
    ) -> Result<(), MetadataError> {
        let checked = self.revocations().check(shown);
        checked.map_err(|revoked| MetadataError::new(ErrorCode::REVOKED, revoked.to_string()))
    }

    /// Chooses the time of a certificate, and returns once this broker has every change that was
    /// committed before.
    async fn announce_issue(&self) -> Result<Duration, MetadataError> {
        let issued_us = self.shared.clock.now_micros();
        let command = Command::Credential(CredentialCommand::Issue { issued_us });
        self.shared.proposer.catch_up_with(&command).await?;
        Ok(Duration::from_micros(issued_us))
    }
}
