//! The write that creates a group's position in a partition.

use super::*;

/// Polls the leader; returns its number of writes and the requests that it answered.
fn poll(world: &mut World) -> (usize, Vec<u64>) {
    let (actions, _) = world.leaders[0].state.poll(world.now);
    let is_write = |action: &&Action| matches!(action, Action::Write { .. });
    let answered = actions.iter().filter_map(|action| match action {
        Action::Answer { request, .. } => Some(*request),
        _ => None,
    });
    (actions.iter().filter(is_write).count(), answered.collect())
}

fn finish_write(world: &mut World) {
    let ownership = Ownership::of(world.log[&key(0)].get(GROUP));
    let Leader { state, term, .. } = &mut world.leaders[0];
    if state.written(world.now, key(0), *term, Ok(()), ownership) {
        world.set_partitions();
    }
}

#[test]
fn request_is_answered_only_by_its_own_write() {
    let mut world = World::new(GroupOrder::None);
    let with_position = world.log.insert(key(0), Cursors::default()).unwrap();
    world.failover(&[]);
    world.leaders[0]
        .state
        .change(1, key(0), CursorChange::Reopen);
    assert_eq!(poll(&mut world), (1, vec![]));

    // The log has the position, and the partitions are read again before the write returns.
    world.log.insert(key(0), with_position);
    world.set_partitions();
    world.leaders[0]
        .state
        .change(2, key(0), CursorChange::Reopen);
    assert_eq!(poll(&mut world), (0, vec![]));

    finish_write(&mut world);
    assert_eq!(poll(&mut world), (1, vec![1]));
    finish_write(&mut world);
    assert_eq!(poll(&mut world), (0, vec![2]));
}
