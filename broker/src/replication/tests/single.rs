//! A Raft group with one replica, through the public interface, on simulated and real disks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::memory::MemoryAccount;
use quorate_protocol::{ByteSize, GroupId, GroupTag, LogIndex, Offset, ReplicaId};
use quorate_storage::{
    Crash, DiskStorage, IoPool, LogConfig, ReadMode, ReadOutcome, SimulatedStorage, Storage,
};
use tokio_util::task::TaskTracker;

use crate::replication::tests::test_machine::{GROUP, TestMachine, TestProposal, time};
use crate::replication::{
    Durability, Environment, Group, GroupError, GroupSpec, OpenError, Replication,
    ReplicationConfig,
};

fn spec(dir: &str, segment_bytes: u64) -> GroupSpec {
    GroupSpec {
        group: GROUP,
        tag: GroupTag::new(3),
        replica: ReplicaId::new(11),
        voters: vec![ReplicaId::new(11)],
        holders: Vec::new(),
        durability: Durability::Flush,
        release: false,
        dir: PathBuf::from(dir),
        log: LogConfig {
            segment_bytes: ByteSize::new(segment_bytes),
            segment_age: Duration::ZERO,
            compacted: false,
        },
    }
}

fn start(storage: &Arc<SimulatedStorage>) -> Replication<TestMachine> {
    start_on(Arc::clone(storage) as Arc<dyn Storage>, "/state.log")
}

fn start_on(storage: Arc<dyn Storage>, state_log: &str) -> Replication<TestMachine> {
    let environment = Environment {
        storage,
        now: Arc::new(|| time(1)),
        tracker: TaskTracker::new(),
        state_log: PathBuf::from(state_log).into(),
        peers: None,
        metrics: Arc::default(),
    };
    Replication::start(
        environment,
        ReplicationConfig::default(),
        &MemoryAccount::default(),
    )
    .unwrap()
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        tokio::time::timeout(Duration::from_secs(30), test)
            .await
            .expect("nothing hangs");
    });
}

async fn ready(group: &Group<TestMachine>) {
    group.watch().wait_for(|status| status.ready).await.unwrap();
}

/// Opens a group and waits until it leads.
async fn open(replication: &Replication<TestMachine>, spec: GroupSpec) -> Group<TestMachine> {
    let group = replication
        .open(spec, TestMachine::default())
        .await
        .unwrap();
    ready(&group).await;
    group
}

async fn write(group: &Group<TestMachine>, number: u64) -> Result<Offset, GroupError> {
    let ticket = group
        .propose(TestProposal::Write {
            number,
            records: 3,
            len: 40,
        })
        .await?;
    ticket.await.map(|receipt| receipt.offset)
}

fn data(group: &Group<TestMachine>) -> u64 {
    let reader = group.reader();
    let mut next = reader.log_start();
    let end = reader.log_end();
    let mut records = 0;
    while next < end {
        let read = reader
            .read(next, end, usize::MAX, ReadMode::Blocking)
            .unwrap();
        let ReadOutcome::Batches(batches) = read else {
            panic!("blocking reads do not give up")
        };
        next = batches.last().unwrap().next_offset();
        records += batches
            .iter()
            .map(|batch| u64::from(batch.record_count()))
            .sum::<u64>();
    }
    records
}

#[test]
fn a_sole_voter_acknowledges_and_remembers_after_a_power_cut() {
    run(async {
        let storage = Arc::new(SimulatedStorage::inline());
        let mut next = 0;
        for life in 0..7 {
            let replication = start(&storage);
            let group = open(&replication, spec("/g", 1 << 20)).await;
            for number in 0..50 {
                assert_eq!(write(&group, number).await, Ok(Offset::new(next)));
                next += 3;
            }
            assert_eq!(data(&group), next);
            if life == 2 || life == 4 {
                replication.shutdown().await;
                assert_eq!(write(&group, 0).await, Err(GroupError::Closed));
            }
            // The power cuts are followed by a clean restart and a kill.
            storage.crash(if life < 4 {
                Crash::Synced
            } else {
                Crash::Process
            });
        }
    });
}

