//! What the loss of each zone would stop, and the alarms about zones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::quantity::counted;
use quorate_protocol::{Alarm, Bounded, BrokerId, ListZones, Text, ZoneInfo, ZoneList};

use crate::alarms::AlarmKind;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::reports::describe::holders;
use crate::metadata::settings::Environment;
use crate::metadata::state::topology::Topology;
use crate::metrics::Task;

/// Interval between checks of the zone rule.
const INTERVAL: Duration = Duration::from_secs(10);
/// How long the zone rule may be broken without an alarm, so that the balancer has time to move
/// replicas.
const VIOLATION_TIME_MAX: Duration = Duration::from_secs(600);

/// How the current replicas of all partitions are spread over the zones.
#[derive(Debug, Default)]
pub(in crate::metadata) struct ZoneSurvey {
    /// The topology epoch that it describes.
    epoch: u64,
    /// For each zone, the partitions that have no majority without it.
    pub(in crate::metadata) majorities: BTreeMap<String, u32>,
    /// The partitions that break the zone rule.
    pub(in crate::metadata) violations: usize,
    /// The first of them.
    example: String,
    /// The zone that has too many of its replicas.
    crowded: String,
}

impl ZoneSurvey {
    pub(in crate::metadata) fn of(topology: &Topology) -> Self {
        let layout = topology.zone_layout();
        let mut survey = Self {
            epoch: topology.epoch,
            ..Self::default()
        };
        let mut brokers = Vec::new();
        for (partition, assignment) in topology.assignments() {
            brokers.clear();
            brokers.extend(holders(assignment));
            for (index, broker) in brokers.iter().enumerate() {
                // Each zone is counted at its first replica.
                let (earlier, _) = brokers.split_at(index);
                if layout.share(*broker, earlier) == 0
                    && is_needed(layout.share(*broker, &brokers), brokers.len())
                {
                    let zone = topology.zone_of(*broker).to_owned();
                    *survey.majorities.entry(zone).or_default() += 1;
                }
            }
            if layout.violates(&brokers) {
                survey.violations += 1;
                if survey.example.is_empty() {
                    survey.example = topology.label(partition);
                    survey.crowded = fullest_zone(topology, &brokers);
                }
            }
        }
        survey
    }

    /// What breaks the zone rule, if anything does. `crowded_voters`: the zone with too many voters
    /// of the metadata.
    fn violation(&self, crowded_voters: Option<String>) -> Option<String> {
        match self.violations {
            0 => crowded_voters.map(|zone| {
                format!("{zone} has too many voters of the metadata: start the brokers of the other zones")
            }),
            count => Some(format!(
                "one zone has too many replicas of {}, such as {} in {}: see `quorate cluster balance`, or use `quorate cluster move`",
                counted(count, "partition"),
                self.example,
                self.crowded
            )),
        }
    }
}

/// Names the zone that has most of these brokers.
fn fullest_zone(topology: &Topology, brokers: &[BrokerId]) -> String {
    let layout = topology.zone_layout();
    let fullest = brokers.iter().max_by_key(|id| layout.share(**id, brokers));
    match fullest.map_or("", |id| topology.zone_of(*id)) {
        "" => "the group of brokers without a zone".to_owned(),
        zone => format!("zone {zone}"),
    }
}

/// Whether a Raft group has no majority without `some` of its voters.
const fn is_needed(some: usize, all: usize) -> bool {
    some > 0 && 2 * some >= all
}

/// A violation of the zone rule, and since when there has been one at every check.
#[derive(Debug, Default)]
struct Violation {
    since: Option<Duration>,
    alarm: Option<String>,
}

impl Violation {
    fn update(&mut self, found: Option<String>, now: Duration) {
        self.since = found.as_ref().map(|_| self.since.unwrap_or(now));
        let lasted = now.saturating_sub(self.since.unwrap_or(now));
        self.alarm = found.filter(|_| lasted >= VIOLATION_TIME_MAX);
    }
}

/// Watches the zones of the cluster on one broker. It walks the partitions at most once per
/// topology epoch, and never in a cluster without zones.
pub(crate) struct ZoneWatch {
    proposer: Arc<Proposer>,
    survey: Mutex<Arc<ZoneSurvey>>,
    violation: Mutex<Violation>,
}

