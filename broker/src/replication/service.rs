//! The replication service, as other modules see it: opens, closes and deletes Raft groups.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::{BrokerId, GroupId, HybridTime, ReplicaId};
use quorate_storage::{IoPool, RamStorage, StateLogLocation, Storage};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::ticker;
use crate::metrics::{Metrics, Task};
use crate::peers::{Channel, MessageReceiver, Peers};
use crate::replication::config::{Durability, ElectionWindow, GroupSpec, ReplicationConfig};
use crate::replication::copy_throttle::CopyThrottle;
use crate::replication::group::{Group, ProposalBudget};
use crate::replication::inbox::Inbox;
use crate::replication::io_scheduler::IoScheduler;
use crate::replication::machine::StateMachine;
use crate::replication::open_error::OpenError;
use crate::replication::outbox::{Outbox, PeerSender};
use crate::replication::peer_inbox::PeerInbox;
use crate::replication::poison::Poison;
use crate::replication::recovered::{Recovered, ReplicaFiles};
use crate::replication::recovery::recover;
use crate::replication::replay::CHUNK_BYTES;
use crate::replication::routes::Routes;
use crate::replication::shard::Shard;
use crate::replication::shard::halt::Halt;
use crate::replication::shard::input::{GroupRequest, Input, ReplicaSetup};
use crate::replication::shard_files::{ShardFiles, StateLogOpenError};
use crate::replication::shard_task::{Halted, ShardTask, ShardTaskParts};
use crate::replication::snapshot::group_transfer::GroupTransfer;
use crate::replication::snapshot::stream::SnapshotDialer;
use crate::replication::snapshot::transfers::{SnapshotAcceptor, SnapshotTransfers, TransferParts};
use crate::replication::status::{GroupStatus, Inspection};
use crate::replication::volumes::{Volumes, remove_all};

/// A replica that is opened keeps unapplied entries in the free memory divided by this. Several are
/// opened before the shard counts their entries.
const RECOVERY_SHARE: u64 = 32;

/// The external dependencies of replication.
#[derive(Clone)]
pub struct Environment {
    /// The disk.
    pub storage: Arc<dyn Storage>,
    /// Hybrid time now.
    pub now: Arc<dyn Fn() -> HybridTime + Send + Sync>,
    /// Owns the shard's task.
    pub tracker: TaskTracker,
    /// The shard's state log.
    pub state_log: StateLogLocation,
    /// The other brokers and the shard's channel to them; none if there are no other brokers.
    pub peers: Option<(Peers, Channel)>,
    /// The metrics of the broker.
    pub metrics: Arc<Metrics>,
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment")
            .field("state_log", &self.state_log)
            .finish_non_exhaustive()
    }
}

/// One shard and its groups. Cheap to clone.
pub struct Replication<M: StateMachine>(pub(super) Arc<ReplicationCore<M>>);

pub(super) struct ReplicationCore<M: StateMachine> {
    config: ReplicationConfig,
    account: MemoryAccount,
    inbox: Arc<Inbox<Input<M>>>,
    pub(super) peer_inbox: Arc<PeerInbox<M>>,
    pub(super) transfers: Arc<SnapshotTransfers<M>>,
    io: Arc<IoScheduler<M>>,
    /// Memory for uncommitted proposals of all groups.
    total: Arc<Semaphore>,
    /// Memory for uncommitted proposals per open group. A group is open exactly while it is here.
    budgets: Mutex<BTreeMap<GroupId, Arc<Semaphore>>>,
    routes: Arc<Routes>,
    closing: Arc<Mutex<BTreeMap<GroupId, oneshot::Sender<()>>>>,
    halted: Arc<Halted>,
    stop: CancellationToken,
    stopped: watch::Receiver<bool>,
}

/// How the shard reaches other brokers. Both are none if there are no other brokers.
#[derive(Debug, Default)]
pub(super) struct PeerLinks {
    /// Sends messages.
    pub(super) sender: Option<Arc<dyn PeerSender>>,
    /// Opens streams for snapshots.
    pub(super) dialer: Option<Arc<dyn SnapshotDialer>>,
}

