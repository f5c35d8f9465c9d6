//! A replay writes the checkpoints that the last run has not written.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    BatchBuilder, BatchIdentity, ByteSize, GroupTag, LogIndex, Offset, RecordDraft, ReplicaId,
    Stamp, Term,
};
use quorate_storage::{Entry, EntryKind, LogConfig, SimulatedStorage, Storage};

use crate::replication::recovery::recover;
use crate::replication::tests::test_machine::{GROUP, TestMachine, time};
use crate::replication::tests::twice::crash_twice;
use crate::replication::{Durability, GroupSpec};

/// Three of these are more than the 4 MiB that a replay reads at once.
const KEY_BYTES: usize = 1_400_000;

fn entry(number: u64) -> Entry {
    let mut builder = BatchBuilder::new(256);
    let key = vec![0; KEY_BYTES];
    let record = RecordDraft {
        key: Some(&key),
        value: Some(&[0; 8]),
        headers: &[],
        timestamp_us: 1,
        id: None,
    };
    builder.push(&record).unwrap();
    let stamp = Stamp {
        base_offset: Offset::new(number),
        term: Term::new(1),
        append_time: time(1 + number),
        group: GROUP,
    };
    Entry {
        index: LogIndex::new(2 + number),
        kind: EntryKind::Data,
        batch: builder.finish(BatchIdentity::default()).stamp(stamp),
    }
}

fn spec() -> GroupSpec {
    GroupSpec {
        group: GROUP,
        tag: GroupTag::new(1),
        replica: ReplicaId::new(1),
        voters: vec![ReplicaId::new(1)],
        holders: Vec::new(),
        dir: "g/7".into(),
        log: LogConfig {
            segment_bytes: ByteSize::new(1 << 20),
            segment_age: Duration::ZERO,
            compacted: false,
        },
        durability: Durability::Flush,
        release: false,
    }
}

#[test]
fn replay_passes_a_state_that_fits_into_no_checkpoint() {
    let storage: Arc<dyn Storage> = Arc::new(SimulatedStorage::inline());
    let (_, mut files) = recover(&storage, None, &spec(), None, TestMachine::default(), 0).unwrap();
    files.writer.write(&[0, 1, 2].map(entry), true).unwrap();
    files.writer.close().unwrap();
    let machine = TestMachine {
        too_large_at: Some(1),
        ..TestMachine::default()
    };
    let (recovered, files) = recover(&storage, None, &spec(), None, machine, 0).unwrap();
    assert_eq!(recovered.machine.count, 3);
    assert_eq!(
        files.checkpoints.indices().unwrap(),
        [1, 3].map(LogIndex::new)
    );
}

#[test]
fn checkpoints_of_a_replay_survive_two_crashes() {
    let spec = spec();
    let entries = [0, 1, 2].map(entry);
    let open =
        |storage: &Arc<dyn Storage>| recover(storage, None, &spec, None, TestMachine::default(), 0);
    let prepare = || {
        let memory = Arc::new(SimulatedStorage::inline());
        let (_, mut files) = open(&(memory.clone() as _)).unwrap();
        files.writer.write(&entries, true).unwrap();
        files.writer.close().unwrap();
        (memory, ())
    };
    let state = |storage: &Arc<dyn Storage>| {
        let (recovered, files) = open(storage).unwrap();
        let indices = files.checkpoints.indices().unwrap();
        let checkpoints: Vec<_> = indices
            .iter()
            .map(|index| files.checkpoints.load(*index).unwrap())
            .collect();
        (recovered.machine.hash, recovered.machine.count, checkpoints)
    };
    let expected = state(&(prepare().0 as _));
    assert_eq!((expected.1, expected.2.len()), (3, 3));
    crash_twice(
        2,
        prepare,
        |storage| open(storage).is_ok(),
        |storage, (), what| assert_eq!(state(storage), expected, "{what}"),
    );
}
