//! A damaged replica keeps its files if its quarantine is interrupted.

use std::path::Path;
use std::sync::Arc;

use quorate_storage::{SimulatedStorage, Storage};

use crate::partition::quarantine::quarantine;
use crate::partition::tests::twice::crash_twice;

#[test]
fn quarantine_keeps_all_files_through_two_crashes() {
    let (dir, names) = (Path::new("g/7-0"), ["2.seg", "9.seg", "replica.json"]);
    crash_twice(
        12,
        || {
            let memory = Arc::new(SimulatedStorage::inline());
            for (made, parent) in [("g", "."), ("g/7-0", "g")] {
                memory.create_dir(Path::new(made)).unwrap();
                memory.sync_dir(Path::new(parent)).unwrap();
            }
            names
                .iter()
                .for_each(|name| memory.plant(&dir.join(name), name.as_bytes()));
            (memory.clone(), memory)
        },
        |storage| quarantine(storage.as_ref(), dir).is_ok(),
        |storage, memory, what| {
            quarantine(storage.as_ref(), dir).unwrap();
            assert_eq!(storage.list(Path::new("g")).unwrap().len(), 1, "{what}");
            for name in names {
                let kept = memory.contents(&Path::new("g/7-0.damaged-1").join(name));
                assert_eq!(kept.as_deref(), Some(name.as_bytes()), "{what}");
            }
        },
    );
}
