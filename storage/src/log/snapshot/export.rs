//! Exporting a snapshot: the list of its files, and their bytes.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{LogIndex, SnapshotFile, SnapshotFileKind, Term};

use super::{last_index, segment_crc};
use crate::checkpoint::{CheckpointError, CheckpointStore};
use crate::compacted::view::ListedFile;
use crate::file::{Access, File};
use crate::layout::{crc32c, in_memory};
use crate::log::LogReader;
use crate::log::segment_file::first_page;
use crate::log::segment_state::Segment;
use crate::log::shared::{SegmentPin, SharedLog};
use crate::segment::{DurableMark, Footer, PAGE, SegmentHeader, segment_path};

/// Maximum number of files in a snapshot. The receiver decodes no longer list.
pub(super) const FILES_MAX: usize = 65_536;

/// Why a snapshot cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotExportError {
    /// The log does not begin after this entry, or no longer has its checkpoint.
    #[error("the log does not continue from a checkpoint at entry {index}")]
    Absent {
        /// The entry asked for.
        index: LogIndex,
    },
    /// Stored bytes are damaged.
    #[error("{} is damaged: {why}; restore the replica from its peers", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The operating system reported an error.
    #[error("cannot read {} for a snapshot: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// A snapshot that is being sent: the checkpoint at the start of the log, and sealed segments of
/// committed entries. The files are kept until this is dropped.
#[derive(Debug)]
pub struct SnapshotExport {
    shared: Arc<SharedLog>,
    files: Vec<SnapshotFile>,
    checkpoint: Bytes,
    segments: Vec<FirstPage>,
    extras: Vec<ExtraFile>,
    open: Option<(usize, Arc<dyn File>)>,
    _pin: SegmentPin,
}

/// A file after the segments: of a compacted log, or of message ids.
#[derive(Debug)]
enum ExtraFile {
    List(Bytes),
    /// A file of the manifest, kept on disk for as long as this value lives.
    Listed(Arc<ListedFile>),
    Open(Arc<dyn File>),
}

/// The content of page 0 of an exported segment.
#[derive(Clone, Copy, Debug)]
struct FirstPage {
    header: SegmentHeader,
    mark: DurableMark,
}

impl LogReader {
    /// Exports the checkpoint at `point`, which must have the given term, and the sealed segments
    /// after it that hold no entry above `commit`. May wait for the device.
    ///
    /// # Errors
    /// The log does not begin right after `point`, stored bytes are damaged, or the operating
    /// system reports an error.
    pub fn export_snapshot(
        &self,
        checkpoints: &CheckpointStore,
        (point, term): (LogIndex, Term),
        commit: LogIndex,
    ) -> Result<SnapshotExport, SnapshotExportError> {
        let shared = self.shared();
        // Pinned first, so that no segment is removed while the list is made.
        let pin = SegmentPin::new(shared, point.next());
        let (checkpoint, bytes) = checkpoints
            .load_with_bytes(point)
            .map_err(|error| export_error(error, point))?;
        if checkpoint.term != term {
            return Err(SnapshotExportError::Absent { index: point });
        }
        let found = sealed_after(shared, point, commit)?;
        self.export_files(pin, point, (point, bytes), found)
    }

    /// As [`export_snapshot`](Self::export_snapshot), for a log that lacks the checkpoint at
    /// `point`: exports the same segments with the first checkpoint at the end of one of them.
    ///
    /// # Errors
    /// As for `export_snapshot`. `Absent` also if there is no such checkpoint.
    pub fn export_with_later_checkpoint(
        &self,
        checkpoints: &CheckpointStore,
        (point, term): (LogIndex, Term),
        commit: LogIndex,
    ) -> Result<SnapshotExport, SnapshotExportError> {
        let shared = self.shared();
        let pin = SegmentPin::new(shared, point.next());
        let absent = || SnapshotExportError::Absent { index: point };
        let found = sealed_after(shared, point, commit)?;
        let first = found.first().map(|(page, _)| page.header);
        let first = first
            .filter(|first| first.term_before == term)
            .ok_or_else(absent)?;
        let failed = |error| export_error(error, point);
        let saved = checkpoints.indices().map_err(failed)?;
        let mut ends = found.iter().map(|(_, footer)| footer.last_index);
        let index = ends
            .find(|end| saved.binary_search(end).is_ok())
            .ok_or_else(absent)?;
        let mut checkpoint = checkpoints.load(index).map_err(failed)?;
        // The receiver must know that retention has removed the earlier segments, and the entry
        // that says so may not be in the snapshot.
        let start = shared
            .compacted()
            .map_or(first.base_offset, |view| view.manifest.start);
        checkpoint.log_start = checkpoint.log_start.max(start);
        let bytes = Bytes::from(checkpoint.encode(shared.identity));
        self.export_files(pin, point, (index, bytes), found)
    }

