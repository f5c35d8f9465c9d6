//! A running broker, and its shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::memory::MemoryAccount;
use quorate_protocol::ErrorCode;
use quorate_storage::{DataDir, IoPool, Storage};
use tokio::sync::watch::{Receiver, Sender};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::alarms::{AlarmKind, OwnState};
use crate::certificates;
use crate::config::{Config, ReloadReport};
use crate::environment::Environment;
use crate::lifecycle::crash_loop::RunningFile;
use crate::lifecycle::reload::Reloader;
use crate::metadata::{LocalStatus, Metadata, Reload, Topology};
use crate::monitor::Monitor;
use crate::monitor::deleted_files::DeletedFileWatch;
use crate::monitor::failures::{Exit, storage_exit};
use crate::monitor::raft_groups::RaftGroups;
use crate::partition::phase::BrokerPhase;
use crate::peers::Peers;
use crate::session::{Diagnostics, Service};
use crate::transport::{Listener, RevocationLists};

/// How long sessions may take to end after the clients have disconnected, and other tasks after the
/// logs are closed.
const TASK_END_TIME_MAX: Duration = Duration::from_secs(2);
/// How long closed QUIC connections keep answering late packets. QUIC would keep them longer on a
/// slow network; a client that misses the close times out.
const ENDPOINT_END_TIME_MAX: Duration = Duration::from_secs(1);

/// A running broker. Dropping it does not stop it: call [`Broker::drain`], or end the runtime.
#[derive(Debug)]
#[must_use = "a broker ends with `drain`"]
pub struct Broker {
    pub(crate) reloader: Arc<Reloader>,
    pub(crate) address: SocketAddr,
    pub(crate) peer_address: SocketAddr,
    pub(crate) revocation_lists: RevocationLists,
    pub(crate) peers: Peers,
    pub(crate) service: Arc<Service>,
    pub(crate) listener: Arc<Listener>,
    pub(crate) sessions: TaskTracker,
    pub(crate) tracker: TaskTracker,
    /// The tasks of both QUIC endpoints.
    pub(crate) transport: TaskTracker,
    /// Cancels these tasks, which frees both sockets.
    pub(crate) cancel_transport: CancellationToken,
    pub(crate) stop: CancellationToken,
    pub(crate) exit: Receiver<Option<Exit>>,
    pub(crate) groups: RaftGroups,
    pub(crate) metadata: Metadata,
    pub(crate) local_status: Arc<Sender<LocalStatus>>,
    pub(crate) own_state: Arc<OwnState>,
    pub(crate) environment: Environment,
    pub(crate) deleted_files: DeletedFileWatch,
    pub(crate) monitor: Monitor,
    pub(crate) reload: Arc<Notify>,
    /// Keeps the data directory locked while anything may write to it.
    pub(crate) data: Arc<DataDir>,
}

impl Broker {
    /// The address for clients.
    #[must_use]
    pub const fn client_address(&self) -> SocketAddr {
        self.address
    }

    /// The address for other brokers.
    #[must_use]
    pub const fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// Access to metrics and health. A monitor may outlive the broker.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Notifies of each topology that this broker applies.
    #[must_use]
    pub fn watch_topology(&self) -> Receiver<Arc<Topology>> {
        self.metadata.watch()
    }

    /// For tests on one thread: makes consumer groups panic if a walk of all topics finds a change
    /// that did not wake them.
    pub fn check_wake_ups(&self) {
        self.service.consumer_groups().check_wake_ups();
    }

    /// For tests with debug assertions: the topics, partitions and groups that were visited so far,
    /// and the tasks that their changes have woken.
    #[must_use]
    pub fn visits(&self) -> u64 {
        self.metadata.visits()
    }

    /// Sets the source of this broker's reports for debug bundles. Only the first call has an
    /// effect.
    pub fn set_diagnostics(&self, diagnostics: impl Diagnostics + 'static) {
        self.service.set_diagnostics(Box::new(diagnostics));
    }