#[test]
fn tickets_settle_at_commit_at_apply_or_at_once() {
    run(async {
        let storage = Arc::new(SimulatedStorage::inline());
        let replication = start(&storage);
        let group = open(&replication, spec("/g", 1 << 20)).await;
        let first = group
            .propose(TestProposal::Write {
                number: 1,
                records: 2,
                len: 5,
            })
            .await
            .unwrap();
        let again = group.propose(TestProposal::Again).await.unwrap();
        let peek = group.propose(TestProposal::Peek).await.unwrap();
        let late = group
            .propose(TestProposal::WriteAtApply { number: 2 })
            .await
            .unwrap();
        let first = first.await.unwrap();
        assert_eq!(again.await.unwrap(), first);
        assert_eq!(peek.await.unwrap().offset, Offset::new(2));
        let late = late.await.unwrap();
        assert_eq!(
            (late.offset, late.index),
            (Offset::new(2), first.index.next())
        );
    });
}

#[test]
fn retention_removes_files_and_survives_a_restart() {
    run(async {
        let storage = Arc::new(SimulatedStorage::inline());
        let replication = start(&storage);
        let group = open(&replication, spec("/g", 8 << 10)).await;
        for number in 0..120 {
            write(&group, number).await.unwrap();
        }
        let segments = group.reader().segments();
        assert!(segments.len() > 3);
        let point = segments[1].last_index;
        let begin = segments[2].base_offset;
        let ticket = group.propose(TestProposal::Trim(point)).await.unwrap();
        ticket.await.unwrap();
        group
            .watch()
            .wait_for(|status| status.first == point.next())
            .await
            .unwrap();
        write(&group, 1).await.unwrap();
        assert_eq!(
            (group.reader().first_index(), group.reader().log_start()),
            (point.next(), begin)
        );
        storage.crash(Crash::Synced);
        let replication = start(&storage);
        let group = open(&replication, spec("/g", 8 << 10)).await;
        assert_eq!(group.reader().log_start(), begin);
        assert_eq!(data(&group), 121 * 3 - begin.get());
    });
}

#[test]
fn failed_checkpoint_or_removal_only_delays_retention() {
    for ending in [".ckpt.tmp", ".seg"] {
        run(async {
            let storage = Arc::new(SimulatedStorage::inline());
            let replication = start(&storage);
            let group = open(&replication, spec("/g", 8 << 10)).await;
            let base = group.reader().first_index().get();
            let oldest = PathBuf::from(format!("/g/{base:020}.seg"));
            storage.protect(Some(ending));
            for number in 0..120 {
                write(&group, number).await.unwrap();
            }
            let segments = group.reader().segments();
            let trim = TestProposal::Trim(segments[1].last_index);
            group.propose(trim).await.unwrap().await.unwrap();
            write(&group, 120).await.unwrap();
            assert!(storage.exists(&oldest).unwrap());
            storage.protect(None);
            while storage.exists(&oldest).unwrap() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            write(&group, 121).await.unwrap();
            storage.crash(Crash::Synced);
            let replication = start(&storage);
            let group = open(&replication, spec("/g", 8 << 10)).await;
            let begin = group.reader().log_start();
            assert!(begin <= segments[2].base_offset);
            assert_eq!(data(&group), 122 * 3 - begin.get());
        });
    }
}

#[test]
fn full_disk_refuses_proposals_until_there_is_space() {
    run(async {
        let storage = Arc::new(SimulatedStorage::inline());
        let replication = start(&storage);
        let group = open(&replication, spec("/g", 64 << 10)).await;
        storage.limit_space(Some(0));
        // Preallocated space may still take some records.
        let mut waiting = Vec::new();
        let mut number = 0;
        while !group.status().disk_full {
            let ticket = group
                .propose(TestProposal::Write {
                    number,
                    records: 1,
                    len: 4000,
                })
                .await
                .unwrap();
            waiting.push(ticket);
            number += 1;
            tokio::task::yield_now().await;
            assert!(number < 10_000);
        }
        let full = write(&group, 0).await;
        assert_eq!(full, Err(GroupError::DiskFull));
        storage.limit_space(None);
        let mut settled = 0;
        for ticket in waiting {
            settled += u64::from(ticket.await.is_ok());
        }
        assert_eq!(group.reader().log_end(), Offset::new(settled));
        group
            .watch()
            .wait_for(|status| !status.disk_full)
            .await
            .unwrap();
        assert!(write(&group, 1).await.is_ok());
    });
}

