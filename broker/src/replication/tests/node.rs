//! One replica of a simulated Raft group, with its disk.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{ByteSize, GroupTag, LogIndex, ReplicaId, Term};
use quorate_storage::{Crash, IoPool, LogConfig, LogReader, SimulatedStorage, Storage};
use tokio::sync::watch;

use crate::replication::config::{Durability, ElectionWindow, GroupSpec, ReplicationConfig};
use crate::replication::inbox::Inbox;
use crate::replication::io_scheduler::IoScheduler;
use crate::replication::recovered::Recovered;
use crate::replication::recovery::recover;
use crate::replication::routes::Routes;
use crate::replication::shard::Shard;
use crate::replication::shard::action::{Action, ReadyNumber, WriteJob};
use crate::replication::shard::input::{Completion, GroupRequest, Input, ReplicaSetup};
use crate::replication::shard::inspect::ReplicaView;
use crate::replication::shard_files::ShardFiles;
use crate::replication::status::GroupStatus;
use crate::replication::tests::Rng;
use crate::replication::tests::test_machine::{GROUP, TestMachine, time};
use crate::replication::tests::trio::broker;

pub(super) fn replica(id: u64) -> ReplicaId {
    ReplicaId::new(id)
}

pub(super) const TAG: GroupTag = GroupTag::new(5);

pub(super) fn config(tail_bytes_max: u64) -> ReplicationConfig {
    ReplicationConfig {
        append_bytes_max: ByteSize::new(900),
        inflight_appends_max: 4,
        uncommitted_bytes_max: ByteSize::new(8 << 10),
        uncommitted_bytes_total_max: ByteSize::new(3 << 10),
        apply_bytes_max: ByteSize::new(1200),
        group_commit_bytes_max: ByteSize::new(2000),
        tail_bytes_max: ByteSize::new(tail_bytes_max),
        tail_bytes_total_max: ByteSize::new(3 << 10),
        page_bytes_max: ByteSize::new(1000),
        pages_bytes_total_max: ByteSize::new(6000),
        ..ReplicationConfig::default()
    }
}

/// The entries that a replica's disk must have: all up to the retention point, and the terms of
/// those after it.
#[derive(Clone, Debug, Default)]
pub(super) struct Shadow {
    pub(super) point: u64,
    pub(super) terms: BTreeMap<u64, Term>,
}

impl Shadow {
    pub(super) fn has(&self, index: u64, term: Term) -> bool {
        index <= self.point || self.terms.get(&index) == Some(&term)
    }

    fn write(&mut self, entries: &[(u64, Term)]) {
        if let Some((first, _)) = entries.first() {
            drop(self.terms.split_off(first));
        }
        self.terms.extend(entries.iter().copied());
    }
}

/// The running process of a replica.
pub(super) struct Process {
    pub(super) shard: Shard<TestMachine>,
    pub(super) io: Arc<IoScheduler<TestMachine>>,
    pub(super) reader: LogReader,
    inbox: Arc<Inbox<Input<TestMachine>>>,
    writes: VecDeque<(ReadyNumber, Vec<(u64, Term)>)>,
}

/// One replica.
pub(super) struct Node {
    pub(super) id: u64,
    pub(super) storage: Arc<SimulatedStorage>,
    pub(super) dir: PathBuf,
    pub(super) process: Option<Process>,
    pub(super) shadow: Shadow,
    /// The first index of the writes that were in progress at the last crash.
    torn_from: u64,
    voters: Vec<u64>,
    pub(super) config: ReplicationConfig,
    /// The replica has another segment size after each start, as after a change of the topic's
    /// retention.
    pub(super) resized: bool,
    starts: u64,
    /// The log acknowledges before a flush, and only the process crashes, not the machine.
    pub(super) weak: bool,
}

impl Node {
    pub(super) fn new(id: u64, voters: &[u64], config: ReplicationConfig) -> Self {
        Self {
            id,
            storage: Arc::new(SimulatedStorage::queued()),
            dir: PathBuf::from("/g0"),
            process: None,
            shadow: Shadow {
                point: 1,
                terms: BTreeMap::new(),
            },
            torn_from: u64::MAX,
            voters: voters.to_vec(),
            config,
            resized: false,
            starts: 0,
            weak: false,
        }
    }

