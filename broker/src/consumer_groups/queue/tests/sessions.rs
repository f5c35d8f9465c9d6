//! How long records wait for a disconnected member.

use std::time::Duration;

use quorate_protocol::{GroupOrder, Offset};

use crate::consumer_groups::queue::tests::records::key;
use crate::consumer_groups::queue::tests::steps::ModelStep;
use crate::consumer_groups::queue::tests::{GROUP, SESSION, World};

/// Lets a member end, then changes the leader every 4 s until the others have handled everything:
/// that is less than the session timeout of 6 s, and 2 s more than the wait for the leader before
/// it.
fn end_under_many_leaders(end: ModelStep) {
    let mut world = World::new(GroupOrder::None);
    world.apply(ModelStep::Start(0));
    world.apply(ModelStep::Wait(4));
    world.apply(end);
    world.apply(ModelStep::Start(1));
    let ended = world.now;
    while world
        .log
        .values()
        .any(|log| log.get(GROUP).unwrap().lag(Offset::new(world.end)) > 0)
    {
        world.apply(ModelStep::Wait(16));
        world.failover(&[]);
        assert!(world.now < ended + SESSION * 8, "{:?}", world.log);
    }
}

#[test]
fn new_leaders_do_not_wait_for_a_whole_session_again() {
    end_under_many_leaders(ModelStep::Kill(0));
}

#[test]
fn silent_member_counts_as_away_before_its_session_is_over() {
    end_under_many_leaders(ModelStep::Freeze(0));
}

#[test]
fn member_that_comes_back_has_its_whole_session_time_again() {
    let mut world = World::new(GroupOrder::None);
    let stored = |world: &World| {
        let cursor = world.log[&key(0)].get(GROUP).unwrap();
        let (_, holder) = cursor.holders().next().unwrap();
        Duration::from_millis(u64::from(holder.session_ms))
    };
    world.apply(ModelStep::Start(0));
    world.apply(ModelStep::Wait(4));
    world.failover(&[]);
    world.apply(ModelStep::Freeze(0));
    world.apply(ModelStep::Wait(26));
    assert!(stored(&world) < SESSION, "{:?}", stored(&world));
    world.apply(ModelStep::Thaw(0));
    world.apply(ModelStep::Wait(4));
    assert_eq!(stored(&world), SESSION);
}

/// The session of member 0 expires at the deposed leader, which still reaches member 2. Meanwhile
/// the new leader confirms an ack with one of member 0's receipts.
#[test]
fn deposed_leader_leases_no_record_of_an_expired_member() {
    use ModelStep::{Failover, Freeze, Redrive, Start, Wait};
    let history = vec![
        Redrive,
        Start(0),
        Start(2),
        Wait(30),
        Freeze(0),
        Redrive,
        Wait(17),
        Failover(vec![2]),
    ];
    World::run(GroupOrder::None, history, 2_801_320_340_128_127_798);
}

/// Member 0 claims its records from the new leader just before its session ends, and the deposed
/// leader takes it for dead.
#[test]
fn deposed_leader_leases_no_record_of_a_member_that_moved() {
    use ModelStep::{Failover, Freeze, Start, Thaw, Wait};
    for seed in 0..10 {
        let history = vec![
            Start(0),
            Start(2),
            Wait(29),
            Freeze(0),
            Wait(18),
            Failover(vec![2]),
            Thaw(0),
            Wait(1),
            Freeze(0),
            Wait(8),
        ];
        World::run(GroupOrder::None, history, seed);
    }
}
