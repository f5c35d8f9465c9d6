//! Two periodic tasks for all peers: failure detection, and reports of lost messages.

use std::sync::Arc;

use crate::peers::hub::Hub;

/// Detects peers that have stopped responding. Other changes of a peer's reachability are noticed
/// where they occur.
pub(crate) async fn watch_reach(hub: Arc<Hub>) {
    let ended = hub.ended.clone();
    let mut ticks = hub.ticker(hub.config.timings.reach_period());
    let watching = async {
        loop {
            ticks.tick().await;
            hub.discount_own_stall();
            let peers: Vec<_> = hub.peers.read().values().cloned().collect();
            for peer in peers {
                hub.update_reach(&peer);
                let idle = hub.config.timings.snapshot_idle;
                peer.snapshots.close_if_idle(hub.now(), idle);
            }
        }
    };
    ended.run_until_cancelled(watching).await;
}

/// Reports lost messages, at most once per `timings.lost`.
pub(crate) async fn report_losses(hub: Arc<Hub>) {
    let ended = hub.ended.clone();
    let reporting = async {
        let mut has_waiting = false;
        loop {
            if !has_waiting {
                hub.losses.notified().await;
            }
            has_waiting = hub.report_losses();
            tokio::time::sleep(hub.config.timings.lost).await;
        }
    };
    ended.run_until_cancelled(reporting).await;
}
