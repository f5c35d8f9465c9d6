//! Programs that have receipts of a member's records.

use std::time::Duration;

use quorate_protocol::{
    AnswerLeases, Bounded, Demand, GroupOrder, HoldMode, LeaseNotice, LeasedRecord, MemberId, Text,
};

use crate::consumer_groups::queue::notices::WITHHOLD_MAX;
use crate::consumer_groups::queue::tests::World;
use crate::consumer_groups::queue::tests::records::Place;
use crate::consumer_groups::queue::tests::steps::ModelStep;
use crate::consumer_groups::strategy::Strategy;
use crate::consumer_groups::strategy::events::{
    Action, DeadLetterWriter, Ownership, QueueEvent, ReceiptAnswers,
};

impl World {
    /// Programs with receipts answer for the records of a member, also if it has ended.
    pub(super) fn answer_elsewhere(&mut self, at: usize) {
        let client = &self.clients[at];
        let handed_on: Vec<Place> = client.handed_on.iter().copied().collect();
        for place in handed_on {
            let ((topic, partition), offset) = place;
            let client = &self.clients[at];
            let attempt = client.failed.get(&place).copied().unwrap_or_default() + 1;
            let answers = AnswerLeases {
                group: Text::default(),
                member: MemberId::new(client.id),
                topic,
                partition,
                done: Bounded::clipped([LeasedRecord { offset, attempt }]),
                failed: Bounded::empty(),
                extended: Bounded::empty(),
                held: Bounded::empty(),
                hold_ms: 0,
                park: false,
            };
            let wanted = ReceiptAnswers {
                answers,
                mode: HoldMode::TAKE,
                worker: None,
                numbers: Default::default(),
                dead_letters: DeadLetterWriter::Caller,
            };
            self.last_received += 1;
            let state = &mut self.leaders[0].state;
            let lost = state.settle_receipts(self.now, self.last_received, &wanted);
            if lost.is_some_and(|unused| unused.lost.is_empty()) {
                self.received.insert(self.last_received, place);
            }
        }
    }

    /// The member learns which of its records others are done with.
    pub(super) fn take_receipt_answers(&mut self, at: Option<usize>, answered: &LeaseNotice) {
        // The member may have ended.
        if let Some(at) = at {
            let client = &mut self.clients[at];
            let partition = client.assignments[&answered.assignment];
            for offset in answered.passed.iter() {
                assert!(client.handed_on.remove(&(partition, *offset)));
            }
        }
    }
}

/// A member with a demand of 5, whose 5 records have become receipt leases one by one.
fn world_after_take() -> World {
    let mut world = World::new(GroupOrder::None);
    for step in [
        ModelStep::Start(0),
        ModelStep::Wait(1),
        ModelStep::Freeze(0),
        ModelStep::Wait(3),
    ] {
        world.apply(step);
    }
    let client = world.clients[0].clone();
    assert_eq!(client.held.len(), 5);
    for place in &client.held {
        let ((topic, partition), offset) = *place;
        let attempt = client.failed.get(place).copied().unwrap_or_default() + 1;
        let wanted = ReceiptAnswers {
            answers: AnswerLeases {
                group: Text::default(),
                member: MemberId::new(client.id),
                topic,
                partition,
                done: Bounded::empty(),
                failed: Bounded::empty(),
                extended: Bounded::empty(),
                held: Bounded::clipped([LeasedRecord { offset, attempt }]),
                hold_ms: 30_000,
                park: false,
            },
            mode: HoldMode::TAKE,
            worker: None,
            numbers: Default::default(),
            dead_letters: DeadLetterWriter::Caller,
        };
        let unused = world.leaders[0]
            .state
            .settle_receipts(world.now, 1, &wanted);
        assert!(unused.unwrap().lost.is_empty());

        let state = &mut world.leaders[0].state;
        let is_notice = |action: &Action| matches!(action, Action::ReceiptsAnswered { .. });
        assert!(
            !state.poll(world.now).0.iter().any(is_notice),
            "the lease is not stored yet"
        );

        let key = (topic, partition);
        let ownership = Ownership {
            generation: state.partitions[&key].generation.unwrap(),
            ..Ownership::default()
        };
        state.written(world.now, key, state.term(key).unwrap(), Ok(()), ownership);
        assert!(state.poll(world.now).0.iter().any(is_notice));
    }
    world
}

fn demand(records: u32) -> Demand {
    Demand {
        records,
        ..Demand::default()
    }
}

#[test]
fn receipt_leases_free_capacity_when_the_member_confirms() {
    let mut world = world_after_take();
    let (state, stream) = (
        &mut world.leaders[0].state,
        world.clients[0].stream.unwrap(),
    );
    assert_eq!(state.loads[&stream].capacity(), 0);
    // A changed demand confirms nothing: it may be older than the notices.
    for (records, capacity) in [(4, 0), (4, 0), (4, 1), (6, 3), (6, 4)] {
        let demand = demand(records);
        state.take_event(world.now, QueueEvent::Demand { stream, demand });
        assert_eq!(state.loads[&stream].capacity(), capacity);
    }
}

#[test]
fn member_with_an_unchanged_demand_gets_records_again() {
    let mut world = world_after_take();
    let (state, stream) = (
        &mut world.leaders[0].state,
        world.clients[0].stream.unwrap(),
    );
    let due = world.now + WITHHOLD_MAX;
    let (_, wake) = state.poll(due - Duration::from_millis(1));
    assert!(wake <= due);
    assert_eq!(state.loads[&stream].leased, 0);
    state.poll(due);
    assert!(state.loads[&stream].leased > 0);
}