    /// Lists the checkpoint at `index`, the segments after `point`, and the files that follow them.
    fn export_files(
        &self,
        pin: SegmentPin,
        point: LogIndex,
        (index, bytes): (LogIndex, Bytes),
        found: Vec<(FirstPage, Footer)>,
    ) -> Result<SnapshotExport, SnapshotExportError> {
        let shared = self.shared();
        let mut files = vec![SnapshotFile {
            kind: SnapshotFileKind::CHECKPOINT,
            base: point,
            last: index,
            len: bytes.len() as u64,
            crc: crc32c(&bytes),
        }];
        let mut segments = Vec::with_capacity(found.len());
        for (part, footer) in found {
            files.push(describe(shared, &part, &footer)?);
            segments.push(part);
        }
        let mut extras = export_compacted(shared, point, &mut files);
        let ids = self.ids().tables();
        if let Some((file, bytes)) = ids.export_start(shared.identity.tag) {
            files.push(file);
            extras.push(ExtraFile::List(bytes));
        }
        for (file, open) in ids.export() {
            files.push(file);
            extras.push(ExtraFile::Open(open));
        }
        leave_out_last_segments(&mut files, &mut segments);
        Ok(SnapshotExport {
            extras,
            shared: Arc::clone(shared),
            files,
            checkpoint: bytes,
            segments,
            open: None,
            _pin: pin,
        })
    }
}

impl SnapshotExport {
    /// The files, in the order in which the receiver needs them.
    #[must_use]
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// Index of the last entry in the snapshot.
    #[must_use]
    pub fn last_index(&self) -> LogIndex {
        last_index(&self.files)
    }

