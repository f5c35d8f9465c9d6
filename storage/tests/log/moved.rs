//! The path of an open log leads elsewhere for a while, on a real file system.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_storage::{Access, DeletedFiles, OpenedLog, RestoringStorage, Storage, WriteError};

use crate::disk::{reopen, start, volume};
use crate::fixture::*;

const SEGMENT_BYTES: u64 = 8_000;

fn watched_log(disk: &Arc<dyn Storage>, root: &Path) -> (Arc<RestoringStorage>, OpenedLog) {
    fs::create_dir_all(root).unwrap();
    let restoring = Arc::new(RestoringStorage::new(Arc::clone(disk), root));
    let opened = start(&(Arc::clone(&restoring) as _), root, SEGMENT_BYTES);
    (restoring, opened)
}

#[test]
fn moved_directory_takes_no_append_until_it_is_back() {
    move_after(11);
}

#[test]
fn moved_directory_gets_no_segment_until_it_is_back() {
    move_after(12);
}

/// Moves each directory of a log with so many entries. An unmount leaves an empty one behind.
fn move_after(written: usize) {
    let levels = [
        PathBuf::from("data"),
        "data/g".into(),
        Path::new("data").join(dir()),
    ];
    for (level, leaves_empty) in levels.iter().flat_map(|one| [(one, false), (one, true)]) {
        let (home, disk) = volume();
        let root = home.path().join("data");
        let (restoring, mut opened) = watched_log(&disk, &root);
        let all = entries(24, 900);
        opened.writer.write(&all[..written], true).unwrap();

        let moved = home.path().join(level);
        let away = home.path().join("away");
        fs::rename(&moved, &away).unwrap();
        if leaves_empty {
            fs::create_dir(&moved).unwrap();
        }

        // No name changes, also before the first check.
        restoring.create_dir(&moved).unwrap_err();
        restoring
            .open(&moved.join("new"), Access::CreateNew)
            .unwrap_err();
        restoring.remove(&root.join(segment(2))).unwrap_err();
        assert_eq!(restoring.check_all().moved.as_ref(), Some(&moved));
        let refused = opened.writer.write(&all[written..=written], true);
        assert!(matches!(refused, Err(WriteError::Temporary { .. })));
        let names = fs::read_dir(&moved).ok().map(Iterator::count);
        assert_eq!(names, leaves_empty.then_some(0));

        fs::rename(&away, &moved).unwrap();
        assert_eq!(restoring.check_all(), DeletedFiles::default());
        opened.writer.write(&all[written..], true).unwrap();
        opened.writer.close().unwrap();
        assert!(same(
            &all_entries(&reopen(&disk, &root, SEGMENT_BYTES).reader),
            &all
        ));
    }
}

#[test]
fn symbolic_link_counts_by_where_it_leads() {
    let (home, disk) = volume();
    let [root, real, other] = ["data", "real", "other"].map(|name| home.path().join(name));
    let (restoring, _opened) = watched_log(&disk, &root);
    fs::rename(&root, &real).unwrap();
    symlink(&real, &root).unwrap();
    assert_eq!(restoring.check_all(), DeletedFiles::default());

    fs::create_dir(&other).unwrap();
    fs::remove_file(&root).unwrap();
    symlink(&other, &root).unwrap();
    assert_eq!(restoring.check_all().moved, Some(root));
    assert_eq!(fs::read_dir(other).unwrap().count(), 0);
}

#[test]
fn deleted_directory_returns_unless_it_is_the_root() {
    let (home, disk) = volume();
    let root = home.path().join("data");
    let (restoring, _opened) = watched_log(&disk, &root);
    let delete = |dir: &Path| {
        let away = home.path().join("away");
        fs::rename(dir, &away).unwrap();
        fs::remove_dir_all(away).unwrap();
    };

    for _ in 0..2 {
        delete(&root.join("g"));
        assert_eq!(restoring.check_all(), DeletedFiles::default());
        assert!(restoring.exists(&root.join(segment(2))).unwrap());
    }

    delete(&root);
    assert_eq!(restoring.check_all().moved.as_ref(), Some(&root));
    assert!(!root.exists());
}
