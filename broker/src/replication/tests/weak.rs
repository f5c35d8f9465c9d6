//! Logs that acknowledge before a flush: which entries they can lose, and which replicas may vote
//! afterwards.

use std::time::Duration;

use quorate_protocol::{ControlRecord, LogIndex, Offset};
use quorate_storage::{Crash, EntryKind};

use crate::replication::config::{Durability, GroupSpec};
use crate::replication::group::Group;
use crate::replication::membership::Change;
use crate::replication::open_error::OpenError;
use crate::replication::tests::node::replica;
use crate::replication::tests::test_machine::{GROUP, TestMachine};
use crate::replication::tests::trio::{ThreeBrokers, broker, run, spec};

/// Longer than any test.
const HOURLY: Durability = Durability::Interval(Duration::from_secs(3600));
const SOON: Durability = Durability::Interval(Duration::from_millis(10));

fn weak(durability: Durability, id: u64, holders: &[u64]) -> GroupSpec {
    GroupSpec {
        durability,
        ..spec(GROUP, id, holders)
    }
}

fn released(spec: GroupSpec) -> GroupSpec {
    GroupSpec {
        release: true,
        ..spec
    }
}

fn alone(durability: Durability) -> GroupSpec {
    GroupSpec {
        voters: vec![replica(1)],
        ..weak(durability, 1, &[1])
    }
}

/// The offsets at which a log records a loss.
fn losses(group: &Group<TestMachine>) -> Vec<Offset> {
    let reader = group.reader();
    let mut next = reader.first_index();
    let last = reader.last_index();
    let mut losses = Vec::new();
    while next <= last {
        for entry in reader.entries(next, last.next(), 1 << 20).unwrap() {
            next = entry.index.next();
            if entry.kind == EntryKind::Control
                && let Ok(ControlRecord::DataLoss { from }) = ControlRecord::decode(&entry.batch)
            {
                losses.push(from);
            }
        }
    }
    losses
}

fn empty() -> ThreeBrokers {
    ThreeBrokers {
        net: std::sync::Arc::default(),
        members: std::collections::BTreeMap::new(),
        disks: std::collections::BTreeMap::new(),
        starts: 0,
    }
}