    pub(super) fn spec(&self, dir: &Path) -> GroupSpec {
        GroupSpec {
            group: GROUP,
            tag: TAG,
            replica: replica(self.id),
            voters: self.voters.iter().copied().map(replica).collect(),
            holders: Vec::new(),
            durability: if self.weak {
                Durability::Interval(Duration::from_secs(3600))
            } else {
                Durability::Flush
            },
            release: false,
            dir: dir.to_owned(),
            log: LogConfig {
                segment_bytes: ByteSize::new(4096 + self.segment_capacity()),
                segment_age: Duration::ZERO,
                compacted: false,
            },
        }
    }

    fn segment_capacity(&self) -> u64 {
        if self.resized {
            900 * (1 + (self.starts + self.id) % 4)
        } else {
            1800
        }
    }

    pub(super) fn volume(&self) -> Arc<dyn Storage> {
        Arc::clone(&self.storage) as Arc<dyn Storage>
    }

    /// Starts the process on the files of its disk.
    pub(super) fn start(&mut self) {
        self.starts += 1;
        let volume = self.volume();
        let inbox = Arc::new(Inbox::new());
        let state_log = Path::new("/state.log").to_owned().into();
        let log = ShardFiles::open(&volume, &state_log, 0).expect("state is whole");
        let tick = Duration::from_millis(50);
        let io = IoScheduler::new(
            Arc::clone(&volume),
            Arc::clone(&volume),
            Arc::clone(&inbox),
            log,
            2000,
            tick,
            Arc::default(),
        );
        let spec = self.spec(&self.dir);
        let room = self.config.tail_bytes_max.get() as usize;
        let saved = io.saved(replica(self.id));
        let (recovered, files) =
            recover(&volume, None, &spec, saved, TestMachine::default(), room).unwrap();
        self.check(&recovered);
        let reader = files.reader.clone();
        io.open(&spec, files);
        let window = 11 + 3 * (self.id as usize % 8);
        let window = ElectionWindow {
            min: window,
            max: window + 1,
        };
        let (status, _) = watch::channel(GroupStatus::default());
        inbox.put(Input::Request(GroupRequest::Open(Box::new(ReplicaSetup {
            recovered,
            window,
            status,
        }))));
        let mut shard = Shard::new(self.config.clone());
        let routes = Arc::new(Routes::default());
        routes.set(GROUP, (1..10).map(|id| (replica(id), broker(id))).collect());
        shard.set_routes(routes);
        self.process = Some(Process {
            shard,
            io,
            reader,
            inbox,
            writes: VecDeque::new(),
        });
    }

    /// Checks that the disk has all entries that were reported durable before the crash.
    fn check(&mut self, recovered: &Recovered<TestMachine>) {
        let point = recovered.store.point().index.get();
        for (index, term) in self.shadow.terms.range(..self.torn_from) {
            let found = recovered.store.term_at(LogIndex::new(*index));
            assert!(
                *index <= point || found == Some(*term),
                "{}: durable entry {index} lost",
                self.id
            );
        }
        self.shadow.point = self.shadow.point.max(point);
        let last = recovered.store.last().get();
        let terms =
            (point + 1..=last).map(|index| (index, recovered.store.term_at(LogIndex::new(index))));
        self.shadow.terms = terms.map(|(index, term)| (index, term.unwrap())).collect();
        self.torn_from = u64::MAX;
    }

    pub(super) fn view(&self) -> Option<ReplicaView> {
        self.process.as_ref()?.shard.view(GROUP)
    }

    pub(super) fn machine(&self) -> Option<&TestMachine> {
        self.process.as_ref()?.shard.machine(GROUP)
    }

    pub(super) fn term_at(&self, index: u64) -> Option<Term> {
        self.process
            .as_ref()?
            .shard
            .term_at(GROUP, LogIndex::new(index))
    }

