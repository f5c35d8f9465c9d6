//! What a start writes to segments and to the files of the data directory survives two crashes of
//! that start.

use std::cell::{Cell, RefCell};
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use quorate_protocol::{BrokerId, ReplicaId, StorageId, Term};
use quorate_storage::{
    Access, Crash, DataDir, Entry, FolderStart, HardState, HardStates, KnownStart, KnownStarts,
    SimulatedStorage, StartHistory, StateLog, Storage, StorageIdentity, read_file, write_file,
};

use crate::fixture::*;
use crate::twice::crash_twice;

const SEGMENT: u64 = 2 << 20;
/// Recovery reads, compares and copies a segment in pieces of this length.
const CHUNK: usize = 1 << 20;
/// So many of the [`large_entries`] are acknowledged.
const ACKNOWLEDGED: usize = 7;

/// The entries after the first two take more than a [`CHUNK`].
fn large_entries() -> Vec<Entry> {
    let mut place = Place::start();
    let all = [
        900, 900, 220_000, 220_000, 220_000, 220_000, 220_000, 3_000, 3_000,
    ]
    .map(|len| place.data(1, len));
    let unmarked = all[2..ACKNOWLEDGED].iter().map(|entry| entry.batch.len());
    assert!(unmarked.sum::<usize>() > CHUNK);
    all.into()
}

/// A log whose last flush has failed: the cache has all entries, and the device only the first two,
/// which are acknowledged.
fn after_failed_flush(all: &[Entry]) -> (Arc<SimulatedStorage>, usize) {
    let (memory, storage) = memory();
    let mut opened = create(&storage, SEGMENT);
    opened.writer.write(&all[..2], true).unwrap();
    memory.fail_sync_after(0);
    opened.writer.write(&all[2..], true).unwrap_err();
    memory.crash(Crash::Process);
    (memory, 2)
}

/// The log has at least `kept` entries, all that it shows are durable, and it takes the rest.
fn check_log(
    memory: &SimulatedStorage,
    storage: &Arc<dyn Storage>,
    all: &[Entry],
    kept: usize,
    what: &str,
) {
    let mut opened = try_open(storage, SEGMENT).unwrap_or_else(|error| panic!("{what}: {error}"));
    let found = opened.reader.last_index().get() as usize - 1;
    assert!(found >= kept, "{what}: {found} entries");
    opened.writer.write(&all[found..], true).unwrap();
    memory.crash(Crash::Synced);
    assert!(
        same(&all_entries(&open(storage, SEGMENT).reader), all),
        "{what}"
    );
}

/// Crashes the opening of a log twice. `prepare` returns the number of acknowledged entries;
/// `space` is what the volume has free.
fn open_twice(
    all: &[Entry],
    space: Option<u64>,
    prepare: impl Fn() -> (Arc<SimulatedStorage>, usize),
) {
    let volume = RefCell::new(memory().0);
    // What a completed recovery has shown may be acknowledged from then on.
    let kept = Cell::new(0);
    crash_twice(
        4,
        || {
            let (memory, acknowledged) = prepare();
            kept.set(acknowledged);
            volume.replace(Arc::clone(&memory));
            (memory, ())
        },
        |storage| {
            volume.borrow().limit_space(space);
            let last = try_open(storage, SEGMENT).map(|opened| opened.reader.last_index());
            last.map(|last| kept.set(kept.get().max(last.get() as usize - 1)))
                .is_ok()
        },
        |storage, (), what| check_log(&volume.borrow(), storage, all, kept.get(), what),
    );
}

/// Whether opening the log replaces the file of its segment.
fn is_copied(memory: Arc<SimulatedStorage>, space: Option<u64>) -> bool {
    memory.limit_space(space);
    let storage: Arc<dyn Storage> = memory;
    let old = storage.open(&segment(2), Access::Write).unwrap();
    open(&storage, SEGMENT);
    old.set_len(0).unwrap();
    !storage
        .open(&segment(2), Access::Read)
        .unwrap()
        .is_empty()
        .unwrap()
}

