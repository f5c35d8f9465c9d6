//! A model test with members, leaders and a log, driven by random events: a record is leased to one
//! member at a time, none is lost, and key order holds if the group asks for it.

mod first_write;
mod leases;
mod member;
mod operations;
mod receipts;
mod records;
mod sessions;
mod steps;

use proptest::prelude::*;
use quorate_protocol::{
    Bounded, ConsumerGroupId, Demand, FailedRecord, ProducerEpoch, Text, TopicPatterns,
};

use super::*;
use crate::auth::PrincipalKey;
use crate::consumer_groups::queue::tests::member::FakeMember;
use crate::consumer_groups::queue::tests::records::{Place, are_ordered, key, key_of};
use crate::consumer_groups::queue::tests::steps::{ModelStep, event};
use crate::consumer_groups::strategy::Strategy;
use crate::consumer_groups::strategy::events::{KeyHash, Lease, Led};
use crate::partition::cursors::{Cursors, encode_changes};

const SESSION: Duration = Duration::from_secs(6);
/// How long an isolated leader keeps answering.
const CUT_OFF: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(250);
const PARTITIONS: u32 = 2;
const RECORDS: u64 = 40;
const GROUP: ConsumerGroupId = ConsumerGroupId::new(1);

struct Leader {
    state: WorkQueue,
    term: u64,
    /// Until when the leader before it may answer.
    since: Duration,
}

struct World {
    now: Duration,
    log: BTreeMap<PartitionKey, Cursors>,
    end: u64,
    leaders: Vec<Leader>,
    clients: Vec<FakeMember>,
    confirmed: BTreeSet<Place>,
    order: GroupOrder,
    /// The last record of each key that a member has handled.
    effects: BTreeMap<(PartitionKey, KeyHash), Offset>,
    /// State of the random generator that chooses what members do with records.
    turn: u64,
    /// Records that are done by programs with their receipts, by the number of the request.
    received: BTreeMap<u64, Place>,
    last_received: u64,
    /// Records that a leader reads for a member, with the leader's term.
    reads: Vec<(u64, Lease)>,
    conditions: operations::Conditions,
}

impl World {
    fn new(order: GroupOrder) -> Self {
        let begin = CursorChange::Begin { next: Offset::ZERO };
        let mut cursors = Cursors::default();
        cursors.apply(&encode_changes(&[(GROUP, begin)])).unwrap();
        let mut world = Self {
            now: Duration::from_secs(100),
            log: (0..PARTITIONS).map(|n| (key(n), cursors.clone())).collect(),
            end: 10,
            leaders: Vec::new(),
            clients: (1..=4)
                .map(|id| FakeMember {
                    id,
                    ..FakeMember::default()
                })
                .collect(),
            confirmed: BTreeSet::new(),
            order,
            effects: BTreeMap::new(),
            turn: 0,
            received: BTreeMap::new(),
            last_received: 0,
            reads: Vec::new(),
            conditions: operations::Conditions::default(),
        };
        world.failover(&[]);
        world
    }

    /// Applies the events, then lets the members handle what is left. Panics if a record is
    /// forgotten.
    fn run(order: GroupOrder, events: Vec<ModelStep>, seed: u64) -> Self {
        let mut world = Self::new(order);
        world.turn = seed;
        let thaw = (0..4).map(ModelStep::Thaw);
        let end = [
            ModelStep::Start(0),
            ModelStep::Redrive,
            ModelStep::Wait(400),
        ];
        for event in events.into_iter().chain(thaw).chain(end) {
            world.apply(event);
        }
        for (key, cursors) in &world.log {
            let cursor = cursors.get(GROUP).unwrap();
            assert_eq!(cursor.lag(Offset::new(RECORDS)), 0, "{key:?} {cursor:?}");
        }
        world
    }

    fn random(&mut self, below: u64) -> u64 {
        self.turn = self.turn.wrapping_mul(6_364_136_223_846_793_005);
        self.turn = self.turn.wrapping_add(1_442_695_040_888_963_407);
        (self.turn >> 33) % below
    }

