//! Verifying received files: each must continue the previous one exactly, and be durable.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{HybridTime, LogIndex, SnapshotFile, SnapshotFileKind, Term};

use super::import::SnapshotImportError;
use super::{incoming_path, last_index, segment_crc};
use crate::checkpoint::{Checkpoint, read_whole};
use crate::error::OpenError;
use crate::file::{Access, Fault, Storage};
use crate::identity::LogIdentity;
use crate::layout::{Crc, crc32c, in_memory};
use crate::log::recovery::{OpenedSegment, SegmentScan};
use crate::log::segment_file::{first_header, first_page};
use crate::segment::{DurableMark, PAGE, SegmentHeader};

/// Bytes of a compacted file that are read at once.
const CHUNK: usize = 1 << 20;

/// Verifies the files of a snapshot, in order.
#[derive(Debug)]
pub struct SnapshotVerifier {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    identity: LogIdentity,
    term: Term,
    files: Vec<SnapshotFile>,
    verified: usize,
    /// What must follow the checkpoint.
    after_checkpoint: Option<NextSegment>,
    /// The first segment, and what must follow all verified files.
    start: Option<NextSegment>,
    end: Option<NextSegment>,
}

/// The segment that must follow a position of the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct NextSegment {
    pub(super) header: SegmentHeader,
    /// Time of the last entry before it.
    pub(super) time: HybridTime,
}

/// The files of a snapshot, all verified and durable.
#[derive(Debug)]
pub struct VerifiedSnapshot {
    pub(super) files: Vec<SnapshotFile>,
    /// The first segment of the log.
    pub(super) start: NextSegment,
}

impl VerifiedSnapshot {
    /// Index of the last entry in the snapshot. It is committed.
    #[must_use]
    pub fn last_index(&self) -> LogIndex {
        last_index(&self.files)
    }
}

impl SnapshotVerifier {
    /// Begins the verification. `term` is that of the entry at the checkpoint.
    #[must_use]
    pub fn new(
        storage: &Arc<dyn Storage>,
        dir: &Path,
        identity: LogIdentity,
        term: Term,
        files: &[SnapshotFile],
    ) -> Self {
        Self {
            storage: Arc::clone(storage),
            dir: dir.into(),
            identity,
            term,
            files: files.into(),
            verified: 0,
            after_checkpoint: None,
            start: None,
            end: None,
        }
    }

    /// Number of verified files.
    #[must_use]
    pub fn verified(&self) -> usize {
        self.verified
    }

    /// Verifies and flushes the files with a number below `until` that are not verified yet. They
    /// must be complete.
    ///
    /// # Errors
    /// A file is damaged and was removed, or the volume must not be used until the broker has
    /// restarted.
    pub fn verify_up_to(&mut self, until: usize) -> Result<(), SnapshotImportError> {
        while let Some(file) = self
            .files
            .get(self.verified)
            .filter(|_| self.verified < until)
        {
            let path = incoming_path(&self.dir, file);
            if !file.has_entries() {
                self.verify_sum(file, &path)?;
                self.flush(&path)?;
                self.verified += 1;
                continue;
            }
            let (start, end) = match self.verify(file, &path) {
                Err(VerifyError::Content(why)) => {
                    let removed = self.storage.remove(&path);
                    removed.map_err(|error| Fault::fatal(&path, error))?;
                    return Err(SnapshotImportError::Damaged { path, why });
                }
                Err(VerifyError::Volume(fault)) => return Err(fault.into()),
                Ok(span) => span,
            };
            self.flush(&path)?;
            self.after_checkpoint.get_or_insert(end);
            // Without a segment, the log begins after the checkpoint.
            if self.verified <= 1 {
                self.start = Some(start);
            }
            self.end = Some(end);
            self.verified += 1;
        }
        Ok(())
    }

    /// Verifies the remaining files and makes the names of all files durable.
    ///
    /// # Errors
    /// As [`SnapshotVerifier::verify_up_to`].
    pub fn finish(mut self) -> Result<VerifiedSnapshot, SnapshotImportError> {
        self.verify_up_to(self.files.len())?;
        let synced = self.storage.sync_dir(&self.dir);
        synced.map_err(|error| Fault::fatal(&self.dir, error))?;
        let why = "the list is empty";
        let start = self.start.ok_or(SnapshotImportError::Refused { why })?;
        let files = self.files;
        Ok(VerifiedSnapshot { files, start })
    }

    /// Compares length and checksum of a whole file with the list. It is removed if they differ.
    fn verify_sum(&self, file: &SnapshotFile, path: &Path) -> Result<(), SnapshotImportError> {
        let fatal = |error| Fault::fatal(path, error);
        let open = self.storage.open(path, Access::Read);
        let open = open.map_err(|error| Fault::of(path, error))?;
        let mut crc = Crc::new();
        let mut at = 0;
        let mut chunk = vec![0; CHUNK];
        loop {
            let count = open.read_at(&mut chunk, at).map_err(fatal)?;
            crc.update(chunk.split_at(count).0);
            at += count as u64;
            if count < CHUNK {
                break;
            }
        }
        if (at, crc.value()) == (file.len, file.crc) {
            return Ok(());
        }
        self.storage.remove(path).map_err(fatal)?;
        let path = path.into();
        let why = "its length or checksum differs from the list";
        Err(SnapshotImportError::Damaged { path, why })
    }

