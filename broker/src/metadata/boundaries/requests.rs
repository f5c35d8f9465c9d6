//! What sessions and consumer groups ask about boundaries.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    Body, Bounded, ClusterChanged, ErrorCode, GrownTopic, GrownTopics, Offset, Op, PartitionId,
    Stretch, Text, TopicId,
};

use crate::metadata::boundaries::leader::{decode_question, refusal};
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::reports::peer_requests::WeakPeerRequestHandler;
use crate::metadata::state::command::Command;
use crate::metadata::state::limits::to_usize;
use crate::metadata::state::topology::Topic;
use crate::partition::Partition;
use crate::peers::{PeerError, RequestHandler};

/// How long the leader of another partition may take to answer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
/// So many of the largest topics fit into a reply.
const TOPICS_PER_PAGE: usize = 16;

impl Metadata {
    /// The stretch of a partition that has a committed offset. `None` while the log has a boundary
    /// that the metadata of this broker lacks.
    pub(crate) fn stretch(&self, partition: &Partition, offset: Offset) -> Option<Stretch> {
        let spec = partition.spec();
        let topology = self.topology();
        let logged = partition.boundary();
        if logged.is_none() && !topology.grown.contains_key(&spec.topic) {
            return Some(Stretch::WHOLE_LOG);
        }

        let topic = topology.topic(spec.topic)?;
        let mut stretch = topic.growths.stretch(spec.partition, offset);
        if let Some(logged) = logged.filter(|one| one.partitions > topic.shown_partitions()) {
            if offset >= logged.offset || logged.partitions > topic.partition_count() {
                return None;
            }
            stretch.end = stretch.end.min(logged.offset);
        }
        (spec.partition.get() < topic.shown_partitions()).then_some(stretch)
    }

    /// See [`quorate_protocol::Growths::parents`]. A deleted topic has none.
    pub(crate) fn parents(
        &self,
        partition: &Partition,
        stretch: Stretch,
    ) -> Vec<(PartitionId, Offset)> {
        let spec = partition.spec();
        let topology = self.topology();
        let topic = topology.topic(spec.topic);
        topic.map_or_else(Vec::new, |topic| {
            topic.growths.parents(spec.partition, stretch)
        })
    }

    /// Asks the leader of a partition, which may be this broker. Cancel safe.
    pub(crate) async fn ask_leader<Answer: Body>(
        &self,
        (topic, partition): (TopicId, PartitionId),
        op: Op,
        question: &impl Body,
    ) -> Result<Answer, PeerError> {
        let topology = self.topology();
        let number = to_usize(partition.get());
        let assignment = topology
            .topic(topic)
            .and_then(|at| at.partitions.get(number));
        let group = assignment.map(|assignment| assignment.group);
        let Some((group, (leader, _))) = group.zip(group.and_then(|one| self.leader_of(one)))
        else {
            let detail = format!("partition {partition} has no leader");
            return Err(refusal(ErrorCode::LEADER_UNKNOWN, detail));
        };

        let body = question.to_bytes();
        let asking = async {
            if leader == self.shared.config.id {
                let handler = WeakPeerRequestHandler(Arc::downgrade(&self.shared.peer_requests));
                return handler.answer(leader, op, body).await;
            }
            let directory = self.shared.proposer.directory();
            directory.request(leader, op, body, ANSWER_TIME_MAX).await
        };
        let mut changed = self.shared.leaders.changed();
        let replaced = async {
            let leads = || self.leader_of(group).is_none_or(|(now, _)| now == leader);
            while leads() && changed.changed().await.is_ok() {}
        };
        let answer = tokio::select! {
            biased;
            answer = asking => answer?,
            // A leader that was killed never answers.
            _ = tokio::time::timeout(ANSWER_TIME_MAX, replaced) => {
                let detail = format!("the leader of partition {partition} does not answer");
                return Err(refusal(ErrorCode::LEADER_UNKNOWN, detail));
            }
        };
        decode_question(&answer)
    }

    /// Sets what answers the questions of brokers about consumer groups.
    pub(crate) fn set_group_handler(&self, handler: Box<dyn RequestHandler>) {
        self.shared.peer_requests.groups.get_or_init(|| handler);
    }

    /// A page of the topics that have grown. The page after the last one is empty.
    pub(crate) fn list_grown(&self, after: &str, is_shown: impl Fn(&Topic) -> bool) -> GrownTopics {
        let topology = self.topology();
        let mut topics: Vec<_> = topology.grown_topics().collect();
        topics.retain(|topic| topic.name.as_str() > after && is_shown(topic));
        topics.sort_by(|left, right| left.name.cmp(&right.name));

        let page = topics.into_iter().take(TOPICS_PER_PAGE);
        GrownTopics {
            topics: Bounded::clipped(page.map(|topic| topic.with_growths())),
        }
    }

    /// Gives a read-only copy the boundaries of its source.
    pub(crate) async fn restore_growths(
        &self,
        request: &GrownTopic,
    ) -> Result<ClusterChanged, MetadataError> {
        self.shared.proposer.catch_up().await?;
        let topology = self.topology();
        let copy = topology.copies.get(&request.id);
        let topic = topology.topic(request.id);
        let Some(topic) = topic.filter(|_| copy.is_some_and(|copy| !copy.promoted)) else {
            let detail = format!("topic {} is no read-only copy", request.name);
            return Err(MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail));
        };

        let changed = *topic.growths != request.growths;
        if changed {
            let (id, growths) = (request.id, request.growths.clone());
            self.propose(Command::SetGrowths { id, growths }).await?;
        }
        let detail = Text::default();
        Ok(ClusterChanged { changed, detail })
    }
}
