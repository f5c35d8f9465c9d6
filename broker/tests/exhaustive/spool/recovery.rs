//! Two crashes in a row, at every pair of file operations, while a spool writes durable data a
//! second time.
//!
//! Opening cuts the torn end off the newest file, writes both state files, and deletes files.
//! Draining copies messages to `rejected`, writes both state files, and deletes files. On a full
//! disk, both shorten the reserve or empty a state file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::join_all;
use quorate::{ErrorKind, Message, Spool, SpoolDirectory};
use quorate_storage::Crash;
use quorate_tests::PATIENCE;

use crate::spool::simulated::SimulatedDirectory;
use crate::spool::station::{Station, TOPIC, accept, all, exceptions, message, sorted};

type Files = BTreeMap<String, Vec<u8>>;

fn files_of(disk: &SimulatedDirectory) -> Files {
    let read = |(name, _): (String, u64)| {
        let bytes = disk.volume.contents(Path::new(&name)).unwrap();
        (name, bytes)
    };
    disk.list().unwrap().into_iter().map(read).collect()
}

fn disk_with(files: &Files) -> Arc<SimulatedDirectory> {
    let disk = SimulatedDirectory::new();
    for (name, bytes) in files {
        disk.volume.plant(Path::new(name), bytes);
    }
    disk
}

fn fill(disk: &SimulatedDirectory) {
    disk.volume.copy_on_write();
    disk.volume.limit_space(Some(0));
}

/// A directory with a state of several pages, a file that waits for its deletion, and a torn end
/// longer than the buffer of a reader. Also returns how many messages it has rejected.
async fn crashed_directory(station: &Station) -> (Files, u64) {
    let disk = SimulatedDirectory::new();
    for numbers in [0..400, 400..450] {
        accept(
            station.offline().bytes_max(64 << 10).files(disk.clone()),
            numbers,
        )
        .await;
    }
    let mut files = files_of(&disk);
    files.retain(|name, _| *name == format!("{:020}.spool", 0));
    // The file `rejected` fills up, so the numbers of its messages stay in the state.
    let spool = station
        .online()
        .bytes_max(4 << 20)
        .files(disk.clone())
        .await
        .unwrap();
    spool.drain(PATIENCE).await.unwrap();
    spool
        .send_all((0..3_000).map(|_| Message::new("x").partition(9)))
        .await
        .unwrap();
    assert_eq!(
        spool.drain(PATIENCE).await.unwrap_err().kind(),
        ErrorKind::SpoolFull
    );
    spool.close().await.unwrap();
    files.extend(files_of(&disk));
    files.retain(|name, _| name != "rejected" && name != "spool.reserve");
    let newest = files.get_mut(&format!("{:020}.spool", 400)).unwrap();
    newest.extend(vec![7; 70_000]);
    assert!(files["state"].len() > 4096 && files.len() == 4);
    (files, spool.status().await.unwrap().rejected)
}

#[quorate_tests::test]
async fn two_crashes_while_opening_change_nothing() {
    let station = Station::new(1).await;
    let (files, rejected) = crashed_directory(&station).await;
    let client = station.client().await.unwrap();
    // Each process saves another limit, so a state file that it writes in part is not whole.
    // Nothing is forwarded, because the runtime runs no other task before the spool is dropped.
    let open = async |disk: &Arc<SimulatedDirectory>, process: u64| {
        let opening = client.spool(&station.dir, TOPIC).files(disk.clone());
        opening.bytes_max((4 << 20) + process).await
    };
    let disk = disk_with(&files);
    let expected = open(&disk, 3).await.unwrap().status().await.unwrap();
    assert_eq!(
        (expected.accepted, exceptions(&expected)),
        (3_450, [0, rejected, 0, 0, 0])
    );
    let (operations, mut recovered) = (disk.volume.changes(), files_of(&disk));
    disk.crash(Crash::Synced);
    recovered.remove("spool.reserve").unwrap();
    assert_eq!(recovered.len(), 3);
    let pairs =
        (0..=operations).flat_map(|first| (0..=operations).map(move |second| [first, second]));
    for (stops, seed) in pairs.zip(0..) {
        for (is_full, crashes) in [
            (false, [Crash::Process, Crash::Seeded(seed)]),
            (false, [Crash::Seeded(seed), Crash::Seeded(!seed)]),
            (true, [Crash::Process, Crash::Synced]),
            (true, [Crash::Seeded(seed), Crash::Seeded(!seed)]),
        ] {
            let mut disk = disk_with(&files);
            for ((stop, crash), process) in stops.into_iter().zip(crashes).zip(1..) {
                if is_full {
                    fill(&disk);
                }
                disk.volume.stop_after(stop);
                let _opened = open(&disk, process).await;
                disk = disk.crash(crash);
            }
            let spool = open(&disk, 3).await.unwrap();
            let mut found = files_of(&disk);
            disk.crash(Crash::Synced);
            drop(spool);
            found.remove("spool.reserve");
            assert!(found == recovered, "{stops:?} {crashes:?}, full: {is_full}");
        }
    }
}