    fn flush(&self, path: &Path) -> Result<(), Fault> {
        let file = self
            .storage
            .open(path, Access::Write)
            .map_err(|error| Fault::of(path, error))?;
        file.sync_all().map_err(|error| Fault::fatal(path, error))
    }

    /// Returns where the file begins and ends in the log.
    fn verify(
        &self,
        file: &SnapshotFile,
        path: &Path,
    ) -> Result<(NextSegment, NextSegment), VerifyError> {
        match (&self.end, file.kind) {
            (None, SnapshotFileKind::CHECKPOINT) => {
                self.checkpoint(file, path).map(|next| (next, next))
            }
            (Some(end), SnapshotFileKind::SEGMENT) => self.segment(file, path, end),
            _ => Err(VerifyError::Content(
                "it is at the wrong position in the list",
            )),
        }
    }

    fn checkpoint(&self, file: &SnapshotFile, path: &Path) -> Result<NextSegment, VerifyError> {
        let bytes = read_whole(&*self.storage, path).map_err(|error| Fault::of(path, error))?;
        let bytes =
            bytes.filter(|bytes| bytes.len() as u64 == file.len && crc32c(bytes) == file.crc);
        let bytes = bytes.ok_or(VerifyError::Content(
            "its length or checksum differs from the list",
        ))?;
        let checkpoint = Checkpoint::decode(bytes, self.identity).map_err(VerifyError::Content)?;
        let is_later = file.last > file.base;
        if checkpoint.index != file.last || (!is_later && checkpoint.term != self.term) {
            return Err(VerifyError::Content("it belongs to a different entry"));
        }
        Ok(NextSegment {
            header: first_header(self.identity, &checkpoint),
            time: checkpoint.last_time,
        })
    }

    fn segment(
        &self,
        file: &SnapshotFile,
        path: &Path,
        before: &NextSegment,
    ) -> Result<(NextSegment, NextSegment), VerifyError> {
        let opening = OpenedSegment::at(&*self.storage, path, file.base, self.identity)?;
        let mut before = *before;
        if self.verified == 1 && file.base < before.header.base_index {
            // The checkpoint is a later one, and is compared with the segment that ends there.
            before.header = SegmentHeader {
                term_before: self.term,
                ..opening.header
            };
            before.time = HybridTime::new(0);
        }
        if opening.header != before.header {
            return Err(VerifyError::Content(
                "it does not continue the previous file",
            ));
        }
        let scan = opening.scan(&self.dir, false, before.time, None)?;
        let segment = &scan.segment;
        if segment.last_index() != file.last || scan.torn().is_some() {
            return Err(VerifyError::Content("its last entry differs from the list"));
        }
        let page = first_page(&segment.header, DurableMark::at(&segment.end));
        let footer = segment.footer(scan.scanned_crc().value()).encode();
        let end = segment.end.position;
        let len = end.saturating_add(footer.len() as u64);
        let crc = segment_crc(&page, scan.scanned_crc().value(), end, &footer);
        let exact =
            (len, crc) == (file.len, file.crc) && self.holds(&scan, path, &page, &footer)?;
        if !exact {
            return Err(VerifyError::Content(
                "its first page or footer does not match its frames",
            ));
        }
        let (header, time) = (segment.successor(), segment.end.time);
        let saved = self
            .after_checkpoint
            .expect("the checkpoint is first")
            .header;
        if saved.base_index == header.base_index && saved != header {
            return Err(VerifyError::Content("it does not end at the checkpoint"));
        }
        Ok((before, NextSegment { header, time }))
    }

    /// Whether the file has exactly this first page and, after its frames, exactly this footer.
    fn holds(
        &self,
        scan: &SegmentScan,
        path: &Path,
        page: &[u8],
        footer: &[u8],
    ) -> Result<bool, Fault> {
        let failed = |error| Fault::of(path, error);
        let file = self.storage.open(path, Access::Read).map_err(failed)?;
        let mut front = vec![0; in_memory(PAGE)];
        file.read_at(&mut front, 0).map_err(failed)?;
        // One byte more, to detect bytes after the footer.
        let mut back = vec![0; footer.len() + 1];
        let end = scan.segment.end.position;
        let count = file.read_at(&mut back, end).map_err(failed)?;
        Ok(front == page && back.get(..count) == Some(footer))
    }
}

/// Why the verification of a file failed.
enum VerifyError {
    Content(&'static str),
    Volume(Fault),
}

impl From<Fault> for VerifyError {
    fn from(fault: Fault) -> Self {
        Self::Volume(fault)
    }
}

impl From<OpenError> for VerifyError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Damaged { why, .. } => Self::Content(why),
            OpenError::Io { path, source } => Self::Volume(Fault::Fatal { path, source }),
            OpenError::Temporary { path, source } => {
                Self::Volume(Fault::Temporary { path, source })
            }
            OpenError::Absent { .. } => Self::Content("it is missing"),
        }
    }
}
