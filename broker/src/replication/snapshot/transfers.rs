//! All snapshot transfers of a shard: their limits and their outcome.
//!
//! Invariant: the shard gets one `Completion::Staged` for each [`Install`] and one
//! `Completion::Swapped` for each [`Swap`], unless replication has stopped.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::{BrokerId, ErrorCode, GroupId, HybridTime, Message, SnapshotOpen};
use quorate_storage::{IoPool, SnapshotImportError, VerifiedSnapshot, discard_incoming};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics;
use crate::metrics::Task;
use crate::peers::{BoxFuture, SnapshotServer};
use crate::replication::config::ReplicationConfig;
use crate::replication::copy_throttle::CopyThrottle;
use crate::replication::inbox::Inbox;
use crate::replication::io_scheduler::IoScheduler;
use crate::replication::machine::StateMachine;
use crate::replication::poison::Poison;
use crate::replication::routes::Routes;
use crate::replication::shard::action::{Install, Swap};
use crate::replication::shard::halt::Halt;
use crate::replication::shard::input::{Completion, GroupRequest, Input, ReplicaSetup};
use crate::replication::snapshot::disk_task::{StagingFailure, WorkerPanicked};
use crate::replication::snapshot::group_transfer::{GroupTransfer, StagingGuard};
use crate::replication::snapshot::rate_limiter::RateLimiter;
use crate::replication::snapshot::receive::FetchError;
use crate::replication::snapshot::serve::{OutgoingTransfers, ServeError, TRANSFER_BYTES};
use crate::replication::snapshot::stream::{
    PROGRESS_TIMEOUT, SnapshotDialer, SnapshotStream, StreamError,
};
use crate::replication::snapshot::swap::{Reopened, SwapFailure, swap_and_reopen, wait_until_idle};
use crate::replication::snapshot::{disk_task, receive, stream};
use crate::transport::{FrameReceiver, FrameSender};

/// How long the data of a failed transfer is kept for the next attempt. The files are the same on
/// every replica, so that attempt may use another sender.
const KEEP: Duration = Duration::from_secs(600);
/// The transfers of one direction may take the account divided by this. One always may run.
const ACCOUNT_SHARE: u64 = 32;

/// The parts of [`SnapshotTransfers`].
pub(in crate::replication) struct TransferParts<M: StateMachine> {
    pub(in crate::replication) io: Arc<IoScheduler<M>>,
    pub(in crate::replication) inbox: Arc<Inbox<Input<M>>>,
    pub(in crate::replication) routes: Arc<Routes>,
    /// None if there are no other brokers.
    pub(in crate::replication) dialer: Option<Arc<dyn SnapshotDialer>>,
    pub(in crate::replication) now: Arc<dyn Fn() -> HybridTime + Send + Sync>,
    pub(in crate::replication) tracker: TaskTracker,
    pub(in crate::replication) account: MemoryAccount,
}

/// The snapshot transfers of a shard's groups.
pub(in crate::replication) struct SnapshotTransfers<M: StateMachine> {
    parts: TransferParts<M>,
    /// All open groups.
    groups: Mutex<BTreeMap<GroupId, Arc<GroupTransfer>>>,
    received_bytes: metrics::Counter,
    incoming_slots: Semaphore,
    outgoing: OutgoingTransfers,
    tail_bytes_max: usize,
}

