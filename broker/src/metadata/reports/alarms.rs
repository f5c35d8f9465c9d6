//! Alarms that a broker raises about its own machine and about the metadata.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::quantity::counted;
use quorate_protocol::{Alarm, BrokerId, StorageMode, TopicSettings};

use crate::alarms::{AlarmKind, OwnState};
use crate::clock::{Clock, difference};
use crate::metadata::settings::LocalStatus;
use crate::metadata::state::topology::Topology;
use crate::partition::{DEDUP_IDS_MAX, Partition, Registry};
use crate::peers::{PeerState, Reach};

/// A larger clock difference raises an alarm.
pub(crate) const CLOCK_SKEW_US_MAX: u64 = 500_000;
/// After this time the round trip of a connection is the shortest of several probes.
const ROUND_TRIP_KNOWN_AFTER: Duration = Duration::from_secs(2);
/// Topics that get an alarm of their own, of each kind.
const TOPIC_ALARMS_MAX: usize = 16;
const THREAD_BUSY_TEXT: &str = "a thread or a connection uses a whole core: spread the partitions and clients over more brokers";

/// The alarms that only this broker can raise. It reports them to the others.
pub(crate) fn own_alarms(
    own_id: BrokerId,
    local_status: &LocalStatus,
    own_state: &OwnState,
    topology: &Topology,
    registry: &Registry,
    clock: &dyn Clock,
) -> Vec<Alarm> {
    let mut alarms = own_state.alarms(own_id);
    let flags = [
        (
            local_status.disk_full,
            AlarmKind::DiskFull,
            "the disk is full: publishing is refused",
        ),
        (
            local_status.disk_low && !local_status.disk_full,
            AlarmKind::DiskLow,
            "the disk is nearly full",
        ),
        (
            local_status.certificate_files_refused,
            AlarmKind::TlsReload,
            "the changed certificate files cannot be used: see this broker's log",
        ),
        (
            local_status.token_file_refused,
            AlarmKind::TokensReload,
            "the changed gateway.tokens_file cannot be used: see this broker's log",
        ),
        (
            local_status.audit_log_failed,
            AlarmKind::AuditLog,
            "the audit log cannot be written: see this broker's log",
        ),
        (
            local_status.thread_busy,
            AlarmKind::ThreadBusy,
            THREAD_BUSY_TEXT,
        ),
    ];
    let raised = flags.into_iter().filter(|(is_set, ..)| *is_set);
    alarms.extend(raised.map(|(_, kind, text)| kind.of_broker(own_id, text)));
    alarms.extend(copy_paused(own_id, topology, registry));
    for damage in registry.damaged() {
        let text = format!("{}: {}", damage.label, damage.why);
        alarms.push(AlarmKind::ReplicaDamaged.of_broker(own_id, &text));
    }
    for text in registry.space().release_alarms() {
        alarms.push(AlarmKind::ReleaseBlocked.of_broker(own_id, &text));
    }
    alarms.extend(registry.space().balancer_alarms());
    let short = registry.short_dedup_windows(clock.now_micros());
    for (partition, window) in short.iter().take(TOPIC_ALARMS_MAX) {
        let text = short_window(partition, *window);
        alarms.push(AlarmKind::DedupWindowShort.of_broker(own_id, &text));
    }
    let ahead = clock.machine_ahead_micros();
    if ahead.unsigned_abs() > CLOCK_SKEW_US_MAX {
        alarms.push(clock_skew(own_id, ahead));
    }
    // Last, so that a list that is cut short has this broker's own.
    alarms.extend(own_state.alarms_about_others());
    alarms
}

/// The alarm of a broker that is getting replicas, and has too little space for them.
pub(crate) fn copy_paused(
    own_id: BrokerId,
    topology: &Topology,
    registry: &Registry,
) -> Option<Alarm> {
    let percent = (*registry.space().own_disk().borrow())?.paused_until_percent?;
    let mut arriving = topology
        .assignments()
        .filter(|(_, assignment)| assignment.arriving().any(|held| held.broker == own_id));
    let (first, _) = arriving.next()?;
    let text = format!(
        "copying {} to broker {own_id}, such as that of {}, is paused until {percent} % of its disk is free: enlarge the disk or \
         lower the retention of topics{}",
        counted(1 + arriving.count(), "replica"),
        topology.label(first),
        topology.cancel_advice(first)
    );
    Some(AlarmKind::CopyPaused.of_broker(own_id, &text))
}

