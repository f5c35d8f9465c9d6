//! Merged files: they change no point, and their sources go only while they are intact.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_copy::{Backup, BackupWriter, Expiry, Notes, Point, Store};

use crate::sample::{TOPIC, add, contents, data_file, verify, writer};
use crate::unpacked::unpacked;

/// Adds one round for each end.
pub(crate) async fn grow(writer: &mut BackupWriter, ends: std::ops::RangeInclusive<u64>) {
    add(writer, &ends.map(|end| (0, end)).collect::<Vec<_>>()).await;
}

pub(crate) async fn prune(directory: &Path, keep_us: Option<u64>, dry_run: bool) -> Expiry {
    let keep = keep_us.map(Duration::from_micros);
    let pruned = Backup::prune(Store::directory(directory), keep, dry_run).await;
    pruned.expect("pruned")
}

async fn points(backup: &Backup) -> Vec<Point> {
    backup.all_points().try_collect().await.expect("the points")
}

fn put_back(directory: &Path, files: &BTreeMap<String, Vec<u8>>) {
    for (name, bytes) in files {
        if !directory.join(name).exists() {
            fs::write(directory.join(name), bytes).expect("written");
        }
    }
}

fn merged_data(numbers: &str) -> String {
    format!("merged/{TOPIC}/{numbers}")
}

#[tokio::test]
async fn merging_keeps_each_point_also_for_an_earlier_reader() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    grow(&mut writer, 1..=20).await;
    let reader = Backup::open(Store::directory(dir.path())).await.unwrap();
    let before = points(&reader).await;
    writer.merge().await.unwrap();
    assert_eq!(
        contents(dir.path()).len(),
        4,
        "the head, the newest point, and two merged files"
    );
    assert_eq!(points(&reader).await, before);
    assert_eq!(reader.point(7).await.unwrap(), before[6]);
    grow(&mut writer, 21..=22).await;
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.points, found.files, found.damaged), (22, 22, 0));
    // The topic is left out once, and its next chain begins after the merged numbers.
    writer
        .commit(Point::default(), Notes::default())
        .await
        .unwrap();
    grow(&mut writer, 23..=23).await;
    assert_eq!(writer.previous().unwrap().topics[0].files.chain, 22);
    assert_eq!(writer.expire(99).await.unwrap(), 23);
    assert_eq!(contents(dir.path()).len(), 3);
}

#[tokio::test]
async fn merge_does_not_go_back_before_a_large_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    grow(&mut writer, 1..=3).await;
    fs::write(data_file(dir.path(), 2), vec![0; 1 << 20]).unwrap();
    grow(&mut writer, 4..=20).await;
    writer.merge().await.unwrap();
    // A merge that listed it would now take it, and find it damaged.
    fs::write(data_file(dir.path(), 2), "small").unwrap();
    grow(&mut writer, 21..=80).await;
    writer.merge().await.unwrap();
    assert!(
        dir.path()
            .join(merged_data("000000000003-000000000080"))
            .exists()
    );
    grow(&mut writer, 81..=81).await;
    assert_eq!(writer.previous().unwrap().topics[0].files.chain, 0);
}

#[tokio::test]
async fn prune_frees_the_sources_that_a_writer_has_left() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    // As after a kill, or without the right to delete. The fifth merge takes the earlier merged
    // files.
    for first in [1, 18, 35, 52, 69] {
        grow(&mut writer, first..=first + 16).await;
        let before = contents(dir.path());
        writer.merge().await.unwrap();
        put_back(dir.path(), &before);
    }
    let all = contents(dir.path());
    assert_eq!(verify(dir.path()).await.unwrap().files, 85);

    let name = merged_data("000000000000-000000000085");
    fs::write(dir.path().join(&name), "torn").unwrap();
    prune(dir.path(), None, false).await;
    assert!(
        data_file(dir.path(), 0).exists(),
        "a damaged file replaces nothing"
    );
    fs::write(dir.path().join(&name), &all[&name]).unwrap();
    put_back(dir.path(), &all);

    let planned = prune(dir.path(), None, true).await;
    assert_eq!(contents(dir.path()), all);
    assert_eq!(prune(dir.path(), None, false).await, planned);
    let left = contents(dir.path());
    assert_eq!(
        (planned.points, planned.files),
        (0, (all.len() - left.len()) as u64)
    );
    assert!(left.len() <= 7, "{:?}", left.keys());
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.points, found.files, found.damaged), (85, 85, 0));
}

