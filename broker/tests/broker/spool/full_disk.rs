//! A spool on a disk without a free byte forwards its messages, deletes their files, and accepts
//! new ones.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::{ErrorKind, Message, Spool, SpoolDirectory, WhenFull};
use quorate_storage::Crash;
use quorate_tests::{PATIENCE, eventually};

use crate::spool::simulated::SimulatedDirectory;
use crate::spool::station::{Station, accept, all, exceptions, forward, message, records};

const RESERVE: &str = "spool.reserve";

fn disk(copies_on_write: bool, bytes: u64) -> Arc<SimulatedDirectory> {
    let disk = SimulatedDirectory::new();
    if copies_on_write {
        disk.volume.copy_on_write();
    }
    disk.volume.limit_space(Some(bytes));
    disk
}

fn file_len(disk: &SimulatedDirectory, name: &str) -> usize {
    disk.volume.contents(Path::new(name)).unwrap().len()
}

/// Accepts messages offline until the disk is full. Then another program takes the rest. Returns
/// the number of the next message.
async fn fill(
    station: &Station,
    disk: &Arc<SimulatedDirectory>,
    make: impl Fn(u64) -> Message,
) -> u64 {
    let opening = station.offline().files(disk.clone());
    let spool = opening.full_timeout(Duration::ZERO).await.unwrap();
    let mut next = spool.status().await.unwrap().accepted;
    for group in [100, 1] {
        loop {
            match spool.send_all((next..next + group).map(&make)).await {
                Ok(numbers) => next = numbers.end,
                Err(error) => break assert_eq!(error.kind(), ErrorKind::SpoolFull, "{error}"),
            }
        }
    }
    spool.close().await.unwrap();
    disk.volume.limit_space(Some(0));
    next
}

/// Sends one more message, which has to wait for room, and forwards everything.
async fn recover(station: &Station, disk: &Arc<SimulatedDirectory>, next: u64) -> [u64; 5] {
    let opening = station.online().files(disk.clone()).full_timeout(PATIENCE);
    let status = forward(opening, next..next + 1).await;
    assert!(
        status.accepted == next + 1 && status.error.is_none(),
        "{status:?}"
    );
    exceptions(&status)
}

/// Without its reserve, the directory is as version 0.3 leaves it.
#[quorate_tests::test]
async fn state_of_many_partitions_is_saved_on_a_full_disk() {
    const PARTITIONS: u32 = 690;
    let station = Station::new(PARTITIONS).await;
    let spread = |number| message(number).partition(u32::try_from(number).unwrap() % PARTITIONS);
    let mut stored = 0;
    for (copies_on_write, has_reserve) in
        [(false, true), (false, false), (true, true), (true, false)]
    {
        let disk = disk(copies_on_write, 600_000);
        let next = fill(&station, &disk, spread).await;
        if !has_reserve {
            disk.remove(RESERVE).unwrap();
        }
        assert_eq!(file_len(&disk, "state"), 4096);
        assert_eq!(recover(&station, &disk, next).await, [0; 5]);
        assert!(file_len(&disk, "state") > 4096);
        stored += next + 1;
    }
    // On a busy machine, opening this many partitions takes longer than the usual timeout.
    let patient = station.client().request_timeout(PATIENCE).await.unwrap();
    assert_eq!(records(&patient).await.len() as u64, stored);
}

#[quorate_tests::test]
async fn rejected_messages_are_copied_on_a_full_disk() {
    // Half of the bytes are rejected: more than the reserve holds, and each message more than the
    // least reserve.
    let mixed = |number: u64| match number % 100 {
        0 => Message::new(vec![1; 200_000]).partition(9),
        _ => message(number).header("filler", vec![1; 2_000]),
    };
    for copies_on_write in [false, true] {
        let (station, disk) = (Station::new(2).await, disk(copies_on_write, 7 << 20));
        let mut stored = Vec::new();
        let (mut first, mut rejected) = (0, 0);
        for _ in 0..2 {
            let next = fill(&station, &disk, mixed).await;
            let (bad, good): (Vec<_>, Vec<_>) = (first..next).partition(|number| number % 100 == 0);
            assert!(!bad.is_empty());
            rejected += bad.len() as u64;
            assert_eq!(recover(&station, &disk, next).await, [0, rejected, 0, 0, 0]);
            stored.extend(good.into_iter().chain([next]));
            first = next + 1;
        }
        assert!(file_len(&disk, "rejected") > 2 << 20);
        assert_eq!(station.numbers().await, stored);
    }
}

#[quorate_tests::test]
async fn oldest_messages_are_dropped_where_writes_are_copied() {
    for has_reserve in [true, false] {
        let (station, disk) = (Station::new(2).await, disk(true, 200_000));
        let next = fill(&station, &disk, message).await;
        if !has_reserve {
            disk.remove(RESERVE).unwrap();
        }
        let opening = station.offline().files(disk.clone());
        let spool = opening
            .when_full(WhenFull::DropOldest)
            .full_timeout(Duration::ZERO)
            .await
            .unwrap();
        let sent = spool.send_all((next..next + 100).map(message)).await;
        // The one file frees less than a new reserve takes.
        assert_eq!(sent.is_ok(), has_reserve, "{sent:?}");
        let status = forward(station.online().files(disk.crash(Crash::Synced)), 0..0).await;
        assert_eq!(exceptions(&status), [next, 0, 0, 0, 0]);
        assert_eq!(station.numbers().await, all(next..status.accepted));
    }
}

#[quorate_tests::test]
async fn refused_call_leaves_its_space_to_smaller_ones() {
    let (station, disk) = (Station::new(1).await, disk(false, 1 << 20));
    let opening = station.offline().files(disk.clone());
    let spool = opening.full_timeout(Duration::ZERO).await.unwrap();
    let error = spool.send(vec![1; 900_000]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SpoolFull);
    assert_eq!(spool.send(vec![1; 300_000]).await.unwrap(), 0);
}

#[quorate_tests::test]
async fn files_and_reserve_grow_with_the_spool() {
    let dir = tempfile::tempdir().unwrap();
    let spool = crate::spool::station::offline(dir.path()).await.unwrap();
    let len = |name: &str| std::fs::metadata(dir.path().join(name)).unwrap().len() >> 10;
    for _ in 0..28 {
        spool.send(vec![1; 512 << 10]).await.unwrap();
    }
    let (first, later) = (
        len(&format!("{:020}.spool", 0)),
        len(&format!("{:020}.spool", 16)),
    );
    assert_eq!((first, later, len(RESERVE)), (1024, 1536, 2688));
    assert_eq!(Spool::inspect(dir.path()).unwrap().waiting, 28);
}

#[quorate_tests::test]
async fn spool_that_cannot_save_says_why_until_it_can() {
    let (station, disk) = (Station::new(1).await, SimulatedDirectory::new());
    accept(station.offline().files(disk.clone()), 0..0).await;
    disk.remove("state.copy").unwrap();
    disk.volume.limit_space(Some(0));
    let spool = station.offline().files(disk.clone()).await.unwrap();
    let status = spool.status().await.unwrap();
    let error = status.error.unwrap();
    assert!(status.blocked && error.kind() == ErrorKind::SpoolFull);
    assert!(
        error.to_string().contains("cannot write state.copy"),
        "{error}"
    );
    disk.volume.limit_space(None);
    eventually("a status without an error", async || {
        spool.status().await.unwrap().error.is_none().then_some(())
    })
    .await;
}