    fn failover(&mut self, behind: &[usize]) {
        let settings = GroupSettings {
            retry_attempts_max: 0,
            order: self.order,
            ..GroupSettings::default()
        };
        let term = self.leaders.first().map_or(1, |leader| leader.term + 1);
        let mut state = WorkQueue::new(&settings, Duration::ZERO);
        state.set_paused(self.now, self.conditions.is_paused);
        let since = self.now + CUT_OFF;
        self.leaders.insert(0, Leader { state, term, since });
        self.leaders.truncate(2);
        self.set_partitions();
        for (at, client) in self.clients.iter_mut().enumerate() {
            client.leader += 1;
            if client.leader > 1 || !behind.contains(&at) {
                client.disconnect();
            }
        }
    }

    fn set_partitions(&mut self) {
        let led = self.log.iter().map(|(key, cursors)| {
            let led = Led {
                term: self.leaders[0].term,
                since: self.leaders[0].since,
                ownership: Ownership::of(cursors.get(GROUP)),
                log_start: self.conditions.log_start,
                high_watermark: Offset::new(self.end),
            };
            (*key, led)
        });
        let partitions = GroupPartitions {
            // Without a member, no topic is consumed.
            cluster: if self.leaders[0].state.members().is_empty() {
                Vec::new()
            } else {
                (0..PARTITIONS).map(|n| (key(n), "t".to_owned())).collect()
            },
            led: led.collect(),
            cursor: &|key| self.log[&key].get(GROUP).cloned(),
            wall: self.now,
        };
        self.leaders[0].state.set_partitions(self.now, partitions);
    }

    fn apply(&mut self, event: ModelStep) {
        match event {
            ModelStep::Start(at) => {
                let client = &mut self.clients[at];
                if !client.running {
                    *client = FakeMember {
                        id: client.id + 10,
                        running: true,
                        ..FakeMember::default()
                    };
                }
            }
            ModelStep::Kill(at) => {
                self.clients[at].running = false;
                self.hang_up(at, false);
            }
            ModelStep::Close(at) => {
                if self.clients[at].running && !self.clients[at].frozen {
                    self.clients[at].running = false;
                    self.hang_up(at, true);
                }
            }
            ModelStep::Freeze(at) => self.clients[at].frozen = true,
            ModelStep::Thaw(at) => self.clients[at].frozen = false,
            ModelStep::Failover(behind) => self.failover(&behind),
            ModelStep::Redrive => {
                for number in 0..PARTITIONS {
                    let state = &mut self.leaders[0].state;
                    state.change(0, key(number), CursorChange::Reopen);
                }
            }
            ModelStep::Wait(steps) => (0..steps).for_each(|_| self.step()),
        }
    }

    fn hang_up(&mut self, at: usize, finished: bool) {
        let client = &mut self.clients[at];
        if let Some(stream) = client.stream.take()
            && let Some(leader) = self.leaders.get_mut(client.leader)
        {
            leader.state.closed(self.now, stream, finished);
        }
        client.disconnect();
    }

    fn step(&mut self) {
        self.now += STEP;
        self.end = (self.end + 1).min(RECORDS);
        if self.now >= self.leaders[0].since {
            self.leaders.truncate(1);
            for client in &mut self.clients {
                if client.leader > 0 {
                    client.disconnect();
                }
            }
        }
        for at in 0..self.clients.len() {
            self.run_client(at);
            if self.random(3) == 0 {
                self.answer_elsewhere(at);
            }
        }
        for at in 0..self.leaders.len() {
            for _ in 0..20 {
                let (actions, _) = self.leaders[at].state.poll(self.now);
                if actions.is_empty() {
                    break;
                }
                for action in actions {
                    self.act(at, action);
                }
            }
        }
        for (term, lease) in std::mem::take(&mut self.reads) {
            match self.random(3) {
                0 => self.reads.push((term, lease)),
                _ => self.lease(term, lease),
            }
        }
        self.check();
    }

    fn check(&self) {
        let mut owners = BTreeMap::<Place, u128>::new();
        let valid = |client: &&FakeMember| client.running && self.now < client.valid_until;
        for client in self.clients.iter().filter(valid) {
            for place in &client.held {
                let other = owners.insert(*place, client.id);
                assert_eq!(other, None, "{place:?} is also at {}", client.id);
                assert!(
                    self.conditions.has_replayed || !self.confirmed.contains(place),
                    "{place:?} was confirmed"
                );
            }
        }
        self.check_keys(&owners);
    }

