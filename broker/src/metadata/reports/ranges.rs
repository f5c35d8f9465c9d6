//! Fetches the latest offsets of partitions from their leaders. Regular reports arrive once a
//! second, so without this a client would miss records that were acknowledged just before its
//! request.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{
    Body, Bounded, BrokerId, GroupId, LedRange, Op, PeerRanges, PeerRangesReply,
};

use crate::metadata::reports::leaders::Leaders;

/// Maximum number of partitions in a request to one leader. For the rest, its last report is used.
const GROUPS_MAX: usize = 1024;
/// How long a leader may take to reply.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(500);

impl Leaders {
    /// Learns the newest offsets of these groups from their leaders. Where a leader does not reply,
    /// its last report stays.
    pub(crate) async fn refresh(&self, groups: impl IntoIterator<Item = GroupId>) {
        let Some(peers) = self.peers() else {
            return;
        };
        let mut asked: BTreeMap<BrokerId, Vec<GroupId>> = BTreeMap::new();
        for group in groups {
            if let Some((leader, _)) = self.leader_of(group)
                && leader != self.own_id()
            {
                asked.entry(leader).or_default().push(group);
            }
        }
        // Every request is sent before the first reply is awaited.
        let replies = asked.into_iter().map(|(leader, groups)| {
            let groups = Bounded::clipped(groups.into_iter().take(GROUPS_MAX));
            let body = PeerRanges { groups }.to_bytes();
            let reply = peers.request(leader, Op::PEER_RANGES, body, ANSWER_TIME_MAX);
            (leader, reply)
        });
        for (leader, reply) in replies.collect::<Vec<_>>() {
            let reply = reply.await.ok();
            if let Some(reply) = reply.and_then(|reply| PeerRangesReply::from_bytes(&reply).ok()) {
                self.handle_ranges(leader, &reply.ranges);
            }
        }
    }

    /// The offsets of those groups that this broker leads.
    pub(in crate::metadata) fn ranges(&self, request: &PeerRanges) -> PeerRangesReply {
        let led = request.groups.iter().filter_map(|group| {
            let partition = self.registry().by_group(*group)?;
            let status = partition.is_ready_leader().then(|| partition.describe())?;
            Some(LedRange {
                group: *group,
                log_start: status.log_start,
                high_watermark: status.high_watermark,
                bytes: status.bytes.get(),
            })
        });
        PeerRangesReply {
            ranges: Bounded::clipped(led),
        }
    }
}
