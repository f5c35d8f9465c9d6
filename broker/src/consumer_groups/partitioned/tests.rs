//! A model test with members, leaders and a log, driven by random events: a partition never has two
//! owners at a time.

use proptest::prelude::*;
use proptest::strategy::Strategy as Generator;
use quorate_protocol::{
    Bounded, ConsumerGroupId, PartitionId, ProducerEpoch, TopicId, TopicPatterns,
};

use super::*;
use crate::auth::PrincipalKey;
use crate::consumer_groups::strategy::Strategy;
use crate::partition::cursors::{Cursors, RetryDelay, encode_changes};

const SESSION: Duration = Duration::from_secs(6);
/// How long an isolated leader keeps answering.
const CUT_OFF: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(500);
const PARTITIONS: u32 = 4;
const GROUP: ConsumerGroupId = ConsumerGroupId::new(1);

fn key(number: u32) -> PartitionKey {
    (TopicId::new(9), PartitionId::new(number))
}

/// Behaves like a member of the real client.
#[derive(Debug, Clone)]
struct FakeMember {
    id: u128,
    running: bool,
    frozen: bool,
    stream: Option<StreamNumber>,
    last_ping: Duration,
    /// Until when it may hand out records.
    valid_until: Duration,
    assignments: BTreeMap<u32, PartitionKey>,
    /// Partitions that the broker has asked for.
    recalled: Vec<u32>,
}

impl FakeMember {
    fn owns(&self, key: PartitionKey, now: Duration) -> bool {
        self.running && now < self.valid_until && self.assignments.values().any(|held| *held == key)
    }
}

struct World {
    now: Duration,
    log: BTreeMap<PartitionKey, Cursors>,
    leader: PartitionedGroup,
    term: u64,
    clients: Vec<FakeMember>,
    /// Members that still reach the leader before this one, and until when it answers them.
    cut_off: Option<(Vec<usize>, Duration)>,
}

#[derive(Debug, Clone)]
enum Event {
    Start(usize),
    Kill(usize),
    Close(usize),
    Freeze(usize),
    Thaw(usize),
    /// Another broker leads; these members still reach the old leader for a while.
    Failover(Vec<usize>),
    /// A record of this partition is parked and redriven.
    Redrive(u32),
    Wait(u32),
}

fn event() -> impl Generator<Value = Event> {
    let member = || 0_usize..4;
    prop_oneof![
        3 => member().prop_map(Event::Start),
        1 => member().prop_map(Event::Kill),
        1 => member().prop_map(Event::Close),
        1 => member().prop_map(Event::Freeze),
        2 => member().prop_map(Event::Thaw),
        1 => proptest::collection::vec(member(), 0..3).prop_map(Event::Failover),
        1 => (0..PARTITIONS).prop_map(Event::Redrive),
        6 => (1_u32..16).prop_map(Event::Wait),
    ]
}

impl World {
    fn new() -> Self {
        let begin = CursorChange::Begin { next: Offset::ZERO };
        let mut cursors = Cursors::default();
        cursors.apply(&encode_changes(&[(GROUP, begin)])).unwrap();
        let clients = (1..=4).map(|id| FakeMember {
            id,
            running: false,
            frozen: false,
            stream: None,
            last_ping: Duration::ZERO,
            valid_until: Duration::ZERO,
            assignments: BTreeMap::new(),
            recalled: Vec::new(),
        });
        let mut world = Self {
            now: Duration::from_secs(100),
            log: (0..PARTITIONS)
                .map(|number| (key(number), cursors.clone()))
                .collect(),
            leader: PartitionedGroup::default(),
            term: 0,
            clients: clients.collect(),
            cut_off: None,
        };
        world.failover(Vec::new());
        world
    }

    fn ownership(&self, key: PartitionKey) -> Ownership {
        Ownership::of(self.log[&key].get(GROUP))
    }

    fn failover(&mut self, behind: Vec<usize>) {
        self.term += 1;
        self.leader = PartitionedGroup::default();
        self.cut_off = Some((behind, self.now + CUT_OFF));
        let led = self.log.keys().map(|key| {
            let led = Led {
                term: self.term,
                since: self.now + CUT_OFF,
                ownership: self.ownership(*key),
                log_start: Offset::ZERO,
                high_watermark: Offset::ZERO,
            };
            (*key, led)
        });
        let partitions = GroupPartitions {
            cluster: (0..PARTITIONS)
                .map(|number| (key(number), "t".to_owned()))
                .collect(),
            led: led.collect(),
            cursor: &|_| None,
            wall: self.now,
        };
        self.leader.set_partitions(self.now, partitions);
        for client in &mut self.clients {
            client.stream = None;
            client.recalled.clear();
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Start(at) => {
                let client = &mut self.clients[at];
                if !client.running {
                    client.id += 10;
                    client.running = true;
                    client.frozen = false;
                    client.assignments.clear();
                }
            }
            Event::Kill(at) => {
                self.clients[at].running = false;
                if let Some(stream) = self.clients[at].stream.take() {
                    self.leader.closed(self.now, stream, false);
                }
            }
            Event::Close(at) => {
                let client = &mut self.clients[at];
                if client.running && !client.frozen {
                    client.running = false;
                    if let Some(stream) = client.stream.take() {
                        self.leader.closed(self.now, stream, true);
                    }
                }
            }
            Event::Freeze(at) => self.clients[at].frozen = true,
            Event::Thaw(at) => self.clients[at].frozen = false,
            Event::Failover(behind) => self.failover(behind),
            Event::Redrive(number) => {
                let park = CursorChange::Fail {
                    offset: Offset::ZERO,
                    attempts: 1,
                    parked: true,
                    delay: RetryDelay::default(),
                    reason: String::new(),
                };
                self.leader.change(0, key(number), park);
                self.leader.change(0, key(number), CursorChange::Reopen);
            }
            Event::Wait(steps) => {
                for _ in 0..steps {
                    self.step();
                }
            }
        }
    }

