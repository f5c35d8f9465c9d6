//! Commits the boundary of a partition, and answers for the records before it.

use quorate_protocol::{
    BatchBuilder, BatchIdentity, ErrorCode, MessageId, Offset, RecordDraft, Start,
};

use crate::partition::append::AppendError;
use crate::partition::boundary::LoggedBoundary;
use crate::partition::handle::Partition;
use crate::partition::machine::{Proposal, Reply};
use crate::partition::receipt::Refusal;

impl Partition {
    /// The newest boundary that this replica has applied.
    pub(crate) fn boundary(&self) -> Option<LoggedBoundary> {
        *self.shared.progress.boundary.lock()
    }

    /// Commits the boundary for this number of partitions, unless the log has it, and returns its
    /// offset. Not cancel safe: it may be committed nevertheless.
    pub(crate) async fn commit_boundary(&self, partitions: u32) -> Result<Offset, AppendError> {
        self.commit(Proposal::Boundary(partitions)).await?;

        match self.boundary() {
            Some(logged) if logged.partitions == partitions => Ok(logged.offset),
            _ => Err(refused(
                ErrorCode::PRECONDITION_FAILED,
                "the partition has another boundary",
            )),
        }
    }

    /// On the leader: which of these distinct ids belong to records before a boundary, by their
    /// indexes. Cancel safe.
    pub(crate) async fn find_ids(
        &self,
        ids: &[MessageId],
        below: Offset,
    ) -> Result<Vec<(u32, Offset)>, AppendError> {
        // A leader that was replaced may lack some of those records.
        if self.describe().high_watermark < below {
            let confirmed = self.resolve_start(Start::Latest).await;
            confirmed.map_err(|error| refused(error.code(), &error.to_string()))?;
        }

        let mut builder = BatchBuilder::new(0);
        for id in ids {
            let record = RecordDraft {
                key: None,
                value: None,
                headers: &[],
                timestamp_us: 0,
                id: Some(*id),
            };
            let pushed = builder.push(&record);
            pushed.map_err(|error| refused(error.code(), &error.to_string()))?;
        }
        let proposal = Proposal::FindIds(builder.finish(BatchIdentity::default()));

        let searched = async { self.shared.group.propose(proposal).await?.await };
        match searched.await {
            Ok(Reply::Refused(refusal)) if refusal.code == ErrorCode::PARTIAL_DUPLICATE => {
                let known = refusal.duplicates.into_iter();
                Ok(known.filter(|(_, offset)| *offset < below).collect())
            }
            Ok(Reply::Refused(refusal)) => Err(AppendError::of_refusal(refusal)),
            Ok(_) => Ok(Vec::new()),
            Err(failure) => Err(AppendError::of_failure(&failure, &self.members())),
        }
    }
}

fn refused(code: ErrorCode, detail: &str) -> AppendError {
    AppendError::of_refusal(Refusal::new(code, detail))
}