impl<M: StateMachine> Clone for Replication<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M: StateMachine> fmt::Debug for Replication<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replication")
            .field("io", &self.0.io)
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> Replication<M> {
    /// Opens the state log and starts the shard's task. Needs a tokio runtime; blocks on disk I/O.
    ///
    /// # Errors
    /// If the state log cannot be read.
    pub fn start(
        environment: Environment,
        config: ReplicationConfig,
        account: &MemoryAccount,
    ) -> Result<Self, StateLogOpenError> {
        let Some((peers, channel)) = environment.peers.clone() else {
            return Self::start_with(environment, config, PeerLinks::default(), account);
        };
        let link = Arc::new((peers.clone(), channel));
        let links = PeerLinks {
            sender: Some(Arc::clone(&link) as Arc<dyn PeerSender>),
            dialer: Some(link),
        };
        let started = Self::start_with(environment, config, links, account)?;
        peers.attach(
            channel,
            Arc::clone(&started.0.peer_inbox) as Arc<dyn MessageReceiver>,
        );
        let acceptor = SnapshotAcceptor(Arc::clone(&started.0.transfers));
        peers.serve_snapshots(channel, Arc::new(acceptor));
        Ok(started)
    }

    /// As [`start`](Self::start), but messages to other brokers go to `sender`, and there are no
    /// snapshots. Also returns the receiver for their messages.
    ///
    /// # Errors
    /// If the state log cannot be read.
    pub fn start_among(
        environment: Environment,
        config: ReplicationConfig,
        sender: Arc<dyn PeerSender>,
    ) -> Result<(Self, Arc<dyn MessageReceiver>), StateLogOpenError> {
        let links = PeerLinks {
            sender: Some(sender),
            dialer: None,
        };
        let started = Self::start_with(environment, config, links, &MemoryAccount::default())?;
        let inbound = Arc::clone(&started.0.peer_inbox) as Arc<dyn MessageReceiver>;
        Ok((started, inbound))
    }

    /// The broker's account of memory.
    pub(crate) fn account(&self) -> &MemoryAccount {
        &self.0.account
    }

    /// As [`start`](Self::start), with these ways to reach other brokers.
    pub(super) fn start_with(
        environment: Environment,
        config: ReplicationConfig,
        links: PeerLinks,
        account: &MemoryAccount,
    ) -> Result<Self, StateLogOpenError> {
        let now = (environment.now)().get();
        let files = ShardFiles::open(&environment.storage, &environment.state_log, now)?;
        let inbox = Arc::new(Inbox::new());
        let batch = usize::try_from(config.group_commit_bytes_max.get()).unwrap_or(usize::MAX);
        let memory = Arc::new(RamStorage::new(config.memory_bytes_max.get()));
        let metrics = environment.metrics;
        let io = IoScheduler::new(
            environment.storage,
            memory as Arc<dyn Storage>,
            inbox.clone(),
            files,
            batch,
            config.tick,
            metrics,
        );
        io.fit_journal_into(account.total());

        let (ended, stopped) = watch::channel(false);
        let total = ProposalBudget::units(config.uncommitted_bytes_total_max.get());
        let routes = Arc::new(Routes::default());
        let peer_inbox = PeerInbox::new(Arc::clone(&inbox), Arc::clone(&routes), account);
        let parts = TransferParts {
            io: Arc::clone(&io),
            inbox: Arc::clone(&inbox),
            routes: Arc::clone(&routes),
            dialer: links.dialer,
            account: account.clone(),
            now: Arc::clone(&environment.now),
            tracker: environment.tracker.clone(),
        };
        let transfers = SnapshotTransfers::new(parts, &config);

        let core = Arc::new(ReplicationCore {
            peer_inbox: Arc::new(peer_inbox),
            transfers: Arc::clone(&transfers),
            inbox: Arc::clone(&inbox),
            io: Arc::clone(&io),
            total: Arc::new(Semaphore::new(usize::try_from(total).unwrap_or(usize::MAX))),
            budgets: Mutex::default(),
            routes,
            closing: Arc::default(),
            halted: Arc::new(Halted::default()),
            stop: CancellationToken::new(),
            stopped,
            config: config.clone(),
            account: account.clone(),
        });

        let mut shard = Shard::new(config.clone()).throttled_by(Arc::clone(transfers.throttle()));
        shard.set_account(account);
        shard.set_routes(Arc::clone(&core.routes));
        let task = ShardTask::new(ShardTaskParts {
            shard,
            inbox,
            io,
            peer_inbox: Arc::clone(&core.peer_inbox),
            outbox: Outbox::new(links.sender, Arc::clone(&core.routes)),
            transfers,
            now: environment.now,
            closing: Arc::clone(&core.closing),
            halted: Arc::clone(&core.halted),
            ticker: match &environment.peers {
                Some((peers, _)) => peers.ticker(config.tick),
                None => ticker(Duration::ZERO, config.tick),
            },
        });

        let stop = core.stop.clone();
        // A shard that panics fails its volume, which ends the broker.
        let metrics = core.io.metrics();
        metrics.start_task(&environment.tracker, Task::transient("shard"), async move {
            task.run(stop).await;
            ended.send_replace(true);
        });
        Ok(Self(core))
    }

    /// Opens a group's replica, creating its log if there is none. If the future is dropped, the
    /// group may be opened nevertheless.
    ///
    /// # Errors
    /// If its files cannot be read, or are another replica's.
    pub async fn open(&self, spec: GroupSpec, machine: M) -> Result<Group<M>, OpenError> {
        let group = spec.group;
        let stopped = || OpenError::Stopped { group };
        let (sender, opened) = oneshot::channel();
        let core = Arc::clone(&self.0);
        let work = move || drop(sender.send(core.open_now(&spec, machine)));
        self.0.io.storage().submit(IoPool::Flush, Box::new(work));
        opened.await.map_err(|_| stopped())?
    }

    /// Closes a group's replica: fails its open proposals, and flushes and closes its files.
    pub async fn close_group(&self, group: GroupId) {
        self.0.close(group).await;
    }

    /// Closes a group's replica and removes its files.
    ///
    /// # Errors
    /// The underlying I/O error. Another call removes the remaining files.
    pub async fn delete(
        &self,
        group: GroupId,
        replica: ReplicaId,
        dir: PathBuf,
    ) -> std::io::Result<()> {
        self.0.close(group).await;
        self.0.io.forget(replica);
        let (sender, removed) = oneshot::channel();
        let storage = Arc::clone(self.0.io.storage());
        let memory = Arc::clone(self.0.io.memory());
        let remove = move || {
            remove_all(memory.as_ref(), &dir)?;
            remove_all(storage.as_ref(), &dir)
        };
        let work = move || drop(sender.send(remove()));
        self.0
            .io
            .storage()
            .submit(IoPool::Background, Box::new(work));
        removed
            .await
            .unwrap_or_else(|_| Err(std::io::ErrorKind::Interrupted.into()))
    }

    /// Drops the journal's entries of all other replicas than these: they were deleted before this
    /// start.
    pub(crate) fn retain_journaled(&self, replicas: &BTreeSet<ReplicaId>) {
        let exists = |replica| replicas.contains(&replica);
        self.0.io.journal().retain(exists);
    }

    /// Replaces the brokers that hold the replicas of a group, the preferred leader first.
    pub fn set_holders(&self, group: GroupId, holders: Vec<(ReplicaId, BrokerId)>) {
        self.0.routes.update(group, holders);
    }

    /// Sets whether the disk is low on space. While it is, logs keep no files of removed segments.
    pub fn set_disk_low(&self, low: bool) {
        self.0.io.set_disk_low(low);
    }

    /// The limit on what this broker copies to learners.
    pub(crate) fn copy_throttle(&self) -> &CopyThrottle {
        self.0.transfers.throttle()
    }

    /// The state of all groups that are led here, at one moment.
    pub async fn inspect_led(&self) -> Vec<(GroupId, Inspection)> {
        let (reply, inspections) = oneshot::channel();
        self.0.request(GroupRequest::InspectLed(reply));
        inspections.await.unwrap_or_default()
    }

    /// As [`Self::shutdown`]. The logs that are closed within `time` get a summary, which spares
    /// their next opening the scan, so they must be logs that the scrubber reads.
    pub(crate) async fn shutdown_with_summaries(&self, time: Duration) {
        self.0.io.set_writes_summaries(!time.is_zero());

        let mut shutdown = pin!(self.shutdown());
        if tokio::time::timeout(time, &mut shutdown).await.is_err() {
            self.0.io.set_writes_summaries(false);
            shutdown.await;
        }
    }

    /// Closes all groups and ends the task.
    pub async fn shutdown(&self) {
        let groups: Vec<_> = self.0.budgets.lock().keys().copied().collect();
        for group in &groups {
            self.0.transfers.close(*group).await;
        }
        let closing = groups.into_iter().map(|group| {
            let (group, closed) = self.0.begin_close(group);
            self.0.finish_close(group, closed)
        });
        join_all(closing).await;

        // This pool runs work in order, so all earlier writes are done when this completes.
        let (done, written) = oneshot::channel();
        let io = Arc::clone(&self.0.io);
        let last = move || {
            io.close_journal();
            done.send(()).unwrap_or_default();
        };
        self.0
            .io
            .storage()
            .submit(IoPool::Background, Box::new(last));
        let _ = written.await;

        self.0.total.close();
        self.0.stop.cancel();
        let mut stopped = self.0.stopped.clone();
        // An error means that the task has ended already.
        drop(stopped.wait_for(|stopped| *stopped).await);
    }

    /// Resolves once the shard has handled this call, which shows that its task runs. Never
    /// resolves after a shutdown.
    pub async fn answers(&self) {
        let (reply, handled) = oneshot::channel();
        let group = GroupId::new(0);
        self.0.request(GroupRequest::Inspect { group, reply });
        // Any reply will do, also that the group is not open.
        drop(handled.await);
    }

    /// Bytes of all logs that are only in memory.
    pub fn memory_bytes(&self) -> u64 {
        let space = self.0.io.memory().space(Path::new("/"));
        space.map_or(0, |space| space.total.saturating_sub(space.free))
    }

    /// Whether acknowledged entries are not flushed yet.
    pub fn is_unflushed(&self) -> bool {
        self.0.io.is_unflushed()
    }

    /// The replicas that have halted and are not closed yet, and why. Their files are kept.
    pub fn halted(&self) -> watch::Receiver<BTreeMap<GroupId, Halt>> {
        self.0.halted.subscribe()
    }

    /// Whether a replica ever had a hard state on this broker, even if its log no longer exists.
    pub fn remembers(&self, replica: ReplicaId) -> bool {
        self.0.io.saved(replica).is_some()
    }

    /// The failure of the volume, once there is one. The process must then exit.
    pub fn poisoned(&self) -> watch::Receiver<Option<Poison>> {
        self.0.io.poisoned()
    }
}

