//! The table of partition leaders, built from the leaders' reports and this broker's replicas.
//!
//! The report with the higher term wins. The table is not persisted: after a restart the reports
//! arrive again.
//!
//! This needs no log entry, and corrects itself. Clients follow the same rule, so a broker that
//! lags behind or was cut off cannot mislead them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::RwLock;
use quorate_protocol::{
    Alarm, BrokerId, FollowerState, GroupId, LedPartition, LedRange, Offset, PeerAlarms, PeerFacts,
    PeerStart, PeerStatus, ReplicaId, Term,
};
use tokio::sync::watch;

use crate::alarms::AlarmKind;
use crate::partition::{ChangeCursor, ChangeLog, Partition, PartitionStatus, Registry};
use crate::peers::{Peers, Reach};

/// Partitions for which a report is kept.
const LED_MAX: usize = 250_000;

/// What a broker last reported about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BrokerReport {
    pub(crate) version: String,
    pub(crate) uptime_s: u64,
    pub(crate) disk_free_bytes: u64,
    pub(crate) cert_not_after_s: u64,
    pub(crate) draining: bool,
    pub(crate) catching_up: bool,
}

/// What a broker reports beside its status.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BrokerFacts {
    pub(crate) certificate_lifetime_s: u64,
    /// Unknown after a restart of that broker, which may have an earlier version then.
    pub(crate) identity_rules: Option<u64>,
}

/// A partition as its leader reported it, or as this broker's replica knows it if there is no
/// leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PartitionReport {
    pub(crate) leader: Option<BrokerId>,
    pub(crate) term: Term,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) bytes: u64,
    pub(crate) subscribers: u64,
    pub(crate) followers: Vec<FollowerState>,
    /// Whether `followers` is from the present leader.
    pub(crate) is_reported: bool,
}

/// The leaders of all partitions. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Leaders {
    shared: Arc<LeadersInner>,
}

#[derive(Debug)]
struct LeadersInner {
    own_id: BrokerId,
    registry: Registry,
    peers: Option<Peers>,
    table: RwLock<ReportTable>,
    version: watch::Sender<u64>,
}

impl Leaders {
    pub(in crate::metadata) fn new(
        own_id: BrokerId,
        registry: Registry,
        peers: Option<Peers>,
    ) -> Self {
        let table = RwLock::default();
        let version = watch::Sender::default();
        Self {
            shared: Arc::new(LeadersInner {
                own_id,
                registry,
                peers,
                table,
                version,
            }),
        }
    }