    /// Gives inputs to the shard and runs turns until it is idle.
    pub(super) fn turn(
        &mut self,
        now: u64,
        mut input: Vec<Input<TestMachine>>,
    ) -> Vec<Action<TestMachine>> {
        let mut actions = Vec::new();
        let mut others = Vec::new();
        if let Some(process) = &self.process {
            process.inbox.take(&mut input);
        }
        loop {
            let Some(process) = self.process.as_mut() else {
                return others;
            };
            for event in &input {
                process.note(event, &mut self.shadow);
            }
            process.shard.turn(time(now), &mut input, &mut actions);
            for action in actions.drain(..) {
                process.perform(action, &self.shadow, &mut others);
            }
            process.inbox.take(&mut input);
            if !process.shard.is_busy() && input.is_empty() {
                break;
            }
        }
        let point = self.view().map_or(0, |view| view.point.get());
        self.shadow.point = self.shadow.point.max(point);
        others
    }

    /// Does the oldest work that waits in one pool of the disk.
    pub(super) fn work(&self, lane: IoPool) -> bool {
        self.storage.run_one_of(lane)
    }

    /// Cuts the power after this many changes of the volume. Returns whether all waiting writes
    /// were done by then.
    pub(super) fn crash_after(&mut self, changes: u64, rng: &mut Rng) -> bool {
        let Some(process) = self.process.take() else {
            return true;
        };
        let writes = process
            .writes
            .iter()
            .filter_map(|(_, entries)| entries.first());
        self.torn_from = writes.map(|(index, _)| *index).min().unwrap_or(u64::MAX);
        self.storage.stop_after(changes);
        let before = self.storage.changes();
        while self.storage.run_one_of(IoPool::Flush) {}
        let done = self.storage.changes() - before < changes;
        drop(process);
        self.storage.crash(Crash::Seeded(rng.draw()));
        done
    }

    /// Cuts the power while some of the waiting work is in progress.
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        let Some(process) = self.process.take() else {
            return;
        };
        let writes = process
            .writes
            .iter()
            .filter_map(|(_, entries)| entries.first());
        self.torn_from = writes.map(|(index, _)| *index).min().unwrap_or(u64::MAX);
        self.storage.stop_after(rng.below(14) as u64);
        for _ in 0..rng.below(4) {
            self.storage.run_one();
        }
        drop(process);
        let crash = match rng.below(4) {
            _ if self.weak => Crash::Process,
            0 => Crash::Process,
            1 => Crash::Synced,
            _ => Crash::Seeded(rng.draw()),
        };
        self.storage.crash(crash);
    }
}

impl Process {
    fn note(&mut self, event: &Input<TestMachine>, shadow: &mut Shadow) {
        let Input::Completion(Completion::Persisted { number, .. }) = event else {
            return;
        };
        while self.writes.front().is_some_and(|write| write.0 <= *number) {
            if let Some((_, entries)) = self.writes.pop_front() {
                shadow.write(&entries);
            }
        }
    }

    fn perform(
        &mut self,
        action: Action<TestMachine>,
        shadow: &Shadow,
        others: &mut Vec<Action<TestMachine>>,
    ) {
        let hard = match &action {
            Action::Write(job) => job.hard,
            Action::Hint(_, hard) => Some(*hard),
            _ => None,
        };
        let durable = shadow
            .terms
            .keys()
            .next_back()
            .copied()
            .unwrap_or(0)
            .max(shadow.point);
        let hint = hard.map_or(0, |hard| hard.commit.get());
        assert!(
            hint <= durable,
            "a hint of {hint} with {durable} on the own disk"
        );
        match action {
            Action::Write(job) => {
                self.writes.push_back((job.number, places(&job)));
                self.io.write(job);
            }
            Action::Hint(replica, hard) => self.io.hint(replica, hard),
            Action::Fetch(job) => self.io.fetch(job),
            Action::Checkpoint(job) => self.io.checkpoint(job),
            Action::Trim(group, point) => self.io.trim(group, point),
            other => others.push(other),
        }
    }
}

fn places(job: &WriteJob) -> Vec<(u64, Term)> {
    job.entries
        .iter()
        .map(|entry| (entry.index.get(), entry.batch.term()))
        .collect()
}
