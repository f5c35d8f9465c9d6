//! Fuzzes the state log, which holds the votes, and the identity file of a data directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::BrokerId;
use quorate_storage::{DataDir, SimulatedStorage, StateLog, Storage};

use super::checksums;

const STATES: &str = "state/0.log";

/// The first byte selects the file, and whether checksums are corrected.
pub(crate) fn run(input: &[u8]) {
    let Some((kind, rest)) = input.split_first() else {
        return;
    };
    let memory = Arc::new(SimulatedStorage::inline());
    let storage: Arc<dyn Storage> = Arc::clone(&memory) as Arc<dyn Storage>;
    storage
        .create_dir(Path::new("state"))
        .expect("an empty volume");
    if kind % 4 == 0 {
        memory.plant(Path::new("./storage.json"), rest);
        drop(DataDir::open(
            &storage,
            Path::new("."),
            (BrokerId::new(4), "blue"),
            7,
        ));
        return;
    }
    let mut bytes = rest.to_vec();
    if kind % 4 == 1 {
        checksums::state_log(&mut bytes);
    }
    memory.plant(Path::new(STATES), &bytes);
    // Opening rewrites the log; a second opening must find the same votes.
    if let Ok((log, found)) = StateLog::open(&storage, &PathBuf::from(STATES).into()) {
        drop(log);
        let (_, again) = StateLog::open(&storage, &PathBuf::from(STATES).into())
            .expect("a rewritten state log can be opened");
        assert_eq!(found, again);
    }
}