    /// A function that returns the current configuration, including reloaded settings; `None` after
    /// the shutdown.
    pub fn configuration(&self) -> impl Fn() -> Option<Config> + Send + Sync + use<> {
        let reloader = Arc::downgrade(&self.reloader);
        move || Some(reloader.upgrade()?.config.lock().clone())
    }

    /// Sets the TCP port of this broker's HTTP gateway, for use in login links. Only the first call
    /// has an effect.
    pub fn set_gateway_port(&self, port: u16) {
        self.service.set_gateway_port(port);
    }

    /// A function that raises or clears the alarm about the gateway's token file.
    pub fn token_file_alarm(&self) -> impl Fn(bool) + Send + Sync + use<> {
        let local_status = Arc::clone(&self.local_status);
        move |refused| {
            local_status.send_if_modified(|status| {
                std::mem::replace(&mut status.token_file_refused, refused) != refused
            });
        }
    }

    /// A function that raises the alarm about brokers that the gateway cannot reach, with this
    /// text, or clears it.
    pub fn gateway_reach_alarm(&self) -> impl Fn(Option<String>) + Send + Sync + use<> {
        let own_state = Arc::clone(&self.own_state);
        move |text| own_state.set_alarm(AlarmKind::GatewayCannotReach, text)
    }

    /// A function that raises or clears the alarm about the keys with which the gateway verifies
    /// JWTs.
    pub fn jwt_keys_alarm(&self) -> impl Fn(bool) + Send + Sync + use<> {
        let own_state = Arc::clone(&self.own_state);
        move |refused| {
            let text = "the changed gateway.jwt.keys_file cannot be used: see this broker's log";
            own_state.set_alarm(AlarmKind::JwtKeysReload, refused.then(|| text.to_owned()));
        }
    }

    /// A function that raises or clears the alarms about the gateway's own certificate. It takes
    /// the PEM text in use, and whether the changed files are refused.
    pub fn gateway_certificate_alarms(&self) -> impl Fn(&[u8], bool) + Send + Sync + use<> {
        let own_state = Arc::clone(&self.own_state);
        let clock = Arc::clone(&self.environment.clock);
        move |in_use, is_refused| {
            let now = Duration::from_micros(clock.now_micros());
            certificates::gateway::report(&own_state, in_use, is_refused, now);
        }
    }

    /// The lists of `tls.crl_file` that are in force, for the gateway.
    #[must_use]
    pub fn revocation_lists(&self) -> RevocationLists {
        self.revocation_lists.clone()
    }

    /// The account of memory, for the gateway in the same process.
    #[must_use]
    pub fn memory(&self) -> MemoryAccount {
        self.metadata.registry().memory().clone()
    }

    /// Reloads the certificate files now instead of at the next ten-second check. The log and the
    /// cluster status show the result.
    pub fn reload_certificates(&self) {
        self.reload.notify_one();
    }

    /// Reads the configuration and the certificate files again. Settings that need a restart keep
    /// their values.
    ///
    /// # Errors
    /// What is wrong with the configuration. The broker keeps its settings.
    pub fn reload(&self) -> Result<ReloadReport, String> {
        self.reloader.reload()
    }

    /// Resolves when the broker cannot continue. Cancel safe.
    pub async fn failed(&self) -> Exit {
        let mut exit = self.exit.clone();
        let failed = tokio::select! {
            biased;
            reported = exit.wait_for(Option::is_some) => reported.map(|exit| *exit),
            _ = self.monitor.catalogue().essential_task_failed() => return Exit::EndpointDied,
        };
        // The sending tasks live as long as the broker, so the wait does not fail.
        failed.ok().flatten().unwrap_or(Exit::EndpointDied)
    }

    /// Shuts down: transfers leaderships, refuses new work, lets clients finish until the deadline,
    /// then flushes the logs and marks them as complete. May be dropped at any time: the next start
    /// recovers the logs that are not closed.
    pub async fn drain(self, deadline: Duration) {
        // The failure is logged.
        let _ = self.shut_down(deadline).await;
    }

