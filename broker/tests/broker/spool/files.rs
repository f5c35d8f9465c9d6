//! What happens to a spool's own files: power cuts, limits, failed flushes and damage.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use quorate::{ErrorKind, Flush, Message, MessageId, Outcome, Spool, WhenFull};
use quorate_protocol::crc32c;
use quorate_storage::Crash;
use quorate_tests::PATIENCE;

use crate::spool::simulated::SimulatedDirectory;
use crate::spool::station::{
    DirectoryCopy, Station, TOPIC, accept, all, exceptions, forward, message, offline, sorted,
};

const SMALL: u64 = 64 << 10;

/// Sends groups of this size until one fails. Returns the error and the number of the next message.
async fn fill(spool: &Spool, group: u64) -> (quorate::Error, u64) {
    let mut next = spool.status().await.unwrap().accepted;
    loop {
        match spool.send_all((next..next + group).map(message)).await {
            Ok(numbers) => assert_eq!(numbers, next..next + group),
            Err(error) => return (error, next),
        }
        next += group;
    }
}

/// Each process continues with the first message that the directory lacks, and ends after some
/// changes of the volume. Every tenth forwards messages meanwhile.
#[quorate_tests::test]
async fn power_cuts_lose_and_repeat_no_message() {
    let cuts = std::env::var("SPOOL_CUTS").map_or(300, |cuts| cuts.parse().unwrap());
    let station = Station::new(4).await;
    let (mut disk, mut returned) = (SimulatedDirectory::new(), 0);
    for seed in 0..cuts {
        let random = u64::from(crc32c(&u64::to_le_bytes(seed)));
        let forwards = seed % 10 == 9;
        let opening = if forwards {
            station.admin.spool(&station.dir, TOPIC)
        } else {
            station.offline()
        };
        disk.volume
            .stop_after(random % 24 + if forwards { 12 } else { 0 });
        let opening = opening.bytes_max(1 << 20).full_timeout(Duration::ZERO);
        if let Ok(spool) = opening.files(disk.clone()).await {
            let status = spool.status().await.unwrap();
            assert!(
                status.accepted >= returned,
                "seed {seed}: {status:?}, not {returned}"
            );
            if forwards {
                // The volume may stop first.
                let _ = spool.drain(PATIENCE).await;
            }
            // The largest groups have several frames.
            let group = if seed % 64 == 0 {
                2_000
            } else {
                1 + (random >> 8) % 20
            };
            returned = fill(&spool, group).await.1;
        }
        disk = disk.crash(match seed % 4 {
            0 | 1 => Crash::Seeded(seed),
            2 => Crash::Synced,
            _ => Crash::Process,
        });
    }
    let status = forward(station.online().files(disk), 0..0).await;
    assert!(status.accepted >= returned && returned > cuts * 10);
    assert_eq!(exceptions(&status), [0; 5]);
    assert!(station.numbers().await == all(0..status.accepted));
}

#[quorate_tests::test]
async fn power_cut_loses_only_the_unflushed_interval() {
    let station = Station::new(1).await;
    let (mut disk, mut next) = (SimulatedDirectory::new(), 0);
    let hourly = Flush::Interval(Duration::from_secs(3_600));
    for (crash, lost) in [
        (Crash::Process, 0..=0),
        (Crash::Synced, 3_000..=3_000),
        (Crash::Seeded(1), 0..=3_000),
    ] {
        let spool = station
            .online()
            .flush(hourly)
            .files(disk.clone())
            .await
            .unwrap();
        spool.send(message(next)).await.unwrap();
        spool.drain(PATIENCE).await.unwrap();
        let sent = spool
            .send_all((next + 1..next + 3_001).map(message))
            .await
            .unwrap();
        disk = disk.crash(crash);
        next = forward(station.online().files(disk.clone()), 0..0)
            .await
            .accepted;
        assert!(
            lost.contains(&(sent.end - next)),
            "{crash:?}: {next} of {sent:?}"
        );
    }
    let soon = Flush::Interval(Duration::from_millis(1));
    let spool = station.online().flush(soon).files(disk).await.unwrap();
    let mut live = station.admin.subscribe(TOPIC).await.unwrap();
    spool.send(message(next)).await.unwrap();
    live.next().await.unwrap().unwrap();
    assert_eq!(station.numbers().await, all(0..next + 1));
}