    fn run_client(&mut self, at: usize) {
        let now = self.now;
        if !self.clients[at].running || self.clients[at].frozen {
            return;
        }
        if now >= self.clients[at].valid_until {
            let client = &mut self.clients[at];
            client.held = BTreeSet::new();
            client.done = BTreeSet::new();
            client.handed_on.clear();
            client.unconfirmed.clear();
            // A member that has given up its records joins again.
            if client.stream.is_some() {
                self.hang_up(at, false);
            }
        }
        self.work(at);
        if now < self.clients[at].last_ping + SESSION / 6 && self.clients[at].stream.is_some() {
            return;
        }
        let client = &mut self.clients[at];
        let leader = &mut self.leaders[client.leader].state;
        let stream = match client.stream {
            Some(stream) => stream,
            None => {
                let joining = Joining {
                    member: MemberId::new(client.id),
                    epoch: ProducerEpoch::new(0),
                    principal: PrincipalKey::new(1),
                    client: "client/x".to_owned(),
                    topics: TopicPatterns::new(["t"].into_iter()).unwrap(),
                    session: SESSION,
                    stays: false,
                    resumes: false,
                    process: Default::default(),
                };
                let stream = leader.join(now, joining).unwrap();
                let demand = Demand {
                    records: 5,
                    ..Demand::default()
                };
                leader.take_event(now, QueueEvent::Demand { stream, demand });
                client.stream = Some(stream);
                stream
            }
        };
        leader.heartbeat(now, stream);
        client.last_ping = now;
        client.valid_until = now + SESSION * 5 / 6;
        self.set_partitions();
    }

    /// The member is done with some records, hands others on, and fails with these; `true`: they
    /// are parked.
    fn handle_some(&mut self, at: usize) -> Vec<(Place, bool)> {
        let held: Vec<Place> = self.clients[at].held.iter().copied().collect();
        let ordered = self.order == GroupOrder::Key;
        let mut failed = Vec::new();
        for place in held {
            let client = &self.clients[at];
            let earlier = client.held.range(..place);
            let mut earlier = earlier.chain(client.handed_on.range(..place));
            if ordered && earlier.any(|other| are_ordered(*other, place)) {
                continue;
            }
            match self.random(4) {
                _ if self.conditions.long_job == Some(place) => {}
                _ if self.conditions.is_down => failed.push((place, false)),
                0 => self.handle(at, place),
                1 if self.random(3) == 0 => {
                    // Records that are parked and delivered again are not in order.
                    failed.push((
                        place,
                        (!ordered || self.conditions.is_operated) && self.random(2) == 0,
                    ));
                }
                2 if self.random(3) == 0 => {
                    self.clients[at].held.remove(&place);
                    self.clients[at].handed_on.insert(place);
                    self.note_effect(place);
                }
                _ => {}
            }
        }
        // A holder of a receipt has not answered in time, or its answer did not reach the member.
        // Every receipt expires. An isolated leader could lease such a record again while the next
        // one accepts the late answer.
        let overdue = self.clients[at].handed_on.iter().copied();
        let overdue: Vec<Place> = overdue.collect();
        let all = self.now.as_secs().is_multiple_of(10);
        let is_led = self.clients[at].leader == 0;
        let overdue = overdue.into_iter();
        let overdue = overdue.filter(|_| (self.random(40) == 0 || all) && is_led);
        failed.extend(overdue.map(|place| (place, false)));
        failed
    }

    /// The member handles records, and says what became of them.
    fn work(&mut self, at: usize) {
        let mut failed = self.handle_some(at);
        let ordered = self.order == GroupOrder::Key;
        let high_watermark = Offset::new(self.end);
        let which = usize::try_from(self.random(2)).unwrap();
        let client = &mut self.clients[at];
        let Some(stream) = client.stream.filter(|_| client.sent.is_none()) else {
            return;
        };
        let Some((number, key)) = client.assignments.iter().nth(which) else {
            return;
        };
        let done = client.done.iter().filter(|(of, _)| of == key);
        let done: BTreeSet<Place> = done.copied().collect();
        failed.retain(|((of, _), _)| of == key);
        let mut returned = quorate_protocol::RangeSet::default();
        for (place, _) in &failed {
            client.held.remove(place);
            client.handed_on.remove(place);
            let later = client.held.range(place..);
            let later = later.filter(|other| ordered && are_ordered(**other, *place));
            for other in later.copied().collect::<Vec<_>>() {
                client.held.remove(&other);
                returned.insert(other.1, other.1.next());
            }
        }
        let mut ranges = quorate_protocol::RangeSet::default();
        done.iter()
            .for_each(|(_, offset)| ranges.insert(*offset, offset.next()));
        let runs = quorate_protocol::offset_runs(Offset::ZERO, ranges.iter(), 100);
        client.request += 1;
        let settle = Settle {
            request: client.request,
            assignment: *number,
            from: Offset::ZERO,
            settled: Bounded::clipped(runs),
            failed: Bounded::clipped(failed.iter().map(failure)),
            returned: Bounded::clipped(quorate_protocol::offset_runs(
                Offset::ZERO,
                returned.iter(),
                100,
            )),
            release: false,
        };
        client.sent = Some((client.request, done));
        client.unconfirmed.extend(failed);
        let leader = &mut self.leaders[client.leader].state;
        leader.settle(self.now, stream, &settle, &|_| high_watermark);
    }