#[test]
fn cut_of_a_torn_tail_survives_two_crashes() {
    let all = large_entries();
    let prepare = || {
        let (memory, storage) = memory();
        let mut opened = create(&storage, SEGMENT);
        opened.writer.write(&all[..2], true).unwrap();
        opened.writer.write(&all[2..ACKNOWLEDGED], true).unwrap();
        let end = opened.reader.bytes().get();
        opened.writer.write(&all[ACKNOWLEDGED..], false).unwrap();
        let file = storage.open(&segment(2), Access::Write).unwrap();
        file.write_vectored_at(&[IoSlice::new(&[0; 512])], end + 512)
            .unwrap();
        memory.crash(Crash::Process);
        (memory, ACKNOWLEDGED)
    };
    assert!(
        open(&(prepare().0 as _), SEGMENT)
            .recovery
            .truncated
            .is_some()
    );
    open_twice(&all, None, prepare);
}

#[test]
fn copy_of_an_open_segment_survives_two_crashes() {
    let all = large_entries();
    assert!(is_copied(after_failed_flush(&all).0, None));
    open_twice(&all, None, || after_failed_flush(&all));
}

#[test]
fn rewrite_of_a_segment_in_place_survives_two_crashes() {
    let (all, space) = (large_entries(), Some(CHUNK as u64));
    assert!(!is_copied(after_failed_flush(&all).0, space));
    open_twice(&all, space, || after_failed_flush(&all));
}

#[test]
fn undoing_of_a_roll_survives_two_crashes() {
    let mut all = large_entries();
    let mut place = Place::after(all.last().unwrap());
    all.push(place.roll());
    let (acknowledged, roll) = all.split_at(all.len() - 1);
    let stopped = |stop| {
        let (memory, storage) = memory();
        let mut opened = create(&storage, SEGMENT);
        opened.writer.write(acknowledged, true).unwrap();
        memory.stop_after(stop);
        opened.writer.write(roll, true).unwrap_err();
        memory.crash(Crash::Synced);
        (memory, acknowledged.len())
    };
    // The old segment has its footer and its successor mark, and the new one no entry.
    let has_mark = |stop: &u64| stopped(*stop).0.contents(&segment(2)).unwrap()[1_536] != 0;
    let stop = (0..).find(has_mark).unwrap();
    assert_eq!(open(&(stopped(stop).0 as _), SEGMENT).recovery.segments, 1);
    open_twice(&all, None, || stopped(stop));
}

fn votes(replicas: u64, term: u64) -> Vec<(ReplicaId, HardState)> {
    let state = |replica| HardState {
        term: Term::new(term),
        vote: ReplicaId::new(replica),
        commit: index(term),
    };
    (1..=replicas)
        .map(|replica| (ReplicaId::new(replica), state(replica)))
        .collect()
}

fn has_votes(states: &HardStates, votes: &[(ReplicaId, HardState)]) -> bool {
    votes.iter().all(|(replica, vote)| {
        states
            .get(replica)
            .is_some_and(|found| found.vote == vote.vote && found.term >= vote.term)
    })
}

#[test]
fn rewrite_of_the_state_log_survives_two_crashes() {
    let path = Path::new("state/partitions");
    // A block has at most 4,096 states.
    let (durable, unflushed) = (votes(4_100, 2), votes(100, 3));
    let kept = RefCell::new(Vec::new());
    crash_twice(
        4,
        || {
            let (memory, storage) = memory();
            let (mut log, _) = StateLog::open(&storage, &path.to_owned().into()).unwrap();
            log.write(&durable, true).unwrap();
            log.write(&unflushed, false).unwrap();
            memory.crash(Crash::Process);
            kept.replace(durable.clone());
            (memory, ())
        },
        |storage| {
            let opened = StateLog::open(storage, &path.to_owned().into());
            opened
                .map(|(_, states)| kept.borrow_mut().extend(states))
                .is_ok()
        },
        |storage, (), what| {
            let (_, states) = StateLog::open(storage, &path.to_owned().into())
                .unwrap_or_else(|error| panic!("{what}: {error}"));
            assert!(has_votes(&states, &kept.borrow()), "{what}");
        },
    );
}

const ROOT: &str = "data";
const PEERS: u16 = 40;

fn start_of_peer(number: u64) -> KnownStart {
    KnownStart {
        storage: StorageId::new(5),
        start: FolderStart { number, id: 9 },
    }
}

