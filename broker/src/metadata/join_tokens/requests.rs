//! Creates, uses and withdraws join tokens.

use quorate_protocol::{JoinTokenInfo, Text};

use crate::auth::Credential;
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::join_tokens::state::{JoinToken, JoinTokenCommand, refused};
use crate::metadata::revocations::credentials::CredentialCommand;
use crate::metadata::state::command::Command;

impl Metadata {
    /// The join tokens, as far as this broker has applied the metadata, ordered by expiry.
    pub(crate) fn join_tokens(&self) -> Vec<JoinToken> {
        self.shared.applied.state.read().join_tokens.sorted()
    }

    /// The id of a new token: random, and not 0.
    pub(crate) fn new_join_token_id(&self) -> u64 {
        let [_, _, _, _, _, _, _, _, low @ ..] = (self.shared.entropy)().to_be_bytes();
        u64::from_be_bytes(low).max(1)
    }

    /// Stores a new token. Fails if the credential of its author was revoked before that: the token
    /// must not be handed out then.
    pub(crate) async fn create_join_token(
        &self,
        token: JoinToken,
        author: Credential<'_>,
        now_us: u64,
    ) -> Result<(), MetadataError> {
        let proposer = &self.shared.proposer;
        proposer.catch_up().await?;
        self.check_not_revoked(author)?;
        let command = Command::Credential(CredentialCommand::CreateToken { token, now_us });
        self.propose(command).await?;
        // A revocation between the check and the creation has not withdrawn this token.
        proposer.catch_up().await?;
        self.check_not_revoked(author)
    }

    /// A token that this broker knows to have been stored, unless it was withdrawn.
    pub(in crate::metadata) fn join_token(&self, id: u64) -> Result<JoinToken, MetadataError> {
        let token = self.join_tokens().into_iter().find(|token| token.id == id);
        token.ok_or_else(|| refused("was withdrawn"))
    }

    /// Counts a use of a token for this key. Returns the token, unless it was used, was withdrawn
    /// or has expired.
    pub(crate) async fn use_join_token(
        &self,
        id: u64,
        key: u128,
        now_us: u64,
    ) -> Result<JoinToken, MetadataError> {
        self.change_join_tokens(JoinTokenCommand::Use { id, key, now_us })
            .await?;
        self.join_token(id)
    }

    /// Makes a token invalid. Returns how many programs had used it.
    pub(crate) async fn withdraw_join_token(&self, id: u64) -> Result<usize, MetadataError> {
        let tokens = self.join_tokens();
        let used = tokens
            .iter()
            .find(|token| token.id == id)
            .map_or(0, |token| token.keys.len());
        self.change_join_tokens(JoinTokenCommand::Withdraw { id })
            .await?;
        Ok(used)
    }

    async fn change_join_tokens(&self, command: JoinTokenCommand) -> Result<(), MetadataError> {
        self.propose_and_apply(Command::JoinToken(command)).await
    }
}

impl From<&JoinToken> for JoinTokenInfo {
    fn from(token: &JoinToken) -> Self {
        Self {
            id: token.id,
            principal: Text::clipped(&token.principal),
            expires_us: token.expires_us,
            uses: token.uses,
            used: u16::try_from(token.keys.len()).unwrap_or(u16::MAX),
        }
    }
}
