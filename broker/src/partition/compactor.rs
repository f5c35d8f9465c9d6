//! The compactor: runs the compaction passes recorded in the logs of compacted topics, one at a
//! time, and maintains their key indexes. It also retries failed work on tables of message ids,
//! and frees memory whose limit has fallen.

use std::sync::Arc;
use std::time::Duration;

use quorate_net::memory::Purpose;
use quorate_storage::{IoPool, PassError, Storage};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::partition::handle::Partition;
use crate::partition::registry::Registry;

/// Interval between searches for logs with a new pass.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between attempts to write a table of message ids after an error.
const IDS_INTERVAL: Duration = Duration::from_secs(1);
/// A pass reads and writes at most this many bytes per second, so that publishers do not notice it.
const BYTES_PER_SECOND: u32 = 64 << 20;
/// The rate at which an index is built. An index must not fall behind the publishers: the next
/// search for a key would wait for it.
const INDEX_BYTES_PER_SECOND: u32 = 256 << 20;
/// The memory of a pass: the offsets that it keeps, the records of a step, and its buffers.
const PASS_BYTES: u64 = 12 << 20;
/// The memory of the work on an index: the filter of a merged range, and the buffers of its inputs.
const INDEX_BYTES: u64 = 6 << 20;

/// The compactor task.
pub(crate) struct Compactor {
    pub(crate) registry: Registry,
    pub(crate) storage: Arc<dyn Storage>,
}

impl Compactor {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let compact = self.each_second(|partition| self.compact(partition));
        let index = self.each_second(|partition| self.index(partition));
        let all = async { tokio::join!(compact, index, self.maintain_ids()) };
        stop.run_until_cancelled(all).await;
    }

    async fn maintain_ids(&self) {
        loop {
            tokio::time::sleep(IDS_INTERVAL).await;
            self.registry.follow_memory_limits();
            let changed = self.registry.worklists().changed_ids.take();
            let changed = self.registry.of_groups(&changed);
            changed.iter().for_each(Partition::maintain_ids);
        }
    }

    async fn each_second<F: Future<Output = ()>>(&self, work: impl Fn(Partition) -> F) {
        self.registry.started().await;

        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            let compacted = self.registry.worklists().compacted.get();
            for partition in self.registry.of_groups(&compacted) {
                work(partition).await;
            }
        }
    }

    /// Indexes the keys of new records, so that `get` and the next pass find them.
    async fn index(&self, partition: Partition) {
        let end = partition.describe().high_watermark;
        let mut maintenance = partition.log().keep_index();
        let mut memory = self.registry.memory().charge(Purpose::Partitions, 0);
        loop {
            let step = move || {
                let stepped = maintenance.step(end);
                (maintenance, stepped)
            };
            // Passes often wait for the disk, which would delay the index.
            let Some((returned, stepped)) = self.run_on(IoPool::Read, step).await else {
                return;
            };
            maintenance = returned;
            match stepped {
                Ok(Some(bytes)) => {
                    memory.resize(INDEX_BYTES);
                    pause(bytes, INDEX_BYTES_PER_SECOND).await;
                }
                Ok(None) => return,
                Err(error) => {
                    report(&partition, &error);
                    let partition = partition.spec().label();
                    tracing::warn!(partition, %error, "could not index the keys of a log; will retry");
                    return;
                }
            }
        }
    }

    async fn compact(&self, partition: Partition) {
        let log = partition.log();
        // After a restart the log still has the segments of a pass that had completed.
        partition.discard(log.compacted_until());
        let order = partition.compaction_order();
        let is_done = log.newest_pass() == Some((order, true));
        // The local disk may lack records that other replicas have committed.
        if order.pass == 0 || is_done || log.log_end() < order.until {
            return;
        }
        let _memory = self
            .registry
            .memory()
            .charge(Purpose::Partitions, PASS_BYTES);
        // Waits for a lock that is held while a snapshot replaces the files.
        let reader = log.clone();
        let begin = move || reader.compact(order);
        let Some(mut pass) = self.run_on(IoPool::Background, begin).await else {
            return;
        };
        loop {
            let step = move || {
                let stepped = pass.step();
                (pass, stepped)
            };
            let Some((returned, stepped)) = self.run_on(IoPool::Background, step).await else {
                return;
            };
            pass = returned;
            match stepped {
                Ok(step) => {
                    partition.discard(step.done);
                    if step.ended {
                        break;
                    }
                    pause(step.bytes, BYTES_PER_SECOND).await;
                }
                Err(error) => {
                    report(&partition, &error);
                    let partition = partition.spec().label();
                    tracing::warn!(partition, %error, "could not compact a log; will retry");
                    return;
                }
            }
        }
        // A snapshot has replaced the log, or an interrupted pass was completed first: the next
        // search continues.
        if log.newest_pass() != Some((order, true)) {
            return;
        }
        let partition = partition.spec().label();
        let bytes = log.compacted_bytes();
        tracing::info!(partition, pass = order.pass, %bytes, "compacted a log");
    }

    /// Runs one step on a thread that may block; `None` if the storage stops.
    async fn run_on<T: Send + 'static>(
        &self,
        pool: IoPool,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        // The compactor may have been stopped.
        let work = move || drop(sender.send(step()));
        self.storage.submit(pool, Box::new(work));
        receiver.await.ok()
    }
}

fn report(partition: &Partition, error: &PassError) {
    if let PassError::Unreadable(error) = error {
        partition.health().note_read_error(error);
    }
}

async fn pause(bytes: usize, bytes_per_second: u32) {
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    tokio::time::sleep(Duration::from_secs(1) * bytes / bytes_per_second).await;
}
