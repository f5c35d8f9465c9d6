//! Admits only as many batches as the disks of their replicas finish within a second.
//!
//! The others wait in a fair queue, where they are not written and cannot get an unknown outcome.
//! So acks of consumer groups, the metadata and light publishers find short queues at the disks.
//!
//! A batch passes two queues. That of the brokers with its replicas counts it until the commit,
//! which includes the disks of the followers. That of this broker counts it only until its own
//! flush, so a slow follower delays no partition that is on other brokers.
//!
//! The limit of each queue follows the time that its batches take. A queue for each partition would
//! admit a batch of each, which is too much for one slow disk with many partitions. Acks of
//! consumer groups and the metadata need no admission.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use quorate_net::memory::{Holder, MemoryAccount, MemoryPermit, PendingPermit, Purpose};
use quorate_net::waits::{ClientWaits, CountedWait, WaitCause, WaitScope};
use quorate_protocol::BrokerId;

use crate::clock::Clock;

/// The limit while the rate of the disks is not known.
const BYTES_INITIAL: u64 = 4 << 20;
/// One full batch, and room for small ones.
const BYTES_MIN: u64 = 5 << 18;
/// While batches wait, the limit doubles with each round of commits that are faster than this.
const COMMIT_FAST: Duration = Duration::from_millis(400);
/// Slower commits lower the limit to what takes this long.
const COMMIT_SLOW: Duration = Duration::from_millis(800);
/// The limit is at most what was finished in the last such period, because disks can become slower
/// while they are idle.
const PERIOD: Duration = Duration::from_secs(2);
/// Without a finished batch for this long, the disks do not count as making progress.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The limit on admitted bytes. No clock: time is an argument.
#[derive(Debug)]
struct AdmissionLimit {
    bytes: u64,
    period_start: Duration,
    period_bytes: u64,
    last_finished: Option<Duration>,
}

impl AdmissionLimit {
    const INITIAL: Self = Self {
        bytes: BYTES_INITIAL,
        period_start: Duration::ZERO,
        period_bytes: 0,
        last_finished: None,
    };

    fn advance(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.period_start);
        if elapsed >= PERIOD {
            let finished = std::mem::take(&mut self.period_bytes);
            let proven = if elapsed < PERIOD * 2 { finished } else { 0 };
            self.bytes = self.bytes.min(proven.max(BYTES_INITIAL));
            self.period_start = now;
        }
    }

    fn note_finished(&mut self, now: Duration, bytes: u64, took: Duration, others_wait: bool) {
        self.last_finished = Some(now);
        self.period_bytes += bytes;
        if took > COMMIT_SLOW {
            let in_time = u128::from(bytes) * COMMIT_SLOW.as_millis() / took.as_millis();
            let excess = bytes - u64::try_from(in_time).expect("it is at most `bytes`");
            self.bytes = self.bytes.saturating_sub(excess).max(BYTES_MIN);
        } else if took < COMMIT_FAST && others_wait {
            self.bytes += bytes;
        }
    }

    fn makes_progress(&self, now: Duration) -> bool {
        self.last_finished.is_some_and(|at| now <= at + SILENCE_MAX)
    }
}

/// The queues of this broker.
#[derive(Debug)]
pub(crate) struct DiskAdmission {
    own: Arc<AdmissionQueue>,
    /// By the sorted brokers that have the replicas.
    of_replicas: Mutex<BTreeMap<Vec<BrokerId>, Arc<AdmissionQueue>>>,
}

impl DiskAdmission {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            own: AdmissionQueue::new(clock),
            of_replicas: Mutex::default(),
        }
    }

    /// The queues for a partition with replicas on these brokers.
    pub(crate) fn of(&self, brokers: impl Iterator<Item = BrokerId>) -> ReplicaDisks {
        let mut brokers: Vec<_> = brokers.collect();
        brokers.sort_unstable();

        let mut queues = self.of_replicas.lock();
        if !queues.contains_key(&brokers) {
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
        }
        let new = || AdmissionQueue::new(Arc::clone(&self.own.clock));
        ReplicaDisks {
            replicas: Arc::clone(queues.entry(brokers).or_insert_with(new)),
            own: Arc::clone(&self.own),
        }
    }
}

/// The two queues that the batches of a partition pass.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaDisks {
    replicas: Arc<AdmissionQueue>,
    own: Arc<AdmissionQueue>,
}