    /// The broker that leads a group, and its term. `None` if that broker is down.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<(BrokerId, Term)> {
        let (leader, term) = self.known(group);
        leader.map(|leader| (leader, term))
    }

    /// Whether a group has a leader that has reported itself ready for proposals.
    pub(in crate::metadata) fn is_served(&self, group: GroupId) -> bool {
        match self.leader_of(group) {
            Some((leader, _)) if leader == self.shared.own_id => {
                let local = self.shared.registry.by_group(group);
                local.is_some_and(|partition| partition.is_ready_leader())
            }
            Some((leader, term)) => {
                let table = self.shared.table.read();
                let led = table.led.get(&group);
                led.is_some_and(|led| led.broker == leader && led.report.term == term)
            }
            None => false,
        }
    }

    /// A counter that increases when the leader of any partition changes.
    #[must_use]
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.shared.version.subscribe()
    }

    /// The groups whose leader may have changed after the cursor, which moves to the end.
    pub(crate) fn changed_since(&self, cursor: &mut ChangeCursor) -> Vec<GroupId> {
        self.shared.table.read().changes.read(cursor)
    }

    pub(super) fn own_id(&self) -> BrokerId {
        self.shared.own_id
    }

    pub(super) fn peers(&self) -> Option<&Peers> {
        self.shared.peers.as_ref()
    }

    /// Updates the offsets of partitions for which `from` is the leader.
    pub(super) fn handle_ranges(&self, from: BrokerId, ranges: &[LedRange]) {
        let mut table = self.shared.table.write();
        for range in ranges {
            let led = table.led.get_mut(&range.group);
            // A regular report may have come meanwhile.
            if let Some(led) = led.filter(|led| led.broker == from)
                && led.report.high_watermark <= range.high_watermark
            {
                led.report.log_start = range.log_start;
                led.report.high_watermark = range.high_watermark;
                let before = std::mem::replace(&mut led.report.bytes, range.bytes);
                table.resizes += u64::from(before != range.bytes);
            }
        }
    }

    /// The partitions of this broker.
    pub(in crate::metadata) fn registry(&self) -> &Registry {
        &self.shared.registry
    }

    /// Handles the report of a broker, or of this one.
    pub(in crate::metadata) fn handle_status(&self, from: BrokerId, status: PeerStatus) {
        if self.shared.table.write().handle_status(from, status) {
            self.notify_change();
        }
    }

    /// Handles changes of leadership on this broker. Drops its own reports about the groups that it
    /// no longer leads.
    pub(super) fn handle_local_changes(&self, groups: &[GroupId]) {
        for group in groups {
            let local = self.shared.registry.by_group(*group);
            let leads = local.is_some_and(|partition| partition.is_ready_leader());
            let mut table = self.shared.table.write();
            let own = table
                .led
                .get(group)
                .is_some_and(|led| led.broker == self.shared.own_id);
            if own && !leads {
                table.led.remove(group);
            }
            table.changes.note(*group);
        }
        if !groups.is_empty() {
            self.notify_change();
        }
    }

    fn notify_change(&self) {
        self.shared.version.send_modify(|version| *version += 1);
    }

    /// Drops the reports about groups that no longer exist.
    pub(in crate::metadata) fn retain(&self, groups: &BTreeSet<GroupId>) {
        let mut table = self.shared.table.write();
        table.led.retain(|group, _| groups.contains(group));
        table.changes.retain(|group| groups.contains(group));
    }

    pub(in crate::metadata) fn broker_reports(&self) -> BTreeMap<BrokerId, BrokerReport> {
        self.shared.table.read().brokers.clone()
    }

    /// Whether the broker of a replica is starting, or behind with the metadata.
    pub(in crate::metadata) fn is_catching_up(
        &self,
        partition: &Partition,
        replica: ReplicaId,
    ) -> bool {
        let broker = partition.members().broker_of(replica);
        let table = self.shared.table.read();
        let report = broker.and_then(|broker| table.brokers.get(&broker));
        report.is_some_and(|report| report.catching_up)
    }

    /// Transfers a leadership, unless the successor would refuse or return it: publishers wait
    /// during an attempt. The reconciler repeats the request.
    pub(in crate::metadata) fn request_transfer(&self, partition: &Partition, to: ReplicaId) {
        if !self.is_catching_up(partition, to) {
            partition.transfer(to);
        }
    }

    pub(super) fn handle_start(&self, from: BrokerId, start: PeerStart) {
        let starting = &mut self.shared.table.write().starting;
        match start.opened_replicas {
            Some(opened) => starting.insert(from, opened),
            None => starting.remove(&from),
        };
    }

    pub(super) fn starting(&self) -> BTreeMap<BrokerId, u32> {
        self.shared.table.read().starting.clone()
    }

    pub(super) fn handle_facts(&self, from: BrokerId, facts: PeerFacts) {
        let facts = BrokerFacts {
            certificate_lifetime_s: facts.certificate_lifetime_s,
            identity_rules: Some(facts.identity_rules),
        };
        self.shared.table.write().facts.insert(from, facts);
    }

    pub(super) fn facts(&self) -> BTreeMap<BrokerId, BrokerFacts> {
        self.shared.table.read().facts.clone()
    }

    /// Handles the alarms that a broker has raised.
    pub(in crate::metadata) fn handle_alarms(&self, from: BrokerId, alarms: PeerAlarms) {
        let is_paused = alarms
            .alarms
            .iter()
            .any(|alarm| AlarmKind::CopyPaused.matches(alarm));
        self.registry()
            .space()
            .copy_throttle()
            .set_paused(from, is_paused);
        let mut table = self.shared.table.write();
        table.alarms.insert(from, alarms.alarms.into_vec());
    }

    /// The alarms that these other brokers have raised.
    pub(in crate::metadata) fn alarms_of(&self, brokers: impl Fn(&BrokerId) -> bool) -> Vec<Alarm> {
        let table = self.shared.table.read();
        let reported = table.alarms.iter().filter(|(broker, _)| brokers(broker));
        let alarms = reported.flat_map(|(_, alarms)| alarms);
        // This broker compares all clocks by itself.
        let others = alarms.filter(|alarm| !AlarmKind::ClockSkew.matches(alarm));
        others.cloned().collect()
    }

    /// A counter that increases when a leader reports another size of a partition.
    pub(in crate::metadata) fn resizes(&self) -> u64 {
        self.shared.table.read().resizes
    }

    /// The bytes of a partition on its leader, or else on this broker.
    pub(in crate::metadata) fn size_of(&self, group: GroupId) -> Option<u64> {
        let local = self.shared.registry.by_group(group);
        let reported = || {
            self.shared
                .table
                .read()
                .led
                .get(&group)
                .map(|led| led.report.bytes)
        };
        match local {
            Some(local) if local.is_ready_leader() => Some(local.log().bytes().get()),
            local => reported().or_else(|| Some(local?.log().bytes().get())),
        }
    }

    /// What is known about a partition.
    pub(in crate::metadata) fn report(&self, group: GroupId) -> PartitionReport {
        let (leader, term) = self.known(group);
        let table = self.shared.table.read();
        let reported = table.led.get(&group).map(|led| &led.report);
        // The state of a local leader is newer than its last report.
        let is_local = leader == Some(self.shared.own_id) || reported.is_none();
        let local = is_local
            .then(|| self.shared.registry.by_group(group))
            .flatten();
        let mut report = PartitionReport {
            leader,
            term,
            is_reported: leader.is_some() && reported.is_some_and(|led| led.term == term),
            ..PartitionReport::default()
        };
        match (reported, local) {
            (reported, Some(local)) => {
                report.set_from_local(&local.describe());
                report.followers = reported.map_or_else(Vec::new, |led| led.followers.to_vec());
            }
            (Some(reported), _) => report.set_from_report(reported),
            (None, _) => {}
        }
        report
    }

    fn known(&self, group: GroupId) -> (Option<BrokerId>, Term) {
        let local = self.shared.registry.by_group(group);
        let local = local.map(|partition| partition.leader_and_term());
        let table = self.shared.table.read();
        let reported = table
            .led
            .get(&group)
            .map(|led| (Some(led.broker), led.report.term));
        let (leader, term) = newest(local, reported);
        (leader.filter(|leader| !self.is_down(*leader)), term)
    }

    fn is_down(&self, broker: BrokerId) -> bool {
        let Some(peers) = self
            .shared
            .peers
            .as_ref()
            .filter(|_| broker != self.shared.own_id)
        else {
            return false;
        };
        let states = peers.states();
        let state = states.borrow().get(&broker).map(|state| state.state);
        state.is_none_or(|state| state == Reach::Down)
    }
}

