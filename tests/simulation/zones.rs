//! Zones in a share of the histories: outages of a whole zone, and the check of the zone rule (Z1).

use std::time::Duration;

use quorate::admin::ClusterStatus;
use quorate::{BrokerId, Client};

use crate::operator::TEMPORARY;
use crate::random::Random;
use crate::workload::{PAUSE, Plan, Shared};
use crate::world::World;
use crate::{clock, trace};

/// A topic with two replicas, so that even three brokers leave placement a choice. It would not
/// survive a lost disk, so it is created after the faults.
const PAIRS: &str = "pairs";
const NAMES: [&str; 3] = ["a", "b", "c"];

/// The number of zones of a seed; 0: brokers have none.
pub(crate) fn draw(seed: u64) -> usize {
    Random::new(seed, "zones").pick(&[0, 0, 0, 2, 3])
}

/// The zone of the machine with this index, or the empty text. Machines are in the zones by turns.
pub(crate) fn zone_of(at: usize, zones: usize) -> &'static str {
    at.checked_rem(zones).map_or("", |index| NAMES[index])
}

/// The outages, which are scheduled independently of the other faults.
pub(crate) struct ZoneOutages {
    random: Random,
    zones: usize,
    next: Duration,
}

impl ZoneOutages {
    /// `active`: whether this seed has any faults.
    pub(crate) fn new(plan: &Plan, active: bool) -> Self {
        let mut random = Random::new(plan.seed, "zone outages");
        Self {
            next: if active && plan.zones > 0 {
                Duration::from_millis(random.within(5_000..25_000))
            } else {
                Duration::MAX
            },
            zones: plan.zones,
            random,
        }
    }

    /// The time of the next outage.
    pub(crate) const fn next(&self) -> Duration {
        self.next
    }

    /// Kills or pauses all brokers of a zone if it is time. Returns whether it did.
    pub(crate) fn act(&mut self, world: &mut World) -> bool {
        let now = clock::now();
        if now < self.next {
            return false;
        }
        let zone = self.random.pick(&NAMES[..self.zones]);
        let time = Duration::from_millis(self.random.within(500..10_000));
        let kills = self.random.chance(7_000);
        let running = world.running().into_iter();
        for at in running.filter(|at| zone_of(*at, self.zones) == zone) {
            if kills {
                world.kill(at, false, time);
            } else {
                world.brokers[at].host.pause(time);
            }
        }
        let what = if kills { "killed" } else { "paused" };
        trace::log("nemesis", &format!("zone {zone} is {what} for {time:?}"));
        self.next = now + time + Duration::from_millis(self.random.within(5_000..30_000));
        true
    }
}

/// Waits until the metadata has the zone of every broker.
pub(crate) async fn wait_for_zones(client: &Client) -> ClusterStatus {
    loop {
        if let Ok(status) = client.admin().cluster_status().await
            && status.brokers.iter().all(|broker| broker.zone.is_some())
        {
            return status;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether as many brokers could be chosen with fewer in the fullest zone.
fn is_crowded(status: &ClusterStatus, brokers: &[BrokerId]) -> bool {
    let held = |zone: &[BrokerId]| zone.iter().filter(|id| brokers.contains(id)).count();
    let most = status
        .zones
        .iter()
        .map(|zone| held(&zone.brokers))
        .max()
        .unwrap_or(0);
    let fit_below = status
        .zones
        .iter()
        .map(|zone| zone.brokers.len().min(most.saturating_sub(1)));
    most > 0 && fit_below.sum::<usize>() >= brokers.len()
}

/// Checks the replicas of the topics for which `is_checked` is true.
async fn check_partitions(
    client: &Client,
    shared: &Shared,
    is_checked: impl Fn(&str) -> bool,
) -> quorate::Result<()> {
    let (admin, status) = (client.admin(), wait_for_zones(client).await);
    for mut one in admin.cluster_partitions().await? {
        // The target of a cancelled move is listed last, until it has left the group.
        let count = if one.topic == PAIRS {
            2
        } else {
            shared.plan.replicas
        };
        one.replicas.truncate(count as usize);
        if is_checked(&one.topic) && is_crowded(&status, &one.replicas) {
            let (topic, partition, replicas) = (one.topic, one.partition, one.replicas);
            shared.violated(format!(
                "Z1 one zone has too many replicas of {topic}/{partition}: {replicas:?}"
            ));
        }
    }
    Ok(())
}

/// Checks all partitions now and then, until the workload stops. That needs a plan in which the
/// members stay the same: a partition may break the rule from the moment at which a broker joins
/// until the balancer has moved it.
pub(crate) async fn watch(client: Client, shared: Shared) {
    while shared.plan.zones > 0 && shared.plan.spares == 0 && !shared.stopped() {
        // A topic that is created while too many brokers are down may break the rule.
        if let Err(error) = check_partitions(&client, &shared, |topic| topic != TEMPORARY).await {
            trace::log("zones", &error.to_string());
        }
        shared.pause(Duration::from_secs(10)).await;
    }
}

/// After the faults: checks a new topic, and waits until the voters of the metadata keep the rule.
pub(crate) async fn check(client: Client, shared: Shared) {
    if shared.plan.zones == 0 {
        return;
    }
    let is_checked =
        |topic: &str| topic == PAIRS || (shared.plan.spares == 0 && topic != TEMPORARY);
    let check_new_topic = async || {
        let create = client.admin().create_topic(PAIRS).partitions(6).replicas(2);
        create.if_not_exists().await?;
        check_partitions(&client, &shared, is_checked).await
    };
    while let Err(error) = check_new_topic().await {
        trace::log("zones", &error.to_string());
        tokio::time::sleep(PAUSE).await;
    }
    loop {
        let status = wait_for_zones(&client).await;
        let voters = status
            .zones
            .iter()
            .flat_map(|zone| zone.metadata_voters.clone());
        if !is_crowded(&status, &voters.collect::<Vec<_>>()) {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
