//! The status of the cluster as this broker sees it, from connections, reports and metadata.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_protocol::quantity::counted;
use quorate_protocol::{
    Alarm, Bounded, BrokerId, BrokerState, BrokerStatus, ClusterHealth, ClusterStatus,
    ClusterStatusRequest, FEATURE_LEVELS, PartitionCursor, PartitionHealth, PartitionId, Text,
};

use crate::alarms::{AlarmKind, OwnState, degrades};
use crate::clock::{Clock, offset_of};
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::reports::alarms::{
    CLOCK_SKEW_US_MAX, clock_skew, different_identity_rules, few_replicas, own_alarms, slow_link,
};
use crate::metadata::reports::counts::{BrokerCounts, KeptCounts, PartitionTotals};
use crate::metadata::reports::describe::holders;
use crate::metadata::reports::leaders::{BrokerReport, Leaders, PartitionReport};
use crate::metadata::settings::{CertificateState, LocalStatus};
use crate::metadata::state::limits::to_u32;
use crate::metadata::state::topology::{Assignment, BrokerRecord, Topic, Topology};
use crate::metadata::zones::status::ZoneWatch;
use crate::peers::{PeerState, PeerStates, Reach};

/// The remaining lifetime of a certificate at which an alarm is raised, unless a fifth of the whole
/// lifetime is less. Issuers renew earlier than that.
const CERTIFICATE_DAYS_MIN: u64 = 7;
pub(crate) const CERTIFICATE_SHARE: u64 = 5;
/// Days after which an upgrade that was not finished raises an alarm.
const UPGRADE_DAYS_MAX: u64 = 14;
const DAY_S: u64 = 24 * 3_600;
/// The alarm's text about what a broker with an invalid certificate does.
const CONSEQUENCE: &str = "clients refuse this broker, and others take over its leaderships";
/// Partitions in one response. With 16 replicas each, they fit into it.
const PARTITIONS_PER_PAGE: usize = 1024;

/// What a status is computed from.
pub(crate) struct StatusBuilder<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) proposer: &'a Proposer,
    pub(crate) leaders: &'a Leaders,
    pub(crate) counts: &'a KeptCounts,
    pub(crate) topology: Arc<Topology>,
    pub(crate) local_status: LocalStatus,
    pub(crate) own_state: &'a OwnState,
    pub(crate) zones: &'a ZoneWatch,
    pub(crate) clock: &'a dyn Clock,
}