#[quorate_tests::test]
async fn full_spool_refuses_until_it_is_forwarded() {
    let station = Station::new(2).await;
    let opening = station.offline().bytes_max(SMALL);
    let spool = opening
        .full_timeout(Duration::from_millis(1))
        .await
        .unwrap();
    let (error, next) = fill(&spool, 50).await;
    assert_eq!(
        (error.kind(), error.outcome()),
        (ErrorKind::SpoolFull, Outcome::NotApplied)
    );
    let status = spool.status().await.unwrap();
    assert!((SMALL - 2_000..=SMALL).contains(&status.bytes) && status.waiting == next);
    spool.close().await.unwrap();
    let spool = station.online().bytes_max(SMALL).await.unwrap();
    for first in (next..next * 4).step_by(50) {
        spool
            .send_all((first..first + 50).map(message))
            .await
            .unwrap();
        assert!(spool.status().await.unwrap().bytes <= SMALL);
    }
    spool.drain(PATIENCE).await.unwrap();
    assert_eq!(station.numbers().await, all(0..next * 4));
}

#[quorate_tests::test]
async fn full_disk_refuses_until_it_is_forwarded() {
    let (station, disk) = (Station::new(2).await, SimulatedDirectory::new());
    disk.volume.limit_space(Some(160_000));
    let opening = station.offline().files(disk.clone());
    let spool = opening.full_timeout(Duration::ZERO).await.unwrap();
    let (error, next) = fill(&spool, 50).await;
    assert_eq!(error.kind(), ErrorKind::SpoolFull, "{error}");
    spool.close().await.unwrap();
    let status = forward(station.online().files(disk), next..next + 500).await;
    assert_eq!(exceptions(&status), [0; 5]);
    assert_eq!(station.numbers().await, all(0..next + 500));
}

#[quorate_tests::test]
async fn full_spool_drops_and_counts_its_oldest_messages() {
    for (bytes_max, space) in [(SMALL, None), (4 * SMALL, Some(4 * SMALL))] {
        let (station, disk) = (Station::new(2).await, SimulatedDirectory::new());
        disk.volume.limit_space(space);
        let opening = station.offline().files(disk.clone()).bytes_max(bytes_max);
        let spool = opening.when_full(WhenFull::DropOldest).await.unwrap();
        for first in (0..10_000).step_by(100) {
            spool
                .send_all((first..first + 100).map(message))
                .await
                .unwrap();
        }
        let status = forward(station.online().files(disk.crash(Crash::Synced)), 0..0).await;
        assert!((1..9_000).contains(&status.dropped), "{status:?}");
        assert_eq!(exceptions(&status), [status.dropped, 0, 0, 0, 0]);
        assert_eq!(station.numbers().await, all(status.dropped..10_000));
    }
}

#[quorate_tests::test]
async fn failed_flush_refuses_until_the_spool_is_reopened() {
    let (station, disk) = (Station::new(1).await, SimulatedDirectory::new());
    let spool = station.offline().files(disk.clone()).await.unwrap();
    spool.send(message(0)).await.unwrap();
    disk.volume.fail_sync_after(0);
    for outcome in [Outcome::Unknown, Outcome::NotApplied] {
        let error = spool.send(message(77)).await.unwrap_err();
        assert_eq!(
            (error.kind(), error.outcome()),
            (ErrorKind::SpoolFiles, outcome)
        );
    }
    assert_eq!(
        spool.close().await.unwrap_err().kind(),
        ErrorKind::SpoolFiles
    );
    forward(station.online().files(disk.crash(Crash::Process)), 1..3).await;
    assert_eq!(station.numbers().await, all(0..3));
}

