//! The memory of all partitions of a broker: counts what no replica counts itself, and frees
//! caches, message ids and indexes when their limits fall.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_net::memory::{MemoryAccount, MemoryPermit, Purpose};
use quorate_storage::LogReader;

use crate::partition::batch_cache::BatchCaches;
use crate::partition::batch_pieces::BatchPieces;
use crate::partition::decompressed::DecompressedBatches;
use crate::partition::dedup::WindowSizes;

/// Once the logs take more than the account divided by this, sealed segments lose their indexes.
const LOGS_SHARE: u64 = 8;
/// Larger caches gain little, because the operating system caches the files too.
const CACHES_BYTES_MAX: u64 = 128 << 20;

#[derive(Debug)]
pub(crate) struct PartitionMemory {
    pub(crate) caches: BatchCaches,
    pub(crate) decompressed: Arc<DecompressedBatches>,
    pub(crate) pieces: Arc<BatchPieces>,
    pub(crate) windows: Arc<WindowSizes>,
    logs: Mutex<MemoryPermit>,
    logs_bytes_max: u64,
    memory_topics: Mutex<MemoryPermit>,
}

impl PartitionMemory {
    pub(crate) fn new(account: &MemoryAccount) -> Self {
        account.set_bytes_max(Purpose::Caches, CACHES_BYTES_MAX);
        Self {
            caches: BatchCaches::new(account),
            decompressed: Arc::new(DecompressedBatches::new(account)),
            pieces: Arc::new(BatchPieces::new(account)),
            windows: Arc::new(WindowSizes::new(account)),
            logs: Mutex::new(account.charge(Purpose::Partitions, 0)),
            logs_bytes_max: account.total() / LOGS_SHARE,
            memory_topics: Mutex::new(account.charge(Purpose::MemoryTopics, 0)),
        }
    }

    /// Visits no partition unless memory has to be freed.
    pub(crate) fn follow_limits(&self, memory_topics_bytes: u64) {
        self.memory_topics.lock().resize(memory_topics_bytes);
        self.windows.request_tables();
        self.decompressed.expire();
        self.pieces.clear();
        self.caches.shrink();
    }

    /// Measures all logs.
    pub(crate) fn count_logs<'a>(&self, logs: impl Iterator<Item = &'a LogReader> + Clone) {
        let mut bytes: u64 = logs.clone().map(LogReader::memory_bytes).sum();
        for log in logs {
            if bytes <= self.logs_bytes_max {
                break;
            }
            let before = log.memory_bytes();
            log.unload_indexes();
            bytes = (bytes + log.memory_bytes()).saturating_sub(before);
        }
        self.logs.lock().resize(bytes);
    }
}
