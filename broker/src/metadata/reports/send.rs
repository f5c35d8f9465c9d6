//! Sends status reports to the other brokers: leadership changes immediately, the full state
//! periodically.
//!
//! A report about changes of leadership inspects only the Raft groups that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_protocol::{
    Body, Bounded, BrokerId, FollowerState, GroupId, LedPartition, LogIndex, Op, PeerAlarms,
    PeerFacts, PeerStart, PeerStatus, Text,
};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::alarms::{AlarmKind, OwnState};
use crate::clock::Clock;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::reports::alarms::{copy_paused, own_alarms};
use crate::metadata::reports::leaders::Leaders;
use crate::metadata::reports::stalls::{Behind, Stalls};
use crate::metadata::settings::LocalStatus;
use crate::metadata::state::limits::to_u32;
use crate::metrics::{Metrics, Task};
use crate::partition::phase::BrokerPhase;
use crate::partition::{ChangeCursor, Partition};
use crate::peers::Reach;
use crate::replication::Inspection;

/// Interval between regular reports.
const INTERVAL: Duration = Duration::from_secs(1);
/// Every this many regular reports, one lists all led partitions, not only the changed ones.
const REPORTS_PER_LIST: u32 = 10;
/// Full lists after which every broker has dropped the partitions that are missing from them.
const LISTS_TO_FORGET: u32 = 2;
/// How long changes of leadership are collected for one report.
const COALESCED: Duration = Duration::from_millis(20);
/// How often a change is reported again while a follower is behind. A new leader is ready before
/// the slowest one has answered, and the partition would count as under-replicated until the next
/// regular report.
const FOLLOW_UPS_MAX: u32 = 12;
/// Partitions in one message. With 16 replicas each, they stay below the limit of a request.
const LED_PER_PAGE: usize = 200;
/// How long a report waits for its reply.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// The task that sends the reports.
pub(crate) struct StatusReporter {
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) leaders: Leaders,
    pub(crate) local_status: watch::Receiver<LocalStatus>,
    pub(crate) own_state: Arc<OwnState>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) began: Duration,
    /// Whether this broker's metadata is up to date.
    pub(crate) current: Arc<AtomicBool>,
    pub(crate) tracker: TaskTracker,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) history: ReportHistory,
}

/// What the earlier reports contained.
#[derive(Debug, Default)]
pub(crate) struct ReportHistory {
    last_sent: BTreeMap<GroupId, LedPartition>,
    /// The commit index of each group at the last regular report. A replica that has reached it is
    /// in sync.
    committed: BTreeMap<GroupId, LogIndex>,
    reports: u32,
    /// The brokers that were connected at the last report.
    connected: BTreeSet<BrokerId>,
    /// Whether another broker may know of alarms that this one no longer has.
    alarms_may_be_stale: bool,
    /// Whether the last alarms asked for a pause of the copies.
    paused_copies: bool,
    /// The facts that were sent last.
    facts: PeerFacts,
    /// Full lists that are still to be sent, so that ended leaderships are dropped everywhere.
    lists: u32,
    /// How far the changes of leadership are reported.
    changes: ChangeCursor,
    stalls: Stalls,
}

impl ReportHistory {
    /// Whether this report must list all led partitions: after a new connection, since that broker
    /// may have missed the end of a leadership, and when a leadership ends without a successor.
    /// `succeeded` says whether another broker leads a group: its own report replaces the old one.
    fn is_full_list(
        &mut self,
        regular: bool,
        led: &[LedPartition],
        connected: &BTreeSet<BrokerId>,
        succeeded: impl Fn(GroupId) -> bool,
    ) -> bool {
        if regular {
            self.reports = self.reports.wrapping_add(1);
        }
        let still: BTreeSet<_> = led.iter().map(|led| led.group).collect();
        let mut ended = self.last_sent.keys().filter(|group| !still.contains(group));
        if !connected.is_subset(&self.connected) || ended.any(|group| !succeeded(*group)) {
            self.lists = LISTS_TO_FORGET;
        }
        let owed = self.lists > 0;
        self.lists = self.lists.saturating_sub(1);
        let full = owed || (regular && self.reports.is_multiple_of(REPORTS_PER_LIST));
        // A peer may have missed the end of an alarm, or know those from before a restart.
        self.alarms_may_be_stale |= full;
        full
    }

    /// Alarms are sent while there are any. An empty list follows the last one, and each full list.
    fn are_alarms_due(&mut self, has_alarms: bool) -> bool {
        std::mem::replace(&mut self.alarms_may_be_stale, has_alarms) || has_alarms
    }
}

