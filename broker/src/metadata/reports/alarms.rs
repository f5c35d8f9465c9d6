//! Alarms that a broker raises about its own machine and about the metadata.

use std::time::Duration;

use quorate_protocol::quantity::counted;
use quorate_protocol::{Alarm, BrokerId, StorageMode, Text, TopicSettings};

use crate::clock::{Clock, difference};
use crate::metadata::settings::LocalStatus;
use crate::metadata::state::topology::Topology;
use crate::partition::{DEDUP_IDS_MAX, Partition, Registry};
use crate::peers::{PeerState, Reach};

/// A larger clock difference raises an alarm.
pub(crate) const CLOCK_SKEW_US_MAX: u64 = 500_000;
/// The code of alarms about clocks. Every broker compares them by itself.
pub(crate) const CLOCK_SKEW: &str = "clock_skew";
/// The codes of alarms about free space.
pub(crate) const DISK_LOW: &str = "disk_low";
pub(crate) const DISK_FULL: &str = "disk_full";
/// The code of the alarm with which a broker asks the others to pause the copies to its new replicas.
pub(crate) const COPY_PAUSED: &str = "copy_paused";
/// The code of the alarm about load. The cluster stays healthy with it, so that it can be restarted with other settings.
pub(crate) const THREAD_BUSY: &str = "thread_busy";
/// After this time the round trip of a connection is the shortest of several probes.
const ROUND_TRIP_KNOWN_AFTER: Duration = Duration::from_secs(2);
/// Topics that get an alarm of their own, of each kind.
const TOPIC_ALARMS_MAX: usize = 16;

/// The alarms that only this broker can raise. It reports them to the others.
pub(crate) fn own_alarms(
    own_id: BrokerId,
    local_status: &LocalStatus,
    topology: &Topology,
    registry: &Registry,
    clock: &dyn Clock,
) -> Vec<Alarm> {
    let mut alarms = Vec::new();
    if local_status.disk_full {
        let text = "the disk is full: publishing is refused";
        alarms.push(alarm(DISK_FULL, own_id, text));
    } else if local_status.disk_low {
        alarms.push(alarm(DISK_LOW, own_id, "the disk is nearly full"));
    }
    alarms.extend(copy_paused(own_id, topology, registry));
    if local_status.certificate_files_refused {
        let text = "the changed certificate files cannot be used: see this broker's log";
        alarms.push(alarm("tls_reload", own_id, text));
    }
    if local_status.token_file_refused {
        let text = "the changed gateway.tokens_file cannot be used: see this broker's log";
        alarms.push(alarm("tokens_reload", own_id, text));
    }
    if local_status.audit_log_failed {
        let text = "the audit log cannot be written: see this broker's log";
        alarms.push(alarm("audit_log", own_id, text));
    }
    if local_status.thread_busy {
        let text = "its main thread uses a whole core: set node.threads = \"auto\", or spread the partitions over more brokers";
        alarms.push(alarm(THREAD_BUSY, own_id, text));
    }
    for damage in registry.damaged() {
        let text = format!("{}: {}", damage.label, damage.why);
        alarms.push(alarm("replica_damaged", own_id, &text));
    }
    for text in registry.space().release_alarms() {
        alarms.push(alarm("release_blocked", own_id, &text));
    }
    alarms.extend(registry.space().balancer_alarms());
    let short = registry.short_dedup_windows(clock.now_micros());
    for (partition, window) in short.iter().take(TOPIC_ALARMS_MAX) {
        alarms.push(alarm(
            "dedup_window_short",
            own_id,
            &short_window(partition, *window),
        ));
    }
    let ahead = clock.machine_ahead_micros();
    if ahead.unsigned_abs() > CLOCK_SKEW_US_MAX {
        alarms.push(clock_skew(own_id, ahead));
    }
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
    Some(alarm(COPY_PAUSED, own_id, &text))
}

/// How long a deduplication window really is, why, and what to do.
fn short_window(partition: &Partition, window: Duration) -> String {
    let (name, settings) = (&partition.spec().name, partition.settings().get());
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
    let (actual, wanted) = (window.as_secs(), settings.dedup_window_ms.div_ceil(1_000));
    format!("topic {name} remembers message ids for {actual} s instead of {wanted} s: {cause}")
}

/// Alarms about topics that have fewer replicas than the current default, unless that number was
/// set explicitly.
pub(crate) fn few_replicas(topology: &Topology) -> Vec<Alarm> {
    let wanted = topology.default_replica_count();
    let topics = topology
        .topics()
        .filter(|topic| topology.default_replicas.contains(&topic.id));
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
        match topic.partitions.iter().all(|assignment| assignment.planned().len() >= wanted) {
            true => format!("topic {name} has {has}; the others are being copied"),
            false => format!(
                "topic {name} has {has}, from when the cluster had fewer brokers: run `quorate topic set {name} --replicas \
                 {wanted}`"
            ),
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
    let alarm = |text: String| Alarm {
        code: Text::clipped("few_replicas"),
        broker: None,
        text: Text::clipped(&text),
    };
    texts.into_iter().map(alarm).collect()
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
            "a round trip from broker {from} to {to} takes {ms} ms, more than a quarter of raft.election_ms_min: set that to \
             {} and raft.election_ms_max to {} on all brokers",
            election_ms,
            2 * election_ms
        );
        alarm("slow_link", to, &text)
    })
}

pub(crate) fn clock_skew(broker: BrokerId, ahead_micros: i64) -> Alarm {
    let text = format!(
        "its clock is {}, compared with the time of records: set it, and check its time synchronisation (NTP)",
        difference(ahead_micros)
    );
    alarm(CLOCK_SKEW, broker, &text)
}

pub(crate) fn alarm(code: &str, broker: BrokerId, text: &str) -> Alarm {
    Alarm {
        code: Text::clipped(code),
        broker: Some(broker),
        text: Text::clipped(text),
    }
}
