//! The install record, and recovery of a snapshot installation that was interrupted after writing
//! it.
//!
//! The record is the file `swap`:
//!
//! ```text
//!  at  field
//!   0  magic "QRTSWAP" 01
//!   8  for each file {u16 kind, u64 first index, u64 last index, u32 checksum}
//! end  crc
//! ```
//!
//! The kinds are 1 checkpoint, 2 segment, 3 manifest, 4 keys, 5 part, 6 start file of the message
//! ids and 7 table of message ids. In place of the indices, kinds 4 and 5 have the pass and the
//! first offset, and kinds 6 and 7 their offsets.
//!
//! Opening a log with this record renames its files to their final names, removes all other files
//! of the log, and creates an empty segment if the list has none. It then flushes the directory,
//! removes the record, and flushes the directory again. Each step can be repeated after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{LogIndex, SnapshotFile, SnapshotFileKind};

use super::export::FILES_MAX;
use super::{final_path, incoming_path, name_of};
use crate::checkpoint::CheckpointStore;
use crate::compacted::manifest::is_compacted;
use crate::error::OpenError;
use crate::file::{Access, Fault, Storage, replace};
use crate::ids::is_id_file;
use crate::layout::{FieldReader, FieldWriter, checked, in_memory};
use crate::log::replica_file::read_replica;
use crate::log::segment_file::{first_header, stage_segment};
use crate::segment::{is_part_of_log, segment_path};

const MAGIC: &[u8; 8] = b"QRTSWAP\x01";
const RECORD_FILE: &str = "swap";
/// Length of the fields of one file.
const FILE_LEN: usize = 22;
const RECORD_BYTES_MAX: u64 = 4 << 20;
const _: () = assert!(
    (MAGIC.len() + FILES_MAX * FILE_LEN + 4) as u64 <= RECORD_BYTES_MAX,
    "the record of the largest snapshot is read whole"
);

/// Writes the install record. It is durable when this returns; from then on, opening the log
/// installs these files.
pub(crate) fn write_install_record(
    storage: &dyn Storage,
    dir: &Path,
    files: &[SnapshotFile],
) -> Result<(), Fault> {
    replace(storage, &dir.join(RECORD_FILE), &encode(files))
}

/// Completes the installation of a snapshot, if there is a record of one.
pub(crate) fn finish_install(storage: &Arc<dyn Storage>, dir: &Path) -> Result<(), OpenError> {
    let path = dir.join(RECORD_FILE);
    let io = |error| OpenError::io(&path, error);
    if !storage.exists(&path).map_err(io)? {
        return Ok(());
    }
    let files = read_record(&**storage, &path)?;
    replace_files(&**storage, dir, &files)?;
    let segments = files
        .iter()
        .filter(|file| file.kind == SnapshotFileKind::SEGMENT);
    if segments.count() == 0 {
        create_first_segment(storage, dir, &files)?;
    }
    storage.sync_dir(dir).map_err(io)?;
    storage.remove(&path).map_err(io)?;
    // The removal of the record must be durable before entries are appended: otherwise, the next
    // start would install the snapshot again and remove them.
    storage.sync_dir(dir).map_err(io)
}

/// The files that the log consists of once an interrupted installation is completed: the final and
/// the present path of each. `None` without an intact record.
pub(crate) fn installed_files(
    storage: &dyn Storage,
    dir: &Path,
) -> Option<BTreeMap<PathBuf, PathBuf>> {
    let files = read_record(storage, &dir.join(RECORD_FILE)).ok()?;
    let paths = files.iter().map(|file| {
        let (from, to) = (incoming_path(dir, file), final_path(dir, file));
        let is_incoming = storage.exists(&from).unwrap_or_default();
        (to.clone(), if is_incoming { from } else { to })
    });
    Some(paths.collect())
}

/// Renames the received files to their final names and removes all other files of the log.
fn replace_files(
    storage: &dyn Storage,
    dir: &Path,
    files: &[SnapshotFile],
) -> Result<(), OpenError> {
    let io = |error| OpenError::io(dir, error);
    let entries = storage.list(dir).map_err(io)?;
    let names: BTreeSet<&str> = entries.iter().map(|entry| &*entry.name).collect();
    let mut kept = BTreeSet::new();
    for file in files {
        let from = incoming_path(dir, file);
        let to = final_path(dir, file);
        if names.contains(&*name_of(&from)) {
            storage.rename(&from, &to).map_err(io)?;
        } else if !names.contains(&*name_of(&to)) {
            let why = "a file of the snapshot that is being installed is missing";
            return Err(OpenError::damaged(&to, 0, why));
        }
        kept.insert(name_of(&to));
    }
    let old = entries.iter().map(|entry| &entry.name);
    let belongs = |name: &str| is_part_of_log(name) || is_compacted(name) || is_id_file(name);
    for name in old.filter(|name| belongs(name) && !kept.contains(*name)) {
        storage.remove(&dir.join(name)).map_err(io)?;
    }
    Ok(())
}

/// Creates the first segment of a log that was installed from a checkpoint alone.
fn create_first_segment(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    files: &[SnapshotFile],
) -> Result<(), OpenError> {
    let identity = read_replica(&**storage, dir)?;
    let point = files.first().map_or(LogIndex::ZERO, |file| file.last);
    let checkpoint = CheckpointStore::new(Arc::clone(storage), dir, identity)
        .load(point)
        .map_err(|error| error.into_open_error(dir))?;
    let header = first_header(identity, &checkpoint);
    let path = segment_path(dir, header.base_index);
    stage_segment(&**storage, &path, &header)?.publish(&**storage)?;
    Ok(())
}

fn encode(files: &[SnapshotFile]) -> Vec<u8> {
    let mut fields = FieldWriter::new(MAGIC.len() + files.len() * FILE_LEN + 4).bytes(MAGIC);
    for file in files {
        fields = fields
            .u16(file.kind.get())
            .u64(file.base.get())
            .u64(file.last.get())
            .u32(file.crc);
    }
    fields.crc().done()
}

fn read_record(storage: &dyn Storage, path: &Path) -> Result<Vec<SnapshotFile>, OpenError> {
    let io = |error| OpenError::io(path, error);
    let file = storage.open(path, Access::Read).map_err(io)?;
    let mut bytes = vec![0; in_memory(file.len().map_err(io)?.min(RECORD_BYTES_MAX))];
    let count = file.read_at(&mut bytes, 0).map_err(io)?;
    let files = bytes.get(..count).and_then(decode);
    files.ok_or_else(|| {
        OpenError::damaged(path, 0, "the record of a snapshot installation is damaged")
    })
}

fn decode(bytes: &[u8]) -> Option<Vec<SnapshotFile>> {
    let mut fields = FieldReader::new(checked(bytes)?);
    if fields.bytes(MAGIC.len())? != MAGIC {
        return None;
    }
    let mut files = Vec::new();
    while !fields.is_empty() {
        files.push(SnapshotFile {
            kind: SnapshotFileKind::new(fields.u16()?),
            base: LogIndex::new(fields.u64()?),
            last: LogIndex::new(fields.u64()?),
            len: 0,
            crc: fields.u32()?,
        });
    }
    (!files.is_empty()).then_some(files)
}
