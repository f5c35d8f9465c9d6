//! Reads one round from a cluster: first a survey, then the records of each topic.

mod rate;
mod records;
mod survey;

use std::num::NonZeroU64;

use quorate::Client;
use quorate_protocol::{PartitionId, RecordBatch, TopicPatterns};
use tokio::sync::Semaphore;

use crate::error::Result;
use crate::progress::CopyProgress;
use rate::RateLimit;
pub use records::TopicRead;
pub use survey::keep_earlier_positions;

/// How many pages are in memory, of all topics together.
const PAGES_MAX: usize = 8;
const PAGE_BYTES: u32 = 2 * 1024 * 1024;

/// Where the batches of one topic go.
pub trait Sink {
    /// Takes a batch. Those of one partition come in the order of their offsets.
    fn push(
        &mut self,
        partition: PartitionId,
        batch: &RecordBatch,
    ) -> impl Future<Output = Result<()>>;
}

/// The cluster that is copied.
#[derive(Debug)]
pub struct SourceCluster {
    client: Client,
    topics: Option<TopicPatterns>,
    progress: CopyProgress,
    rate: RateLimit,
    page_bytes: u32,
    pages: Semaphore,
}

impl SourceCluster {
    /// Reads these topics, or all, with at most `rate` bytes per second.
    #[must_use]
    pub fn new(
        client: &Client,
        topics: Option<TopicPatterns>,
        rate: Option<NonZeroU64>,
        progress: CopyProgress,
    ) -> Self {
        // The pages that are read at once should not exceed the limit of a second.
        let share = rate.and_then(|rate| u32::try_from(rate.get() / PAGES_MAX as u64).ok());
        Self {
            client: client.clone(),
            topics,
            progress,
            rate: RateLimit::new(rate),
            page_bytes: share.map_or(PAGE_BYTES, |share| share.min(PAGE_BYTES)),
            pages: Semaphore::new(PAGES_MAX),
        }
    }

    /// The client that reads.
    #[must_use]
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// The counters of this copy.
    #[must_use]
    pub const fn progress(&self) -> &CopyProgress {
        &self.progress
    }
}
