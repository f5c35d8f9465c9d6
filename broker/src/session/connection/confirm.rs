//! Makes a refusal that follows from the metadata final only if that metadata is current.
//!
//! Invariant: nothing here turns a refusal into a success, other than a second attempt with newer
//! metadata.

use quorate_protocol::ErrorCode;

use crate::session::connection::Session;
use crate::session::stream::Refusal;

/// The final errors that a change of the metadata can end.
const FROM_METADATA: [ErrorCode; 7] = [
    ErrorCode::AUTHORIZATION_FAILED,
    ErrorCode::UNKNOWN_TOPIC,
    ErrorCode::UNKNOWN_PARTITION,
    ErrorCode::UNKNOWN_GROUP,
    ErrorCode::ALREADY_EXISTS,
    ErrorCode::FEATURE_NOT_FINALIZED,
    ErrorCode::READ_ONLY_TOPIC,
];

impl Session {
    /// Runs `attempt`, which must have no effect if it is refused because of the metadata. After
    /// such a refusal this broker catches up, and runs it once more if the metadata has changed.
    pub(crate) async fn confirmed<T, Attempt: Future<Output = Result<T, Refusal>>>(
        &self,
        attempt: impl Fn() -> Attempt,
    ) -> Result<T, Refusal> {
        let metadata = self.service().metadata();
        let version = || (metadata.topology().epoch(), metadata.feature_level());
        let mut first_version = Some(version());
        loop {
            let (refusal, before) = match (attempt().await, first_version.take()) {
                (Err(refusal), Some(before)) if FROM_METADATA.contains(&refusal.code) => {
                    (refusal, before)
                }
                (outcome, _) => return outcome,
            };
            self.catch_up_before(&refusal).await?;
            if version() == before {
                return Err(refusal);
            }
        }
    }

    /// Returns once this broker has every change from before the call. Otherwise the client gets a
    /// retryable error, with the reason of `refusal` in case no broker can confirm it.
    pub(crate) async fn catch_up_before(&self, refusal: &Refusal) -> Result<(), Refusal> {
        // Boxed, so that a stream that is accepted does not keep this memory.
        let confirmed = Box::pin(self.service().metadata().confirm_current()).await;
        confirmed.map_err(|error| Refusal {
            unconfirmed: Some(refusal.code),
            ..Refusal::new(
                error.code,
                format!("{}; but {}", refusal.detail, error.detail),
            )
        })
    }
}
