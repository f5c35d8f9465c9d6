//! The background work on boundaries. Each step may be repeated, so any broker can continue it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use quorate_protocol::{
    Bounded, Growth, Growths, Offset, Op, PartitionId, PeerBoundary, PeerCommitBoundary, Start,
};
use tokio::time::sleep;

use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::{Topic, Topology};

/// The pause while a growth is incomplete. Publishers may be waiting for it.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How often leaders compare their logs with their boundaries.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

fn growing(topology: &Topology) -> impl Iterator<Item = (&Arc<Topic>, u32)> {
    let grown = topology.grown_topics();
    grown.filter_map(|topic| Some((topic, topic.growing_from?)))
}

impl Metadata {
    /// Waits for a topology that fulfils a condition; `None` once the broker has stopped.
    pub(in crate::metadata) async fn topology_with(
        &self,
        holds: impl Fn(&Topology) -> bool,
    ) -> Option<Arc<Topology>> {
        let mut changes = self.watch();
        let found = changes.wait_for(|topology| holds(topology)).await;
        found.ok().map(|topology| Arc::clone(&topology))
    }

    /// On the leader of the metadata, completes the growths that have begun.
    pub(in crate::metadata) async fn complete_growths(self) {
        let has_work = |topology: &Topology| growing(topology).next().is_some();
        while let Some(topology) = self.topology_with(has_work).await {
            if self.shared.proposer.leader() == Some(self.shared.config.id) {
                let steps = growing(&topology).map(async |(topic, before)| {
                    if let Err(error) = self.complete_growth(topic, before).await {
                        tracing::debug!(topic = %topic.name, %error, "could not store the boundaries; will retry");
                    }
                });
                join_all(steps.collect::<Vec<_>>()).await;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn complete_growth(&self, topic: &Topic, before: u32) -> Result<(), MetadataError> {
        // Publishers wait from the first boundary on, so everything else has to be ready.
        let mut assignments = topic.partitions.iter();
        if !assignments.all(|one| self.shared.leaders.is_served(one.group)) {
            return Ok(());
        }

        let partitions = topic.partition_count();
        let commits = (0..before).map(|number| self.boundary_of(topic, PartitionId::new(number)));
        let boundaries = Bounded::clipped(try_join_all(commits).await?);

        let growth = Growth {
            partitions,
            time_us: self.shared.clock.now_micros(),
            boundaries,
        };
        let list = Bounded::clipped(topic.growths.list.iter().cloned().chain([growth]));
        self.store_growths(topic, Growths { list }).await
    }

    async fn boundary_of(
        &self,
        topic: &Topic,
        partition: PartitionId,
    ) -> Result<Offset, MetadataError> {
        let question = PeerCommitBoundary {
            topic: topic.id,
            partition,
            partitions: topic.partition_count(),
        };
        let asking = self.ask_leader((topic.id, partition), Op::PEER_COMMIT_BOUNDARY, &question);
        match asking.await {
            Ok(PeerBoundary { offset }) => Ok(offset),
            Err(error) => Err(MetadataError::new(error.code, error.detail)),
        }
    }

    async fn store_growths(&self, topic: &Topic, growths: Growths) -> Result<(), MetadataError> {
        let id = topic.id;
        let stored = self.propose(Command::SetGrowths { id, growths }).await;
        stored.map(drop)
    }

    /// Lowers the boundaries that are beyond the end of their logs. Readers would wait for records
    /// that never come.
    pub(in crate::metadata) async fn lower_boundaries(self) {
        while let Some(topology) = self.topology_with(|now| !now.grown.is_empty()).await {
            for topic in topology.grown_topics().collect::<Vec<_>>() {
                if let Some(growths) = self.lowered_growths(topic).await
                    && let Err(error) = self.store_growths(topic, growths).await
                {
                    tracing::debug!(topic = %topic.name, %error, "could not lower a boundary; will retry");
                }
            }
            sleep(self.shared.clock.interval(CHECK_INTERVAL)).await;
        }
    }

    /// `None` if each partition that this broker leads reaches its boundaries.
    async fn lowered_growths(&self, topic: &Topic) -> Option<Growths> {
        let mut ends = Vec::new();
        for (boundary, number) in topic.growths.list.last()?.boundaries.iter().zip(0..) {
            let mut end = *boundary;
            if let Some(partition) = self.registry().get(topic.id, PartitionId::new(number))
                && partition.is_ready_leader()
                && !partition.is_read_only()
                && partition.describe().high_watermark < end
                && let Ok(confirmed) = partition.resolve_start(Start::Latest).await
            {
                end = end.min(confirmed);
            }
            ends.push(end);
        }
        if *ends == *topic.growths.list.last()?.boundaries {
            return None;
        }

        let lowered = topic.growths.list.iter().map(|growth| {
            let pairs = growth.boundaries.iter().zip(&ends);
            Growth {
                boundaries: Bounded::clipped(pairs.map(|(boundary, end)| *boundary.min(end))),
                ..*growth
            }
        });
        let list = Bounded::clipped(lowered);
        Some(Growths { list })
    }
}
