//! Watches for the failures that stop a broker, for tasks that have panicked, and for an audit log
//! that cannot be written.
//!
//! `docs/operations/automatic-actions.md` lists what ends a broker, halts a replica or removes
//! data. A new action of that kind needs a row there, which says what happens if all brokers meet
//! its trigger together, and has to keep the three rules at the top of that page.

use std::sync::Arc;
use std::time::Duration;

use quorate_storage::DataDir;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::alarms::{AlarmKind, OwnState};
use crate::audit::AuditLog;
use crate::metadata::{LocalStatus, Metadata};
use crate::metrics::{Metrics, Task};
use crate::monitor::disk_faults::DiskFaults;
use crate::monitor::raft_groups::{RaftGroups, storage_failed};
use crate::peers::Peers;
use crate::replication::Poison;
use crate::session::Service;
use crate::transport::Listener;

/// Time between two checks of the audit log.
const AUDIT_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Why a broker cannot continue. Its process has to exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// A flush failed: the data on this volume cannot be trusted before a new start.
    StoragePoisoned,
    /// A QUIC endpoint failed, or a task without which the broker cannot serve has panicked.
    EndpointDied,
    /// The metadata group halted because of a panic or lost state.
    MetadataHalted,
    /// The broker was removed from its cluster.
    Removed,
    /// An administrator has asked the broker to restart.
    RestartRequested,
}

/// Reports failures that the broker cannot survive.
#[derive(Clone)]
pub(crate) struct FailureWatch {
    pub(crate) report: watch::Sender<Option<Exit>>,
    pub(crate) stop: CancellationToken,
    /// Keeps the data directory locked while anything may write to it.
    pub(crate) _data: Arc<DataDir>,
}

impl FailureWatch {
    /// Starts a session for each connection, until the listener ends.
    pub(crate) async fn accept(
        self,
        listener: Arc<Listener>,
        service: Arc<Service>,
        sessions: TaskTracker,
        metrics: Arc<Metrics>,
    ) {
        while let Some(connection) = listener.accept().await {
            metrics.start_task(
                &sessions,
                Task::transient("session").for_client(true),
                Arc::clone(&service).serve(connection),
            );
        }
        if !self.stop.is_cancelled() {
            tracing::error!("the QUIC endpoint for clients failed; the broker exits");
            self.report.send_replace(Some(Exit::EndpointDied));
        }
    }

    /// Reports a failure of the endpoint for other brokers.
    pub(crate) async fn watch_peers(self, peers: Peers) {
        let failed = self.stop.run_until_cancelled(peers.failed()).await;
        if failed.is_some() && !self.stop.is_cancelled() {
            tracing::error!("the QUIC endpoint for other brokers failed; the broker exits");
            self.report.send_replace(Some(Exit::EndpointDied));
        }
    }

    /// Reports a failed disk, a halt of the metadata group, the removal of this broker, or a
    /// restart request.
    pub(crate) async fn watch_state(
        self,
        groups: RaftGroups,
        metadata: Metadata,
        disk: DiskFaults,
    ) {
        let poison = tokio::select! {
            biased;
            () = self.stop.cancelled() => return,
            poison = storage_failed(&groups) => poison,
            never = disk.run() => match never {},
            () = metadata.halted() => {
                tracing::error!("the metadata group failed; the broker exits");
                self.report.send_replace(Some(Exit::MetadataHalted));
                return;
            }
            () = metadata.removed() => {
                tracing::warn!("this broker was removed from its cluster; it exits");
                self.report.send_replace(Some(Exit::Removed));
                return;
            }
            () = metadata.restart_requested() => {
                tracing::info!("an administrator asked this broker to restart; it exits");
                self.report.send_replace(Some(Exit::RestartRequested));
                return;
            }
        };
        self.report.send_replace(Some(storage_exit(&poison)));
    }
}

/// Logs a failure of the volume as the reason to exit.
pub(crate) fn storage_exit(poison: &Poison) -> Exit {
    tracing::error!(
        path = %poison.path.display(),
        error = %poison.error,
        "storage failed: the broker exits and acknowledges nothing more. Check the disk; \
         acknowledged records are durable"
    );
    Exit::StoragePoisoned
}

/// Names the tasks that have panicked in an alarm, which only a restart ends.
pub(crate) async fn watch_failed_tasks(metrics: Arc<Metrics>, own_state: Arc<OwnState>) {
    let mut panicked = metrics.panicked.subscribe();
    panicked.mark_changed();

    while panicked.changed().await.is_ok() {
        let names: Vec<_> = panicked.borrow().iter().map(|task| task.name).collect();
        let text = format!(
            "a panic has stopped a task ({}): save a debug bundle, and restart this broker",
            names.join(", ")
        );
        own_state.set_alarm(AlarmKind::TaskFailed, (!names.is_empty()).then_some(text));
    }
}

/// Reports whether the audit log can be written.
pub(crate) async fn watch_audit_log(
    log: Arc<dyn AuditLog>,
    local_status: Arc<watch::Sender<LocalStatus>>,
    stop: CancellationToken,
) {
    loop {
        let failed = log.has_failed();
        local_status.send_if_modified(|status| {
            std::mem::replace(&mut status.audit_log_failed, failed) != failed
        });
        let pause = tokio::time::sleep(AUDIT_LOG_INTERVAL);
        if stop.run_until_cancelled(pause).await.is_none() {
            return;
        }
    }
}
