//! Exchanges reports with the other brokers about principals whose acks are slow.

use std::time::Duration;

use quorate_protocol::{Body, Op, PeerDelayed};
use tokio::sync::watch;

use crate::auth::PrincipalKey;
use crate::metadata::handle::Metadata;

/// Interval between reports of a broker, however many principals are delayed.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);

impl Metadata {
    /// Notifies when another broker reports a delayed principal.
    pub(crate) fn watch_delayed(&self) -> watch::Receiver<Option<PrincipalKey>> {
        self.shared.context.delayed.subscribe()
    }

    /// Reports a delayed principal to the other brokers. Returns when the next report may follow.
    pub(crate) async fn report_delayed(&self, principal: PrincipalKey) {
        let leaders = self.leaders();
        let topology = self.topology();
        let mut replies = Vec::new();
        if let Some(peers) = leaders.peers() {
            let principal = principal.get();
            let body = PeerDelayed { principal }.to_bytes();
            let others = topology
                .brokers()
                .keys()
                .filter(|id| **id != leaders.own_id());
            replies.extend(
                others
                    .map(|id| peers.request(*id, Op::PEER_DELAYED, body.clone(), REPORT_INTERVAL)),
            );
        }
        tokio::time::sleep(REPORT_INTERVAL).await;
        // The requests are sent already. A report that was lost is followed by another one while
        // the delay lasts.
        drop(replies);
    }
}