async fn flushed(brokers: &ThreeBrokers, id: u64) {
    while brokers.members[&id].replication.is_unflushed() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Ends each test of a power cut: the brokers are stopped cleanly and then killed, and each time
/// the group continues with all its records.
async fn restart_and_kill(brokers: &mut ThreeBrokers, specs: &[GroupSpec]) {
    let ids: Vec<_> = specs.iter().map(|spec| spec.replica.get()).collect();
    for is_clean in [true, false] {
        let leader = brokers.leader(&ids).await;
        let before = brokers.propose(leader, 900).await.await.unwrap();
        for id in &ids {
            brokers.applied(*id, before.index).await;
        }

        for id in &ids {
            if is_clean {
                brokers.members[id].replication.shutdown().await;
            }
            brokers.crash(*id, Crash::Process);
        }
        for (id, spec) in ids.iter().zip(specs) {
            brokers.open(*id, spec.clone()).await.unwrap();
        }

        let leader = brokers.leader(&ids).await;
        let after = brokers.propose(leader, 901).await.await.unwrap();
        assert_eq!(after.offset.get(), before.offset.get() + 2);
    }
}

fn all_three(durability: Durability) -> [GroupSpec; 3] {
    [1, 2, 3].map(|id| weak(durability, id, &[1, 2, 3]))
}

#[test]
fn group_that_lost_committed_entries_opens_again() {
    run(async {
        let mut brokers = ThreeBrokers::start_as(HOURLY).await;
        let leader = brokers.leader(&[1, 2, 3]).await;
        for number in 0..50 {
            brokers.propose(leader, number).await.await.unwrap();
        }
        // The votes of an election flush the state logs, with the commit hints.
        let next = leader % 3 + 1;
        let last = brokers.group(leader).status().last;
        for id in 1..=3 {
            brokers.applied(id, last).await;
        }
        brokers.group(leader).transfer(replica(next));
        brokers.leader(&[next]).await;

        for id in 1..=3 {
            brokers.crash(id, Crash::Synced);
        }
        for (id, spec) in (1..).zip(all_three(HOURLY)) {
            brokers.open(id, released(spec)).await.unwrap();
        }
        let leader = brokers.leader(&[1, 2, 3]).await;
        assert!(brokers.group(leader).status().last < last);

        restart_and_kill(&mut brokers, &all_three(HOURLY)).await;
    });
}

#[test]
fn single_replica_keeps_flushed_records_and_records_the_loss() {
    run(async {
        let mut brokers = empty();
        brokers.open(1, alone(SOON)).await.unwrap();
        brokers.leader(&[1]).await;
        for number in 0..10 {
            brokers.propose(1, number).await.await.unwrap();
        }
        flushed(&brokers, 1).await;
        brokers.crash(1, Crash::Synced);
        brokers.open(1, released(alone(HOURLY))).await.unwrap();
        brokers.leader(&[1]).await;
        let receipt = brokers.propose(1, 10).await.await.unwrap();
        assert_eq!(receipt.offset, Offset::new(20), "what was flushed is there");
        assert_eq!(losses(brokers.group(1)), [Offset::new(20)]);
        let term = brokers.group(1).status().term;
        brokers.crash(1, Crash::Synced);
        brokers.open(1, released(alone(HOURLY))).await.unwrap();
        brokers.leader(&[1]).await;
        assert!(
            brokers.group(1).status().term > term,
            "votes are never lost"
        );
        let receipt = brokers.propose(1, 11).await.await.unwrap();
        assert_eq!(
            receipt.offset,
            Offset::new(20),
            "what was not flushed is gone"
        );
        restart_and_kill(&mut brokers, &[alone(HOURLY)]).await;
    });
}

#[test]
fn crashed_process_loses_nothing_of_a_single_replica() {
    run(async {
        let mut brokers = empty();
        brokers.open(1, alone(HOURLY)).await.unwrap();
        brokers.leader(&[1]).await;
        for number in 0..10 {
            brokers.propose(1, number).await.await.unwrap();
        }
        brokers.crash(1, Crash::Process);
        brokers.open(1, alone(HOURLY)).await.unwrap();
        brokers.leader(&[1]).await;
        let receipt = brokers.propose(1, 10).await.await.unwrap();
        assert_eq!(receipt.offset, Offset::new(20));
        assert_eq!(losses(brokers.group(1)), []);
        // A shutdown flushes the log, so that a power cut after it loses nothing.
        brokers.members[&1].replication.shutdown().await;
        brokers.crash(1, Crash::Synced);
        brokers.open(1, alone(HOURLY)).await.unwrap();
        brokers.leader(&[1]).await;
        assert_eq!(
            brokers.propose(1, 11).await.await.unwrap().offset,
            Offset::new(22)
        );
    });
}

#[test]
fn replica_that_may_have_lost_entries_is_replaced() {
    run(async {
        for durability in [HOURLY, Durability::Memory] {
            let mut brokers = ThreeBrokers::start_as(durability).await;
            let leader = brokers.leader(&[1, 2, 3]).await;
            let forgetful = leader % 3 + 1;
            for number in 0..10 {
                brokers.propose(leader, number).await.await.unwrap();
            }
            let last = brokers.group(leader).status().last;
            brokers.applied(forgetful, last).await;
            brokers.crash(forgetful, Crash::Synced);
            let refused = brokers
                .open(forgetful, weak(durability, forgetful, &[1, 2, 3]))
                .await;
            assert!(
                matches!(&refused, Err(error @ OpenError::Forgetful { .. }) if error.is_damage())
            );
            // Another replica replaces it.
            let mut holders = vec![1, 2, 3];
            holders.retain(|id| *id != forgetful);
            holders.push(4);
            brokers
                .open(4, weak(durability, 4, &holders))
                .await
                .unwrap();
            let assigned = spec(GROUP, leader, &holders).holders;
            for id in holders.iter().filter(|id| **id != 4) {
                brokers.members[id]
                    .replication
                    .set_holders(GROUP, assigned.clone());
            }
            let changes = vec![Change::Learner(replica(4))];
            brokers.group(leader).change(changes).await.unwrap();
            brokers.applied(4, last).await;
            let swap = vec![
                Change::Voter(replica(4)),
                Change::Remove(replica(forgetful)),
            ];
            brokers.group(leader).change(swap).await.unwrap();
            let receipt = brokers.propose(leader, 10).await.await.unwrap();
            assert_eq!(receipt.offset, Offset::new(20));
            assert_eq!(losses(brokers.group(leader)), []);
        }
    });
}

#[test]
fn log_in_memory_exists_until_the_process_ends() {
    run(async {
        let mut brokers = empty();
        brokers.open(1, alone(Durability::Memory)).await.unwrap();
        brokers.leader(&[1]).await;
        for number in 0..5 {
            brokers.propose(1, number).await.await.unwrap();
        }
        let replication = brokers.members[&1].replication.clone();
        replication.close_group(GROUP).await;
        let group = replication.open(alone(Durability::Memory), TestMachine::default());
        let group = group.await.unwrap();
        group.watch().wait_for(|status| status.ready).await.unwrap();
        assert_eq!(group.reader().log_end(), Offset::new(10));
        let term = group.status().term;
        replication.shutdown().await;
        brokers.crash(1, Crash::Process);
        let refused = brokers.open(1, alone(Durability::Memory)).await;
        assert!(matches!(refused, Err(OpenError::Forgetful { .. })));
        brokers
            .open(1, released(alone(Durability::Memory)))
            .await
            .unwrap();
        brokers.leader(&[1]).await;
        assert!(brokers.group(1).status().term > term);
        assert_eq!(losses(brokers.group(1)), [Offset::ZERO]);
        assert_eq!(
            brokers.propose(1, 5).await.await.unwrap().offset,
            Offset::ZERO
        );
        let replication = &brokers.members[&1].replication;
        let dir = spec(GROUP, 1, &[1]).dir;
        replication.delete(GROUP, replica(1), dir).await.unwrap();
        let anew = GroupSpec {
            replica: replica(9),
            voters: vec![replica(9)],
            ..alone(Durability::Memory)
        };
        let group = replication
            .open(anew, TestMachine::default())
            .await
            .unwrap();
        assert_eq!(
            group.reader().last_index(),
            LogIndex::new(1),
            "nothing is left"
        );
    });
}

/// All brokers lose power at once. The longest remaining log wins.
#[test]
fn group_records_the_loss_when_all_replicas_lost_entries() {
    run(async {
        for durability in [SOON, Durability::Memory] {
            let mut brokers = ThreeBrokers::start_as(durability).await;
            let leader = brokers.leader(&[1, 2, 3]).await;
            for number in 0..10 {
                brokers.propose(leader, number).await.await.unwrap();
            }
            let last = brokers.group(leader).status().last;
            for id in 1..=3 {
                brokers.applied(id, last).await;
                flushed(&brokers, id).await;
            }
            for id in 1..=3 {
                brokers.crash(id, Crash::Synced);
            }
            for id in 1..=3 {
                let spec = weak(durability, id, &[1, 2, 3]);
                let refused = brokers.open(id, spec.clone()).await;
                assert!(matches!(refused, Err(OpenError::Forgetful { .. })));
                brokers.open(id, released(spec)).await.unwrap();
            }
            let leader = brokers.leader(&[1, 2, 3]).await;
            let receipt = brokers.propose(leader, 10).await.await.unwrap();
            let kept = if durability == SOON { 20 } else { 0 };
            assert_eq!(receipt.offset, Offset::new(kept));
            assert_eq!(losses(brokers.group(leader)), [Offset::new(kept)]);
            if durability == SOON {
                restart_and_kill(&mut brokers, &all_three(SOON)).await;
            }
        }
    });
}

/// One replica was isolated while the others acknowledged entries and lost them. It has lost
/// nothing itself, and leads first.
#[test]
fn leader_elected_by_replicas_that_lost_data_records_the_loss() {
    run(async {
        let later = Durability::Interval(Duration::from_secs(2));
        let mut brokers = ThreeBrokers::start_as(later).await;
        let leader = brokers.leader(&[1, 2, 3]).await;
        for number in 0..10 {
            brokers.propose(leader, number).await.await.unwrap();
        }
        let last = brokers.group(leader).status().last;
        for id in 1..=3 {
            brokers.applied(id, last).await;
            flushed(&brokers, id).await;
        }
        let faithful = leader % 3 + 1;
        brokers.net.cut.lock().insert(broker(faithful));
        for number in 10..15 {
            brokers.propose(leader, number).await.await.unwrap();
        }
        let forgetful: Vec<_> = (1..=3).filter(|id| *id != faithful).collect();
        for id in &forgetful {
            brokers.crash(*id, Crash::Synced);
        }
        for id in &forgetful {
            let spec = released(weak(later, *id, &[1, 2, 3]));
            brokers.open(*id, spec).await.unwrap();
        }
        brokers.net.cut.lock().clear();
        assert_eq!(brokers.leader(&[1, 2, 3]).await, faithful);
        let receipt = brokers.propose(faithful, 15).await.await.unwrap();
        assert_eq!(receipt.offset, Offset::new(20));
        assert_eq!(losses(brokers.group(faithful)), [Offset::new(20)]);
        // The next leader does not record the loss again.
        let next = forgetful[0];
        brokers.applied(next, receipt.index).await;
        brokers.group(faithful).transfer(replica(next));
        assert_eq!(brokers.leader(&[next]).await, next);
        let receipt = brokers.propose(next, 16).await.await.unwrap();
        assert_eq!(receipt.offset, Offset::new(22));
        assert_eq!(losses(brokers.group(next)), [Offset::new(20)]);
        restart_and_kill(&mut brokers, &all_three(later)).await;
    });
}