impl<M: StateMachine> SnapshotTransfers<M> {
    pub(in crate::replication) fn new(
        parts: TransferParts<M>,
        config: &ReplicationConfig,
    ) -> Arc<Self> {
        let bytes = |direction| parts.io.metrics().raft_snapshot_bytes.of("dir", direction);
        let fitting = parts.account.total() / ACCOUNT_SHARE / TRANSFER_BYTES;
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX).max(1);
        let outgoing = OutgoingTransfers {
            account: parts.account.clone(),
            sent_bytes: bytes("out"),
            rate: RateLimiter::new(Arc::clone(&parts.now), config.snapshot_bytes_per_second),
            throttle: Arc::new(CopyThrottle::new(Arc::clone(&parts.routes))),
            slots: Semaphore::new(config.snapshots_served_max.min(fitting)),
        };
        Arc::new(Self {
            groups: Mutex::default(),
            received_bytes: bytes("in"),
            incoming_slots: Semaphore::new(config.snapshots_received_max.min(fitting)),
            outgoing,
            tail_bytes_max: usize::try_from(config.tail_bytes_max.get()).unwrap_or(usize::MAX),
            parts,
        })
    }

    pub(in crate::replication) const fn throttle(&self) -> &Arc<CopyThrottle> {
        &self.outgoing.throttle
    }

    /// Whether the receiver of a snapshot is a learner. A voter's is not throttled: the group may
    /// need it for its majority.
    async fn is_for_learner(&self, open: &SnapshotOpen) -> bool {
        let (reply, inspection) = tokio::sync::oneshot::channel();
        let group = open.group;
        let inspect = GroupRequest::Inspect { group, reply };
        self.parts.inbox.put(Input::Request(inspect));
        let inspection = inspection.await.ok().flatten();
        inspection.is_some_and(|now| now.membership.learners.contains(&open.from))
    }

    /// Adds an open group.
    pub(in crate::replication) fn open(&self, transfer: GroupTransfer) {
        let group = transfer.spec.group;
        self.groups.lock().insert(group, Arc::new(transfer));
    }

    /// Removes a group that is about to close. When this returns, no transfer uses its directory.
    pub(in crate::replication) async fn close(&self, group: GroupId) {
        let transfer = self.groups.lock().remove(&group);
        if let Some(transfer) = transfer {
            transfer.stop.cancel();
            transfer.tasks.close();
            transfer.tasks.wait().await;
        }
    }

    fn transfer(&self, group: GroupId) -> Option<Arc<GroupTransfer>> {
        self.groups.lock().get(&group).cloned()
    }

    /// After a panic, the replica may wait for the end of its transfer until a restart.
    fn start_task(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let metrics = self.parts.io.metrics();
        metrics.start_task(&self.parts.tracker, Task::background(name), work);
    }

    /// Starts to fetch a snapshot, unless the same transfer is in progress.
    pub(in crate::replication) fn install(self: &Arc<Self>, install: Install) {
        let Some(transfer) = self.transfer(install.group) else {
            return self.staged(install, false);
        };
        let token = transfer.tasks.token();
        let Some(stop) = transfer.begin(&install) else {
            return;
        };
        let transfers = Arc::clone(self);
        self.start_task("download of a snapshot", async move {
            transfers.fetch(&transfer, install, &stop).await;
            drop(token);
        });
    }

    /// The shard has finished with a snapshot: removes its files if they were not swapped in.
    pub(in crate::replication) fn done(self: &Arc<Self>, install: &Install) {
        let Some(transfer) = self.transfer(install.group) else {
            return;
        };
        let token = transfer.tasks.token();
        let Some((_, guard)) = transfer.take_arrived(install) else {
            return;
        };
        let transfers = Arc::clone(self);
        self.start_task("removal of a snapshot", async move {
            transfers.discard(&transfer, guard).await;
            drop(token);
        });
    }

    /// Replaces a replica's files by the staged ones and opens it again.
    pub(in crate::replication) fn swap(self: &Arc<Self>, swap: Swap<M>) {
        let install = swap.install;
        let transfer = self.transfer(install.group);
        let token = transfer.as_ref().map(|transfer| transfer.tasks.token());
        let open = transfer.filter(|transfer| !transfer.stop.is_cancelled());
        let arrived = open.and_then(|transfer| Some((transfer.take_arrived(&install)?, transfer)));
        let Some(((arrived, guard), transfer)) = arrived else {
            // The group closes, with its old files.
            return self.swapped(install, false);
        };
        let transfers = Arc::clone(self);
        self.start_task("installation of a snapshot", async move {
            transfers.swap_files(&transfer, arrived, guard, swap).await;
            drop(token);
        });
    }

    /// Serves one transfer to another broker.
    pub(in crate::replication) async fn serve(
        &self,
        from: BrokerId,
        stream: &mut dyn SnapshotStream,
    ) {
        if let Err(error) = self.try_serve(from, stream).await {
            tracing::info!(broker = %from, %error, "could not send a snapshot completely");
        }
    }

    async fn try_serve(
        &self,
        from: BrokerId,
        stream: &mut dyn SnapshotStream,
    ) -> Result<(), ServeError> {
        let request = stream::receive(stream).await?;
        let open = SnapshotOpen::decode_frame(&request.header, &request.body)?;
        let transfer = self.transfer(open.group);
        let Some(transfer) = transfer.filter(|transfer| transfer.spec.tag == open.tag) else {
            let why = "the group is not open on this broker";
            return Ok(stream::reject(stream, ErrorCode::UNKNOWN_PARTITION, why).await?);
        };
        if self.parts.routes.broker_of(open.group, open.from) != Some(from) {
            let why = "another broker holds the replica that needs the snapshot";
            return Ok(stream::reject(stream, ErrorCode::AUTHORIZATION_FAILED, why).await?);
        }
        tracing::info!(group = %open.group, broker = %from, index = %open.index, "sending a snapshot");
        let serving = async {
            let throttled = self
                .is_for_learner(&open)
                .await
                .then_some((open.group, open.from));
            self.outgoing
                .serve(&transfer, &open, throttled, stream)
                .await
        };
        transfer
            .stop
            .run_until_cancelled(serving)
            .await
            .unwrap_or(Ok(()))
    }

    async fn fetch(&self, transfer: &GroupTransfer, install: Install, stop: &CancellationToken) {
        let lock = Arc::clone(&transfer.staging_lock).lock_owned();
        let Some(guard) = stop.run_until_cancelled(lock).await else {
            transfer.end(&install, None);
            return self.staged(install, false);
        };
        match self.try_fetch(transfer, &install, stop).await {
            Ok(arrived) => {
                tracing::info!(group = %install.group, up_to = %arrived.last_index(), "snapshot received");
                transfer.end(&install, Some((arrived, guard)));
                self.staged(install, true);
            }
            Err(error) => {
                tracing::info!(group = %install.group, %error, "could not fetch a snapshot");
                if let FetchError::Disk(StagingFailure::Stage(SnapshotImportError::Fatal {
                    path,
                    source,
                })) = error
                {
                    let error = source.to_string();
                    self.discard_failed(transfer, Poison { path, error }).await;
                }
                transfer.end(&install, None);
                self.staged(install, false);
                let next_attempt = tokio::time::timeout(KEEP, stop.cancelled());
                if next_attempt.await.is_err() {
                    self.discard(transfer, guard).await;
                }
            }
        }
    }

    /// No receipt depends on received files. But a second flush of one would hide that the first
    /// has failed, so the volume fails unless they are gone. So it does if the directory, which is
    /// that of the log, cannot be flushed.
    async fn discard_failed(&self, transfer: &GroupTransfer, failure: Poison) {
        let storage = transfer.reader.storage();
        let (volume, dir) = (Arc::clone(storage), transfer.spec.dir.clone());
        let is_of_directory = failure.path == dir;
        let work = move || discard_incoming(&*volume, &dir);
        let discarded = disk_task::run(&**storage, IoPool::Flush, work).await;
        if is_of_directory || !matches!(discarded, Ok(Ok(()))) {
            self.parts.io.fail(failure);
        }
    }

    async fn try_fetch(
        &self,
        transfer: &GroupTransfer,
        install: &Install,
        stop: &CancellationToken,
    ) -> Result<VerifiedSnapshot, FetchError> {
        let queued = stop.run_until_cancelled(self.incoming_slots.acquire());
        let slot = queued.await.ok_or(FetchError::Stopped)?;
        let _slot = slot.map_err(|_| WorkerPanicked)?;
        if transfer.status.borrow().commit >= install.index {
            return Err(FetchError::Stopped);
        }
        let broker = self.parts.routes.broker_of(install.group, install.from);
        let unknown = || StreamError("the broker of the group's leader is not known".into());
        let dialer = self.parts.dialer.as_ref();
        let (broker, dialer) = broker.zip(dialer).ok_or_else(unknown)?;
        tracing::info!(group = %install.group, %broker, index = %install.index, "fetching a snapshot");
        let opening = tokio::time::timeout(PROGRESS_TIMEOUT, dialer.open(broker));
        let opened = stop
            .run_until_cancelled(opening)
            .await
            .ok_or(FetchError::Stopped)?;
        let late = |_| StreamError("the other broker cannot be reached".into());
        let mut stream = opened.map_err(late)??;
        let _memory = self
            .parts
            .account
            .charge(Purpose::Replication, TRANSFER_BYTES);
        receive::fetch(
            transfer,
            install,
            stream.as_mut(),
            stop,
            &self.received_bytes,
        )
        .await
    }

    async fn discard(&self, transfer: &GroupTransfer, guard: StagingGuard) {
        let storage = Arc::clone(transfer.reader.storage());
        let dir = transfer.spec.dir.clone();
        let volume = Arc::clone(&storage);
        let work = move || discard_incoming(&*volume, &dir);
        if let Ok(Err(error)) = disk_task::run(&*storage, IoPool::Flush, work).await {
            tracing::warn!(
                group = %transfer.spec.group, %error,
                "could not remove the files of a snapshot; the next start removes them"
            );
        }
        drop(guard);
    }

    async fn swap_files(
        &self,
        transfer: &Arc<GroupTransfer>,
        arrived: VerifiedSnapshot,
        guard: StagingGuard,
        swap: Swap<M>,
    ) {
        let Swap {
            install,
            hard,
            machine,
            status,
        } = swap;
        let io = &self.parts.io;
        wait_until_idle(io, transfer).await;
        let scheduler = Arc::clone(io);
        let of = Arc::clone(transfer);
        let tail = self.tail_bytes_max;
        let work = move || swap_and_reopen(&scheduler, &of, &arrived, hard, machine, tail);
        let panicked = |_| {
            let halt = Halt::Broken(WorkerPanicked.to_string());
            Err(SwapFailure::Replica(halt))
        };
        match disk_task::run(&**io.storage(), IoPool::Flush, work)
            .await
            .unwrap_or_else(panicked)
        {
            Ok(reopened) => {
                let Reopened {
                    recovered,
                    files,
                    swapped,
                } = reopened;
                io.open(&transfer.spec, files);
                let window = transfer.window;
                let setup = Box::new(ReplicaSetup {
                    recovered,
                    window,
                    status,
                });
                self.parts
                    .inbox
                    .put(Input::Request(GroupRequest::Open(setup)));
                self.swapped(install, swapped);
            }
            Err(SwapFailure::Volume(poison)) => {
                io.fail(poison);
                self.swapped(install, false);
            }
            Err(SwapFailure::Replica(halt)) => {
                status.send_modify(|status| status.poisoned = true);
                let group = install.group;
                self.complete(Completion::Broken { group, halt });
                self.swapped(install, false);
            }
        }
        drop(guard);
    }

    fn staged(&self, install: Install, staged: bool) {
        self.complete(Completion::Staged { install, staged });
    }

    fn swapped(&self, install: Install, finished: bool) {
        self.complete(Completion::Swapped { install, finished });
    }

    fn complete(&self, completion: Completion) {
        self.parts.inbox.put(Input::Completion(completion));
    }
}

impl<M: StateMachine> fmt::Debug for SnapshotTransfers<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotTransfers")
            .field("outgoing", &self.outgoing)
            .finish_non_exhaustive()
    }
}

/// Accepts the streams that other brokers open to get a snapshot.
pub(in crate::replication) struct SnapshotAcceptor<M: StateMachine>(
    pub(in crate::replication) Arc<SnapshotTransfers<M>>,
);

impl<M: StateMachine> fmt::Debug for SnapshotAcceptor<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SnapshotAcceptor").field(&self.0).finish()
    }
}

impl<M: StateMachine> SnapshotServer for SnapshotAcceptor<M> {
    fn serve(&self, from: BrokerId, sender: FrameSender, receiver: FrameReceiver) -> BoxFuture<()> {
        let transfers = Arc::clone(&self.0);
        Box::pin(async move {
            let mut stream = (sender, receiver);
            transfers.serve(from, &mut stream).await;
        })
    }
}