    /// As [`drain`](Self::drain), but tells whether the logs are complete.
    ///
    /// # Errors
    /// [`Exit::StoragePoisoned`] if a write or flush has failed, also the last one.
    pub async fn shut_down(self, deadline: Duration) -> Result<(), Exit> {
        let began = self.environment.clock.monotonic();
        self.local_status
            .send_modify(|status| status.draining = true);
        self.metadata.registry().set_phase(BrokerPhase::Stopping);
        let running = RunningFile::new(&self.environment.storage, self.data.root());
        // A disk that does not respond must not delay the transfers.
        let ((), _removed) = tokio::join!(
            self.metadata.transfer_leaderships(deadline / 2),
            tokio::time::timeout(deadline / 2, running.remove()),
        );

        let clock = &self.environment.clock;
        let left = || deadline.saturating_sub(clock.monotonic().saturating_sub(began));
        let deadline = left();
        let clients = self.sessions.len();
        tracing::info!(
            clients,
            ?deadline,
            "shutting down: asking clients to disconnect"
        );
        self.listener.drain();
        self.service.drain(deadline);
        self.sessions.close();
        if !ends_within(&self.sessions, deadline).await {
            tracing::warn!(
                clients = self.sessions.len(),
                "deadline reached: disconnecting the remaining clients"
            );
        }
        self.stop.cancel();
        self.listener
            .close(ErrorCode::OK, "the broker has shut down");
        if !ends_within(&self.sessions, TASK_END_TIME_MAX).await {
            tracing::warn!("sessions still running after the shutdown deadline");
        }

        let unrestored = self.deleted_files.restore_all().await;
        // The other half is for closing the logs that get no summary.
        let partitions = &self.groups.partitions;
        partitions.shutdown_with_summaries(left() / 2).await;
        self.groups.metadata.shutdown().await;
        let poison = self.groups.poison().or(unrestored);

        // The monitor holds components that must be dropped now.
        self.monitor.close();
        let Self {
            reloader,
            listener,
            peers,
            service,
            groups,
            metadata,
            tracker,
            transport,
            cancel_transport,
            environment,
            data,
            ..
        } = self;
        // The endpoint tasks end when the last of these is dropped.
        drop((reloader, listener, service, groups, metadata, peers));
        tracker.close();
        if !ends_within(&tracker, TASK_END_TIME_MAX).await {
            tracing::warn!(
                tasks = tracker.len(),
                "tasks still running after the shutdown deadline"
            );
        } else if poison.is_none() {
            end_start(data, Arc::clone(&environment.storage)).await;
        }
        end_transport(&transport, &cancel_transport).await;
        if let Some(poison) = poison {
            return Err(storage_exit(&poison));
        }
        let took = environment.clock.monotonic().saturating_sub(began);
        tracing::info!(?took, "broker has shut down");
        Ok(())
    }
}

/// Waits for the tasks of a closed tracker, and returns whether they ended in time.
async fn ends_within(tasks: &TaskTracker, time: Duration) -> bool {
    tokio::time::timeout(time, tasks.wait()).await.is_ok()
}

/// Waits until both sockets are free.
async fn end_transport(tasks: &TaskTracker, cancel: &CancellationToken) {
    tasks.close();
    let ended = || tokio::time::timeout(ENDPOINT_END_TIME_MAX, tasks.wait());
    if ended().await.is_err() {
        cancel.cancel();
        drop(ended().await);
    }
}

/// Records a clean shutdown, so that the data directory may be copied.
async fn end_start(data: Arc<DataDir>, storage: Arc<dyn Storage>) {
    let (sender, receiver) = oneshot::channel();
    let volume = Arc::clone(&storage);
    // The shutdown deadline holds even if the disk does not respond.
    let end = move || {
        let ended = data.end(&storage);
        // The next broker can lock the directory as soon as this one has shut down.
        drop(data);
        drop(sender.send(ended));
    };
    volume.submit(IoPool::Flush, Box::new(end));
    if let Ok(Err(error)) = receiver.await {
        tracing::warn!(
            %error,
            "could not record the end of this start: a copy of the data directory will be refused"
        );
    }
}
