//! Deletes the oldest records of a topic.

use std::future::IntoFuture;
use std::pin::Pin;

use quorate_protocol::{
    DeleteRecords as DeleteRecordsBody, ErrorCode, Offset, Outcome, PartitionId, RecordsDeleted,
    rpc,
};

use crate::admin::group_changes::partly;
use crate::admin::{Admin, valid};
use crate::error::{Error, Result, in_topic};
use crate::position::Start;
use crate::runtime::any_executor::on_any_executor;

/// The records of a partition that [`Admin::delete_records`] has deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletedRecords {
    /// The partition.
    pub partition: PartitionId,
    /// The first deleted offset.
    pub from: Offset,
    /// The first offset that stays. Equal to `from` if there was nothing to delete.
    pub to: Offset,
}

impl Admin {
    /// Deletes the records of a topic before a position, such as `Start::Time` or `Start::Latest`
    /// for all of them. Await the returned builder.
    pub fn delete_records(&self, topic: &str, before: Start) -> DeleteRecords {
        DeleteRecords {
            admin: self.clone(),
            topic: topic.to_owned(),
            partition: None,
            before,
            dry_run: false,
        }
    }
}

/// Deletes records when awaited. Returns what was deleted in each partition.
///
/// Readers do not find the records any more. Their space on the disks is free once the segment with
/// them is closed: when it is full or older than `topic.segment_age_ms`.
///
/// Fails if the topic does not exist or is compacted, if a partition has no leader, or if this
/// client is not authorized. Some records may have been deleted then: the call can be repeated. If
/// the future is dropped, the records may still be deleted.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct DeleteRecords {
    admin: Admin,
    topic: String,
    partition: Option<u32>,
    before: Start,
    dry_run: bool,
}

impl DeleteRecords {
    /// Only this partition. An offset means something else in each one.
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Only returns what would be deleted.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    async fn delete(self) -> Result<Vec<DeletedRecords>> {
        let core = &self.admin.handle.core;
        let topic = core.topic_now(&self.topic, false).await?;
        let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        let wanted = match self.partition {
            Some(partition) if partition >= count => {
                let message = format!("there is no partition {partition}; the topic has {count}");
                return Err(Error::new(ErrorCode::UNKNOWN_PARTITION, message));
            }
            Some(partition) => partition..partition + 1,
            None => 0..count,
        };
        let request = DeleteRecordsBody {
            name: valid(&self.topic)?.to_text(),
            partition: self.partition.map(PartitionId::new),
            before: self.before.to_wire(core.cluster_clock.micros()),
            dry_run: self.dry_run,
        };

        // The brokers delete one after another, so a refusal has to come before the first does.
        let may_be_partial = wanted.len() > 1 && !self.dry_run;
        if may_be_partial {
            let preview = DeleteRecordsBody {
                dry_run: true,
                ..request.clone()
            };
            let checked = self.admin.ask_all(rpc::DELETE_RECORDS, &preview).await;
            checked.map_err(|error| error.with_outcome(Outcome::NotApplied))?;
        }
        let failed = |error| {
            if may_be_partial {
                partly(error, true, "records perhaps deleted in other partitions")
            } else {
                error
            }
        };

        let answers = self.admin.ask_all(rpc::DELETE_RECORDS, &request).await;
        let answers: Vec<RecordsDeleted> = answers.map_err(failed)?;
        let ranges = answers.iter().flat_map(|answer| answer.ranges.iter());
        let deleted = ranges.map(|range| DeletedRecords {
            partition: range.partition,
            from: range.from,
            to: range.to,
        });
        let mut deleted: Vec<_> = deleted.collect();
        deleted.sort_by_key(|range| range.partition);
        // A partition may have got another leader between two answers.
        deleted.dedup_by_key(|range| range.partition);
        let has = |partition: u32| deleted.iter().any(|at| at.partition.get() == partition);
        if let Some(missing) = wanted.into_iter().find(|partition| !has(*partition)) {
            let message = format!("partition {missing} has no leader now: repeat the request");
            return Err(failed(Error::new(ErrorCode::LEADER_UNKNOWN, message)));
        }
        Ok(deleted)
    }
}

impl IntoFuture for DeleteRecords {
    type Output = Result<Vec<DeletedRecords>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(self.topic.clone(), self.delete())))
    }
}