    fn step(&mut self) {
        self.now += STEP;
        for at in 0..self.clients.len() {
            self.run_client(at);
        }
        loop {
            let (actions, _) = self.leader.poll(self.now);
            if actions.is_empty() {
                break;
            }
            actions.into_iter().for_each(|action| self.act(action));
        }
        for number in 0..PARTITIONS {
            let owns = |client: &&FakeMember| client.owns(key(number), self.now);
            let owners: Vec<u128> = self
                .clients
                .iter()
                .filter(owns)
                .map(|client| client.id)
                .collect();
            assert!(
                owners.len() <= 1,
                "partition {number} has the owners {owners:?}"
            );
        }
    }

    fn run_client(&mut self, at: usize) {
        let now = self.now;
        let answers_old =
            |(behind, until): &(Vec<usize>, Duration)| behind.contains(&at) && now < *until;
        let old_leader = self.cut_off.as_ref().is_some_and(answers_old);
        let client = &mut self.clients[at];
        if !client.running || client.frozen {
            return;
        }
        if now >= client.valid_until && !client.assignments.is_empty() {
            // The broker may still count them as this member's, so it has to be told.
            client.assignments.clear();
            if let Some(stream) = client.stream.take() {
                self.leader.closed(now, stream, false);
            }
        }
        for assignment in std::mem::take(&mut client.recalled) {
            client.assignments.remove(&assignment);
            let release = Settle {
                request: 1,
                assignment,
                from: Offset::ZERO,
                settled: Bounded::empty(),
                failed: Bounded::empty(),
                returned: Bounded::empty(),
                release: true,
            };
            if let Some(stream) = client.stream {
                self.leader.settle(now, stream, &release, &|_| Offset::ZERO);
            }
        }
        if now < client.last_ping + SESSION / 6 {
            return;
        }
        if old_leader {
            client.last_ping = now;
            client.valid_until = now + SESSION * 5 / 6;
            return;
        }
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
                let stream = self.leader.join(now, joining).unwrap();
                client.stream = Some(stream);
                stream
            }
        };
        self.leader.heartbeat(now, stream);
        client.last_ping = now;
        client.valid_until = now + SESSION * 5 / 6;
    }

    fn act(&mut self, action: Action) {
        let client_of = |clients: &[FakeMember], stream| {
            clients
                .iter()
                .position(|client| client.stream == Some(stream))
        };
        match action {
            Action::Write { partition, changes } => {
                let changes: Vec<_> = changes.into_iter().map(|change| (GROUP, change)).collect();
                let log = self.log.get_mut(&partition).unwrap();
                log.apply(&encode_changes(&changes)).unwrap();
                let ownership = self.ownership(partition);
                self.leader
                    .written(self.now, partition, self.term, Ok(()), ownership);
            }
            Action::Assign {
                stream,
                assignment,
                partition,
            } => {
                if let Some(at) = client_of(&self.clients, stream) {
                    let client = &mut self.clients[at];
                    client.assignments.retain(|_, held| *held != partition);
                    client.assignments.insert(assignment, partition);
                }
            }
            Action::Recall { stream, assignment } => {
                if let Some(at) = client_of(&self.clients, stream) {
                    self.clients[at].recalled.push(assignment);
                }
            }
            Action::Unassign {
                stream, assignment, ..
            } => {
                if let Some(at) = client_of(&self.clients, stream) {
                    self.clients[at].assignments.remove(&assignment);
                }
            }
            Action::End { stream, .. } => {
                if let Some(at) = client_of(&self.clients, stream) {
                    self.clients[at].stream = None;
                    self.clients[at].recalled.clear();
                }
            }
            Action::Answer { .. } | Action::Suspect { .. } => {}
            Action::Lease(_)
            | Action::Await { .. }
            | Action::CountRetryingLeaders
            | Action::ReadKeys { .. }
            | Action::AskParents { .. }
            | Action::ReadTimes { .. }
            | Action::Warn { .. }
            | Action::Missed { .. }
            | Action::ReceiptsFailed { .. }
            | Action::ReceiptsAnswered { .. } => {
                panic!("no work queue")
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 60,
        max_shrink_iters: 500,
        ..ProptestConfig::default()
    })]

    #[test]
    fn partition_never_has_two_owners(events in proptest::collection::vec(event(), 1..40)) {
        let mut world = World::new();
        for event in events {
            world.apply(event);
        }
        for at in 0..4 {
            world.apply(Event::Thaw(at));
        }
        world.apply(Event::Start(0));
        // Everything has an owner again after the sessions of those that are gone.
        world.apply(Event::Wait(40));
        let mut loads = BTreeMap::<u128, usize>::new();
        for number in 0..PARTITIONS {
            prop_assert!(!world.ownership(key(number)).passed, "partition {number} was not assigned again");
            let owns = |client: &&FakeMember| client.owns(key(number), world.now);
            let owner = world.clients.iter().find(owns).map(|client| client.id);
            *loads.entry(owner.unwrap()).or_default() += 1;
        }
        let running = world.clients.iter().filter(|client| client.running).count();
        prop_assert_eq!(loads.len(), running.min(PARTITIONS as usize), "{:?}", loads);
    }
}