impl StatusReporter {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut leaderships = self.leaders.registry().leadership_changes();
        let mut phase = self.leaders.registry().watch_phase();
        let mut due = self.clock.monotonic() + INTERVAL;
        loop {
            let left = due.saturating_sub(self.clock.monotonic());
            let next = timeout(left, async {
                loop {
                    tokio::select! {
                        biased;
                        () = self.pause_is_due() => {}
                        _ = leaderships.changed() => return,
                        _ = phase.changed() => return,
                    }
                    self.send_alarms(&self.connected());
                }
            });
            let Some(woken) = stop.run_until_cancelled(next).await else {
                return;
            };

            if woken.is_ok() {
                let mut changed = self.take_changes();
                for _ in 0..=FOLLOW_UPS_MAX {
                    let pause = tokio::time::sleep(COALESCED);
                    if stop.run_until_cancelled(pause).await.is_none() {
                        return;
                    }
                    leaderships.mark_unchanged();
                    changed.append(&mut self.take_changes());
                    changed = self.report_changes(changed).await;
                    // More than a page follows the failure of a broker, which is no time for more
                    // work.
                    if changed.is_empty() || changed.len() > LED_PER_PAGE {
                        break;
                    }
                }
            }

            if woken.is_err() || self.clock.monotonic() >= due {
                self.report(true).await;
                due = self.clock.monotonic() + INTERVAL;
            }
        }
    }

    /// Resolves when the others must be asked to pause their copies. Until the next regular report
    /// they could fill the disk.
    async fn pause_is_due(&self) {
        let registry = self.leaders.registry();
        let mut disk = registry.space().own_disk();
        let mut topology = self.proposer.directory().applied.topology.subscribe();
        loop {
            let now = Arc::clone(&topology.borrow());
            if !self.history.paused_copies && copy_paused(self.own_id(), &now, registry).is_some() {
                return;
            }
            drop(now);
            // Both senders live as long as `self`.
            tokio::select! {
                biased;
                _ = disk.changed() => {}
                _ = topology.changed() => {}
            }
        }
    }

    /// The groups whose leadership has changed on this broker since the last call.
    fn take_changes(&mut self) -> BTreeSet<GroupId> {
        let changed = self
            .leaders
            .registry()
            .changed_since(&mut self.history.changes);
        self.leaders.handle_local_changes(&changed);
        changed.into_iter().collect()
    }

    /// Reports those of the groups that this broker leads now. The regular reports deal with
    /// leaderships that have ended. Returns the groups with a follower that is connected but
    /// behind.
    async fn report_changes(&mut self, groups: BTreeSet<GroupId>) -> BTreeSet<GroupId> {
        let connected = self.connected();
        if !connected.is_subset(&self.history.connected) {
            self.report(false).await;
            return BTreeSet::new();
        }
        let registry = self.leaders.registry();
        let open = groups
            .into_iter()
            .filter_map(|group| registry.by_group(group));
        let committed = &self.history.committed;
        let inspections = open
            .filter(Partition::is_ready_leader)
            .map(|partition| async move {
                let inspection = partition.inspect().await.filter(|now| now.ready)?;
                let before = committed.get(&partition.spec().group).copied();
                Some(led_partition(&partition, &inspection, before))
            });
        let led: Vec<_> = join_all(inspections).await.into_iter().flatten().collect();
        for page in self.pages(&led, false) {
            self.leaders.handle_status(self.own_id(), page);
        }
        for broker in &connected {
            self.send(*broker, self.pages(&led, false));
        }
        let is_behind =
            |one: &FollowerState| !one.in_sync && one.lag > 0 && connected.contains(&one.broker);
        let behind = led.iter().filter(|led| led.followers.iter().any(is_behind));
        let behind = behind.map(|led| led.group).collect();
        let sent = led.into_iter().map(|led| (led.group, led));
        self.history.last_sent.extend(sent);
        behind
    }

    /// Inspects all groups that this broker leads, and reports what the others lack.
    async fn report(&mut self, regular: bool) {
        let led = self.led(regular).await;
        let own_id = self.own_id();
        let leaders = &self.leaders;
        let succeeded = |group| {
            let leader = leaders.leader_of(group);
            leader.is_some_and(|(leader, _)| leader != own_id)
        };
        let connected = self.connected();
        let full = self
            .history
            .is_full_list(regular, &led, &connected, succeeded);
        if full {
            self.forget_deleted();
        }
        let changed = led
            .iter()
            .filter(|led| self.history.last_sent.get(&led.group) != Some(led));
        let changed: Vec<_> = changed.cloned().collect();
        self.send_facts(&connected, full);
        self.send_start(&connected);
        // This broker reads its own reports from the same table as all others.
        for page in self.pages(&led, true) {
            self.leaders.handle_status(self.own_id(), page);
        }
        let listed = if full { &led } else { &changed };
        for broker in &connected {
            self.send(*broker, self.pages(listed, full));
        }
        let has_new_peer = !connected.is_subset(&self.history.connected);
        if regular || has_new_peer {
            self.send_alarms(&connected);
        }
        if regular {
            self.note_low_disks(&connected);
        }
        self.history.connected = connected;
        self.history.last_sent = led.into_iter().map(|led| (led.group, led)).collect();
    }

    /// The state of all partitions that this broker leads.
    async fn led(&mut self, regular: bool) -> Vec<LedPartition> {
        let registry = self.leaders.registry();
        let inspected = registry.inspect_led().await;
        let ready = inspected.iter().filter(|(_, inspection)| inspection.ready);
        let mut behind = self.unreachable();
        let led = ready.filter_map(|(group, inspection)| {
            let partition = registry.by_group(*group)?;
            let before = self.history.committed.get(group).copied();
            let led = led_partition(&partition, inspection, before);
            add_lagging_voters(&mut behind, &partition, inspection, &led);
            Some(led)
        });
        let led = led.collect();
        let own_id = self.own_id();
        let now = self.clock.monotonic();
        let stalled = self.history.stalls.update(own_id, &behind, now);
        self.own_state.set_alarms_about_others(stalled);
        if regular {
            let commits = inspected.iter().map(|(group, seen)| (*group, seen.commit));
            self.history.committed = commits.collect();
        }
        led
    }

    fn pages(&self, led: &[LedPartition], full: bool) -> Vec<PeerStatus> {
        let mut pages: Vec<_> = led.chunks(LED_PER_PAGE).map(|led| self.page(led)).collect();
        if pages.is_empty() {
            pages.push(self.page(&[]));
        }
        pages.first_mut().expect("there is at least one page").full = full;
        pages
    }

    fn page(&self, led: &[LedPartition]) -> PeerStatus {
        let local_status = *self.local_status.borrow();
        let uptime = self.clock.monotonic().saturating_sub(self.began);
        PeerStatus {
            version: Text::clipped(env!("CARGO_PKG_VERSION")),
            uptime_s: uptime.as_secs(),
            disk_free_bytes: local_status.disk_free_bytes,
            cert_not_after_s: local_status.cert_not_after_s,
            // A broker that is unfit to lead gives up its leaderships like one that shuts down.
            draining: local_status.draining
                || local_status.is_unfit_to_lead()
                || self.own_state.waits_for_disk(),
            catching_up: self.is_catching_up(),
            full: false,
            led: Bounded::clipped(led.iter().cloned()),
        }
    }

    fn is_starting(&self) -> bool {
        self.leaders.registry().phase() == BrokerPhase::Starting
    }

    /// Brokers of every version give no leadership to one that reports this.
    fn is_catching_up(&self) -> bool {
        self.is_starting() || !self.current.load(Ordering::Relaxed)
    }

    /// Says whether this broker is catching up because it starts, and how far it is.
    fn send_start(&self, connected: &BTreeSet<BrokerId>) {
        if !self.is_catching_up() {
            return;
        }

        let opened = to_u32(self.leaders.registry().open_count());
        let start = PeerStart {
            opened_replicas: self.is_starting().then_some(opened),
        };
        for broker in connected {
            self.send_request(*broker, Op::PEER_START, start.to_bytes());
        }
    }

    /// Does not wait for replies: they are empty, and one slow broker must not delay the others.
    fn send(&self, to: BrokerId, pages: Vec<PeerStatus>) {
        for page in pages {
            self.send_request(to, Op::PEER_STATUS, page.to_bytes());
        }
    }

    fn send_request(&self, to: BrokerId, op: Op, body: Bytes) {
        if let Some(peers) = &self.proposer.directory().peers {
            let asked = peers.request(to, op, body, ANSWER_TIME_MAX);
            self.metrics
                .start_task(&self.tracker, Task::transient("status report"), asked);
        }
    }

    /// Sends the facts about this broker if they have changed, and with each full list.
    fn send_facts(&mut self, connected: &BTreeSet<BrokerId>, full: bool) {
        let facts = self.own_state.facts();
        if std::mem::replace(&mut self.history.facts, facts) != facts || full {
            self.leaders.handle_facts(self.own_id(), facts);
            for broker in connected {
                self.send_request(*broker, Op::PEER_FACTS, facts.to_bytes());
            }
        }
    }

    /// Sends the alarms of this broker if they are due.
    fn send_alarms(&mut self, connected: &BTreeSet<BrokerId>) {
        let topology = Arc::clone(&self.proposer.directory().applied.topology.borrow());
        let registry = self.leaders.registry();
        let clock = self.clock.as_ref();
        let alarms = own_alarms(
            self.own_id(),
            &self.local_status.borrow(),
            &self.own_state,
            &topology,
            registry,
            clock,
        );
        self.history.paused_copies = alarms
            .iter()
            .any(|alarm| AlarmKind::CopyPaused.matches(alarm));
        if !self.history.are_alarms_due(!alarms.is_empty()) {
            return;
        }
        let body = PeerAlarms {
            alarms: Bounded::clipped(alarms),
        };
        for broker in connected {
            self.send_request(*broker, Op::PEER_ALARMS, body.to_bytes());
        }
    }

    /// Reports to the partitions which brokers are low on disk space.
    fn note_low_disks(&self, connected: &BTreeSet<BrokerId>) {
        let alarms = self.leaders.alarms_of(|broker| connected.contains(broker));
        let low = alarms.iter().filter(|alarm| {
            AlarmKind::DiskLow.matches(alarm) || AlarmKind::DiskFull.matches(alarm)
        });
        let own = self.local_status.borrow().disk_low.then(|| self.own_id());
        let brokers = low.filter_map(|alarm| alarm.broker).chain(own).collect();
        let space = self.leaders.registry().space();
        space.set_low_disks(self.own_id(), brokers);
    }

    /// The connected brokers.
    fn connected(&self) -> BTreeSet<BrokerId> {
        let directory = self.proposer.directory();
        let Some(peers) = &directory.peers else {
            return BTreeSet::new();
        };
        let states = peers.states();
        let states = states.borrow();
        let up = states.iter().filter(|(_, state)| state.state == Reach::Up);
        up.map(|(broker, _)| *broker).collect()
    }

    /// The brokers to which this one has no working connection. One that was added and has never
    /// started has no replica yet.
    fn unreachable(&self) -> BTreeMap<BrokerId, Behind> {
        let Some(peers) = &self.proposer.directory().peers else {
            return BTreeMap::new();
        };
        let states = Arc::clone(&peers.states().borrow());
        let away = states
            .iter()
            .filter(|(broker, state)| state.state != Reach::Up && !peers.is_unstarted(**broker));
        away.map(|(broker, state)| {
            let reason = state.obstacle().unwrap_or("no answer");
            (*broker, Behind::Unreachable(reason.to_owned()))
        })
        .collect()
    }

    fn forget_deleted(&self) {
        let topology = self.proposer.directory().applied.topology.borrow().clone();
        let partitions = topology.topics().flat_map(|topic| &topic.partitions);
        let groups = partitions.map(|assignment| assignment.group).collect();
        self.leaders.retain(&groups);
        self.leaders.registry().retain_changes(&groups);
    }

    fn own_id(&self) -> BrokerId {
        self.proposer.directory().own_id
    }
}