/// How long a deduplication window really is, why, and what to do.
fn short_window(partition: &Partition, window: Duration) -> String {
    let name = &partition.spec().name;
    let settings = partition.settings().get();
    let cap = settings.dedup_ids_max;
    let cause = match settings.storage {
        StorageMode::MEMORY if cap >= DEDUP_IDS_MAX => {
            format!(
                "a partition in memory keeps {DEDUP_IDS_MAX} ids: add partitions, or lower --dedup-window"
            )
        }
        _ if cap == TopicSettings::NO_DEDUP_CAP => {
            "a full disk or an earlier cap has removed older ones; the window grows back by itself"
                .to_owned()
        }
        _ => format!(
            "its cap is {cap} ids: run `quorate topic set {name} --dedup-ids-max none`, or lower --dedup-window"
        ),
    };
    let actual = window.as_secs();
    let wanted = settings.dedup_window_ms.div_ceil(1_000);
    format!("topic {name} remembers message ids for {actual} s instead of {wanted} s: {cause}")
}

/// Alarms about topics that have fewer replicas than the current default, unless that number was
/// set explicitly.
pub(crate) fn few_replicas(topology: &Topology) -> Vec<Alarm> {
    let wanted = topology.default_replica_count();
    let topics = topology
        .topics()
        .filter(|topic| topology.default_replicas.contains_key(&topic.id));
    let mut short = topics.filter_map(|topic| {
        let fewest = topic
            .partitions
            .iter()
            .map(|assignment| assignment.replicas.len())
            .min()?;
        (fewest < wanted).then_some((topic, fewest))
    });
    let named = short.by_ref().take(TOPIC_ALARMS_MAX).map(|(topic, fewest)| {
        let name = &topic.name;
        let has = counted(fewest, "replica");
        if topic.partitions.iter().all(|assignment| assignment.planned().len() >= wanted) {
            format!("topic {name} has {has}; the others are being copied")
        } else {
            format!(
                "topic {name} has {has}, from when the cluster had fewer brokers: run `quorate topic set {name} --replicas \
                 {wanted}`"
            )
        }
    });
    let mut texts: Vec<_> = named.collect();
    match short.count() {
        0 => {}
        more => texts.push(format!(
            "the same holds for {}: see `quorate topic list`",
            counted(more, "more topic")
        )),
    }
    let alarm = |text: &String| AlarmKind::FewReplicas.of_cluster(text);
    texts.iter().map(alarm).collect()
}

/// The alarm about a round trip above `limit`, a quarter of the election timeout.
pub(crate) fn slow_link(
    [from, to]: [BrokerId; 2],
    peer: &PeerState,
    now: Duration,
    limit: Duration,
) -> Option<Alarm> {
    let known = peer.state == Reach::Up && now.saturating_sub(peer.since) >= ROUND_TRIP_KNOWN_AFTER;
    (known && peer.rtt > limit).then(|| {
        let ms = peer.rtt.as_millis();
        // Rounded, so that brokers with similar links suggest the same values.
        let election_ms = (5 * ms).next_multiple_of(250);
        let text = format!(
            "a round trip from broker {from} to broker {to} takes {ms} ms, more than a quarter of raft.election_ms_min: set that to \
             {} and raft.election_ms_max to {} on all brokers",
            election_ms,
            2 * election_ms
        );
        AlarmKind::SlowLink.of_broker(to, &text)
    })
}

pub(crate) fn clock_skew(broker: BrokerId, ahead_micros: i64) -> Alarm {
    let text = format!(
        "its clock is {}, compared with the time of records: set it, and check its time synchronisation (NTP)",
        difference(ahead_micros)
    );
    AlarmKind::ClockSkew.of_broker(broker, &text)
}

/// An alarm for each broker whose identity rules differ from those of most brokers. `rules` has
/// their hashes.
pub(crate) fn different_identity_rules(rules: &BTreeMap<BrokerId, u64>) -> Vec<Alarm> {
    let count = |hash: &u64| rules.values().filter(|other| *other == hash).count();
    // Of equally common rules, those of the lowest id count, so that all brokers name the same
    // ones.
    let Some((example, usual)) = rules.iter().min_by_key(|(_, hash)| Reverse(count(hash))) else {
        return Vec::new();
    };
    let text = format!(
        "its [[identity]] rules differ from those of broker {example}, so a client may get another principal there: give all \
         brokers the same rules, and run `quorate cluster reload`"
    );
    let different = rules.iter().filter(|(_, hash)| *hash != usual);
    different
        .map(|(id, _)| AlarmKind::IdentityDiffers.of_broker(*id, &text))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_with_the_rarer_identity_rules_get_the_alarm() {
        let named = |hashes: &[u64]| {
            let rules = (1..).map(BrokerId::new).zip(hashes.iter().copied());
            let alarms = different_identity_rules(&rules.collect());
            Vec::from_iter(alarms.iter().map(|alarm| alarm.broker.unwrap().get()))
        };
        assert!(named(&[]).is_empty() && named(&[7, 7]).is_empty());
        assert_eq!(named(&[0, 7, 7]), [1]);
        assert_eq!(named(&[7, 0, 8]), [2, 3]);
    }
}