impl ReplicaDisks {
    /// Waits for the turn of a batch. Dropping the future gives up its place.
    pub(crate) async fn turn(
        self,
        now: Duration,
        holder: Holder,
        bytes: u64,
        waits: ClientWaits,
    ) -> DiskTurn {
        // In the other order, a batch would hold bytes of all partitions while it waits for a few.
        let mut request = self.replicas.request(now, holder, bytes);
        let mut wait = waits.begin(WaitScope::Publish, WaitCause::Disk);
        let of_replicas = poll_fn(|context| {
            let polled = request.poll_unpin(context);
            if polled.is_pending() {
                wait.set_cause(*self.replicas.bottleneck.lock());
            }
            polled
        })
        .await;
        wait.set_cause(WaitCause::Disk);
        let of_own = self.own.request(now, holder, bytes).await;

        let since = self.own.clock.monotonic();
        let stage = Arc::new(Mutex::new(BatchStage {
            wait: Some(wait),
            flushed_after: None,
        }));
        let admitted = |admission, turn, until| AdmittedBatch {
            admission,
            since,
            turn,
            until,
            stage: Arc::clone(&stage),
        };
        DiskTurn {
            _until_commit: admitted(self.replicas, of_replicas, BatchStep::Commit),
            until_flush: Some(admitted(self.own, of_own, BatchStep::OwnFlush)),
        }
    }

    /// Whether batches wait.
    pub(crate) fn is_saturated(&self) -> bool {
        self.replicas.is_saturated() || self.own.is_saturated()
    }

    /// Whether the disks that a batch waits for have finished another one lately.
    pub(crate) fn makes_progress(&self, now: Duration) -> bool {
        let waits_for_others =
            self.own.is_saturated() || self.replicas.admitted.used(Purpose::Producers) == 0;
        self.replicas.makes_progress(now) || waits_for_others && self.own.makes_progress(now)
    }
}

/// The places of a batch in both queues.
#[derive(Debug)]
pub(crate) struct DiskTurn {
    _until_commit: AdmittedBatch,
    until_flush: Option<AdmittedBatch>,
}

/// What a batch holds until it is committed or has failed.
#[derive(Debug)]
pub(crate) struct BatchPermits {
    _memory: MemoryPermit,
    turn: AppendTurn,
}

/// Lets a batch be appended.
#[derive(Debug)]
pub(crate) enum AppendTurn {
    OnDisk(DiskTurn),
    /// A topic in memory waits only for its followers.
    InMemory {
        _wait: CountedWait,
    },
}

impl BatchPermits {
    pub(crate) fn new(memory: MemoryPermit, turn: AppendTurn) -> Box<Self> {
        Box::new(Self {
            _memory: memory,
            turn,
        })
    }

    /// The part that ends with this broker's flush.
    pub(crate) fn take_until_flush(&mut self) -> Option<AdmittedBatch> {
        match &mut self.turn {
            AppendTurn::OnDisk(turn) => turn.until_flush.take(),
            AppendTurn::InMemory { .. } => None,
        }
    }
}

/// The batches that were admitted to some disks, and those that wait for that.
#[derive(Debug)]
struct AdmissionQueue {
    /// It counts no memory: it lends its fair queue to the admitted bytes.
    admitted: MemoryAccount,
    limit: Mutex<AdmissionLimit>,
    /// What has delayed the last commit, and so counts as the cause of waits in this queue.
    bottleneck: Mutex<WaitCause>,
    clock: Arc<dyn Clock>,
}

impl AdmissionQueue {
    fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        let admitted = MemoryAccount::default();
        admitted.set_bytes_max(Purpose::Producers, BYTES_INITIAL);
        Arc::new(Self {
            admitted,
            limit: Mutex::new(AdmissionLimit::INITIAL),
            bottleneck: Mutex::new(WaitCause::Disk),
            clock,
        })
    }

    fn request(&self, now: Duration, holder: Holder, bytes: u64) -> PendingPermit {
        self.update(|limit| limit.advance(now));
        // Admitted bytes are freed without the client, so its pace does not matter.
        self.admitted
            .take(Purpose::Producers, Holder::of(holder.identity), bytes)
    }

    fn is_saturated(&self) -> bool {
        self.admitted.is_awaited(Purpose::Producers)
    }

    fn makes_progress(&self, now: Duration) -> bool {
        self.limit.lock().makes_progress(now)
    }

    fn update(&self, change: impl FnOnce(&mut AdmissionLimit)) {
        let mut limit = self.limit.lock();
        let before = limit.bytes;
        change(&mut limit);
        let after = limit.bytes;
        // The account wakes tasks, which may drop their batches.
        drop(limit);
        if after != before {
            self.admitted.set_bytes_max(Purpose::Producers, after);
        }
    }
}