#[test]
fn new_leaders_do_not_wait_for_a_whole_session_again() {
    let mut world = World::new();
    world.apply(Event::Start(0));
    world.apply(Event::Wait(10));
    world.apply(Event::Kill(0));
    world.apply(Event::Start(1));
    let killed = world.now;
    // Each leader serves for 4 s: less than the session timeout of 6 s, and 2 s more than the wait
    // for the leader before it.
    while (0..PARTITIONS).any(|number| !world.clients[1].owns(key(number), world.now)) {
        world.apply(Event::Wait(8));
        world.failover(Vec::new());
        assert!(
            world.now < killed + SESSION * 6,
            "{:?}",
            world.ownership(key(0))
        );
        world.apply(Event::Wait(1));
    }
}

#[test]
fn owner_that_was_away_is_asked_again_for_what_is_to_move() {
    let mut world = World::new();
    world.apply(Event::Start(1));
    world.apply(Event::Wait(10));
    world.apply(Event::Freeze(1));
    world.apply(Event::Start(0));
    // Long enough for the end of its stream, and not for that of its session.
    world.apply(Event::Wait(8));
    world.apply(Event::Thaw(1));
    world.apply(Event::Wait(8));
    let owned = |at: usize| {
        let numbers = 0..PARTITIONS;
        let owned = numbers.filter(|number| world.clients[at].owns(key(*number), world.now));
        owned.count()
    };
    assert_eq!([owned(0), owned(1)], [PARTITIONS as usize / 2; 2]);
}

#[test]
fn member_that_comes_back_has_its_whole_session_time_again() {
    let mut world = World::new();
    let stored = |world: &World| world.ownership(key(0)).owner.unwrap().1;
    world.apply(Event::Start(0));
    world.apply(Event::Wait(10));
    world.failover(Vec::new());
    world.apply(Event::Freeze(0));
    world.apply(Event::Wait(13));
    assert!(stored(&world) < SESSION, "{:?}", stored(&world));
    world.apply(Event::Thaw(0));
    world.apply(Event::Wait(2));
    assert!(world.clients[0].owns(key(0), world.now));
    assert_eq!(stored(&world), SESSION);
}

#[test]
fn wave_of_members_shares_one_choice_of_owners() {
    const COUNT: u32 = 200;
    let now = Duration::from_secs(100);
    let mut group = PartitionedGroup::default();
    let join = |group: &mut PartitionedGroup, id: u32| {
        let joining = Joining {
            member: MemberId::new(id.into()),
            epoch: ProducerEpoch::new(0),
            principal: PrincipalKey::new(1),
            client: String::new(),
            topics: TopicPatterns::new(["t"].into_iter()).unwrap(),
            session: SESSION,
            stays: false,
            resumes: false,
            process: Default::default(),
        };
        group.join(now, joining).unwrap();
    };
    let set_partitions = |group: &mut PartitionedGroup, leads: bool| {
        let led = Led {
            term: 1,
            since: now,
            ownership: Ownership::of(None),
            log_start: Offset::ZERO,
            high_watermark: Offset::ZERO,
        };
        let keys = (0..COUNT).map(key);
        let partitions = GroupPartitions {
            cluster: keys.clone().map(|key| (key, "t".to_owned())).collect(),
            led: keys.filter(|_| leads).map(|key| (key, led)).collect(),
            cursor: &|_| None,
            wall: now,
        };
        group.set_partitions(now, partitions);
    };
    set_partitions(&mut group, false);
    (1..=COUNT / 2).for_each(|id| join(&mut group, id));
    group.poll(now);
    for id in COUNT / 2 + 1..=COUNT {
        join(&mut group, id);
        set_partitions(&mut group, true);
        assert!(group.poll(now).0.is_empty(), "no owner before the choice");
    }
    let (_, wake) = group.poll(now);
    assert_eq!(wake, now + PAUSE_PER_PAIR * (COUNT / 2 * COUNT));
    assert_eq!(group.poll(wake).0.len(), COUNT as usize);
    assert_eq!(
        BTreeSet::from_iter(group.targets.values()).len(),
        COUNT as usize
    );
}