#[test]
fn checkpoint_is_retried_after_the_disk_was_full() {
    run(async {
        let storage = Arc::new(SimulatedStorage::queued());
        let checkpoints = || {
            let named = storage.list("/g".as_ref()).unwrap();
            named
                .iter()
                .filter(|file| file.name.ends_with(".ckpt"))
                .count()
        };
        let replication = start(&storage);
        let group = flushed(
            &storage,
            replication.open(spec("/g", 8 << 10), TestMachine::default()),
        );
        let group = group.await.unwrap();
        flushed(&storage, ready(&group)).await;
        let before = checkpoints();
        for number in 0..40 {
            flushed(&storage, write(&group, number)).await.unwrap();
        }
        settled(&group).await;
        storage.limit_space(Some(0));
        while storage.run_one_of(IoPool::Background) {}
        settled(&group).await;
        storage.limit_space(None);
        while checkpoints() == before {
            tokio::time::sleep(Duration::from_millis(1)).await;
            while storage.run_one_of(IoPool::Background) {}
        }
    });
}

#[test]
fn journal_is_not_used_with_less_than_a_gibibyte_free() {
    for (free, generations) in [(1 << 30) - 1, 2 << 30].into_iter().zip([0, 1]) {
        run(async {
            let storage = Arc::new(SimulatedStorage::inline());
            let replication = start(&storage);
            let other = GroupSpec {
                group: GroupId::new(77),
                replica: ReplicaId::new(12),
                voters: vec![ReplicaId::new(12)],
                ..spec("/h", 1 << 20)
            };
            let mut groups = Vec::new();
            for spec in [spec("/g", 1 << 20), other] {
                groups.push(open(&replication, spec).await);
                // Before two groups have written, which would begin a generation.
                storage.limit_space(Some(free));
            }
            for (number, group) in (0..8).zip(groups.iter().cycle()) {
                write(group, number).await.unwrap();
            }
            let found = storage.list("/state.log-journal".as_ref());
            assert_eq!(found.map_or(0, |found| found.len()), generations);
        });
    }
}

