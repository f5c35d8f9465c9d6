//! A task of a broker panics.

use crate::alarms::Walk;
use crate::alarms::disk::cluster;

/// The broker goes on giving receipts, and names the task until it is restarted.
pub(super) async fn background_task_panics(walk: &Walk) {
    let (mut lab, client) = cluster(&[1], &[]).await;
    lab.machine(1).audit_log_panics = true;
    let failed = walk
        .raised(&client.admin(), "task_failed", "(audit log)")
        .await;
    lab.machine(1).audit_log_panics = false;
    client.publish("orders", "meanwhile").await.unwrap();

    lab.restart(1).await;
    failed.ended(&lab.client().await.admin()).await;
}