impl PartitionReport {
    fn set_from_local(&mut self, local: &PartitionStatus) {
        self.log_start = local.log_start;
        self.high_watermark = local.high_watermark;
        self.bytes = local.bytes.get();
        self.subscribers = local.subscribers;
    }

    fn set_from_report(&mut self, report: &LedPartition) {
        self.log_start = report.log_start;
        self.high_watermark = report.high_watermark;
        self.bytes = report.bytes;
        self.subscribers = u64::from(report.subscribers);
        self.followers = report.followers.to_vec();
    }

    /// The brokers whose replica is in sync, the leader first.
    pub(crate) fn in_sync(&self) -> impl Iterator<Item = BrokerId> {
        let led = self.leader.is_some();
        let followers = self.followers.iter().filter(move |_| led);
        // The followers may be those of the previous leader, with the present one among them.
        let complete =
            followers.filter(|follower| follower.in_sync && Some(follower.broker) != self.leader);
        self.leader
            .into_iter()
            .chain(complete.map(|follower| follower.broker))
    }
}

/// Returns the leader with the higher term. In equal terms, a known leader wins over none.
fn newest(
    local: Option<(Option<BrokerId>, Term)>,
    reported: Option<(Option<BrokerId>, Term)>,
) -> (Option<BrokerId>, Term) {
    match (local, reported) {
        (Some(local), Some(reported)) if (local.1, local.0.is_some()) >= (reported.1, true) => {
            local
        }
        (_, Some(reported)) => reported,
        (Some(local), None) => local,
        (None, None) => (None, Term::new(0)),
    }
}

/// The latest reports of all brokers.
#[derive(Debug, Default)]
struct ReportTable {
    led: BTreeMap<GroupId, LedRecord>,
    brokers: BTreeMap<BrokerId, BrokerReport>,
    facts: BTreeMap<BrokerId, BrokerFacts>,
    /// The brokers that are starting, and how many replicas each has opened.
    starting: BTreeMap<BrokerId, u32>,
    /// What other brokers have raised.
    alarms: BTreeMap<BrokerId, Vec<Alarm>>,
    /// The number of full lists that each broker has begun to send.
    lists: BTreeMap<BrokerId, u64>,
    /// The groups that got a new leader, or changed on this broker.
    changes: ChangeLog,
    /// Counts the changes of the partitions' sizes.
    resizes: u64,
}

#[derive(Debug)]
struct LedRecord {
    broker: BrokerId,
    /// The number of the last list of `broker` that contained the partition.
    list: u64,
    report: LedPartition,
}

impl ReportTable {
    /// Returns whether the leader of any partition changed.
    fn handle_status(&mut self, from: BrokerId, status: PeerStatus) -> bool {
        let mut changed = false;
        let list = self.lists.entry(from).or_default();
        if status.full {
            *list += 1;
            // A broker no longer leads the partitions that were missing from its previous full
            // list.
            let oldest = list.saturating_sub(1);
            let before = self.led.len();
            self.led
                .retain(|_, led| led.broker != from || led.list >= oldest);
            changed = before != self.led.len();
        }

        let list = *list;
        for report in status.led.iter() {
            changed |= self.note(from, list, report.clone());
        }

        if !status.catching_up {
            self.starting.remove(&from);
        }
        let earlier = self.brokers.get(&from);
        if earlier.is_some_and(|earlier| status.uptime_s < earlier.uptime_s)
            && let Some(facts) = self.facts.get_mut(&from)
        {
            facts.identity_rules = None;
        }

        self.brokers.insert(
            from,
            BrokerReport {
                version: status.version.as_str().to_owned(),
                uptime_s: status.uptime_s,
                disk_free_bytes: status.disk_free_bytes,
                cert_not_after_s: status.cert_not_after_s,
                draining: status.draining,
                catching_up: status.catching_up,
            },
        );
        changed
    }

