//! A leader whose older message ids are in files, on a volume that works only when the test says
//! so.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::{
    ByteSize, ErrorCode, GroupId, GroupTag, HybridTime, LogIndex, Offset, ReplicaId, Term,
    TopicSettings,
};
use quorate_storage::{
    Checkpoint, LogConfig, LogIdentity, OpenedLog, ReservedStorage, SimulatedStorage, Storage,
    create_log, open_log,
};

use crate::partition::dedup::filed::FULL_DISK_IDS_MAX;
use crate::partition::dedup::{TABLE_IDS_DEFAULT, WindowSizes};
use crate::partition::tests::pair::{Answer, Batch, Pair, machine, receipt, refusal, with_ids};
use crate::partition::{Proposal, Reply};
use crate::replication::StateMachine;

const TABLE_IDS: usize = 4;

fn empty_log(storage: &Arc<dyn Storage>) -> OpenedLog {
    let identity = LogIdentity {
        group: GroupId::new(3),
        tag: GroupTag::new(9),
        replica: ReplicaId::new(1),
    };
    let first = Checkpoint {
        index: LogIndex::new(1),
        term: Term::new(1),
        membership: Bytes::new(),
        next_offset: Offset::ZERO,
        last_time: HybridTime::default(),
        log_start: Offset::ZERO,
        chain: 0,
        state: Bytes::new(),
    };
    let dir = Path::new("g/3");
    create_log(storage, dir, identity, &first).unwrap();
    let config = LogConfig {
        segment_bytes: ByteSize::new(1 << 20),
        segment_age: Duration::ZERO,
        compacted: false,
    };
    open_log(storage, dir, config).unwrap()
}

struct FilingLeader {
    pair: Pair,
    volume: Arc<SimulatedStorage>,
    log: OpenedLog,
    producers: u64,
}

impl FilingLeader {
    fn new(settings: TopicSettings) -> Self {
        let volume = Arc::new(SimulatedStorage::queued());
        // As in a broker, small files can be written on a full disk.
        let reserved =
            ReservedStorage::new(Arc::clone(&volume) as _, "reserve".into(), Box::new(|| ()));
        reserved.refill();
        let log = empty_log(&(Arc::new(reserved) as _));
        let mut pair = Pair::new(settings);
        pair.machine = pair.machine.with_table_ids(TABLE_IDS);
        pair.machine.attach(&log.reader).unwrap();
        Self {
            pair,
            volume,
            log,
            producers: 0,
        }
    }

    fn within(windows: &Arc<WindowSizes>) -> Self {
        let mut leader = Self::new(TopicSettings::default());
        let machine = leader.pair.machine.with_table_ids(TABLE_IDS_DEFAULT);
        leader.pair.machine = machine.within(windows);
        leader
    }

    fn filed(&self) -> u64 {
        self.log.reader.ids().tables().count()
    }

    fn batch(&mut self, ids: &[u128]) -> Batch {
        self.producers += 1;
        Batch {
            producer: self.producers,
            ..with_ids(0, ids)
        }
    }

    fn is_ready_for(&mut self, batch: &Batch) -> bool {
        let proposal = Proposal::Publish {
            route: crate::partition::BatchRoute::default(),
            draft: batch.draft(),
            condition: None,
            early: false,
        };
        let slot = self.pair.slot();
        self.pair.machine.prepare(&proposal, slot)
    }

    /// Lets the volume do all its work.
    fn settle(&mut self) {
        self.pair.machine.can_apply();
        while self.volume.run_one() {}
        assert!(self.pair.machine.can_apply());
    }

    fn publish(&mut self, ids: &[u128]) -> Answer {
        let batch = self.batch(ids);
        while !self.is_ready_for(&batch) {
            assert!(self.volume.run_one());
        }
        let answer = self.pair.publish(&batch);
        self.pair.commit_all();
        self.settle();
        answer
    }
}