    /// Reads at most `max` bytes of a file from a position on; none after its end. May wait for the
    /// device.
    ///
    /// # Errors
    /// The operating system reports an error, or the file is too short.
    pub fn read(&mut self, file: usize, at: u64, max: usize) -> io::Result<Bytes> {
        let Some(about) = self.files.get(file) else {
            return Ok(Bytes::new());
        };
        let left = in_memory(about.len.saturating_sub(at)).min(max);
        let Some(number) = file.checked_sub(1) else {
            let at = in_memory(at).min(self.checkpoint.len());
            return Ok(self.checkpoint.slice(at..at + left));
        };
        if let Some(file) = number
            .checked_sub(self.segments.len())
            .and_then(|at| self.extras.get(at))
        {
            return self.read_extra(file, at, left);
        }
        let mut bytes = vec![0; left];
        let page = self.page(number, at);
        let (front, rest) = bytes.split_at_mut(page.len().min(left));
        front.copy_from_slice(page.split_at(front.len()).0);
        if !rest.is_empty() {
            let position = at.max(PAGE);
            let count = self.file(number)?.read_at(rest, position)?;
            if count < rest.len() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(Bytes::from(bytes))
    }

    fn read_extra(&self, file: &ExtraFile, at: u64, length: usize) -> io::Result<Bytes> {
        let file = match file {
            ExtraFile::List(bytes) => {
                let at = in_memory(at).min(bytes.len());
                return Ok(bytes.slice(at..at + length));
            }
            ExtraFile::Listed(listed) => self.shared.storage.open(&listed.path, Access::Read)?,
            ExtraFile::Open(file) => Arc::clone(file),
        };
        let mut bytes = vec![0; length];
        match file.read_at(&mut bytes, at)? {
            count if count == length => Ok(Bytes::from(bytes)),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// The bytes of page 0 from a position on.
    fn page(&self, number: usize, at: u64) -> Vec<u8> {
        let Some(part) = self.segments.get(number).filter(|_| at < PAGE) else {
            return Vec::new();
        };
        first_page(&part.header, part.mark).split_off(in_memory(at))
    }

    fn file(&mut self, number: usize) -> io::Result<Arc<dyn File>> {
        if let Some((open, file)) = &self.open
            && *open == number
        {
            return Ok(Arc::clone(file));
        }
        let part = self.segments.get(number).ok_or(io::ErrorKind::NotFound)?;
        let path = segment_path(&self.shared.dir, part.header.base_index);
        let file = self.shared.storage.open(&path, Access::Read)?;
        self.open = Some((number, Arc::clone(&file)));
        Ok(file)
    }
}

/// Makes room in the list for the files that follow the segments. The entries of the segments that
/// are left out are sent as appends.
fn leave_out_last_segments<F, S>(files: &mut Vec<F>, segments: &mut Vec<S>) {
    let excess = files.len().saturating_sub(FILES_MAX).min(segments.len());
    let kept = segments.len() - excess;
    // The checkpoint is the first file.
    files.drain(1 + kept..=segments.len());
    segments.truncate(kept);
}

/// The files of the compacted log, if there is one; describes them in `files`.
fn export_compacted(
    shared: &SharedLog,
    point: LogIndex,
    files: &mut Vec<SnapshotFile>,
) -> Vec<ExtraFile> {
    let Some(view) = shared.compacted() else {
        return Vec::new();
    };
    let manifest = &view.manifest;
    let list = Bytes::from(manifest.encode());
    files.push(SnapshotFile {
        kind: SnapshotFileKind::COMPACTED,
        base: point,
        last: point,
        len: list.len() as u64,
        crc: crc32c(&list),
    });
    let pass = LogIndex::new(manifest.order.pass);
    files.push(SnapshotFile {
        kind: SnapshotFileKind::KEYS,
        base: pass,
        last: pass,
        len: manifest.keys.bytes,
        crc: manifest.keys.crc,
    });
    for (pass, part) in &manifest.parts {
        files.push(SnapshotFile {
            kind: SnapshotFileKind::PART,
            base: LogIndex::new(part.first.get()),
            last: LogIndex::new(*pass),
            len: part.bytes,
            crc: part.crc,
        });
    }
    let listed = [&view.keys_file]
        .into_iter()
        .chain(&view.parts)
        .map(|file| ExtraFile::Listed(Arc::clone(file)));
    [ExtraFile::List(list)].into_iter().chain(listed).collect()
}

/// The sealed segments after `point` up to `commit`, and their footers without the checksum of the
/// frames.
fn sealed_after(
    shared: &SharedLog,
    point: LogIndex,
    commit: LogIndex,
) -> Result<Vec<(FirstPage, Footer)>, SnapshotExportError> {
    let state = shared.state.read();
    let after_point = |segment: &&Segment| segment.header.base_index > point;
    let first = state.segments().find(after_point);
    if first.is_none_or(|first| first.header.base_index != point.next()) {
        return Err(SnapshotExportError::Absent { index: point });
    }
    let whole = state
        .sealed
        .iter()
        .filter(after_point)
        .take_while(|segment| segment.last_index() <= commit);
    let part = |segment: &Segment| {
        let header = segment.header;
        let mark = DurableMark::at(&segment.end);
        (FirstPage { header, mark }, segment.footer(0))
    };
    Ok(whole.map(part).take(FILES_MAX - 1).collect())
}

/// Describes a segment. Its footer is read back, because the checksum of the frames is only there.
fn describe(
    shared: &SharedLog,
    part: &FirstPage,
    known: &Footer,
) -> Result<SnapshotFile, SnapshotExportError> {
    let path = segment_path(&shared.dir, part.header.base_index);
    let io = |source| SnapshotExportError::Io {
        path: path.clone(),
        source,
    };
    let file = shared.storage.open(&path, Access::Read).map_err(io)?;
    let mut bytes = known.encode();
    let count = file.read_at(&mut bytes, known.frames_end).map_err(io)?;
    let whole = bytes.get(..count).and_then(Footer::decode);
    let footer = whole.filter(|footer| {
        let file_crc = footer.file_crc;
        *footer
            == Footer {
                file_crc,
                ..known.clone()
            }
    });
    let Some(footer) = footer else {
        let why = "its footer differs from the one that was written";
        return Err(SnapshotExportError::Damaged { path, why });
    };
    let page = first_page(&part.header, part.mark);
    Ok(SnapshotFile {
        kind: SnapshotFileKind::SEGMENT,
        base: part.header.base_index,
        last: footer.last_index,
        len: footer.frames_end.saturating_add(bytes.len() as u64),
        crc: segment_crc(&page, footer.file_crc, footer.frames_end, &bytes),
    })
}

fn export_error(error: CheckpointError, index: LogIndex) -> SnapshotExportError {
    match error {
        CheckpointError::Absent { .. } => SnapshotExportError::Absent { index },
        CheckpointError::Damaged { path, why } => SnapshotExportError::Damaged { path, why },
        CheckpointError::Io { path, source } => SnapshotExportError::Io { path, source },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_segments_give_way_to_the_files_after_them() {
        for (count, kept) in [
            (0, 0),
            (FILES_MAX - 3, FILES_MAX - 3),
            (FILES_MAX - 2, FILES_MAX - 3),
        ] {
            let mut segments: Vec<_> = (1..=count).collect();
            let mut files: Vec<_> = (0..count + 3).collect();
            leave_out_last_segments(&mut files, &mut segments);
            assert!(segments.iter().copied().eq(1..=kept));
            assert!(
                files
                    .iter()
                    .copied()
                    .eq((0..=kept).chain(count + 1..count + 3))
            );
        }
    }
}