/// The report about one partition that this broker leads.
fn led_partition(
    partition: &Partition,
    inspection: &Inspection,
    committed_before: Option<LogIndex>,
) -> LedPartition {
    let status = partition.describe();
    let members = partition.members();
    let own = partition.spec().replica;
    let goal = committed_before.unwrap_or(inspection.commit);
    // A learner does not count as in sync: operators must see that it cannot replace a stopped
    // broker.
    let votes = |replica| inspection.membership.voters.contains(&replica);
    // In a rebuild, a broker has a closed replica and its successor, which has the higher id.
    let is_replaced = |replica| {
        let mut later = inspection
            .progress
            .iter()
            .filter(|one| one.replica > replica);
        later.any(|one| members.broker_of(one.replica) == members.broker_of(replica))
    };
    let others = inspection
        .progress
        .iter()
        .filter(|progress| progress.replica != own && !is_replaced(progress.replica));
    let followers = others.filter_map(|progress| {
        Some(FollowerState {
            broker: members.broker_of(progress.replica)?,
            lag: inspection.last.get().saturating_sub(progress.matched.get()),
            in_sync: votes(progress.replica)
                && progress.active
                && !progress.snapshot
                && progress.matched >= goal,
        })
    });
    LedPartition {
        group: partition.spec().group,
        term: inspection.term,
        high_watermark: status.high_watermark,
        log_start: status.log_start,
        bytes: status.bytes.get(),
        subscribers: u32::try_from(status.subscribers).unwrap_or(u32::MAX),
        followers: Bounded::clipped(followers),
    }
}