/// Writes the files of the data directory in the order of a broker's start. Returns the start and
/// the votes.
fn start(storage: &Arc<dyn Storage>, id: u64) -> Option<(FolderStart, HardStates)> {
    let data = DataDir::open(storage, Path::new(ROOT), (BrokerId::new(1), "test"), id).ok()?;
    let (_, states) = StateLog::open(storage, &data.state_log("partitions", true)).ok()?;
    data.confirm(storage).ok()?;
    let noted = KnownStarts::load(storage, data.root()).note(BrokerId::new(2), start_of_peer(id));
    noted.then(|| (data.identity().starts.current(), states))
}

#[test]
fn files_of_the_data_directory_survive_two_crashes() {
    let root = Path::new(ROOT);
    let (first, storage) = memory();
    let starts = StartHistory::new(300, (1..=300).collect()).unwrap();
    let identity = StorageIdentity {
        storage_id: 1,
        broker: BrokerId::new(1),
        cluster: "test".into(),
        starts,
    };
    let data = DataDir::init(&storage, root, identity).unwrap();
    let (mut log, _) = StateLog::open(&storage, &data.state_log("partitions", false)).unwrap();
    log.write(&votes(3, 2), true).unwrap();
    data.confirm(&storage).unwrap();
    let known = KnownStarts::load(&storage, root);
    assert!((2..=PEERS).all(|broker| known.note(BrokerId::new(broker), start_of_peer(1))));
    let files = [
        "storage.json",
        "peers.json",
        "last_start.json",
        "state/partitions",
    ]
    .map(|name| (root.join(name), first.contents(&root.join(name)).unwrap()));
    assert!(files[..2].iter().all(|(_, bytes)| bytes.len() > 4_096));

    let id = Cell::new(1_000);
    // Other brokers may have seen the newest start that has completed, and refuse a directory
    // without it.
    let seen = Cell::new(None);
    crash_twice(
        4,
        || {
            let (memory, storage) = memory();
            StateLog::open(&storage, &root.join("state/partitions").into()).unwrap();
            files
                .iter()
                .for_each(|(path, bytes)| memory.plant(path, bytes));
            seen.set(None);
            (memory, ())
        },
        |storage| {
            start(storage, id.replace(id.get() + 1))
                .map(|(start, _)| seen.set(Some(start)))
                .is_some()
        },
        |storage, (), what| {
            let known = KnownStarts::load(storage, root);
            assert!(
                (2..=PEERS).all(|broker| known.get(BrokerId::new(broker)).is_some()),
                "{what}"
            );
            let (_, states) = start(storage, 999).unwrap_or_else(|| panic!("{what}: no start"));
            assert!(has_votes(&states, &votes(3, 2)), "{what}");
            let data = DataDir::open(storage, root, (BrokerId::new(1), "test"), 998).unwrap();
            let starts = &data.identity().starts;
            assert!(
                seen.get()
                    .is_none_or(|seen| starts.includes(seen) == Some(true)),
                "{what}"
            );
        },
    );
}

#[test]
fn start_of_a_peer_is_saved_at_the_next_attempt() {
    let (memory, storage) = memory();
    let (known, broker) = (
        KnownStarts::load(&storage, Path::new(".")),
        BrokerId::new(2),
    );
    memory.limit_space(Some(0));
    assert!(!known.note(broker, start_of_peer(1)));
    memory.limit_space(None);
    assert!(known.note(broker, start_of_peer(1)));
    memory.crash(Crash::Synced);
    assert_eq!(
        KnownStarts::load(&storage, Path::new(".")).get(broker),
        Some(start_of_peer(1))
    );
}

/// `level` and `founding` are written like this.
#[test]
fn replaced_file_is_old_or_new_after_two_crashes() {
    let (path, old, new) = (Path::new("file"), vec![1; 5_000], vec![2; 9_000]);
    let is_written = Cell::new(false);
    crash_twice(
        8,
        || {
            let (memory, _) = memory();
            memory.plant(path, &old);
            is_written.set(false);
            (memory, ())
        },
        |storage| {
            write_file(&**storage, path, &new)
                .map(|()| is_written.set(true))
                .is_ok()
        },
        |storage, (), what| {
            let found = read_file(&**storage, path, usize::MAX).unwrap().unwrap();
            assert!(
                found == new || (found == old && !is_written.get()),
                "{what}"
            );
        },
    );
}