impl ZoneWatch {
    pub(crate) fn start(proposer: &Arc<Proposer>, environment: &Environment) -> Arc<Self> {
        let watch = Arc::new(Self {
            proposer: Arc::clone(proposer),
            survey: Mutex::default(),
            violation: Mutex::default(),
        });
        let checking = Arc::clone(&watch);
        let clock = Arc::clone(&environment.clock);
        environment.start_task(Task::background("zone checks"), async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                let found = checking.find_violation().await;
                checking.violation.lock().update(found, clock.monotonic());
            }
        });
        watch
    }

    fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.proposer.directory().applied.topology.borrow())
    }

    fn survey(&self, topology: &Topology) -> Arc<ZoneSurvey> {
        let mut survey = self.survey.lock();
        if survey.epoch != topology.epoch {
            *survey = Arc::new(ZoneSurvey::of(topology));
        }
        Arc::clone(&survey)
    }

    /// The brokers that vote in group 0; `None` once this broker's replica has stopped.
    async fn voters(&self) -> Option<Vec<BrokerId>> {
        let voters = self.proposer.group().inspect().await?.membership.voters;
        let holders = self.proposer.directory().holders().into_iter();
        let voting = holders.filter(|(replica, _)| voters.contains(replica));
        Some(voting.map(|(_, broker)| broker).collect())
    }

    async fn find_violation(&self) -> Option<String> {
        let topology = Some(self.topology()).filter(|topology| !topology.zones.is_empty())?;
        let voters = self.voters().await?;
        let violate = topology.zone_layout().violates(&voters);
        let crowded_voters = violate.then(|| fullest_zone(&topology, &voters));
        self.survey(&topology).violation(crowded_voters)
    }

    /// `None` once this broker's replica of group 0 has stopped. Cancel safe.
    pub(crate) async fn list(&self, wanted: ListZones) -> Option<ZoneList> {
        let topology = self.topology();
        if topology.zones.is_empty() {
            let zones = Bounded::empty();
            return Some(ZoneList { zones });
        }
        let voters = self.voters().await?;
        let survey = if wanted.partitions {
            self.survey(&topology)
        } else {
            Arc::default()
        };
        let mut members: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for id in topology.brokers.keys() {
            members.entry(topology.zone_of(*id)).or_default().push(*id);
        }
        let zones = members.into_iter().map(|(name, brokers)| {
            let voting = Bounded::clipped(brokers.iter().copied().filter(|id| voters.contains(id)));
            ZoneInfo {
                name: Text::clipped(name),
                brokers: Bounded::clipped(brokers),
                metadata_majority: is_needed(voting.len(), voters.len()),
                metadata_voters: voting,
                partition_majorities: survey.majorities.get(name).copied().unwrap_or(0),
            }
        });
        let zones = Bounded::clipped(zones);
        Some(ZoneList { zones })
    }

    /// The alarms `zone_missing`, `zone_similar` and `zone_violation`.
    pub(crate) fn alarms(&self, topology: &Topology) -> Vec<Alarm> {
        let mut alarms = missing_zones(topology);
        alarms.extend(similar_zones(&topology.zones));
        let violation = self.violation.lock().alarm.clone();
        alarms.extend(violation.map(|text| AlarmKind::ZoneViolation.of_cluster(&text)));
        alarms
    }
}

/// An alarm for each broker that has started without a zone, if others have one.
pub(in crate::metadata) fn missing_zones(topology: &Topology) -> Vec<Alarm> {
    if topology.zones.is_empty() {
        return Vec::new();
    }
    let without = topology.brokers.iter().filter(|(id, broker)| {
        broker.has_registered() && !broker.leaving && topology.zone_of(**id).is_empty()
    });
    let alarms = without.map(|(id, _)| {
        let text = format!(
            "broker {id} has no zone, but others have one: set its node.zone and restart it"
        );
        AlarmKind::ZoneMissing.of_broker(*id, &text)
    });
    alarms.collect()
}

/// An alarm for each set of zones whose names differ only in case or punctuation.
fn similar_zones(zones: &BTreeMap<BrokerId, String>) -> Vec<Alarm> {
    let mut spellings: BTreeMap<String, BTreeMap<&str, Vec<BrokerId>>> = BTreeMap::new();
    for (id, zone) in zones {
        let plain = zone
            .to_lowercase()
            .replace(|sign: char| !sign.is_alphanumeric(), "");
        let brokers = spellings.entry(plain).or_default().entry(zone.as_str());
        brokers.or_default().push(*id);
    }
    let similar = spellings.into_values().filter(|zones| zones.len() > 1);
    let alarms = similar.map(|zones| {
        let named = zones.iter().map(|(zone, brokers)| {
            let ids: Vec<_> = brokers.iter().map(ToString::to_string).collect();
            let noun = if ids.len() == 1 { "broker" } else { "brokers" };
            format!("zone {zone} ({noun} {})", ids.join(", "))
        });
        AlarmKind::ZoneSimilar.of_cluster(&format!(
            "{} differ only in case or punctuation, but count as different zones, so one real zone may get most replicas of a \
             partition: correct node.zone and restart the broker",
            named.collect::<Vec<_>>().join(" and ")
        ))
    });
    alarms.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_that_differ_in_case_or_punctuation_are_similar() {
        let alarms = |zones: &[&str]| {
            let zones = zones.iter().map(ToString::to_string);
            similar_zones(&(1..).map(BrokerId::new).zip(zones).collect())
        };
        assert!(alarms(&["eu-1a", "eu-1a", "eu-1b", "eu-2a"]).is_empty());
        let found = alarms(&["eu-1a", "eu-1b", "eu-1a", "EU-1A", "eu_1.b"]);
        let begins = [
            "zone EU-1A (broker 4) and zone eu-1a (brokers 1, 3) differ",
            "zone eu-1b (broker 2) and zone eu_1.b (broker 5) differ",
        ];
        assert_eq!(found.len(), 2);
        for (alarm, begin) in found.iter().zip(begins) {
            assert!(alarm.text.as_str().starts_with(begin), "{alarm:?}");
        }
    }

    #[test]
    fn violation_raises_an_alarm_after_ten_minutes() {
        let survey = ZoneSurvey {
            violations: 2,
            example: "orders/0".to_owned(),
            crowded: "zone a".to_owned(),
            ..ZoneSurvey::default()
        };
        let mut violation = Violation::default();
        let mut alarm = |survey: &ZoneSurvey, seconds| {
            violation.update(survey.violation(None), Duration::from_secs(seconds));
            violation.alarm.clone()
        };
        assert_eq!((alarm(&survey, 10), alarm(&survey, 609)), (None, None));
        assert!(
            alarm(&survey, 610)
                .unwrap()
                .contains("2 partitions, such as orders/0 in zone a")
        );
        assert_eq!(
            (alarm(&ZoneSurvey::default(), 620), alarm(&survey, 630)),
            (None, None)
        );
    }
}
