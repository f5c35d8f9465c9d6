//! Cancelled removals, applied to the replicated state.

use quorate_protocol::{ErrorCode, MoveReason};

use crate::metadata::balancer::command::BalanceCommand;
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::state::command::Command;
use crate::metadata::tests::balancing::{Balanced, id};

fn remove(broker: u16) -> Command {
    Command::Plan(PlanCommand::RemoveBroker { id: id(broker) })
}

fn cancel(broker: u16) -> Command {
    Command::Plan(PlanCommand::CancelRemoval { id: id(broker) })
}

fn forget(broker: u16) -> Command {
    Command::Plan(PlanCommand::ForgetBroker { id: id(broker) })
}

/// Five brokers and one partition on the first three, after these commands.
fn after(commands: impl IntoIterator<Item = Command>) -> Balanced {
    let mut cluster = Balanced::new(false);
    assert!(cluster.apply(Command::RaiseLevel { level: 4 }));
    for command in commands {
        assert!(cluster.apply(command.clone()), "{command:?}");
    }
    cluster
}

/// The brokers that have to delete a replica.
fn deleting(cluster: &Balanced) -> Vec<u16> {
    let holders = cluster
        .0
        .deleted
        .values()
        .flat_map(|deleted| deleted.holders.keys());
    holders.map(|broker| broker.get()).collect()
}

#[test]
fn cancelled_removal_restores_the_partition_as_it_was() {
    let assignment =
        |cluster: &Balanced| cluster.0.topology.assignment(cluster.partition()).cloned();
    let mut cluster = after([remove(1)]);
    let (partition, to) = (
        cluster.partition(),
        cluster.step(MoveReason::REQUESTED, 0, 0).expected,
    );
    assert!(cluster.apply(cancel(1)));
    assert_eq!(cluster.brokers(), [vec![1, 2, 3, 4], vec![1, 2, 3]]);
    assert!(
        !cluster.apply(Command::Plan(PlanCommand::CompleteMove { partition, to })),
        "a late report"
    );
    cluster.complete();
    let untouched = after([]);
    assert_eq!(assignment(&cluster), assignment(&untouched));
    assert_eq!(cluster.0.topology.brokers, untouched.0.topology.brokers);
    assert_eq!(cluster.0.topology.balancing, untouched.0.topology.balancing);
    assert_eq!(deleting(&cluster), [4]);
}

#[test]
fn first_of_cancellation_and_completion_decides() {
    let moved = || {
        let mut cluster = after([remove(1)]);
        cluster.complete();
        cluster
    };
    let mut kept = moved();
    assert!(kept.apply(cancel(1)) && !kept.apply(forget(1)));
    assert_eq!(kept.brokers(), [[4, 2, 3]; 2]);
    let once = kept.0.clone();
    assert!(kept.apply(cancel(1)) && kept.0 == once);

    let mut gone = moved();
    assert!(gone.apply(forget(1)));
    let refused = gone.0.apply(cancel(1)).unwrap_err();
    assert!(refused.detail.contains("is complete"), "{refused}");
}

#[test]
fn removal_is_not_cancelled_below_feature_level_4() {
    let mut cluster = Balanced::new(false);
    assert!(cluster.apply(remove(1)));
    let refused = cluster.0.apply(cancel(1)).unwrap_err();
    assert_eq!(refused.code, ErrorCode::FEATURE_NOT_FINALIZED);
}

#[test]
fn other_removal_continues_when_one_is_cancelled() {
    let mut cluster = after([remove(1), remove(2), cancel(1)]);
    cluster.complete();
    assert_eq!(cluster.brokers(), [[1, 3, 5]; 2]);
    assert_eq!(deleting(&cluster), [2, 4]);
    assert!(cluster.apply(forget(2)));
}

#[test]
fn cancelled_removal_keeps_a_replica_that_had_no_successor() {
    let mut cluster = after([remove(5), remove(4), remove(3)]);
    assert_eq!(cluster.brokers()[1], [1, 2]);
    assert!(cluster.apply(cancel(3)));
    assert_eq!(cluster.brokers(), [[1, 2, 3]; 2]);
}

#[test]
fn kept_broker_deletes_the_replica_that_it_was_getting() {
    let mut cluster = after([]);
    assert!(cluster.take(MoveReason::REPLICAS, 3, 4));
    assert!(cluster.apply(remove(4)) && cluster.apply(cancel(4)));
    cluster.complete();
    assert_eq!(cluster.brokers(), [[1, 2, 5]; 2]);
    assert_eq!(deleting(&cluster), [3, 4]);
}

#[test]
fn cancelled_removal_does_not_return_to_a_lost_disk() {
    let replace = Command::Plan(PlanCommand::ReplaceBroker { id: id(1) });
    let cluster = after([replace, remove(1), cancel(1)]);
    assert_eq!(cluster.brokers()[1], [4, 2, 3]);
}

#[test]
fn advice_names_the_command_that_cancels_the_move() {
    let advice = |cluster: &Balanced| cluster.0.topology.cancel_advice(cluster.partition());
    let mut removal = after([remove(1)]);
    assert!(advice(&removal).contains("`quorate cluster remove 1 --cancel`"));
    let command = Command::Balance(BalanceCommand::Cancel(removal.partition()));
    let refused = removal.0.apply(command).unwrap_err();
    assert!(
        refused
            .detail
            .contains("`quorate cluster remove 1 --cancel`"),
        "{refused}"
    );

    let mut moving = after([]);
    assert!(moving.take(MoveReason::REPLICAS, 3, 4));
    assert!(advice(&moving).contains("`quorate cluster move orders 0 --cancel`"));
    let rebuild = after([Command::Plan(PlanCommand::ReplaceBroker { id: id(1) })]);
    assert_eq!(advice(&rebuild), "");
}