impl<M: StateMachine> ReplicationCore<M> {
    /// Opens a group. Blocks on disk I/O.
    fn open_now(&self, spec: &GroupSpec, machine: M) -> Result<Group<M>, OpenError> {
        let budget = self.claim(spec.group)?;
        let recovered = self.recover(spec, machine).inspect_err(|_| {
            self.budgets.lock().remove(&spec.group);
        })?;
        let (recovered, files) = recovered;
        let reader = files.reader.clone();
        let (status, watch) = watch::channel(GroupStatus::default());
        let mut window = window(spec, &self.config);
        if recovered.may_have_lost {
            window = window.behind(&self.config);
        }
        let checkpoints = files.checkpoints.clone();
        self.io.open(spec, files);
        self.routes.set(spec.group, spec.holders.clone());
        let transfer = GroupTransfer::new(
            spec.clone(),
            window,
            reader.clone(),
            checkpoints,
            watch.clone(),
        );
        self.transfers.open(transfer);
        self.request(GroupRequest::Open(Box::new(ReplicaSetup {
            recovered,
            window,
            status,
        })));
        Ok(Group {
            id: spec.group,
            inbox: Arc::clone(&self.inbox),
            budget,
            reader,
            status: watch,
        })
    }

    fn recover(
        &self,
        spec: &GroupSpec,
        machine: M,
    ) -> Result<(Recovered<M>, ReplicaFiles), OpenError> {
        let disk = self.io.storage();
        let memory = self.io.memory();
        let volumes = Volumes { disk, memory };
        let volume = volumes.volume_of(spec)?;
        let saved = self.io.saved_for(spec);
        let mut spec = spec.clone();
        if volume.may_have_lost {
            // All members must begin with the same voters, which are the current ones.
            spec.voters = spec.holders.iter().map(|(replica, _)| *replica).collect();
        }
        let share = self.account.room(Purpose::Replication) / RECOVERY_SHARE;
        let tail = self.config.tail_bytes_max.get().min(share);
        let _memory = self
            .account
            .charge(Purpose::Replication, tail + CHUNK_BYTES);
        let tail = usize::try_from(tail).unwrap_or(usize::MAX);
        let journal = (spec.durability != Durability::Memory).then(|| self.io.journal());
        let (mut recovered, files) =
            recover(&volume.storage, journal, &spec, saved, machine, tail)?;
        recovered.may_have_lost = volume.may_have_lost;
        Ok((recovered, files))
    }

