//! `replica.json`: which replica of which group a log belongs to. Written last, so without it there
//! is no log.

use std::path::{Path, PathBuf};

use quorate_protocol::{GroupId, GroupTag, ReplicaId};
use serde_json::json;

use crate::error::OpenError;
use crate::file::{Access, Fault, Storage, replace};
use crate::identity::LogIdentity;
use crate::json_file::{FORMAT, fields, number, read_small, text};
use crate::layout::in_memory;
use crate::segment::{PAGE, segment_base, segment_path};

const FILE: &str = "replica.json";

/// The path of the file. A log exists only if this file does.
pub(crate) fn replica_path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

pub(crate) fn write_replica(
    storage: &dyn Storage,
    dir: &Path,
    identity: LogIdentity,
) -> Result<(), Fault> {
    let bytes = text(json!({
        "format": FORMAT,
        "group": identity.group.get(),
        "tag": identity.tag.get(),
        "replica": identity.replica.get(),
    }));
    replace(storage, &replica_path(dir), &bytes)
}

/// Reads the identity of the log in a directory.
pub(crate) fn read_replica(storage: &dyn Storage, dir: &Path) -> Result<LogIdentity, OpenError> {
    let path = replica_path(dir);
    let io = |error| OpenError::io(&path, error);
    if !storage.exists(&path).map_err(io)? {
        if holds_entries(storage, dir)? {
            let why = "it is missing, but the log has entries";
            return Err(OpenError::damaged(&path, 0, why));
        }
        return Err(OpenError::Absent { path: dir.into() });
    }
    let bytes = read_small(storage, &path).map_err(io)?;
    decode_replica(&bytes).map_err(|why| OpenError::damaged(&path, 0, why))
}

pub(super) fn decode_replica(bytes: &[u8]) -> Result<LogIdentity, &'static str> {
    let fields = fields(bytes)?;
    let group = number(&fields, "group").and_then(|raw| u32::try_from(raw).ok());
    Ok(LogIdentity {
        group: group.map(GroupId::new).ok_or("it has no valid group")?,
        tag: number(&fields, "tag")
            .map(GroupTag::new)
            .ok_or("it has no group tag")?,
        replica: number(&fields, "replica")
            .map(ReplicaId::new)
            .ok_or("it has no replica id")?,
    })
}

/// Whether any segment has bytes after its first page. If so, the log has lost its `replica.json`
/// and must not be replaced by a new one.
pub(crate) fn holds_entries(storage: &dyn Storage, dir: &Path) -> Result<bool, Fault> {
    let entries = storage.list(dir).map_err(|error| Fault::of(dir, error))?;
    for entry in entries {
        let Some(base) = segment_base(&entry.name) else {
            continue;
        };
        if entry.len > PAGE && !is_blank(storage, &segment_path(dir, base), entry.len)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_blank(storage: &dyn Storage, path: &Path, len: u64) -> Result<bool, Fault> {
    let failed = |error| Fault::of(path, error);
    let file = storage.open(path, Access::Read).map_err(failed)?;
    let mut frame = vec![0; in_memory((len - PAGE).min(PAGE))];
    file.read_at(&mut frame, PAGE).map_err(failed)?;
    Ok(frame.iter().all(|byte| *byte == 0))
}