/// Does the flushes of the simulated disk until `work` is done.
async fn flushed<T>(storage: &SimulatedStorage, work: impl Future<Output = T>) -> T {
    let flushing = async {
        loop {
            storage.run_one_of(IoPool::Flush);
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        done = work => done,
        () = flushing => unreachable!(),
    }
}

/// Lets the shard's task do all that it can.
async fn settled(group: &Group<TestMachine>) {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(group.status().ready);
}

#[test]
fn panic_of_the_shard_outside_a_replica_poisons_the_volume() {
    run(async {
        let started = Arc::new(std::sync::OnceLock::new());
        let fails = Arc::clone(&started);
        let environment = Environment {
            storage: Arc::new(SimulatedStorage::inline()),
            now: Arc::new(move || {
                assert!(fails.get().is_none(), "planted");
                time(1)
            }),
            tracker: TaskTracker::new(),
            state_log: PathBuf::from("/state.log").into(),
            peers: None,
            metrics: Arc::default(),
        };
        let replication = Replication::start(
            environment,
            ReplicationConfig::default(),
            &MemoryAccount::default(),
        )
        .unwrap();
        started.set(()).unwrap();
        let mut poisoned = replication.poisoned();
        drop(
            replication
                .open(spec("/g", 1 << 20), TestMachine::default())
                .await,
        );
        let poison = poisoned.wait_for(Option::is_some).await.unwrap().clone();
        assert!(poison.unwrap().error.contains("panicked"));
    });
}

#[test]
fn a_failed_flush_acknowledges_nothing_and_poisons_the_volume() {
    run(async {
        let storage = Arc::new(SimulatedStorage::inline());
        let replication = start(&storage);
        let group = open(&replication, spec("/g", 1 << 20)).await;
        let mut poisoned = replication.poisoned();
        storage.fail_sync_after(0);
        assert_eq!(write(&group, 1).await, Err(GroupError::Poisoned));
        let poison = poisoned.wait_for(Option::is_some).await.unwrap().clone();
        assert!(poison.is_some_and(|poison| !poison.error.is_empty()));
        assert_eq!(write(&group, 2).await, Err(GroupError::Poisoned));
        assert!(group.status().poisoned);
        replication.shutdown().await;
        replication.close_group(GROUP).await;
        storage.crash(Crash::Synced);
        let replication = start(&storage);
        let group = open(&replication, spec("/g", 1 << 20)).await;
        assert_eq!(write(&group, 3).await, Ok(Offset::ZERO));
    });
}

#[test]
fn a_group_is_closed_opened_again_and_deleted() {
    run(async {
        let storage = Arc::new(SimulatedStorage::inline());
        let replication = start(&storage);
        for life in 0..3 {
            let group = open(&replication, spec("/g", 1 << 20)).await;
            let again = replication
                .open(spec("/g", 1 << 20), TestMachine::default())
                .await;
            assert!(matches!(again, Err(OpenError::Occupied { .. })));
            assert_eq!(write(&group, 1).await, Ok(Offset::new(3 * life)));
            replication.close_group(GROUP).await;
            assert_eq!(write(&group, 1).await, Err(GroupError::Closed));
        }
        replication
            .delete(GROUP, ReplicaId::new(11), "/g".into())
            .await
            .unwrap();
        let group = open(&replication, spec("/g", 1 << 20)).await;
        assert_eq!(write(&group, 1).await, Ok(Offset::ZERO));
        assert_eq!(group.status().first, LogIndex::new(2));
    });
}

#[test]
fn many_proposals_at_once_keep_their_order_on_a_real_disk() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state.log");
        let storage: Arc<dyn Storage> = Arc::new(DiskStorage::new());
        let replication = start_on(storage, state.to_str().unwrap());
        let place = dir.path().join("g");
        let group = open(&replication, spec(place.to_str().unwrap(), 1 << 20)).await;
        let mut tickets = Vec::new();
        for number in 0..2000 {
            tickets.push(
                group
                    .propose(TestProposal::Write {
                        number,
                        records: 1,
                        len: 900,
                    })
                    .await
                    .unwrap(),
            );
        }
        for (number, ticket) in tickets.into_iter().enumerate() {
            assert_eq!(ticket.await.unwrap().offset, Offset::new(number as u64));
        }
        assert_eq!(data(&group), 2000);
        replication.shutdown().await;
    });
}

#[test]
fn many_groups_share_a_state_log_and_come_back_together() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state.log");
        for life in 0..3_u64 {
            let storage: Arc<dyn Storage> = Arc::new(DiskStorage::new());
            let replication = start_on(storage, state.to_str().unwrap());
            let mut lives = tokio::task::JoinSet::new();
            for number in 0..40_u32 {
                let place = dir.path().join(format!("g{number}"));
                let mut spec = spec(place.to_str().unwrap(), 1 << 20);
                spec.group = GroupId::new(number);
                spec.replica = ReplicaId::new(100 + u64::from(number));
                spec.voters = vec![spec.replica];
                let replication = replication.clone();
                lives.spawn(async move {
                    let group = open(&replication, spec).await;
                    assert_eq!(write(&group, 1).await, Ok(Offset::new(3 * life)));
                    group.status().term
                });
            }
            while let Some(term) = lives.join_next().await {
                assert_eq!(term.unwrap().get(), 2 + life, "each life is one election");
            }
            if life == 1 {
                replication.shutdown().await;
            }
        }
    });
}
