//! Stops serving clients when this broker has not been able to confirm its metadata for too long,
//! because it would miss revocations.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::ErrorCode;

use crate::session::service::Service;
use crate::session::stream::Refusal;

/// A lower limit counts as this one, because a confirmation takes time.
const SILENCE_MIN: Duration = Duration::from_secs(1);
/// Confirmations that are requested within the limit, so that one may be late.
const CHECKS_PER_LIMIT: u32 = 4;

impl Service {
    /// Watches the age of this broker's metadata, if `limits.metadata_silence_ms_max` is set. Never
    /// returns.
    pub async fn watch_contact(self: Arc<Self>) {
        let Some(silence_max) = self.limits().metadata_silence_max else {
            return std::future::pending().await;
        };
        let silence_max = silence_max.max(SILENCE_MIN);
        let metadata = self.metadata();
        loop {
            let left = silence_max.saturating_sub(metadata.unconfirmed_for());
            let is_over = left.is_zero();
            if is_over != self.is_cut_off() {
                if is_over {
                    tracing::warn!(
                        ?silence_max,
                        "no contact to the metadata's leader for too long; disconnecting all clients"
                    );
                } else {
                    tracing::info!("contact to the metadata's leader again; accepting clients");
                }
                self.set_cut_off(is_over);
            }
            metadata.request_check();
            let until_limit = if is_over { SILENCE_MIN } else { left };
            tokio::time::sleep(until_limit.min(silence_max / CHECKS_PER_LIMIT)).await;
        }
    }

    /// The refusal that clients get while this broker is isolated.
    pub(in crate::session) fn cut_off_refusal() -> Refusal {
        let detail =
            "this broker has not been able to confirm its metadata for too long: use another one";
        Refusal::new(ErrorCode::LEADER_UNKNOWN, detail)
    }
}