impl StatusBuilder<'_> {
    /// Computes the response to a status request.
    pub(crate) fn status(&self, request: &ClusterStatusRequest) -> ClusterStatus {
        let group = self.proposer.group().status();
        let states = self.states();
        let now = self.clock.monotonic();
        let is_later_page = request.after.is_some();
        let kept = self.counts.recent(now).filter(|_| is_later_page);
        let (totals, counts_by_broker) =
            kept.unwrap_or_else(|| self.counts.count(&self.topology, self.leaders, now));
        let brokers = self.brokers(&states, &counts_by_broker);
        let alarms = self.alarms(&states, &brokers);
        let (partitions, more) = if request.partitions {
            self.partitions(request.after.as_ref())
        } else {
            (Vec::new(), false)
        };
        let metadata_leader = self.proposer.leader();
        let health = health(totals, metadata_leader, &brokers, &alarms);
        ClusterStatus {
            cluster: Text::clipped(self.cluster),
            feature_level: self.proposer.directory().applied.feature_level(),
            health,
            brokers: Bounded::clipped(brokers),
            metadata_leader,
            metadata_term: group.term,
            metadata_applied: group.applied,
            total: totals.all,
            leaderless: totals.leaderless,
            under_replicated: totals.under_replicated,
            alarms: Bounded::clipped(alarms),
            partitions: Bounded::clipped(partitions),
            more,
        }
    }

    fn states(&self) -> PeerStates {
        let peers = self.proposer.directory().peers.as_ref();
        peers.map_or_else(Arc::default, |peers| Arc::clone(&peers.states().borrow()))
    }

    fn brokers(
        &self,
        states: &PeerStates,
        counts_by_broker: &BTreeMap<BrokerId, BrokerCounts>,
    ) -> Vec<BrokerStatus> {
        let reports = self.leaders.broker_reports();
        let status = |(id, broker): (&BrokerId, &BrokerRecord)| {
            let counts = counts_by_broker.get(id).copied().unwrap_or_default();
            self.broker(*id, broker, states.get(id), reports.get(id), counts)
        };
        self.topology.brokers().iter().map(status).collect()
    }

    fn broker(
        &self,
        id: BrokerId,
        broker: &BrokerRecord,
        peer: Option<&PeerState>,
        report: Option<&BrokerReport>,
        counts: BrokerCounts,
    ) -> BrokerStatus {
        let is_self = id == self.proposer.directory().own_id;
        // The clock of a broker is unknown until the first probe.
        let probed = peer.filter(|peer| peer.clock_error_us != u64::MAX);
        let ahead_of_machine = |peer: &PeerState| {
            let ahead = offset_of(peer.clock_origin_us, self.clock);
            ahead.saturating_sub(self.clock.machine_ahead_micros())
        };
        BrokerStatus {
            id,
            name: Text::clipped(&broker.name),
            state: state_of(is_self, broker, peer, report),
            client_address: Text::clipped(&broker.client_address),
            peer_address: Text::clipped(&broker.peer_address),
            version: Text::clipped(report.map_or("", |report| &report.version)),
            leaders: counts.leaders,
            replicas: counts.replicas,
            clock_offset_us: probed.map_or(0, ahead_of_machine),
            clock_error_us: probed.map_or(0, |peer| peer.clock_error_us),
            disk_free_bytes: report.map_or(0, |report| report.disk_free_bytes),
            cert_not_after_s: report.map_or(0, |report| report.cert_not_after_s),
            uptime_s: report.map_or(0, |report| report.uptime_s),
        }
    }

    fn alarms(&self, states: &PeerStates, brokers: &[BrokerStatus]) -> Vec<Alarm> {
        let own_id = self.proposer.directory().own_id;
        let registry = self.leaders.registry();
        let clock = self.clock;
        let mut alarms = own_alarms(
            own_id,
            &self.local_status,
            self.own_state,
            &self.topology,
            registry,
            clock,
        );
        // First, so that a list that is cut short has it.
        alarms.splice(..0, self.topology.fence_alarm());
        let up = |id: &BrokerId| states.get(id).is_some_and(|peer| peer.state == Reach::Up);
        alarms.extend(self.leaders.alarms_of(up));
        // Every broker that sees the stall of another one reports it.
        let mut stalled = BTreeSet::new();
        alarms.retain(|alarm| {
            !AlarmKind::ReplicaStalled.matches(alarm) || stalled.insert(alarm.broker)
        });
        for (id, peer) in states.iter() {
            if let Some(reason) = &peer.refused {
                alarms.push(AlarmKind::PeerRefused.of_broker(*id, reason));
            }
            alarms.extend(peer_clock_skew(*id, peer, self.clock));
        }
        if let Some(peers) = &self.proposer.directory().peers {
            let now = clock.monotonic();
            let limit = peers.round_trip_max();
            let slow = |(id, peer): (&BrokerId, _)| slow_link([own_id, *id], peer, now, limit);
            // Probes wait behind the traffic of an overloaded broker, so they do not measure its
            // links, and a longer election timeout would not help.
            let busy = alarms.iter().filter(|one| AlarmKind::DiskSlow.matches(one));
            let busy: BTreeSet<_> = busy.filter_map(|alarm| alarm.broker).collect();
            let measured = states
                .iter()
                .filter(|(id, _)| !busy.contains(&own_id) && !busy.contains(id));
            alarms.extend(measured.filter_map(slow));
        }
        alarms.extend(self.low_feature_level(brokers));
        let now_s = self.clock.now_micros() / 1_000_000;
        let facts = self.leaders.facts();
        alarms.extend(brokers.iter().filter_map(|broker| {
            // Without facts, its report is about to arrive.
            let lifetime_s = facts
                .get(&broker.id)
                .map_or(0, |facts| facts.certificate_lifetime_s);
            let is_self = broker.id == own_id;
            let known = is_self.then_some(self.local_status.certificate);
            certificate(broker, known.unwrap_or_default(), lifetime_s, now_s)
        }));
        let running = facts.iter().filter(|(id, _)| **id == own_id || up(id));
        let rules = running.filter_map(|(id, facts)| Some((*id, facts.identity_rules?)));
        alarms.extend(different_identity_rules(&rules.collect()));
        alarms.extend(few_replicas(&self.topology));
        alarms.extend(self.zones.alarms(&self.topology));
        alarms.extend(self.own_state.unreported_alarms());
        alarms
    }

    /// An upgrade that was not finished: all brokers have supported a higher feature level for
    /// long.
    fn low_feature_level(&self, brokers: &[BrokerStatus]) -> Option<Alarm> {
        let directory = self.proposer.directory();
        let newest = *FEATURE_LEVELS.end();
        let ran_long = |broker: &BrokerStatus| broker.uptime_s >= UPGRADE_DAYS_MAX * DAY_S;
        let can_rise = directory.applied.feature_level() < newest
            && brokers.iter().all(ran_long)
            && directory.check_support(newest).is_ok();
        let text = format!(
            "all brokers of the cluster have supported feature level {newest} for {UPGRADE_DAYS_MAX} days: finish the upgrade \
             with quorate cluster finalize"
        );
        can_rise.then(|| AlarmKind::FeatureLevel.of_cluster(&text))
    }

    fn partitions(&self, after: Option<&PartitionCursor>) -> (Vec<PartitionHealth>, bool) {
        let all = self.topology.topics().flat_map(|topic| {
            let first =
                match after.map(|after| (topic.name.as_str().cmp(after.topic.as_str()), after)) {
                    Some((Ordering::Less, _)) => usize::MAX,
                    Some((Ordering::Equal, after)) => {
                        (after.partition.get() as usize).saturating_add(1)
                    }
                    Some((Ordering::Greater, _)) | None => 0,
                };
            partition_healths(topic, first, self.leaders)
        });
        let mut page: Vec<_> = all.take(PARTITIONS_PER_PAGE + 1).collect();
        let more = page.len() > PARTITIONS_PER_PAGE;
        page.truncate(PARTITIONS_PER_PAGE);
        (page, more)
    }
}