#[test]
fn ids_in_files_and_in_memory_get_their_first_receipt() {
    let mut leader = FilingLeader::new(TopicSettings::default());
    let first = receipt(&leader.publish(&[1, 2, 3, 4]));
    leader.publish(&[5]);
    assert_eq!(leader.log.reader.ids().tables().end(), Offset::new(4));
    let again = receipt(&leader.publish(&[3, 4, 5]));
    assert!(again.duplicate);
    assert_eq!(
        (again.base_offset, again.append_time),
        (Some(Offset::new(2)), first.append_time)
    );
    let Answer::Now(Reply::Refused(partial)) = leader.publish(&[9, 5, 2]) else {
        panic!("two of the three are known");
    };
    assert_eq!(
        partial.duplicates,
        [(1, Offset::new(4)), (2, Offset::new(1))]
    );
    assert_eq!(
        refusal(&leader.publish(&[9, 9])),
        Some(ErrorCode::INVALID_ARGUMENT)
    );
    assert!(!receipt(&leader.publish(&[9])).duplicate);
}

#[test]
fn id_that_reaches_a_file_during_a_search_is_known() {
    let mut leader = FilingLeader::new(TopicSettings::default());
    leader.publish(&[1, 2, 3, 4]);
    let newer = leader.batch(&[5, 6, 7, 8]);
    leader.pair.publish(&newer);
    leader.log.reader.ids().tables().unload();
    let again = leader.batch(&[5, 6]);
    assert!(!leader.is_ready_for(&again), "the filter has to be read");
    leader.pair.commit_all();
    leader.settle();
    assert_eq!(leader.log.reader.ids().tables().count(), 8);
    assert!(leader.is_ready_for(&again));
    assert!(receipt(&leader.pair.publish(&again)).duplicate);
}

#[test]
fn replica_waits_for_the_disk_with_four_tables_in_memory() {
    let mut leader = FilingLeader::new(TopicSettings::default());
    for id in 0..4 * TABLE_IDS as u128 {
        let batch = leader.batch(&[id]);
        assert!(leader.pair.machine.can_apply() && leader.is_ready_for(&batch));
        leader.pair.publish(&batch);
        leader.pair.commit_all();
    }
    let batch = leader.batch(&[99]);
    assert!(!leader.pair.machine.can_apply() && !leader.is_ready_for(&batch));
    leader.settle();
    assert!(receipt(&leader.publish(&[0])).duplicate);
}

#[test]
fn full_disk_costs_no_id_until_the_memory_is_full_too() {
    const BATCH_IDS: usize = 2_048;
    let mut leader = FilingLeader::new(TopicSettings::default());
    leader.publish(&[0, 1, 2, 3]);
    leader.volume.limit_space(Some(0));
    let mut fresh = 4..;
    let mut add = |leader: &mut FilingLeader, count| {
        let ids: Vec<_> = fresh.by_ref().take(count).collect();
        let batch = leader.batch(&ids);
        while !leader.is_ready_for(&batch) {
            assert!(leader.volume.run_one());
        }
        assert!(!receipt(&leader.pair.publish(&batch)).duplicate);
        leader.pair.commit_all();
    };
    add(&mut leader, BATCH_IDS - 1);
    for _ in 1..FULL_DISK_IDS_MAX / BATCH_IDS {
        add(&mut leader, BATCH_IDS);
    }
    leader.settle();
    assert!(receipt(&leader.publish(&[0])).duplicate);
    assert!(receipt(&leader.publish(&[4])).duplicate);
    assert_eq!(leader.log.reader.ids().tables().count(), 4);

    add(&mut leader, 1);
    assert!(!leader.pair.machine.can_apply());
    while leader.volume.run_one() {}
    let tables = leader.log.reader.ids().tables();
    assert_eq!(tables.count(), 0);
    assert_ne!(tables.cut(), HybridTime::default());
}

#[test]
fn id_in_a_file_expires_on_time_and_its_table_is_removed() {
    let mut leader = FilingLeader::new(TopicSettings {
        dedup_window_ms: 10,
        ..TopicSettings::default()
    });
    leader.publish(&[1, 2, 3, 4]);
    leader.pair.micros += 10_000;
    assert!(receipt(&leader.publish(&[1])).duplicate);
    leader.pair.micros += 1;
    assert!(!receipt(&leader.publish(&[1])).duplicate);
    let tables = leader.log.reader.ids().tables();
    assert_eq!((tables.count(), tables.cut()), (0, HybridTime::default()));
    assert!(receipt(&leader.publish(&[1])).duplicate);
}

