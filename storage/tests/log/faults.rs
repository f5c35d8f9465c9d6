//! A writer refuses all calls after a failed flush, but not after a full disk.

use std::path::Path;

use quorate_storage::{Crash, DataDir, DataDirError, StorageIdentity, WriteError};

use crate::fixture::*;

#[test]
fn writer_refuses_all_calls_after_a_failed_flush() {
    let (memory, storage) = memory();
    let mut opened = create(&storage, 1 << 20);
    let written = entries(4, 60);
    opened.writer.write(&written[..2], true).unwrap();
    memory.fail_sync_after(0);
    let failed = opened.writer.write(&written[2..3], true);
    assert!(matches!(failed, Err(WriteError::Fatal { .. })));
    for _ in 0..3 {
        let refused = opened.writer.write(&written[2..3], true);
        assert!(matches!(refused, Err(WriteError::Fatal { .. })));
    }
    let refused = opened.writer.write(&[], true);
    assert!(matches!(refused, Err(WriteError::Fatal { .. })));
    assert!(opened.writer.close().is_err());
    memory.crash(Crash::Synced);
    let opened = open(&storage, 1 << 20);
    assert!(same(&all_entries(&opened.reader), &written[..2]));
}

#[test]
fn bytes_lost_by_a_failed_flush_never_count_as_durable() {
    // The second log has its zeros written already, so its file is as long on the device as in the
    // cache.
    for flushed in [2, 100] {
        let (memory, storage) = memory();
        let mut opened = create(&storage, 1 << 20);
        let written = entries(flushed + 1, 60);
        for entry in written[..flushed].chunks(1) {
            opened.writer.write(entry, true).unwrap();
        }
        // With the mark up to date, the failed flush loses frames only.
        opened.writer.write(&[], true).unwrap();
        memory.fail_sync_after(0);
        assert!(opened.writer.write(&written[flushed..], true).is_err());
        for crash in [Crash::Process, Crash::Synced] {
            memory.crash(crash);
            let opened = open(&storage, 1 << 20);
            assert!(same(&all_entries(&opened.reader), &written), "{crash:?}");
        }
    }
}

#[test]
fn entries_that_leave_the_cache_while_opening_are_not_claimed() {
    let (memory, storage) = memory();
    let mut opened = create(&storage, 1 << 20);
    let written = entries(3, 60);
    opened.writer.write(&written[..2], true).unwrap();
    memory.fail_sync_after(0);
    assert!(opened.writer.write(&written[2..], true).is_err());
    memory.crash(Crash::Process);
    memory.evict_at_next_sync();
    let error = try_open(&storage, 1 << 20).unwrap_err().to_string();
    assert!(error.contains("changed while it was opened"), "{error}");
    let opened = open(&storage, 1 << 20);
    assert!(same(&all_entries(&opened.reader), &written[..2]));
}

#[test]
fn segment_is_copied_only_if_the_device_lacks_a_part() {
    for fails in [false, true] {
        let (memory, storage) = memory();
        let mut opened = create(&storage, 1 << 20);
        let written = entries(30, 600);
        opened.writer.write(&written[..29], true).unwrap();
        if fails {
            memory.fail_sync_after(0);
        }
        assert_eq!(opened.writer.write(&written[29..], fails).is_err(), fails);
        memory.crash(Crash::Process);
        let free = 1 << 20;
        memory.limit_space(Some(free));
        assert!(same(
            &all_entries(&open(&storage, 1 << 20).reader),
            &written
        ));
        let has_copied = storage.space(&dir()).unwrap().free < free;
        assert_eq!(has_copied, fails);
    }
}

#[test]
fn any_failed_sync_is_fatal_and_keeps_acknowledged_entries() {
    for nth in 0..40 {
        let (memory, storage) = memory();
        let mut opened = create(&storage, 8_000);
        let written = entries(24, 900);
        memory.fail_sync_after(nth);
        let mut acknowledged = 0;
        for (at, part) in written.chunks(2).enumerate() {
            match opened.writer.write(part, true) {
                Ok(()) => acknowledged = (at + 1) * 2,
                Err(error) => {
                    assert!(
                        matches!(error, WriteError::Fatal { .. }),
                        "sync {nth}: {error}"
                    );
                    break;
                }
            }
        }
        memory.crash(Crash::Synced);
        let opened = open(&storage, 8_000);
        let found = all_entries(&opened.reader);
        assert!(
            found.len() >= acknowledged,
            "sync {nth}: {} < {acknowledged}",
            found.len()
        );
        assert!(same(&found, &written[..found.len()]));
    }
}