/// The partitions of a topic from the one with the number `first` on.
fn partition_healths<'a>(
    topic: &'a Topic,
    first: usize,
    leaders: &'a Leaders,
) -> impl Iterator<Item = PartitionHealth> {
    let rest = topic.partitions.iter().enumerate().skip(first);
    rest.map(move |(number, assignment)| {
        let partition = PartitionId::new(to_u32(number));
        let report = leaders.report(assignment.group);
        let lags = report
            .followers
            .iter()
            .map(|follower| (follower.broker, follower.lag));
        health_of(
            topic.name.to_text(),
            partition,
            assignment,
            &report,
            lags.collect(),
        )
    })
}

fn health_of(
    topic: Text<128>,
    partition: PartitionId,
    assignment: &Assignment,
    report: &PartitionReport,
    lags: Vec<(BrokerId, u64)>,
) -> PartitionHealth {
    PartitionHealth {
        topic,
        partition,
        leader: report.leader,
        term: report.term,
        replicas: Bounded::clipped(holders(assignment)),
        in_sync: Bounded::clipped(report.in_sync()),
        lags: Bounded::clipped(lags),
        high_watermark: report.high_watermark,
    }
}

fn state_of(
    is_self: bool,
    broker: &BrokerRecord,
    peer: Option<&PeerState>,
    report: Option<&BrokerReport>,
) -> BrokerState {
    let reach = peer.map_or(Reach::Down, |peer| peer.state);
    match (is_self, reach) {
        (false, Reach::Down) => BrokerState::DOWN,
        (false, Reach::Suspect) => BrokerState::SUSPECT,
        _ if report.is_some_and(|report| report.draining) => BrokerState::DRAINING,
        _ if report.is_none_or(|report| report.catching_up) && !is_self => BrokerState::CATCHING_UP,
        _ if broker.draining => BrokerState::DRAINING,
        _ => BrokerState::UP,
    }
}

fn health(
    totals: PartitionTotals,
    metadata_leader: Option<BrokerId>,
    brokers: &[BrokerStatus],
    alarms: &[Alarm],
) -> ClusterHealth {
    let whole = |broker: &BrokerStatus| {
        broker.state == BrokerState::UP || broker.state == BrokerState::DRAINING
    };
    let has_fault = alarms.iter().any(degrades);
    if totals.leaderless > 0 || metadata_leader.is_none() {
        ClusterHealth::DOWN
    } else if totals.under_replicated > 0 || !brokers.iter().all(whole) || has_fault {
        ClusterHealth::DEGRADED
    } else {
        ClusterHealth::OK
    }
}

/// How many seconds before its end a certificate raises the alarm.
pub(crate) fn certificate_warning_s(lifetime_s: u64) -> u64 {
    (CERTIFICATE_DAYS_MIN * DAY_S).min(lifetime_s / CERTIFICATE_SHARE)
}

