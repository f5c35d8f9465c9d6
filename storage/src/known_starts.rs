//! `peers.json`: the newest start that this broker has seen of the data directory of each other
//! broker.
//!
//! The file survives restarts of this broker, so it still recognises an older copy of another
//! broker's directory. It is a precaution, not a source of truth: if it cannot be read, it is
//! recreated empty.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::{BrokerId, StorageId};
use serde_json::{Map, Value, json};

use crate::file::{Fault, Storage, replace};
use crate::json_file::{FORMAT, fields, number, read_small, text};
use crate::starts::FolderStart;

const FILE: &str = "peers.json";
/// Maximum number of brokers in the file; those with the lowest ids are kept.
const BROKERS_MAX: usize = 256;

/// A start of a data directory, with the id of the directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KnownStart {
    /// The directory.
    pub storage: StorageId,
    /// Its start.
    pub start: FolderStart,
}

/// The starts of other brokers' data directories.
#[derive(Debug)]
pub struct KnownStarts {
    volume: Arc<dyn Storage>,
    path: PathBuf,
    /// Never locked during I/O, because network threads read it.
    known: Mutex<BTreeMap<BrokerId, KnownStart>>,
    /// Whether the file lacks a change of `known`. Locked while the file is written.
    unsaved: Mutex<bool>,
}

impl KnownStarts {
    /// Reads the starts that earlier runs of this broker recorded in its data directory.
    #[must_use]
    pub fn load(volume: &Arc<dyn Storage>, root: &Path) -> Self {
        let path = root.join(FILE);
        let known = read(&**volume, &path).unwrap_or_else(|why| {
            tracing::warn!(
                path = %path.display(),
                why,
                "cannot read the starts of other brokers' data directories: until each broker has connected again, an older \
                 copy of its directory may be accepted"
            );
            BTreeMap::new()
        });
        Self {
            volume: Arc::clone(volume),
            path,
            known: Mutex::new(known),
            unsaved: Mutex::new(false),
        }
    }

    /// Whether no other broker is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.known.lock().is_empty()
    }

    /// The newest known start of a broker.
    #[must_use]
    pub fn get(&self, broker: BrokerId) -> Option<KnownStart> {
        self.known.lock().get(&broker).copied()
    }

    /// The volume of the file. Its threads can wait for [`note`](Self::note).
    #[must_use]
    pub fn volume(&self) -> &Arc<dyn Storage> {
        &self.volume
    }

    /// Records a start. Blocks on disk I/O; the start is durable if this returns true.
    pub fn note(&self, broker: BrokerId, start: KnownStart) -> bool {
        let mut unsaved = self.unsaved.lock();
        let mut known = self.known.lock();
        if known.get(&broker) == Some(&start) && !*unsaved {
            return true;
        }
        known.insert(broker, start);
        if known.len() > BROKERS_MAX {
            known.pop_last();
        }
        let bytes = encode(&known);
        drop(known);
        let saved = replace(&*self.volume, &self.path, &bytes);
        *unsaved = saved.is_err();
        match saved {
            Ok(()) => true,
            Err(Fault::Temporary { path, source }) => {
                tracing::warn!(path = %path.display(), error = %source, "temporarily unable to record the start of another broker");
                false
            }
            Err(Fault::Fatal { path, source }) => {
                tracing::error!(path = %path.display(), error = %source, "cannot record the start of another broker");
                false
            }
        }
    }
}

fn encode(known: &BTreeMap<BrokerId, KnownStart>) -> Vec<u8> {
    let of = |known: &KnownStart| {
        json!({
            "storage_id": format!("{:032x}", known.storage.get()),
            "start": known.start.number,
            "id": format!("{:016x}", known.start.id),
        })
    };
    let brokers = known
        .iter()
        .map(|(broker, start)| (broker.to_string(), of(start)));
    let brokers: Map<String, Value> = brokers.collect();
    text(json!({ "format": FORMAT, "brokers": brokers }))
}

fn read(volume: &dyn Storage, path: &Path) -> Result<BTreeMap<BrokerId, KnownStart>, &'static str> {
    if !matches!(volume.exists(path), Ok(true)) {
        return Ok(BTreeMap::new());
    }
    let bytes = read_small(volume, path).map_err(|_| "it cannot be read")?;
    let fields = fields(&bytes)?;
    let brokers = fields.get("brokers").and_then(Value::as_object);
    let brokers = brokers.ok_or("it names no brokers")?;
    let known = brokers.iter().map(|(broker, value)| decode(broker, value));
    let known: Option<_> = known.collect();
    known.ok_or("it has a start that cannot be read")
}

fn decode(broker: &str, value: &Value) -> Option<(BrokerId, KnownStart)> {
    let value = value.as_object()?;
    let storage = u128::from_str_radix(value.get("storage_id")?.as_str()?, 16).ok()?;
    let id = u64::from_str_radix(value.get("id")?.as_str()?, 16).ok()?;
    let number = number(value, "start")?;
    let known = KnownStart {
        storage: StorageId::new(storage),
        start: FolderStart { number, id },
    };
    Some((BrokerId::new(broker.parse().ok()?), known))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::{Crash, SimulatedStorage};

    fn start(number: u64) -> KnownStart {
        KnownStart {
            storage: StorageId::new(7),
            start: FolderStart {
                number,
                id: 40 + number,
            },
        }
    }

    #[test]
    fn recorded_start_survives_a_power_cut() {
        let memory = Arc::new(SimulatedStorage::inline());
        let volume: Arc<dyn Storage> = Arc::clone(&memory) as Arc<dyn Storage>;
        let root = Path::new(".");
        let broker = BrokerId::new(2);
        let known = KnownStarts::load(&volume, root);
        assert_eq!(known.get(broker), None);
        assert!(known.note(broker, start(3)));
        memory.crash(Crash::Seeded(1));
        let known = KnownStarts::load(&volume, root);
        assert_eq!(known.get(broker), Some(start(3)));
        assert_eq!(known.get(BrokerId::new(1)), None);
    }

    #[test]
    fn unreadable_file_is_replaced() {
        let memory = Arc::new(SimulatedStorage::inline());
        let volume: Arc<dyn Storage> = Arc::clone(&memory) as Arc<dyn Storage>;
        let root = Path::new(".");
        let broker = BrokerId::new(2);
        assert!(KnownStarts::load(&volume, root).note(broker, start(3)));
        let path = root.join(FILE);
        let whole = memory.contents(&path).unwrap();
        for bytes in [&b""[..], b"{}", &whole[..40], b"\xff\xfe"] {
            memory.plant(&path, bytes);
            let known = KnownStarts::load(&volume, root);
            assert_eq!(known.get(broker), None);
            assert!(known.note(broker, start(4)));
            assert_eq!(KnownStarts::load(&volume, root).get(broker), Some(start(4)));
        }
    }
}
