//! The sending side of one transfer. The next chunk is read from disk while one is sent.
//!
//! The sender compares each file with its checksum, because the receiver does not say why it
//! rejects one. Files that cannot be read are reported to the volume, and so reach the repair.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::{
    Bounded, Crc32c, DecodeError, ErrorCode, GroupId, LogIndex, Message, ReplicaId,
    SNAPSHOT_CHUNK_BYTES_MAX, SnapshotChunk, SnapshotDone, SnapshotFile, SnapshotFileKind,
    SnapshotManifest, SnapshotOpen, SnapshotResume, Term,
};
use quorate_storage::{
    CheckpointError, CheckpointStore, IoPool, LogReader, SnapshotExport, SnapshotExportError,
    Storage,
};
use tokio::sync::{Semaphore, oneshot};

use crate::metrics;
use crate::replication::copy_throttle::CopyThrottle;
use crate::replication::snapshot::disk_task::WorkerPanicked;
use crate::replication::snapshot::group_transfer::GroupTransfer;
use crate::replication::snapshot::rate_limiter::RateLimiter;
use crate::replication::snapshot::stream::{SnapshotStream, StreamError};
use crate::replication::snapshot::{disk_task, stream};

/// The memory of one transfer on either side: a chunk at the disk, one in a frame, and about two
/// in the stream.
pub(super) const TRANSFER_BYTES: u64 = 4 * SNAPSHOT_CHUNK_BYTES_MAX as u64;
/// A transfer is refused if it waits longer than this for others to end. It is shorter than the
/// time without progress after which the receiver gives up.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
const _: () = assert!(
    QUEUE_TIMEOUT.as_millis() < stream::PROGRESS_TIMEOUT.as_millis(),
    "the refusal arrives before the receiver gives up"
);
/// A request that cannot be served for now is refused after this time, because the receiver repeats
/// it at once.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// Why a transfer was not sent completely.
#[derive(Debug, thiserror::Error)]
pub(super) enum ServeError {
    #[error("{0}")]
    Stream(#[from] StreamError),
    #[error("{0}")]
    Malformed(#[from] DecodeError),
    #[error("the other broker claims to have more bytes of the files than there are")]
    Resume,
    #[error("the receiver is short of disk space; the transfer continues when it has enough")]
    Paused,
    #[error("a file cannot be read: {0}")]
    Read(#[from] io::Error),
    #[error("{} is damaged", .0.display())]
    Damaged(PathBuf),
    #[error("{0}")]
    Panicked(#[from] WorkerPanicked),
}

/// The limits and the metric that all outgoing transfers share.
#[derive(Debug)]
pub(super) struct OutgoingTransfers {
    pub(super) rate: RateLimiter,
    pub(super) throttle: Arc<CopyThrottle>,
    pub(super) slots: Semaphore,
    pub(super) account: MemoryAccount,
    pub(super) sent_bytes: metrics::Counter,
}

/// Reads the chunks of a snapshot in order, and checks each file that it reads from its start. A
/// receiver that finds a resumed file wrong asks for all of it.
struct CheckedExport {
    export: SnapshotExport,
    /// The checksum of the present file up to the last chunk; `None` if the file was resumed.
    crc: Option<Crc32c>,
}

impl CheckedExport {
    /// Blocks on disk I/O. Fails with `InvalidData` at the last chunk of a damaged file.
    fn read(&mut self, file: usize, at: u64) -> io::Result<Bytes> {
        let bytes = self.export.read(file, at, SNAPSHOT_CHUNK_BYTES_MAX)?;
        if at == 0 {
            self.crc = Some(Crc32c::new());
        }
        if let Some(crc) = &mut self.crc {
            crc.update(&bytes);
        }
        let listed = self.export.files().get(file);
        let listed = listed.expect("a chunk belongs to a listed file");
        let complete = self.crc.take_if(|_| at + bytes.len() as u64 == listed.len);
        if complete.is_some_and(|crc| crc.value() != listed.crc) {
            let why = "its content differs from its checksum";
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        Ok(bytes)
    }
}

/// A read that has ended: the files, and the bytes of one chunk.
type ReadChunk = (CheckedExport, io::Result<Bytes>);

impl OutgoingTransfers {
    /// Sends the files for a valid request. `throttled`: the group and the receiver, if that is a
    /// learner.
    pub(super) async fn serve(
        &self,
        transfer: &GroupTransfer,
        open: &SnapshotOpen,
        throttled: Option<(GroupId, ReplicaId)>,
        stream: &mut dyn SnapshotStream,
    ) -> Result<(), ServeError> {
        if throttled.is_some_and(|(group, learner)| self.throttle.is_paused(group, learner)) {
            return refuse_slowly(stream, ErrorCode::DISK_FULL, &ServeError::Paused).await;
        }
        let queued = tokio::time::timeout(QUEUE_TIMEOUT, self.slots.acquire());
        let Ok(Ok(slot)) = queued.await else {
            let why = "too many snapshot transfers are in progress; try again later";
            return Ok(stream::reject(stream, ErrorCode::OVERLOADED, why).await?);
        };
        let shipment = match self.collect(transfer, open).await? {
            Ok(shipment) => shipment,
            Err(error @ SnapshotExportError::Absent { .. }) => {
                let why = error.to_string();
                return Ok(stream::reject(stream, ErrorCode::PRECONDITION_FAILED, &why).await?);
            }
            Err(error) => {
                report(transfer, &error);
                drop(slot);
                return refuse_slowly(stream, ErrorCode::DATA_UNAVAILABLE, &error).await;
            }
        };
        let storage = transfer.reader.storage().as_ref();
        let mut paths = shipment.files().iter().map(|file| path_of(transfer, file));
        if let Some(path) = paths.find(|path| storage.is_damaged(path)) {
            drop((shipment, slot));
            let error = ServeError::Damaged(path);
            return refuse_slowly(stream, ErrorCode::DATA_UNAVAILABLE, &error).await;
        }
        let commit = shipment.last_index();
        let files = Bounded::clipped(shipment.files().iter().copied());
        let manifest = SnapshotManifest { files, commit };
        stream::send(stream, vec![manifest.to_frame()]).await?;
        let resume = stream::receive(stream).await?;
        let SnapshotResume { have } = SnapshotResume::decode_frame(&resume.header, &resume.body)?;
        let fits = have.len() == shipment.files().len()
            && have
                .iter()
                .zip(shipment.files())
                .all(|(have, file)| *have <= file.len);
        if !fits {
            return Err(ServeError::Resume);
        }
        let bytes = self
            .send_chunks(transfer, shipment, &have, throttled, stream)
            .await?;
        stream::send(stream, vec![SnapshotDone { bytes }.to_frame()]).await?;
        // Keep the stream until the receiver has read everything. The receiver reports the outcome
        // to the leader.
        match tokio::time::timeout(stream::PROGRESS_TIMEOUT, stream.receive()).await {
            Ok(Ok(_)) | Err(_) => Ok(()),
            Ok(Err(error)) => Err(error.into()),
        }
    }

    async fn collect(
        &self,
        transfer: &GroupTransfer,
        open: &SnapshotOpen,
    ) -> Result<Result<SnapshotExport, SnapshotExportError>, WorkerPanicked> {
        let reader = transfer.reader.clone();
        let checkpoints = transfer.checkpoints.clone();
        let point = (open.index, open.term);
        let commit: LogIndex = transfer.status.borrow().commit;
        let dir = transfer.spec.dir.clone();
        let work = move || match export(&reader, &checkpoints, point, commit) {
            // Retention removes the segments before their checkpoint, so this one is missing.
            Err(SnapshotExportError::Absent { index })
                if matches!(checkpoints.load(index), Err(CheckpointError::Absent { .. }))
                    && reader.first_index() == index.next() =>
            {
                Err(SnapshotExportError::Io {
                    path: dir.join(format!("{:020}.ckpt", index.get())),
                    source: io::ErrorKind::NotFound.into(),
                })
            }
            exported => exported,
        };
        disk_task::run(&**transfer.reader.storage(), IoPool::Read, work)
            .await
            .map_err(|_| WorkerPanicked)
    }

    /// Sends the missing bytes of each file; returns how many there were.
    async fn send_chunks(
        &self,
        transfer: &GroupTransfer,
        export: SnapshotExport,
        have: &[u64],
        throttled: Option<(GroupId, ReplicaId)>,
        stream: &mut dyn SnapshotStream,
    ) -> Result<u64, ServeError> {
        let _memory = self.account.charge(Purpose::Replication, TRANSFER_BYTES);
        let mut sent = 0;
        let storage = transfer.reader.storage().as_ref();
        let lens: Vec<u64> = export.files().iter().map(|file| file.len).collect();
        let shipment = CheckedExport { export, crc: None };
        let mut positions = ChunkPositions::new(&lens, have);
        let mut coming = positions.next().map(|at| (at, read(storage, shipment, at)));
        while let Some(((file, at), reading)) = coming.take() {
            let (shipment, bytes) = reading.await.map_err(|_| WorkerPanicked)?;
            let bytes = bytes.inspect_err(|error| {
                let listed = shipment.export.files().get(file);
                let listed = listed.expect("a chunk belongs to a listed file");
                storage.report_unreadable(&path_of(transfer, listed), error);
            })?;
            // The next chunk is read from the disk while this one is sent.
            coming = positions.next().map(|at| (at, read(storage, shipment, at)));
            self.rate.wait_for(bytes.len()).await;
            if let Some((group, learner)) = throttled {
                self.throttle.wait_for(group, bytes.len()).await;
                // Waiting here would keep a slot from other transfers. The receiver keeps what it
                // has.
                if self.throttle.is_paused(group, learner) {
                    return Err(ServeError::Paused);
                }
            }
            sent += bytes.len() as u64;
            self.sent_bytes.add(bytes.len() as u64);
            let file = u32::try_from(file).expect("the files of a snapshot fit in one frame");
            let chunk = SnapshotChunk { file, at, bytes };
            let prefix = Bytes::copy_from_slice(&chunk.frame_prefix());
            stream::send(stream, vec![prefix, chunk.bytes]).await?;
        }
        Ok(sent)
    }
}

/// Lists the files of a snapshot. Blocks on disk I/O.
fn export(
    reader: &LogReader,
    checkpoints: &CheckpointStore,
    point: (LogIndex, Term),
    commit: LogIndex,
) -> Result<SnapshotExport, SnapshotExportError> {
    match reader.export_snapshot(checkpoints, point, commit) {
        Err(SnapshotExportError::Absent { .. }) => {
            reader.export_with_later_checkpoint(checkpoints, point, commit)
        }
        exported => exported,
    }
}

async fn refuse_slowly(
    stream: &mut dyn SnapshotStream,
    code: ErrorCode,
    why: &(dyn std::error::Error + Sync),
) -> Result<(), ServeError> {
    tokio::time::sleep(REFUSAL_DELAY).await;
    Ok(stream::reject(stream, code, &why.to_string()).await?)
}

/// Reports a file that could not be listed to the volume.
fn report(transfer: &GroupTransfer, error: &SnapshotExportError) {
    let storage = transfer.reader.storage();
    match error {
        SnapshotExportError::Damaged { path, why } => {
            storage.report_unreadable(path, &io::Error::new(io::ErrorKind::InvalidData, *why));
        }
        SnapshotExportError::Io { path, source } => {
            storage.report_unreadable(path, source);
        }
        _ => {}
    }
}

/// The name under which a file is reported: its own, for those that are read from the disk while
/// they are sent.
fn path_of(transfer: &GroupTransfer, file: &SnapshotFile) -> PathBuf {
    let (base, last) = (file.base.get(), file.last.get());
    transfer.spec.dir.join(match file.kind {
        SnapshotFileKind::SEGMENT => format!("{base:020}.seg"),
        SnapshotFileKind::KEYS => format!("{last:020}.keys"),
        SnapshotFileKind::PART => format!("{base:020}-{last:020}.part"),
        SnapshotFileKind::ID_TABLE => format!("{base:020}-{last:020}.ids"),
        other => format!("{other:?}"),
    })
}

fn read(
    storage: &dyn Storage,
    mut shipment: CheckedExport,
    (file, at): (usize, u64),
) -> oneshot::Receiver<ReadChunk> {
    disk_task::run(storage, IoPool::Read, move || {
        let bytes = shipment.read(file, at);
        (shipment, bytes)
    })
}

/// File number and position of each chunk to send.
#[derive(Debug)]
struct ChunkPositions<'a> {
    lens: &'a [u64],
    /// The bytes of each file that the receiver has already.
    have: &'a [u64],
    file: usize,
    at: Option<u64>,
}

impl<'a> ChunkPositions<'a> {
    const fn new(lens: &'a [u64], have: &'a [u64]) -> Self {
        Self {
            lens,
            have,
            file: 0,
            at: None,
        }
    }
}

impl Iterator for ChunkPositions<'_> {
    type Item = (usize, u64);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let len = *self.lens.get(self.file)?;
            let have = *self.have.get(self.file)?;
            let at = self.at.unwrap_or(have);
            if at < len {
                self.at = Some(at.saturating_add(SNAPSHOT_CHUNK_BYTES_MAX as u64));
                return Some((self.file, at));
            }
            self.file += 1;
            self.at = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn chunks_cover_exactly_the_missing_bytes() {
        let lens = [10, 2 * MIB + 1, 5, MIB];
        let have = [10, 1, 0, 0];
        let positions: Vec<_> = ChunkPositions::new(&lens, &have).collect();
        assert_eq!(positions, [(1, 1), (1, MIB + 1), (2, 0), (3, 0)]);
        assert_eq!(ChunkPositions::new(&[], &[]).next(), None);
    }
}