#[quorate_tests::test]
async fn damage_of_any_file_is_skipped_and_counted_exactly() {
    let station = Station::new(2).await;
    let spool = station.offline().bytes_max(SMALL).await.unwrap();
    for first in (0..900).step_by(50) {
        spool
            .send_all((first..first + 50).map(message))
            .await
            .unwrap();
    }
    spool.close().await.unwrap();
    let whole = DirectoryCopy::of(&station.dir);
    let files: Vec<_> = whole.0.keys().filter(|name| *name != "lock").collect();
    assert_eq!(files.len(), 6, "{files:?}");
    let mut stored = 0;
    for name in files {
        let bytes = &whole.0[name];
        let flipped = |at: usize| [&bytes[..at], &[bytes[at] ^ 4], &bytes[at + 1..]].concat();
        let changes = [
            None,
            Some(bytes[..20].to_vec()),
            Some(flipped(9)),
            Some(flipped(bytes.len() - 1)),
        ];
        for (kind, change) in changes.into_iter().enumerate() {
            whole.restore(&station.dir);
            match change {
                Some(bytes) => fs::write(station.dir.join(name), bytes).unwrap(),
                None => fs::remove_file(station.dir.join(name)).unwrap(),
            }
            let status = forward(station.online(), 900..910).await;
            let expected = match (name.ends_with(".spool"), kind) {
                (false, _) => 0..=0,
                (true, 0 | 1) => 100..=400,
                (true, _) => 50..=50,
            };
            assert!(
                expected.contains(&status.damaged),
                "{name} {kind}: {status:?}"
            );
            let before = std::mem::replace(&mut stored, station.records().await.len());
            assert_eq!(
                (stored - before) as u64 + status.damaged,
                910,
                "{name} {kind}"
            );
        }
    }
}

#[quorate_tests::test]
async fn damage_after_forwarding_repeats_no_message() {
    let station = Station::new(4).await;
    accept(station.offline(), 0..100).await;
    station.forward_and_kill(station.client(), 100..200).await;
    let file = station.dir.join("00000000000000000000.spool");
    let mut bytes = fs::read(&file).unwrap();
    bytes[200] ^= 1;
    fs::write(file, bytes).unwrap();
    assert_eq!(forward(station.online(), 200..300).await.maybe_repeated, 0);
    assert_eq!(station.numbers().await, all(0..300));
}

#[quorate_tests::test]
async fn lost_state_sends_all_files_again() {
    let station = Station::new(2).await;
    forward(station.online(), 0..10).await;
    accept(station.offline(), 10..30).await;
    fs::remove_file(station.dir.join("state")).unwrap();
    fs::write(station.dir.join("state.copy"), "QSPS").unwrap();
    let error = Spool::inspect(&station.dir).unwrap_err();
    assert!(error.help().unwrap().contains("--topic"), "{error}");
    let status = forward(station.online(), 30..40).await;
    assert_eq!(exceptions(&status), [0, 0, 0, 30, 0]);
    let mut expected = [all(0..10), all(0..40)].concat();
    expected.sort_unstable();
    assert_eq!(sorted(&station.records().await), expected);
}

#[quorate_tests::test]
async fn directory_has_one_process_one_topic_and_one_version() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("new/spool");
    let spool = offline(&dir).await.unwrap();
    assert_eq!(
        fs::metadata(&dir).unwrap().permissions().mode() & 0o777,
        0o700
    );
    assert_eq!(
        offline(&dir).await.unwrap_err().kind(),
        ErrorKind::SpoolLocked
    );
    spool.close().await.unwrap();
    assert_eq!(
        spool.send("late").await.unwrap_err().kind(),
        ErrorKind::Closed
    );
    let other = quorate::Client::builder()
        .spool(&dir, "other")
        .await
        .unwrap_err();
    assert!(
        other.to_string().contains("belongs to the topic readings"),
        "{other}"
    );
    let mut newer = b"QSPS\x02\0\0\0\0\0".to_vec();
    newer.extend(crc32c(&newer).to_le_bytes());
    fs::write(dir.join("state"), newer).unwrap();
    let newer = offline(&dir).await.unwrap_err();
    assert!(newer.to_string().contains("format version 2"), "{newer}");
    fs::write(parent.path().join("state"), "of another program").unwrap();
    let foreign = offline(parent.path()).await.unwrap_err();
    assert!(foreign.to_string().contains("would overwrite"), "{foreign}");
}