/// `state`: the broker's own finding, if it is the local broker.
fn certificate(
    broker: &BrokerStatus,
    state: CertificateState,
    lifetime_s: u64,
    now_s: u64,
) -> Option<Alarm> {
    let until = broker.cert_not_after_s;
    let id = broker.id;
    let left_s = until.checked_sub(now_s);
    if state == CertificateState::NotYetValid {
        let text = format!("its certificate is not valid yet: {CONSEQUENCE}; check its clock");
        return Some(AlarmKind::CertificateNotYetValid.of_broker(id, &text));
    }
    let warning_s = certificate_warning_s(lifetime_s);
    let text = match left_s.filter(|_| state == CertificateState::Valid) {
        _ if until == 0 => return None,
        Some(left_s) if left_s > warning_s => return None,
        Some(left_s @ ..7_200) => format!(
            "its certificate expires in {}",
            counted(left_s / 60, "minute")
        ),
        Some(left_s) => format!("its certificate expires in {} hours", left_s / 3_600),
        None => format!("its certificate has expired: {CONSEQUENCE}; issue a new one"),
    };
    Some(AlarmKind::CertificateExpiring.of_broker(id, &text))
}

/// Compares the clock of another broker with the clock that timestamps records. A broker whose own
/// clock is wrong therefore raises the alarm for itself and not for the others.
fn peer_clock_skew(id: BrokerId, peer: &PeerState, clock: &dyn Clock) -> Option<Alarm> {
    let ahead = offset_of(peer.clock_origin_us, clock);
    let tolerated = peer.clock_error_us.saturating_add(CLOCK_SKEW_US_MAX);
    (ahead.unsigned_abs() > tolerated).then(|| clock_skew(id, ahead))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const HOUR_US: i64 = 3_600_000_000;

    /// The checked clock of a broker whose machine was just set an hour ahead.
    #[derive(Debug)]
    struct SetAhead;

    impl Clock for SetAhead {
        fn now_micros(&self) -> u64 {
            1_767_225_600_000_000
        }

        fn monotonic(&self) -> Duration {
            Duration::from_secs(60)
        }

        fn machine_ahead_micros(&self) -> i64 {
            HOUR_US
        }
    }

    /// A broker that was probed before this machine's clock was set.
    fn probed(ahead_us: i64) -> PeerState {
        let now_us = SetAhead.now_micros().checked_add_signed(ahead_us).unwrap();
        PeerState {
            state: Reach::Up,
            since: Duration::ZERO,
            rtt: Duration::from_millis(1),
            clock_offset_us: ahead_us,
            clock_error_us: 500,
            clock_origin_us: now_us - 60_000_000,
            refused: None,
            lost: None,
            feature_level_max: 1,
            denies_membership: false,
            fences: false,
        }
    }

    #[test]
    fn certificate_alarm_begins_at_a_fifth_or_seven_days() {
        let text = |lifetime_s, left_s| {
            let broker = BrokerStatus {
                id: BrokerId::new(2),
                name: Text::default(),
                state: BrokerState::UP,
                client_address: Text::default(),
                peer_address: Text::default(),
                version: Text::default(),
                leaders: 0,
                replicas: 0,
                clock_offset_us: 0,
                clock_error_us: 0,
                disk_free_bytes: 0,
                cert_not_after_s: 1_000 + left_s,
                uptime_s: 0,
            };
            let alarm = certificate(&broker, CertificateState::Valid, lifetime_s, 1_000);
            alarm.map(|alarm| alarm.text.into_string())
        };
        for (lifetime_s, begins_s, left) in [
            (365 * DAY_S, 7 * DAY_S, "168 hours"),
            (DAY_S, DAY_S / 5, "4 hours"),
            (600, 120, "2 minutes"),
        ] {
            assert_eq!(text(lifetime_s, begins_s + 1), None);
            let expected = format!("broker 2: its certificate expires in {left}");
            assert_eq!(text(lifetime_s, begins_s), Some(expected));
        }
    }

    #[test]
    fn clock_alarm_spares_peers_when_own_clock_was_set() {
        let id = BrokerId::new(2);
        assert_eq!(peer_clock_skew(id, &probed(0), &SetAhead), None);
        let alarm = peer_clock_skew(id, &probed(-HOUR_US), &SetAhead).unwrap();
        assert_eq!(alarm.broker, Some(id));
        assert!(alarm.text.as_str().contains("60.0 min behind"), "{alarm:?}");
    }
}
