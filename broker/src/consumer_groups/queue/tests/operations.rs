//! What happens around a queue in operation: actions of its operator, retention, a long job, and an
//! outage in which every handler fails.

use proptest::strategy::Strategy as Generator;

use super::*;

/// In an operated queue, this record is removed long before it is due.
const NEVER_DUE: u64 = 13;

#[derive(Debug, Default)]
pub(super) struct Conditions {
    /// Whether records may be skipped or reopened, which changes the order of their keys.
    pub(super) is_operated: bool,
    pub(super) has_replayed: bool,
    pub(super) is_paused: bool,
    pub(super) is_down: bool,
    pub(super) long_job: Option<Place>,
    pub(super) log_start: Offset,
}

impl Conditions {
    /// The delivery time of a delayed record.
    pub(super) fn due_us(&self, offset: u64) -> u64 {
        let never = self.is_operated && offset == NEVER_DUE;
        1_000_000 * if never { 1_000_000 } else { 100 + offset / 2 }
    }
}

#[derive(Debug, Clone)]
enum Operation {
    Step(ModelStep),
    Change(u64, JobAction),
    Replay(u64),
    Pause(bool),
    Outage(bool),
    /// The newest record of this member runs until another one is chosen.
    LongJob(usize),
    RemoveBelow(u64),
}

fn operation() -> impl Generator<Value = Operation> {
    let action = prop_oneof![Just(JobAction::Retry), Just(JobAction::Finish)];
    prop_oneof![
        12 => event().prop_map(Operation::Step),
        3 => (0..RECORDS, action).prop_map(|(offset, action)| Operation::Change(offset, action)),
        1 => (0..RECORDS / 2).prop_map(Operation::Replay),
        1 => proptest::bool::weighted(0.3).prop_map(Operation::Pause),
        1 => proptest::bool::weighted(0.3).prop_map(Operation::Outage),
        2 => (0_usize..4).prop_map(Operation::LongJob),
        1 => (0..RECORDS / 2).prop_map(Operation::RemoveBelow),
    ]
}

impl World {
    fn operate(&mut self, operation: Operation) {
        let state = &mut self.leaders[0].state;
        match operation {
            Operation::Step(step) => self.apply(step),
            Operation::Change(offset, action) => {
                let offset = Offset::new(offset);
                // The handler of a changed job may overlap with others.
                if state.partitions[&key(0)].holder_of(offset).is_none()
                    && let Some(cursor) = self.log[&key(0)].get(GROUP)
                {
                    let stored = StoredPosition {
                        partition: key(0),
                        cursor,
                        records: Offset::ZERO..Offset::new(self.end),
                    };
                    // A refused change is a part of the history too.
                    let _refusal =
                        state.apply_job_change(self.now, 0, &stored, JobChange { offset, action });
                }
            }
            Operation::Replay(from) => {
                let from = Offset::new(from.min(self.end)).max(self.conditions.log_start);
                state.change(
                    0,
                    key(0),
                    CursorChange::Rewind {
                        from,
                        runs: Vec::new(),
                    },
                );
                self.conditions.has_replayed = true;
            }
            Operation::Pause(is_paused) => {
                self.conditions.is_paused = is_paused;
                for leader in &mut self.leaders {
                    leader.state.set_paused(self.now, is_paused);
                }
            }
            Operation::Outage(is_down) => self.conditions.is_down = is_down,
            Operation::LongJob(at) => {
                self.conditions.long_job = self.clients[at].held.last().copied()
            }
            Operation::RemoveBelow(start) => {
                self.conditions.log_start =
                    Offset::new(start.min(self.end)).max(self.conditions.log_start);
                self.set_partitions();
            }
        }
    }

    /// No two members hold records of one key. A new leader cannot read that of a removed record.
    pub(super) fn check_keys(&self, owners: &BTreeMap<Place, u128>) {
        let mut by_key = BTreeMap::new();
        for ((partition, offset), member) in owners {
            if let Some(key) = key_of(*offset)
                && self.order == GroupOrder::Key
                && *offset >= self.conditions.log_start
            {
                let other = by_key.entry((partition, key)).or_insert(member);
                assert_eq!(
                    *other, member,
                    "the key of {offset} is at two members: {owners:?}"
                );
            }
        }
    }
}

fn run(order: GroupOrder, operations: Vec<Operation>, seed: u64) {
    let mut world = World::new(order);
    world.turn = seed;
    world.conditions.is_operated = true;
    (0..2).for_each(|at| world.apply(ModelStep::Start(at)));

    operations
        .into_iter()
        .for_each(|operation| world.operate(operation));

    world.conditions.long_job = None;
    world.operate(Operation::Pause(false));
    world.operate(Operation::Outage(false));
    (0..4).for_each(|at| world.apply(ModelStep::Thaw(at)));
    world.apply(ModelStep::Start(0));
    world.apply(ModelStep::Wait(50));
    world.operate(Operation::RemoveBelow(NEVER_DUE + 1));
    world.apply(ModelStep::Wait(600));

    for cursors in world.log.values() {
        let cursor = cursors.get(GROUP).unwrap();
        assert_eq!(cursor.lag(Offset::new(RECORDS)), 0, "{cursor:?}");
        assert_eq!(cursor.repeats().count(), 0, "{cursor:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn operated_queue_ends_all_jobs_one_of_a_key_at_a_time(
        order in prop_oneof![3 => Just(GroupOrder::Key), 1 => Just(GroupOrder::None)],
        operations in proptest::collection::vec(operation(), 10..70),
        seed in any::<u64>(),
    ) {
        run(order, operations, seed);
    }
}