/// The messages of one spool: two files, of which the first ends with a rejected message that is
/// longer than a reader's buffer.
const MESSAGES: u64 = 8;
const REJECTED: u64 = 3;

/// Drains a new spool on a full disk, with a crash after each of these numbers of operations.
/// Returns those of the last process.
async fn drain_with_crashes(station: &Station, first: u64, stops: &[u64]) -> u64 {
    let mut disk = SimulatedDirectory::new();
    // Each of the three processes may append a copy of the rejected message, and that file may take
    // an eighth.
    let opening = || station.admin.spool(&station.dir, TOPIC).bytes_max(2 << 20);
    let spool = station
        .offline()
        .bytes_max(256 << 10)
        .files(disk.clone())
        .await
        .unwrap();
    for number in 0..MESSAGES {
        let message = if number == REJECTED {
            Message::new(vec![1; 70_000]).partition(9)
        } else {
            message(first + number)
        };
        spool.send(message).await.unwrap();
    }
    spool.close().await.unwrap();
    for (index, stop) in (0..).zip(stops) {
        let spool = opening().files(disk.clone()).await.unwrap();
        disk.volume.limit_space(Some(0));
        disk.volume.stop_after(*stop);
        // Both fail if the volume stops first.
        let _ended = (spool.drain(PATIENCE).await, spool.close().await);
        disk = disk.crash(match (first / MESSAGES + index) % 3 {
            0 => Crash::Process,
            _ => Crash::Seeded(first + index),
        });
    }
    let spool = opening().files(disk.clone()).await.unwrap();
    let before = disk.volume.changes();
    if stops.len() < 2 {
        disk.volume.limit_space(Some(0));
    }
    spool.drain(PATIENCE).await.unwrap();
    spool.close().await.unwrap();
    let operations = disk.volume.changes() - before;
    let status = spool.status().await.unwrap();
    assert_eq!(
        (status.accepted, exceptions(&status)),
        (MESSAGES, [0, 1, 0, 0, 0]),
        "{stops:?}"
    );
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("rejected"), &files_of(&disk)["rejected"]).unwrap();
    let copies = Spool::rejected(dir.path()).unwrap();
    assert!(
        copies.map(|copy| copy.unwrap().number).eq([REJECTED]),
        "{stops:?}"
    );
    operations
}

#[quorate_tests::test]
async fn two_crashes_while_draining_lose_and_repeat_nothing() {
    let station = Station::new(2).await;
    let operations = drain_with_crashes(&station, 0, &[]).await;
    let mut spools = 1;
    for first in 0..operations {
        let left = drain_with_crashes(&station, spools * MESSAGES, &[first]).await;
        spools += 1;
        let runs = (0..=left).map(async |second| {
            drain_with_crashes(&station, (spools + second) * MESSAGES, &[first, second]).await
        });
        spools += join_all(runs).await.len() as u64;
    }
    let mut expected = all(0..spools * MESSAGES);
    expected.retain(|number| number % MESSAGES != REJECTED);
    assert!(spools > 100 && sorted(&station.records().await) == expected);
}