#[test]
fn repeated_truncation_lowers_both_durable_marks() {
    for space in (0..2_000).step_by(200) {
        let (memory, storage) = memory();
        let mut opened = create(&storage, 1 << 20);
        let written = entries(6, 60);
        for one in written.chunks(1) {
            opened.writer.write(one, true).unwrap();
        }
        opened.writer.write(&[], true).unwrap();
        let mut place = Place::after(&written[0]);
        place.term += 1;
        let replacement = [place.data(1, 60)];
        memory.copy_on_write();
        memory.limit_space(Some(space));
        if opened.writer.write(&replacement, true).is_err() {
            memory.limit_space(None);
            opened.writer.write(&replacement, true).unwrap();
        }
        memory.limit_space(None);
        memory.crash(Crash::Synced);
        let opened = try_open(&storage, 1 << 20).unwrap_or_else(|error| panic!("{space}: {error}"));
        let expected = [&written[..1], &replacement].concat();
        assert!(same(&all_entries(&opened.reader), &expected), "{space}");
    }
}

#[test]
fn log_is_unchanged_and_usable_after_a_full_disk() {
    for space in (0..12_000).step_by(97) {
        let (memory, storage) = memory();
        let mut opened = create(&storage, 8_000);
        let written = entries(12, 900);
        opened.writer.write(&written[..3], true).unwrap();
        memory.limit_space(Some(space));
        let full = opened.writer.write(&written[3..], true);
        assert!(
            matches!(full, Err(WriteError::Temporary { .. })),
            "space {space}: {full:?}"
        );
        assert!(
            same(&all_entries(&opened.reader), &written[..3]),
            "space {space}"
        );
        memory.limit_space(None);
        opened.writer.write(&written[3..], true).unwrap();
        memory.crash(Crash::Synced);
        let opened = open(&storage, 8_000);
        assert!(
            same(&all_entries(&opened.reader), &written),
            "space {space}"
        );
    }
}

#[test]
fn crash_on_a_full_disk_keeps_acknowledged_entries() {
    for space in (0..12_000).step_by(531) {
        let (memory, storage) = memory();
        let mut opened = create(&storage, 8_000);
        let written = entries(12, 900);
        opened.writer.write(&written[..3], true).unwrap();
        memory.limit_space(Some(space));
        assert!(opened.writer.write(&written[3..], true).is_err());
        memory.crash(Crash::Seeded(space));
        let found = all_entries(&open(&storage, 8_000).reader);
        assert!(found.len() >= 3 && same(&found, &written[..found.len()]));
    }
}

fn identity() -> StorageIdentity {
    StorageIdentity {
        storage_id: 0xabcd,
        broker: quorate_protocol::BrokerId::new(4),
        cluster: "blue".into(),
        starts: quorate_storage::StartHistory::new(1, vec![11]).unwrap(),
    }
}

#[test]
fn data_directory_serves_one_process_of_its_own_broker() {
    let (_, storage) = memory();
    let root = Path::new("data");
    let broker = identity().broker;
    let absent = DataDir::open(&storage, root, (broker, "blue"), 12);
    assert!(matches!(absent, Err(DataDirError::Absent { .. })));
    let held = DataDir::init(&storage, root, identity()).unwrap();
    assert_eq!(held.identity().starts.current().number, 1);
    let second = DataDir::open(&storage, root, (broker, "blue"), 12);
    assert!(matches!(second, Err(DataDirError::Locked { .. })));
    drop(held);
    let opened = DataDir::open(&storage, root, (broker, "blue"), 12).unwrap();
    assert_eq!(opened.identity().starts.current().number, 2);
    assert_eq!(opened.identity().starts.ids(), [11, 12]);
    assert_eq!(opened.identity().storage_id, 0xabcd);
    drop(opened);
    let other = DataDir::open(&storage, root, (broker, "red"), 13);
    assert!(matches!(other, Err(DataDirError::Foreign { .. })));
    let again = DataDir::init(&storage, root, identity());
    assert!(matches!(again, Err(DataDirError::Exists { .. })));
}

#[test]
fn directory_with_data_but_no_identity_is_never_initialised() {
    let (memory, storage) = memory();
    let root = Path::new("data");
    drop(DataDir::init(&storage, root, identity()).unwrap());
    memory.plant(&root.join("storage.json"), b"{\"format\": 2}");
    let mine = (identity().broker, "blue");
    let unknown = DataDir::open(&storage, root, mine, 12);
    assert!(matches!(unknown, Err(DataDirError::Unreadable { .. })));
    storage.remove(&root.join("storage.json")).unwrap();
    storage.create_dir(&root.join("g")).unwrap();
    let orphaned = DataDir::init(&storage, root, identity());
    assert!(matches!(orphaned, Err(DataDirError::Orphaned { .. })));
    let opened = DataDir::open(&storage, root, mine, 12);
    assert!(matches!(opened, Err(DataDirError::Orphaned { .. })));
}