/// Adds the voters of a partition that are not in sync. The alarm `move_stalled` watches learners.
fn add_lagging_voters(
    behind: &mut BTreeMap<BrokerId, Behind>,
    partition: &Partition,
    inspection: &Inspection,
    led: &LedPartition,
) {
    for follower in led.followers.iter().filter(|follower| !follower.in_sync) {
        let members = partition.members();
        let voter = inspection.progress.iter().find(|progress| {
            members.broker_of(progress.replica) == Some(follower.broker)
                && inspection.membership.voters.contains(&progress.replica)
        });
        let Some(voter) = voter else {
            continue;
        };
        let state = match (voter.active, voter.snapshot) {
            (false, _) => "does not answer",
            (true, true) => "is waiting for a snapshot, or receiving it",
            (true, false) => "does not reduce its lag",
        };
        let entry = behind.entry(follower.broker);
        let first = || Behind::Replicas {
            count: 0,
            lag: 0,
            example: (partition.spec().label(), state),
        };
        if let Behind::Replicas { count, lag, .. } = entry.or_insert_with(first) {
            *count += 1;
            *lag = lag.saturating_add(follower.lag);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{Offset, Term};

    use super::*;

    fn led(groups: &[u32]) -> Vec<LedPartition> {
        let led = groups.iter().map(|group| LedPartition {
            group: GroupId::new(*group),
            term: Term::new(4),
            high_watermark: Offset::ZERO,
            log_start: Offset::ZERO,
            bytes: 0,
            subscribers: 0,
            followers: Bounded::default(),
        });
        led.collect()
    }

    /// For each report, whether it is a full list. The broker leads the given groups at that time.
    fn full(reports: &[&[u32]], succeeded: &[u32]) -> Vec<bool> {
        let mut history = ReportHistory::default();
        let is_full_list = reports.iter().map(|groups| {
            let led = led(groups);
            let succeeded = |group: GroupId| succeeded.contains(&group.get());
            let full = history.is_full_list(false, &led, &BTreeSet::new(), succeeded);
            history.last_sent = led.into_iter().map(|led| (led.group, led)).collect();
            full
        });
        is_full_list.collect()
    }

    #[test]
    fn full_lists_follow_when_a_leadership_ends() {
        let reports: [&[u32]; 5] = [&[1, 2], &[1, 2], &[1], &[1], &[1]];
        assert_eq!(full(&reports, &[]), [false, false, true, true, false]);
    }

    #[test]
    fn no_full_list_follows_when_a_successor_is_known() {
        let reports: [&[u32]; 3] = [&[1, 2], &[1], &[1]];
        assert_eq!(full(&reports, &[2]), [false, false, false]);
    }

    #[test]
    fn full_list_is_sent_at_intervals() {
        let mut history = ReportHistory::default();
        let reports = 0..2 * REPORTS_PER_LIST;
        let no_brokers = BTreeSet::new();
        let full =
            reports.filter(|_| history.is_full_list(true, &led(&[1]), &no_brokers, |_| false));
        assert_eq!(full.count(), 2);
    }

    #[test]
    fn end_of_the_last_alarm_is_repeated_with_each_full_list() {
        let mut history = ReportHistory::default();
        let sent = (1..=2 * REPORTS_PER_LIST).filter(|report| {
            history.is_full_list(true, &[], &BTreeSet::new(), |_| false);
            history.are_alarms_due(*report <= 2)
        });
        let expected = [1, 2, 3, REPORTS_PER_LIST, 2 * REPORTS_PER_LIST];
        assert_eq!(Vec::from_iter(sent), expected);
    }

    #[test]
    fn full_lists_are_sent_after_a_new_connection() {
        let mut history = ReportHistory::default();
        let connected = BTreeSet::from([BrokerId::new(2)]);
        let full = [(); 3].map(|()| {
            let full = history.is_full_list(false, &[], &connected, |_| false);
            history.connected.clone_from(&connected);
            full
        });
        assert_eq!(full, [true, true, false]);
    }
}