    /// Claims the group, so that no other call opens it until it is closed.
    fn claim(&self, group: GroupId) -> Result<ProposalBudget, OpenError> {
        let group_units = ProposalBudget::units(self.config.uncommitted_bytes_max.get());
        let total_units = ProposalBudget::units(self.config.uncommitted_bytes_total_max.get());
        let mut budgets = self.budgets.lock();
        let Entry::Vacant(entry) = budgets.entry(group) else {
            return Err(OpenError::Occupied { group });
        };
        let permits = usize::try_from(group_units).unwrap_or(usize::MAX);
        let group = Arc::clone(entry.insert(Arc::new(Semaphore::new(permits))));
        let total = Arc::clone(&self.total);
        Ok(ProposalBudget {
            group,
            group_units,
            total,
            total_units,
        })
    }

    fn request(&self, request: GroupRequest<M>) {
        self.inbox.put(Input::Request(request));
    }

    async fn close(&self, group: GroupId) {
        // First, because a swap of files that is in progress would open the group again.
        self.transfers.close(group).await;
        let (group, closed) = self.begin_close(group);
        self.finish_close(group, closed).await;
    }

    fn begin_close(&self, group: GroupId) -> (GroupId, oneshot::Receiver<()>) {
        if let Some(budget) = self.budgets.lock().get(&group) {
            budget.close();
        }
        let (sender, closed) = oneshot::channel();
        self.closing.lock().insert(group, sender);
        self.request(GroupRequest::Close(group));
        (group, closed)
    }

    async fn finish_close(&self, group: GroupId, closed: oneshot::Receiver<()>) {
        // The sender is dropped if the group was not open; the task may have ended.
        let mut stopped = self.stopped.clone();
        tokio::select! {
            _ = closed => {}
            _ = stopped.wait_for(|stopped| *stopped) => {}
        }
        drop(self.io.close(group).await);
        self.routes.forget(group);
        self.halted
            .send_if_modified(|halted| halted.remove(&group).is_some());
        self.budgets.lock().remove(&group);
    }
}

/// The election window by the rank among the current replicas. The first voters may have been
/// replaced.
fn window(spec: &GroupSpec, config: &ReplicationConfig) -> ElectionWindow {
    let held: Vec<_> = spec.holders.iter().map(|(replica, _)| *replica).collect();
    let members = if held.contains(&spec.replica) {
        &held
    } else {
        &spec.voters
    };
    let rank = members.iter().position(|member| *member == spec.replica);
    ElectionWindow::of(rank.unwrap_or(0), members.len(), config)
}