    /// The member handles a record.
    fn handle(&mut self, at: usize, place: Place) {
        self.clients[at].held.remove(&place);
        self.clients[at].done.insert(place);
        self.note_effect(place);
    }

    /// A record was handled: every earlier one of its key was handled before.
    fn note_effect(&mut self, place: Place) {
        let (partition, offset) = place;
        if let (GroupOrder::Key, Some(key)) = (self.order, key_of(offset)) {
            let before = self.effects.insert((partition, Some(key)), offset);
            let mut later =
                (before.map_or(0, |before| before.get() + 1)..offset.get()).map(Offset::new);
            let skipped = later.find(|earlier| key_of(*earlier) == Some(key));
            assert!(
                self.conditions.is_operated || skipped.is_none(),
                "{place:?} was handled before {skipped:?}"
            );
        }
    }

    fn act(&mut self, leader: usize, action: Action) {
        let now = self.now;
        let of = |clients: &[FakeMember], stream| {
            let mut clients = clients.iter();
            clients.position(|client| client.stream == Some(stream) && client.leader == leader)
        };
        match action {
            // The log of a leader that is cut off accepts nothing.
            Action::CountRetryingLeaders => {}
            Action::Write { .. } if leader > 0 => {}
            Action::Write { partition, changes } => self.write(partition, changes),
            // No further record will come.
            Action::Await { above, .. } if above.get() == RECORDS => {}
            Action::Await { partition, .. } => {
                let high_watermark = Offset::new(self.end);
                let Leader { state, term, .. } = &mut self.leaders[leader];
                let event = QueueEvent::Committed {
                    partition,
                    term: *term,
                    high_watermark,
                };
                if leader == 0 {
                    state.take_event(now, event);
                }
            }
            Action::ReadKeys { partition, from } => self.read_keys(leader, partition, from),
            Action::AskParents { .. } => panic!("the topic has not grown"),
            Action::ReadTimes { partition, from } => self.read_times(leader, partition, from),
            Action::Lease(_) if self.conditions.is_paused => panic!("a paused queue has leased"),
            Action::Lease(lease) => self.reads.push((self.leaders[leader].term, lease)),
            Action::Assign {
                stream,
                assignment,
                partition,
            } => {
                if let Some(at) = of(&self.clients, stream) {
                    self.assign(leader, at, assignment, partition);
                }
            }
            Action::Unassign {
                stream, assignment, ..
            } => {
                if let Some(at) = of(&self.clients, stream) {
                    self.clients[at].assignments.remove(&assignment);
                }
            }
            Action::Answer {
                stream,
                request,
                code,
            } => {
                let at = of(&self.clients, stream);
                self.take_answer(at, request, code);
            }
            Action::ReceiptsAnswered { stream, answered } => {
                let at = of(&self.clients, stream);
                self.take_receipt_answers(at, &answered);
            }
            Action::End { stream, .. } => {
                if let Some(at) = of(&self.clients, stream) {
                    self.clients[at].disconnect();
                }
            }
            Action::Missed { missed, .. } => assert!(missed.to <= self.conditions.log_start),
            other => panic!("a work queue within its limits does not ask for {other:?}"),
        }
    }

