//! Finds the consumer groups of topics. Only the partitions' logs record them, and a broker may not
//! have a replica of every partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::{
    Body, Bounded, BrokerId, ConsumerGroupId, GroupId, Op, PartitionId, PeerConsumers,
    PeerConsumersReply,
};

use crate::metadata::reports::leaders::Leaders;
use crate::metadata::state::topology::Topic;
use crate::partition::Partition;

/// How long a leader may take to reply.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);

/// Partitions in one request.
const ASKED_MAX: usize = 1_024;

/// The consumer groups of some topics.
#[derive(Debug, Default)]
pub(crate) struct TopicConsumers {
    /// The groups that have a position in any partition, as far as that is known.
    pub(crate) groups: BTreeSet<ConsumerGroupId>,
    /// The numbers of the partitions whose groups are not known.
    pub(crate) unknown: BTreeSet<PartitionId>,
}

impl Leaders {
    /// The consumer groups of these topics, from the leaders of their partitions.
    pub(crate) async fn consumers(&self, topics: &[&Topic]) -> TopicConsumers {
        let mut found = TopicConsumers::default();
        let mut asked: BTreeMap<BrokerId, Vec<(PartitionId, GroupId)>> = BTreeMap::new();
        for (partition, _) in topics.iter().flat_map(|topic| topic.assignments()) {
            let local = self.registry().by_group(partition.group);
            let local = local.filter(Partition::is_ready_leader);
            match (local, self.leader_of(partition.group)) {
                (Some(local), _) => found.groups.extend(local.cursors().read().groups()),
                (None, Some((leader, _))) if leader != self.own_id() => {
                    let led = asked.entry(leader).or_default();
                    led.push((partition.id, partition.group));
                }
                (None, _) => found.unknown.extend([partition.id]),
            }
        }
        // Every request is sent before the first reply is awaited.
        let requests = asked
            .iter()
            .flat_map(|(leader, led)| led.chunks(ASKED_MAX).map(|led| (*leader, led)));
        let replies = requests.map(|(leader, led)| {
            let groups = Bounded::clipped(led.iter().map(|(_, group)| *group));
            let body = PeerConsumers { groups }.to_bytes();
            let peers = self.peers();
            let reply =
                peers.map(|peers| peers.request(leader, Op::PEER_CONSUMERS, body, ANSWER_TIME_MAX));
            (led, reply)
        });
        for (led, reply) in replies.collect::<Vec<_>>() {
            let reply = match reply {
                Some(reply) => reply.await.ok(),
                None => None,
            };
            match reply.and_then(|reply| PeerConsumersReply::from_bytes(&reply).ok()) {
                Some(reply) => found.groups.extend(reply.consumers.iter()),
                None => found.unknown.extend(led.iter().map(|(id, _)| *id)),
            }
        }
        found
    }

    /// The consumer groups of these partitions; `None` unless this broker leads all of them.
    pub(in crate::metadata) fn led_consumers(
        &self,
        request: &PeerConsumers,
    ) -> Option<PeerConsumersReply> {
        let mut consumers = BTreeSet::new();
        for group in request.groups.iter() {
            let partition = self
                .registry()
                .by_group(*group)
                .filter(Partition::is_ready_leader)?;
            consumers.extend(partition.cursors().read().groups());
        }
        Some(PeerConsumersReply {
            consumers: Bounded::clipped(consumers),
        })
    }
}