    fn note(&mut self, from: BrokerId, list: u64, report: LedPartition) -> bool {
        let known = self.led.get(&report.group);
        let full = self.led.len() >= LED_MAX && known.is_none();
        let newer = known.is_none_or(|known| known.report.term <= report.term);
        if full || !newer {
            return false;
        }
        let changed =
            known.is_none_or(|known| known.broker != from || known.report.term != report.term);
        self.resizes += u64::from(known.is_none_or(|known| known.report.bytes != report.bytes));
        if changed {
            self.changes.note(report.group);
        }
        let led = LedRecord {
            broker: from,
            list,
            report,
        };
        self.led.insert(led.report.group, led);
        changed
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{Bounded, Text};

    use super::*;

    fn led(group: u32, term: u64) -> LedPartition {
        LedPartition {
            group: GroupId::new(group),
            term: Term::new(term),
            high_watermark: Offset::new(u64::from(group)),
            log_start: Offset::ZERO,
            bytes: 0,
            subscribers: 0,
            followers: Bounded::default(),
        }
    }

    fn status(full: bool, led: Vec<LedPartition>) -> PeerStatus {
        PeerStatus {
            version: Text::default(),
            uptime_s: 0,
            disk_free_bytes: 0,
            cert_not_after_s: 0,
            draining: false,
            catching_up: false,
            full,
            led: Bounded::clipped(led),
        }
    }

    fn leaders(table: &ReportTable) -> Vec<(u32, u16, u64)> {
        let led = table.led.iter();
        led.map(|(group, led)| (group.get(), led.broker.get(), led.report.term.get()))
            .collect()
    }

    #[test]
    fn higher_term_wins_in_any_order_of_reports() {
        let one = BrokerId::new(1);
        let two = BrokerId::new(2);
        let mut table = ReportTable::default();
        assert!(table.handle_status(one, status(false, vec![led(1, 4), led(2, 4)])));
        assert!(table.handle_status(two, status(false, vec![led(2, 5)])));
        assert!(!table.handle_status(one, status(false, vec![led(2, 4)])));
        assert!(!table.handle_status(two, status(false, vec![led(2, 5)])));
        assert_eq!(leaders(&table), [(1, 1, 4), (2, 2, 5)]);
    }

    #[test]
    fn partition_missing_from_a_full_list_is_dropped_later() {
        let one = BrokerId::new(1);
        let mut table = ReportTable::default();
        table.handle_status(one, status(true, vec![led(1, 4)]));
        table.handle_status(one, status(false, vec![led(2, 4)]));
        assert!(!table.handle_status(one, status(true, vec![led(1, 4)])));
        assert_eq!(leaders(&table), [(1, 1, 4), (2, 1, 4)]);
        assert!(table.handle_status(one, status(true, vec![led(1, 4)])));
        assert_eq!(leaders(&table), [(1, 1, 4)]);
    }

    #[test]
    fn election_hides_only_the_leader_of_an_older_term() {
        let one = Some(BrokerId::new(1));
        let two = Some(BrokerId::new(2));
        let at = |leader, term| Some((leader, Term::new(term)));
        let newest = |local, report| {
            let (leader, term) = newest(local, report);
            (leader, term.get())
        };
        assert_eq!(newest(at(None, 6), at(one, 5)), (None, 6));
        assert_eq!(newest(at(None, 5), at(one, 5)), (one, 5));
        assert_eq!(newest(at(two, 5), at(one, 4)), (two, 5));
        assert_eq!(newest(at(two, 4), at(one, 5)), (one, 5));
        assert_eq!(newest(None, at(one, 5)), (one, 5));
        assert_eq!(newest(at(two, 1), None), (two, 1));
        assert_eq!(newest(None, None), (None, 0));
    }

    #[test]
    fn new_leader_is_in_sync_only_once() {
        let follower = |id| FollowerState {
            broker: BrokerId::new(id),
            lag: 0,
            in_sync: true,
        };
        let report = PartitionReport {
            leader: Some(BrokerId::new(2)),
            followers: vec![follower(2), follower(3)],
            ..PartitionReport::default()
        };
        assert_eq!(Vec::from_iter(report.in_sync()), [2, 3].map(BrokerId::new));
    }
}
