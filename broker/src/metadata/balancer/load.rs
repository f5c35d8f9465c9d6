//! Load reports: each broker's disk space and traffic, which the balancer fetches in every round.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_protocol::{Body, Bounded, BrokerId, GroupId, LedTraffic, Op, PeerLoad, PeerLoadReply};

use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::state::limits::PARTITIONS_TOTAL_MAX;

/// How long a broker may take to reply.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
/// Partitions in a full reply.
const PAGE: usize = 1_024;

/// All pages of a broker's report.
pub(super) type LoadPages = Vec<PeerLoadReply>;

impl ReconcilerContext {
    /// One page of this broker's report.
    pub(super) async fn own_load(&self, request: PeerLoad) -> PeerLoadReply {
        let space = self.registry.space();
        let disk = space.measure_own_disk().await;
        let topology = self.topology();
        let moving = topology
            .assignments()
            .filter(|(_, assignment)| assignment.moving.is_some());
        let moving: BTreeSet<_> = moving.map(|(partition, _)| partition.group).collect();
        let (copied, copied_by_group) =
            space.copy_throttle().copied(|group| moving.contains(group));
        let led = self.registry.led().into_iter().filter_map(|partition| {
            let group = partition.spec().group;
            let [written, delivered] = partition.traffic();
            let copied = copied_by_group.get(&group).copied().unwrap_or(0);
            (group > request.after && [written, delivered, copied] != [0; 3]).then_some(
                LedTraffic {
                    group,
                    written,
                    delivered,
                    copied,
                },
            )
        });
        let mut led: Vec<_> = led.collect();
        led.sort_unstable_by_key(|traffic| traffic.group);
        PeerLoadReply {
            disk_bytes: disk.map_or(0, |disk| disk.space.total),
            disk_free_bytes: disk.map_or(0, |disk| disk.space.free),
            disk_warn_percent: disk.map_or(0, |disk| disk.warn_percent),
            copied,
            led: Bounded::clipped(led),
        }
    }

    /// The reports of the brokers that answer.
    pub(super) async fn fetch_loads(&self) -> BTreeMap<BrokerId, LoadPages> {
        let up = self.liveness.up().into_iter();
        let fetched = join_all(up.map(|id| async move { Some((id, self.fetch_load(id).await?)) }));
        fetched.await.into_iter().flatten().collect()
    }

    async fn fetch_load(&self, broker: BrokerId) -> Option<LoadPages> {
        let mut pages = Vec::new();
        let mut after = GroupId::new(0);
        while pages.len() <= PARTITIONS_TOTAL_MAX / PAGE {
            let request = PeerLoad { after };
            let page = if broker == self.own_id() {
                self.own_load(request).await
            } else {
                let directory = self.proposer.directory();
                let asked =
                    directory.request(broker, Op::PEER_LOAD, request.to_bytes(), ANSWER_TIME_MAX);
                PeerLoadReply::from_bytes(&asked.await.ok()?).ok()?
            };
            let last = page.led.get(PAGE - 1).map(|traffic| traffic.group);
            pages.push(page);
            let Some(last) = last else { break };
            after = last;
        }
        Some(pages)
    }
}
