//! Records that leaders read for members.

use quorate_protocol::{GroupOrder, MemberId, Offset};

use crate::consumer_groups::queue::tests::records::{Place, key_of};
use crate::consumer_groups::queue::tests::steps::ModelStep;
use crate::consumer_groups::queue::tests::{Leader, World};
use crate::consumer_groups::strategy::Strategy;
use crate::consumer_groups::strategy::events::{
    KeysRead, Lease, LeaseResult, PartitionKey, QueueEvent, TimesRead,
};

impl World {
    /// Every seventh record is delayed, some of them until after the first events.
    pub(super) fn read_times(&mut self, leader: usize, partition: PartitionKey, from: Offset) {
        let Leader { state, term, .. } = &mut self.leaders[leader];
        let delayed = (from.get()..self.end).filter(|at| at % 7 == 6);
        let times = delayed
            .map(|at| (Offset::new(at), self.conditions.due_us(at)))
            .collect();
        let read = TimesRead::Times {
            to: Offset::new(self.end),
            times,
        };
        state.take_event(
            self.now,
            QueueEvent::Times {
                partition,
                term: *term,
                from,
                read,
            },
        );
    }

    pub(super) fn read_keys(&mut self, leader: usize, partition: PartitionKey, from: Offset) {
        let Leader { state, term, .. } = &mut self.leaders[leader];
        let keys = (from.get()..self.end).map(|at| key_of(Offset::new(at)));
        let event = QueueEvent::Keys {
            partition,
            term: *term,
            from,
            read: KeysRead::Keys(keys.collect()),
        };
        state.take_event(self.now, event);
    }

    /// A leader has read records, or some of them, and the member gets them.
    pub(super) fn lease(&mut self, term: u64, lease: Lease) {
        let Some(leader) = self.leaders.iter().position(|leader| leader.term == term) else {
            return;
        };
        let last = lease.records.iter().last().map(|(_, end)| end).unwrap();
        let to = match self.random(4) {
            0 => lease.records.first().unwrap().next(),
            _ => last,
        };
        let mut clients = self.clients.iter_mut();
        let client =
            clients.find(|client| client.stream == Some(lease.stream) && client.leader == leader);
        // The member knows this number no longer if it has got another one for the partition.
        let client = client.filter(|client| client.assignments.contains_key(&lease.assignment));
        if let Some(client) = client {
            let sent = |offset| offset < to && lease.records.contains(offset);
            let leased = |place: &Place| place.0 == lease.partition && sent(place.1);
            client.failed.retain(|place, _| !leased(place));
            client.unconfirmed.retain(|place, _| !leased(place));
            let failed = lease.failed.iter().filter(|(offset, _)| sent(*offset));
            let failed = failed.map(|(offset, attempts)| ((lease.partition, *offset), *attempts));
            client.failed.extend(failed);
            for (from, to) in lease.records.iter() {
                let offsets = (from.get()..to.get()).map(Offset::new);
                let offsets = offsets.filter(|offset| sent(*offset));
                client
                    .held
                    .extend(offsets.map(|offset| (lease.partition, offset)));
            }
        }
        let result = LeaseResult::Sent { to, bytes: 100 };
        let state = &mut self.leaders[leader].state;
        state.take_event(
            self.now,
            QueueEvent::LeaseRead {
                lease,
                term,
                result,
            },
        );
    }
}

#[test]
fn members_without_work_get_the_next_records() {
    let mut world = World::new(GroupOrder::None);
    world.end = 0;
    world.failover(&[]);
    (0..4).for_each(|at| world.apply(ModelStep::Start(at)));
    world.apply(ModelStep::Wait(1));
    // From now on, each member keeps what it gets.
    (0..4).for_each(|at| world.apply(ModelStep::Freeze(at)));
    world.apply(ModelStep::Wait(3));
    let held = world.clients.iter().map(|client| client.held.len());
    let held: Vec<usize> = held.collect();
    assert!(held.iter().all(|held| (1..=3).contains(held)), "{held:?}");
}

#[test]
fn records_count_once_when_a_partition_is_assigned_again() {
    let mut world = World::new(GroupOrder::None);
    world.apply(ModelStep::Start(0));
    world.apply(ModelStep::Wait(1));
    world.apply(ModelStep::Freeze(0));
    world.apply(ModelStep::Wait(3));
    let (id, held) = (
        MemberId::new(world.clients[0].id),
        world.clients[0].held.clone(),
    );
    let leased = |world: &World| {
        world.leaders[0]
            .state
            .loads
            .values()
            .map(|load| load.leased)
            .sum::<u64>()
    };
    assert_eq!((leased(&world), held.len()), (5, 5));
    world.leaders[0].state.send_assignments(id, None);
    for action in std::mem::take(&mut world.leaders[0].state.actions) {
        world.act(0, action);
    }
    assert_eq!(leased(&world), 5);
}
