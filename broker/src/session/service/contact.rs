//! Stops serving clients when this broker has been out of contact with the metadata leader for too
//! long, because it would miss revocations.

use std::sync::Arc;

use quorate_protocol::ErrorCode;

use crate::session::service::Service;
use crate::session::stream::Refusal;

impl Service {
    /// Watches the contact with the metadata leader, if `limits.metadata_silence_ms_max` is set.
    /// Never returns.
    pub async fn watch_contact(self: Arc<Self>) {
        let Some(silence_max) = self.limits().metadata_silence_max else {
            return std::future::pending().await;
        };
        let metadata = self.metadata().clone();
        loop {
            metadata.leader_known(false).await;
            let found = tokio::time::timeout(silence_max, metadata.leader_known(true));
            if found.await.is_ok() {
                continue;
            }
            tracing::warn!(
                ?silence_max,
                "no contact to the metadata's leader for too long; disconnecting all clients"
            );
            self.set_cut_off(true);
            metadata.leader_known(true).await;
            tracing::info!("contact to the metadata's leader again; accepting clients");
            self.set_cut_off(false);
        }
    }

    /// The refusal that clients get while this broker is isolated.
    pub(in crate::session) fn cut_off_refusal() -> Refusal {
        let detail = "this broker has no contact to the metadata's leader: use another one";
        Refusal::new(ErrorCode::LEADER_UNKNOWN, detail)
    }
}