/// A batch on its way to the disks of one queue. It is dropped when they have finished it.
#[derive(Debug)]
pub(crate) struct AdmittedBatch {
    admission: Arc<AdmissionQueue>,
    since: Duration,
    turn: MemoryPermit,
    until: BatchStep,
    stage: Arc<Mutex<BatchStage>>,
}

/// What ends the place of a batch in a queue.
#[derive(Clone, Copy, Debug)]
enum BatchStep {
    OwnFlush,
    Commit,
}

/// What an admitted batch waits for.
#[derive(Debug)]
struct BatchStage {
    /// `None` once it is committed or has failed.
    wait: Option<CountedWait>,
    flushed_after: Option<Duration>,
}

impl BatchStage {
    fn note_flush(&mut self, took: Duration) {
        self.flushed_after = Some(took);
        if let Some(wait) = &mut self.wait {
            wait.set_cause(WaitCause::Follower);
        }
    }

    /// Returns what limits the queue. If all disks are slow, that is this broker's.
    fn end(&mut self, took: Duration) -> WaitCause {
        self.wait = None;
        match self.flushed_after {
            Some(flush) if flush < COMMIT_FAST.min(took / 2) => WaitCause::Follower,
            _ => WaitCause::Disk,
        }
    }
}

impl Drop for AdmittedBatch {
    fn drop(&mut self) {
        let admission = &self.admission;
        let now = admission.clock.monotonic();
        let (took, others_wait) = (now.saturating_sub(self.since), admission.is_saturated());
        admission.update(|limit| limit.note_finished(now, self.turn.bytes(), took, others_wait));

        let mut stage = self.stage.lock();
        match self.until {
            BatchStep::OwnFlush => stage.note_flush(took),
            BatchStep::Commit => *admission.bottleneck.lock() = stage.end(took),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const BATCH: u64 = 100_000;

    /// A disk that writes one batch after the other, for producers that never pause.
    struct BusyDisk {
        limit: AdmissionLimit,
        now: Duration,
        admitted: VecDeque<Duration>,
    }

    impl BusyDisk {
        const NEW: Self = Self {
            limit: AdmissionLimit::INITIAL,
            now: Duration::ZERO,
            admitted: VecDeque::new(),
        };

        /// Runs for 20 s, and returns the time of the last batch.
        fn run(&mut self, bytes_per_second: u64) -> Duration {
            let (end, mut took) = (self.now + Duration::from_secs(20), Duration::ZERO);
            while self.now < end {
                self.limit.advance(self.now);
                while (self.admitted.len() as u64) < self.limit.bytes / BATCH {
                    self.admitted.push_back(self.now);
                }
                self.now += Duration::from_micros(BATCH * 1_000_000 / bytes_per_second);
                took = self.now - self.admitted.pop_front().unwrap();
                self.limit.note_finished(self.now, BATCH, took, true);
            }
            took
        }
    }

    #[test]
    fn queue_follows_the_rate_of_the_disk() {
        let mut disk = BusyDisk::NEW;
        for megabytes in [2, 100, 10, 3, 50] {
            let took = disk.run(megabytes * 1_000_000).as_millis();
            assert!((390..=850).contains(&took), "{took} ms at {megabytes} MB/s");
        }
    }

    #[test]
    fn very_slow_disk_still_gets_a_full_batch() {
        let mut disk = BusyDisk::NEW;
        disk.run(500_000);
        assert_eq!(disk.limit.bytes, BYTES_MIN);
    }

    #[test]
    fn idle_disk_has_to_prove_its_rate_again() {
        let mut disk = BusyDisk::NEW;
        disk.run(100_000_000);
        assert!(disk.limit.makes_progress(disk.now + SILENCE_MAX));
        let later = disk.now + SILENCE_MAX + Duration::from_millis(1);
        assert!(!disk.limit.makes_progress(later));
        disk.limit.advance(later);
        assert_eq!(disk.limit.bytes, BYTES_INITIAL);
    }
}