#[tokio::test]
async fn damage_in_a_merged_file_is_found_and_stays_local() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    grow(&mut writer, 1..=17).await;
    writer.merge().await.unwrap();
    for (name, good) in contents(dir.path())
        .iter()
        .filter(|(name, _)| name.starts_with("merged"))
    {
        let mut changes = vec![
            good[..good.len() - 1].to_vec(),
            [good, &[0][..]].concat(),
            Vec::new(),
        ];
        changes.extend((0..24).chain((24..good.len()).step_by(211)).map(|at| {
            let mut bad = good.clone();
            bad[at] ^= 1 << (at % 8);
            bad
        }));
        for bad in changes {
            fs::write(dir.path().join(name), bad).unwrap();
            let said = verify(dir.path()).await.unwrap().damage.join("; ");
            assert!(said.contains(name), "{name}: {said:?}");
        }
        fs::write(dir.path().join(name), good).unwrap();
    }
    let path = dir.path().join(merged_data("000000000000-000000000017"));
    let mut bytes = fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&path, bytes).unwrap();
    let found = verify(dir.path()).await.unwrap();
    let good = found.last_good.unwrap().number;
    assert!(
        found.damage[0].contains(&format!("/{good:012}, which")),
        "{:?}",
        found.damage
    );
    assert_eq!((found.damaged, found.files), (1, 16));
}

#[tokio::test]
async fn running_writer_copies_anew_after_a_loss() {
    for is_merged in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = writer(dir.path()).await;
        grow(&mut writer, 1..=16).await;
        if is_merged {
            writer.merge().await.unwrap();
            fs::remove_file(dir.path().join(merged_data("000000000000-000000000016"))).unwrap();
            writer.check().await.unwrap();
        } else {
            fs::write(data_file(dir.path(), 3), "torn").unwrap();
            writer.merge().await.unwrap();
        }
        grow(&mut writer, 17..=18).await;
        let found = verify(dir.path()).await.unwrap();
        assert_eq!(found.last_good.unwrap().topics[0].files.chain, 16);
        assert_eq!(found.good_since_us, Some(17));
    }
}

#[tokio::test]
async fn expired_records_leave_a_merged_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = writer(dir.path()).await;
    grow(&mut writer, 1..=20).await;
    writer.merge().await.unwrap();
    add(&mut writer, &[(5, 21), (12, 22)]).await;
    assert_eq!(writer.expire(22).await.unwrap(), 21);
    let names: Vec<_> = contents(dir.path()).into_keys().collect();
    assert_eq!(
        (names.len(), &names[1]),
        (5, &merged_data("000000000012-000000000020"))
    );
    let found = verify(dir.path()).await.unwrap();
    assert_eq!((found.points, found.files, found.damaged), (1, 10, 0));
}

#[tokio::test]
async fn golden_backup_with_merged_files_is_read_and_written() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/format-2-merged");
    let write = async |directory: &Path| {
        let mut writer = writer(directory).await;
        grow(&mut writer, 1..=17).await;
        writer.merge().await.unwrap();
        prune(directory, Some(15), false).await;
    };
    if std::env::var_os("QUORATE_GENERATE").is_some() && !golden.exists() {
        write(&golden).await;
    }
    let dir = tempfile::tempdir().unwrap();
    write(dir.path()).await;

    for directory in [&golden, dir.path()] {
        let found = verify(directory).await.unwrap();
        assert_eq!((found.points, found.files, found.damaged), (16, 17, 0));
    }
    assert_eq!(unpacked(dir.path()), unpacked(&golden));
    assert!(contents(&golden)["backup.json"].starts_with(br#"{"format":2,"#));
}
