//! Writes the records and positions of a surviving broker to a backup. Another thread reads while
//! this one writes.

use std::io;
use std::sync::Arc;

use indicatif::ProgressBar;
use quorate_broker::salvage::{OnGap, ReplicaSummary, Survivor};
use quorate_copy::{
    BackupWriter, LastBatch, PartitionPoint, PositionPoint, TopicPoint, TopicWriter, clock,
};
use quorate_protocol::{PartitionId, RecordBatch, StorageMode};
use serde::Serialize;
use tokio::sync::mpsc;

use crate::commands::cluster::recover::metadata::LogName;
use crate::failure::Failure;

/// Batches change threads once they have so many bytes together.
const CHUNK_BYTES: usize = 1 << 20;

/// What is known of one partition. Without a replica it has no offsets and no term.
#[derive(Debug, Default, Serialize)]
pub(super) struct RecoveredPartition {
    pub(super) topic: String,
    pub(super) partition: u32,
    start: Option<u64>,
    pub(super) end: Option<u64>,
    pub(super) term: Option<u64>,
    pub(super) appended: Option<String>,
    #[serde(skip)]
    pub(super) appended_us: u64,
    pub(super) records_after_gap: u64,
    /// What is missing or damaged, and what that costs.
    pub(super) lacks: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Recovery {
    pub(super) survivor: Arc<Survivor>,
    pub(super) on_gap: OnGap,
    pub(super) progress: ProgressBar,
    pub(super) partitions: Vec<RecoveredPartition>,
}

impl Recovery {
    /// Writes the files of a topic and adds its partitions. Returns the size of the files.
    pub(super) async fn write_topic(
        &mut self,
        writer: &BackupWriter,
        topic: &mut TopicPoint,
        logs: &[LogName],
    ) -> Result<u64, Failure> {
        let mut files = writer.topic(topic.id, clock::now_us()).await?;
        // An interrupted run may have read another directory, or filled gaps.
        files.restart().await?;
        for (number, log) in (0..).zip(logs) {
            let mut point = PartitionPoint::default();
            let mut report = RecoveredPartition {
                topic: topic.name.clone(),
                partition: number,
                ..RecoveredPartition::default()
            };
            // The log that such a topic has on disk is always empty.
            let is_in_memory = topic.settings.storage == StorageMode::MEMORY;
            let copied = if is_in_memory {
                Ok(None)
            } else {
                self.copy(
                    PartitionId::new(number),
                    *log,
                    topic.settings.is_compacted(),
                    &mut files,
                    &mut point.last,
                )
                .await?
            };
            match copied {
                Ok(Some(summary)) => self.describe(summary, &mut point, &mut report),
                Ok(None) if is_in_memory => {
                    report
                        .lacks
                        .push("was kept in memory, so it is empty".to_owned());
                }
                Ok(None) => {
                    point.absent = true;
                    report.lacks.push("no replica here".to_owned());
                }
                Err(error) => {
                    point.absent = true;
                    report.lacks.push(error.to_string());
                }
            }
            point.incomplete = (!report.lacks.is_empty()).then(|| report.lacks.join("; "));
            topic.partitions.push(point);
            self.partitions.push(report);
        }
        Ok(files.finish(topic).await?)
    }

    /// The outer error is that of the backup, the inner one that of the data directory.
    async fn copy(
        &self,
        partition: PartitionId,
        log: LogName,
        is_compacted: bool,
        files: &mut TopicWriter<'_>,
        last: &mut Option<LastBatch>,
    ) -> Result<io::Result<Option<ReplicaSummary>>, Failure> {
        let (survivor, on_gap) = (Arc::clone(&self.survivor), self.on_gap);
        let (sender, mut chunks) = mpsc::channel(4);
        let reading = tokio::task::spawn_blocking(move || {
            let Some(replica) = survivor.replica(log, is_compacted)? else {
                return Ok(None);
            };
            let send = |chunk| {
                sender
                    .blocking_send(chunk)
                    .map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
            };
            let (mut chunk, mut bytes) = (Vec::new(), 0);
            let summary = replica.read(on_gap, &mut |batch: RecordBatch| {
                bytes += batch.len();
                chunk.push(batch);
                if bytes < CHUNK_BYTES {
                    return Ok(());
                }
                bytes = 0;
                send(std::mem::take(&mut chunk))
            })?;
            send(chunk).map(|()| Some(summary))
        });
        while let Some(chunk) = chunks.recv().await {
            for batch in &chunk {
                files.push(partition, batch).await?;
                self.progress.inc(batch.len() as u64);
                *last = Some(LastBatch::of(batch));
            }
        }
        let failed = |error| Failure::local(format!("cannot read partition {partition}: {error}"));
        reading.await.map_err(failed)
    }

    fn describe(
        &self,
        summary: ReplicaSummary,
        point: &mut PartitionPoint,
        report: &mut RecoveredPartition,
    ) {
        point.start = summary.start;
        point.end = summary.end;
        point.term = summary.term;
        point.read_us = summary.time.micros().max(1);
        for group in self.survivor.topology().consumer_groups() {
            let position = summary.positions.iter().find(|(id, _)| *id == group.id);
            point.positions.extend(
                position.map(|(_, position)| PositionPoint::of(group.name.clone(), position)),
            );
        }
        report.start = Some(summary.start.get());
        report.end = Some(summary.end.get());
        report.term = Some(summary.term.get());
        report.appended_us = summary.time.micros();
        report.appended = (report.appended_us > 0)
            .then(|| quorate_json::seconds(clock::time_of(report.appended_us)));
        report.records_after_gap = summary.records_after_gap;
        report.lacks = summary.damage;
    }
}