#[quorate_tests::test]
async fn spool_refuses_what_it_could_never_forward() {
    let dir = tempfile::tempdir().unwrap();
    let too_small = offline(dir.path()).bytes_max(SMALL - 1).await.unwrap_err();
    assert_eq!(too_small.kind(), ErrorKind::InvalidArgument);
    let sized = |bytes: usize| Message::new(vec![0; bytes]);
    let cases = [
        (
            SMALL,
            vec![sized(16_000), sized(17_000)],
            ErrorKind::BatchTooLarge,
        ),
        (
            1 << 30,
            vec![sized(1), sized(8 << 20)],
            ErrorKind::BatchTooLarge,
        ),
        (1 << 30, vec![sized(1 << 20); 64], ErrorKind::BatchTooLarge),
        (
            SMALL,
            vec![message(0).expect_end(0)],
            ErrorKind::InvalidArgument,
        ),
        (
            SMALL,
            vec![message(0).partition(u32::MAX)],
            ErrorKind::UnknownPartition,
        ),
    ];
    for (bytes_max, messages, kind) in cases {
        let spool = offline(dir.path()).bytes_max(bytes_max).await.unwrap();
        assert_eq!(spool.send_all(messages).await.unwrap_err().kind(), kind);
        assert_eq!(spool.status().await.unwrap().accepted, 0);
        spool.close().await.unwrap();
    }
}

/// The directory was written by version 1 of the format: a cluster has stored message 0 and
/// rejected message 1; two more wait.
#[quorate_tests::test]
async fn golden_directory_is_read_and_forwarded() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/broker/spool/golden/v1");
    let station = Station::new(2).await;
    let id = MessageId::new(7);
    if std::env::var_os("QUORATE_GENERATE").is_some() && !golden.exists() {
        let spool = station.online().await.unwrap();
        spool
            .send_all([message(0), message(1).partition(9)])
            .await
            .unwrap();
        spool.drain(PATIENCE).await.unwrap();
        spool.close().await.unwrap();
        let spool = station.offline().await.unwrap();
        let full = message(2)
            .header("unit", "C")
            .id(id)
            .timestamp_us(1_800_000_000_000_000);
        spool
            .send_all([full.partition(1), Message::empty().partition(1)])
            .await
            .unwrap();
        spool.close().await.unwrap();
        fs::remove_file(station.dir.join("lock")).unwrap();
        fs::create_dir_all(&golden).unwrap();
        return DirectoryCopy::of(&station.dir).restore(&golden);
    }
    let status = Spool::inspect(&golden).unwrap();
    assert_eq!(
        (status.topic.as_str(), status.accepted, status.waiting),
        (TOPIC, 4, 2)
    );
    let rejected: Vec<_> = Spool::rejected(&golden)
        .unwrap()
        .map(Result::unwrap)
        .collect();
    assert_eq!(
        (rejected.len(), rejected[0].number, rejected[0].partition),
        (1, 1, Some(9))
    );
    DirectoryCopy::of(&golden).restore(&station.dir);
    let status = forward(station.online().to_this_cluster(), 0..0).await;
    assert_eq!(exceptions(&status), [0, 1, 0, 0, 1]);
    let [full, tombstone] = &station.records().await[..] else {
        panic!("not two records")
    };
    assert_eq!(
        (full.text(), full.id, full.partition.get()),
        (Some("00000002"), Some(id), 1)
    );
    assert_eq!(full.key.as_deref(), Some(&b"sensor-2"[..]));
    assert_eq!(full.headers.iter().count(), 1);
    assert_eq!((&tombstone.value, &tombstone.key), (&None, &None));
}