    /// The log takes the changes of the leader, which may not learn that.
    fn write(&mut self, partition: PartitionKey, changes: Vec<CursorChange>) {
        if changes.iter().any(CursorChange::has_session) {
            self.leaders[0].since = self.leaders[0].since.max(self.now);
        }
        let changes: Vec<_> = changes.into_iter().map(|change| (GROUP, change)).collect();
        let fails = self.random(16) == 0;
        let log = self.log.get_mut(&partition).unwrap();
        log.apply(&encode_changes(&changes)).unwrap();
        let ownership = Ownership::of(log.get(GROUP));
        let result = if fails {
            Err(ErrorCode::AMBIGUOUS_COMMIT)
        } else {
            Ok(())
        };
        let Leader { state, term, .. } = &mut self.leaders[0];
        if state.written(self.now, partition, *term, result, ownership) {
            self.set_partitions();
        }
    }

    /// A leader has answered a member, or a program with receipts.
    fn take_answer(&mut self, at: Option<usize>, request: u64, code: ErrorCode) {
        let Some(at) = at else {
            let done = self.received.remove(&request).filter(|_| code.is_ok());
            self.confirmed.extend(done);
            return;
        };
        if let Some((_, done)) = self.clients[at].sent.take_if(|(sent, _)| *sent == request)
            && code.is_ok()
        {
            self.clients[at].done.retain(|place| !done.contains(place));
            self.clients[at].unconfirmed.clear();
            self.confirmed.extend(done);
        }
    }

    /// The member may get records of a partition, and says which it has.
    fn assign(&mut self, leader: usize, at: usize, assignment: u32, partition: PartitionKey) {
        let client = &mut self.clients[at];
        client.assignments.retain(|_, held| *held != partition);
        client.assignments.insert(assignment, partition);
        let stream = client.stream.unwrap();
        let failed = client
            .unconfirmed
            .iter()
            .map(|(at, is_parked)| (*at, *is_parked));
        let failed = failed.filter(|((key, _), _)| *key == partition);
        let failures = Settle {
            request: 0,
            assignment,
            from: Offset::ZERO,
            settled: Bounded::empty(),
            failed: Bounded::clipped(failed.map(|failed| failure(&failed))),
            returned: Bounded::empty(),
            release: false,
        };
        if !failures.failed.is_empty() {
            let state = &mut self.leaders[leader].state;
            state.settle(self.now, stream, &failures, &|_| Offset::new(self.end));
        }
        let has = client.held.iter().chain(&client.done);
        let has = has.chain(&client.handed_on);
        let has = has.filter(|(key, _)| *key == partition);
        let held = has.map(|(_, offset)| (*offset, offset.next())).collect();
        let claim = QueueEvent::Claim {
            stream,
            assignment,
            held,
        };
        self.leaders[leader].state.take_event(self.now, claim);
    }
}

fn failure(((_, offset), is_parked): &(Place, bool)) -> FailedRecord {
    FailedRecord {
        offset: *offset,
        attempts: 1,
        aside: *is_parked,
        // The default backoff, or a delay that the handler has asked for.
        delay_ms: if offset.get().is_multiple_of(2) {
            1_000
        } else {
            700
        },
        reason: Text::default(),
    }
}

/// Only one in hundreds of random histories has an answer that arrives out of key order.
#[test]
fn answer_out_of_key_order_waits_when_its_member_closes() {
    use ModelStep::{Close, Start, Wait};
    let steps = vec![Wait(10), Wait(7), Start(0), Start(3), Wait(4), Close(3)];
    let seed = 9_459_162_644_861_603_555;

    assert_newest_is_last(&World::run(GroupOrder::Key, steps, seed));
}

fn assert_newest_is_last(world: &World) {
    for ((_, key), last) in &world.effects {
        let mut offsets = (0..RECORDS).rev().map(Offset::new);
        assert_eq!(Some(*last), offsets.find(|at| key_of(*at) == *key));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 50,
        max_shrink_iters: 500,
        ..ProptestConfig::default()
    })]

    #[test]
    fn record_is_at_one_member_and_none_is_forgotten(
        events in proptest::collection::vec(event(), 1..40),
        seed in any::<u64>(),
    ) {
        World::run(GroupOrder::None, events, seed);
    }

    #[test]
    fn records_of_a_key_are_handled_in_order(
        events in proptest::collection::vec(event(), 1..40),
        seed in any::<u64>(),
    ) {
        assert_newest_is_last(&World::run(GroupOrder::Key, events, seed));
    }
}