#[test]
fn checkpoint_needs_its_files_unless_ids_are_turned_off() {
    let mut leader = FilingLeader::new(TopicSettings::default());
    leader.publish(&[1, 2, 3, 4]);
    let state = leader.pair.machine.checkpoint();
    assert!(state.starts_with(&[6, 0]));
    for (dedup_ids_max, opens) in [(TopicSettings::NO_DEDUP_CAP, false), (10, false), (0, true)] {
        let mut restored = machine(&TopicSettings {
            dedup_ids_max,
            ..TopicSettings::default()
        });
        restored.restore(&state).unwrap();
        assert_eq!(restored.checkpoint(), state);
        let without_files = empty_log(&(Arc::new(SimulatedStorage::inline()) as _));
        assert_eq!(restored.attach(&without_files.reader).is_ok(), opens);
    }
}

#[test]
fn damaged_table_refuses_the_batch() {
    let mut leader = FilingLeader::new(TopicSettings::default());
    leader.publish(&[1, 2, 3, 4]);
    let path = format!("g/3/{:020}-{:020}.ids", 0, 4);
    let table = leader
        .volume
        .open(Path::new(&path), quorate_storage::Access::Write)
        .unwrap();
    table
        .write_vectored_at(&[std::io::IoSlice::new(b"rot")], 40)
        .unwrap();
    assert_eq!(
        refusal(&leader.publish(&[1])),
        Some(ErrorCode::LEADER_NOT_READY)
    );
}

#[test]
fn only_a_file_topic_with_a_large_cap_writes_tables() {
    use quorate_protocol::StorageMode;
    let cases = [
        (StorageMode::FILE, 131_072, 0),
        (StorageMode::FILE, 131_073, 4),
        (StorageMode::MEMORY, TopicSettings::NO_DEDUP_CAP, 0),
    ];
    for (storage, dedup_ids_max, filed) in cases {
        let mut leader = FilingLeader::new(TopicSettings {
            storage,
            dedup_ids_max,
            ..TopicSettings::default()
        });
        leader.publish(&[1, 2, 3, 4]);
        assert_eq!(leader.log.reader.ids().tables().count(), filed);
        let version = leader.pair.machine.checkpoint()[0];
        assert_eq!(version, if filed > 0 { 6 } else { 1 });
    }
}

#[test]
fn largest_window_is_written_first_when_memory_is_short() {
    let account = MemoryAccount::new(8 << 20);
    let windows = Arc::new(WindowSizes::new(&account));
    let mut leaders = [100, 1_000, 2_000].map(|ids| {
        let mut leader = FilingLeader::within(&windows);
        leader.publish(&Vec::from_iter(0..ids));
        leader
    });
    assert!(account.used(Purpose::MessageIds) > 3_100 * 60);
    for (work, filed) in [(0, [0, 0, 0]), (8 << 20, [0, 0, 2_000])] {
        let _work = account.charge(Purpose::Producers, work);
        windows.request_tables();
        leaders.iter_mut().for_each(FilingLeader::settle);
        assert_eq!(leaders.each_ref().map(FilingLeader::filed), filed);
        assert!(account.used(Purpose::MessageIds) <= account.limit(Purpose::MessageIds) / 2);
    }
    account.set_bytes_max(Purpose::MessageIds, 0);
    windows.request_tables();
    leaders.iter_mut().for_each(FilingLeader::settle);
    assert_eq!(
        leaders.each_ref().map(FilingLeader::filed),
        [0, 1_000, 2_000]
    );
    for mut leader in leaders {
        assert!(receipt(&leader.publish(&[0, 1])).duplicate);
    }
    assert_eq!(account.used(Purpose::MessageIds), 0);
    assert_eq!(account.used(Purpose::Partitions), 0);
}

#[test]
fn replica_waits_for_its_table_while_the_account_is_full() {
    let account = MemoryAccount::new(64 << 10);
    let mut leader = FilingLeader::within(&Arc::new(WindowSizes::new(&account)));
    let first = leader.batch(&Vec::from_iter(0..1_000));
    leader.pair.publish(&first);
    leader.pair.commit_all();
    let next = leader.batch(&[1_000]);
    assert!(!leader.pair.machine.can_apply() && !leader.is_ready_for(&next));
    // A replay writes the table on its own thread.
    leader.pair.machine.catch_up();
    assert!(leader.pair.machine.can_apply());
    assert_eq!(account.used(Purpose::MessageIds), 0);
    assert!(receipt(&leader.publish(&[999])).duplicate);
}
