//! What sessions and the gateway ask about the age of this broker's metadata.

use std::time::Duration;

use quorate_protocol::{ErrorCode, is_pattern};
use tokio::time::{sleep, timeout};

use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::staleness::standing::Standing;
use crate::metadata::state::topology::Assignment;

/// How long a refusal waits for its confirmation. Clients ask a second broker after 0.3 s, and
/// abandon an admin request after 1.5 s.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(1);
/// How often the gateway checks its streams while this broker is behind.
const STREAM_CHECK_INTERVAL: Duration = Duration::from_secs(3);

impl Metadata {
    /// Returns once this broker has applied every change that was committed before the call. Cancel
    /// safe.
    ///
    /// # Errors
    /// That is not confirmed within a second. The error is retryable.
    pub async fn confirm_current(&self) -> Result<(), MetadataError> {
        let confirmed = timeout(CONFIRM_TIME_MAX, self.shared.staleness.next_pass()).await;
        confirmed.map_err(|_| self.unconfirmed())
    }

    /// Why this broker is not ready, if it has not been able to confirm its metadata for some
    /// seconds.
    #[must_use]
    pub fn why_behind(&self) -> Option<String> {
        self.is_behind().then(|| self.unconfirmed().detail)
    }

    /// Whether this broker lacks a topic, or is behind and knows no leader of any of its
    /// partitions.
    #[must_use]
    pub fn cannot_reach(&self, topic: &str) -> bool {
        let topology = self.topology();
        let Some(found) = topology.topics_matching([topic]).pop() else {
            return !is_pattern(topic);
        };
        self.is_behind() && found.partitions.iter().all(|one| self.lacks_leader(one))
    }

    /// Whether a stream of these topics and patterns should end, so that its client moves to
    /// another broker: this one is behind, and either another one is current or the stream cannot
    /// get all its records here. Without a majority, streams that work therefore continue.
    #[must_use]
    pub fn should_move(&self, topics: &[&str]) -> bool {
        let topology = self.topology();
        let is_stalled = |text: &&str| {
            let found = topology.topics_matching([*text]);
            let mut partitions = found.iter().flat_map(|topic| &topic.partitions);
            found.is_empty() || partitions.any(|one| self.lacks_leader(one))
        };
        self.is_overtaken() || (self.is_behind() && topics.iter().any(is_stalled))
    }

    /// Resolves when [`should_move`](Self::should_move) has to be asked again: never while this
    /// broker is current, and otherwise after a few seconds.
    pub fn streams_need_check(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut standing = self.shared.staleness.standing.subscribe();
        async move {
            if standing
                .wait_for(|now| *now != Standing::Current)
                .await
                .is_err()
            {
                // The broker has stopped.
                return std::future::pending().await;
            }
            // Boxed, because every idle stream holds this future.
            Box::pin(sleep(STREAM_CHECK_INTERVAL)).await;
        }
    }
}

impl Metadata {
    /// Whether this broker has not been able to confirm its metadata for some seconds.
    pub(crate) fn is_behind(&self) -> bool {
        *self.shared.staleness.standing.borrow() != Standing::Current
    }

    /// Whether this broker is behind while another one is current.
    pub(crate) fn is_overtaken(&self) -> bool {
        *self.shared.staleness.standing.borrow() == Standing::Overtaken
    }

    /// Resolves the next time that this broker becomes [overtaken](Self::is_overtaken).
    pub(crate) async fn becomes_overtaken(&self) {
        let mut standing = self.shared.staleness.standing.subscribe();
        // The sender lives as long as `self`, so the wait cannot fail.
        while standing.changed().await.is_ok() && !self.is_overtaken() {}
    }

    /// For how long this broker may have missed changes.
    pub(crate) fn unconfirmed_for(&self) -> Duration {
        self.shared.staleness.unconfirmed_for()
    }

    /// Checks the metadata now instead of within a second.
    pub(crate) fn request_check(&self) {
        self.shared.staleness.request();
    }

    /// Whether this broker knows no leader of a partition.
    pub(crate) fn lacks_leader(&self, partition: &Assignment) -> bool {
        self.leader_of(partition.group).is_none()
    }

    /// The error that sends a client to another broker.
    fn unconfirmed(&self) -> MetadataError {
        let detail = format!(
            "broker {} cannot confirm with a majority that its metadata is current: ask another \
             broker, or try again",
            self.shared.config.id
        );
        MetadataError::new(ErrorCode::STALE_TOPOLOGY, detail)
    }
}
