//! The batches of one PRODUCE stream without an outcome, oldest first.
//!
//! A batch waits twice. First it waits to enter the partition's queue: one batch at a time, to keep
//! the order. Then it waits for its commit, together with the batches before and after it.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_protocol::{AckLevel, ErrorCode};

use crate::metrics::Trace;
use crate::partition::{AppendError, PendingAppend, Receipt};
use crate::session::produce::ack_queue::SequenceRange;

/// Resolves when a batch has entered the partition's queue.
pub(super) type EnqueueFuture =
    Pin<Box<dyn Future<Output = Result<PendingAppend, AppendError>> + Send>>;

/// What the session keeps of a batch once its bytes are handed to the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BatchContext {
    /// The sequences of its records.
    pub(super) sequences: SequenceRange,
    /// The ack level that the producer asked for.
    pub(super) level: AckLevel,
    /// The credit it used, in bytes.
    pub(super) bytes: u64,
    /// When it arrived, in monotonic time.
    pub(super) began: Duration,
    /// When it must have an outcome, in monotonic time.
    pub(super) deadline: Duration,
    /// Its span, if it is traced.
    pub(super) trace: Option<Trace>,
}

/// A batch with its outcome.
#[derive(Debug)]
pub(super) struct SettledBatch {
    pub(super) context: BatchContext,
    pub(super) outcome: Result<Receipt, AppendError>,
}

/// The state of a batch after it has entered the queue or failed to.
enum AppendState {
    Committing(PendingAppend),
    Failed(AppendError),
}

/// Batches in the order they were sent.
#[derive(Default)]
pub(super) struct InFlight {
    committing: VecDeque<(BatchContext, AppendState)>,
    enqueueing: Option<(BatchContext, EnqueueFuture)>,
}

impl InFlight {
    /// The number of batches without an outcome.
    pub(super) fn len(&self) -> usize {
        self.committing.len() + usize::from(self.enqueueing.is_some())
    }

    /// Whether every batch has its outcome.
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the newest batch has failed before it entered the queue.
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.committing.back(), Some((_, AppendState::Failed(_))))
    }

    /// Whether another batch may be enqueued now.
    pub(super) fn can_enqueue(&self) -> bool {
        self.enqueueing.is_none()
    }

    /// Adds a batch that is entering the partition's queue.
    pub(super) fn enqueue(&mut self, context: BatchContext, future: EnqueueFuture) {
        assert!(
            self.enqueueing.is_none(),
            "batches enter the queue one at a time"
        );
        self.enqueueing = Some((context, future));
    }

    /// Adds a batch that failed before it entered the queue. Its outcome follows those of earlier
    /// batches.
    pub(super) fn fail(&mut self, context: BatchContext, error: AppendError) {
        assert!(
            self.enqueueing.is_none(),
            "batches enter the queue one at a time"
        );
        self.committing
            .push_back((context, AppendState::Failed(error)));
    }

    /// Waits until a batch has entered the partition's queue or was refused.
    pub(super) fn poll_enqueued(&mut self, task: &mut Context<'_>) -> Poll<()> {
        let Some((context, mut future)) = self.enqueueing.take() else {
            return Poll::Pending;
        };
        let state = match future.as_mut().poll(task) {
            Poll::Pending => {
                self.enqueueing = Some((context, future));
                return Poll::Pending;
            }
            Poll::Ready(Ok(pending)) => AppendState::Committing(pending),
            Poll::Ready(Err(error)) => AppendState::Failed(error),
        };
        self.committing.push_back((context, state));
        Poll::Ready(())
    }

    /// Waits for the outcome of the oldest batch.
    pub(super) fn poll_settled(&mut self, task: &mut Context<'_>) -> Poll<SettledBatch> {
        let Some((_, state)) = self.committing.front_mut() else {
            return Poll::Pending;
        };
        let ready = match state {
            AppendState::Failed(_) => None,
            AppendState::Committing(pending) => match Pin::new(pending).poll(task) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(outcome) => Some(outcome),
            },
        };
        match (self.committing.pop_front(), ready) {
            (Some((context, AppendState::Failed(error))), None) => Poll::Ready(SettledBatch {
                context,
                outcome: Err(error),
            }),
            (Some((context, _)), Some(outcome)) => Poll::Ready(SettledBatch { context, outcome }),
            _ => Poll::Pending,
        }
    }

    /// The next deadline: of the oldest batch, or of the one that is entering the queue.
    pub(super) fn deadline(&self) -> Option<Duration> {
        let oldest = self.committing.front().map(|(context, _)| context.deadline);
        let enqueueing = self
            .enqueueing
            .as_ref()
            .map(|(context, _)| context.deadline);
        oldest.into_iter().chain(enqueueing).min()
    }

    /// Removes overdue batches, with a timeout as their outcome. If the oldest batch is overdue,
    /// all batches are removed, because outcomes are sent in order.
    pub(super) fn expire(&mut self, now: Duration) -> Vec<SettledBatch> {
        let oldest_overdue = self
            .committing
            .front()
            .is_some_and(|(context, _)| context.deadline <= now);
        let enqueueing_overdue = self
            .enqueueing
            .as_ref()
            .is_some_and(|(context, _)| context.deadline <= now);
        if (oldest_overdue || enqueueing_overdue)
            && let Some((context, _)) = self.enqueueing.take()
        {
            self.committing
                .push_back((context, AppendState::Failed(queue_timeout())));
        }
        if !oldest_overdue {
            return Vec::new();
        }
        let expired = self.committing.drain(..).map(|(context, state)| {
            let error = match state {
                AppendState::Committing(_) => commit_timeout(),
                AppendState::Failed(error) => error,
            };
            SettledBatch {
                context,
                outcome: Err(error),
            }
        });
        expired.collect()
    }
}

fn queue_timeout() -> AppendError {
    failed(
        ErrorCode::TIMEOUT,
        "the partition's queue was full until the deadline",
    )
}

fn commit_timeout() -> AppendError {
    failed(
        ErrorCode::AMBIGUOUS_COMMIT,
        "not committed before the deadline: send the batch again to learn whether it is in the log",
    )
}

/// An error that the session found before the partition got the batch.
pub(super) fn failed(code: ErrorCode, detail: &str) -> AppendError {
    AppendError {
        code,
        detail: detail.to_owned(),
        leader: None,
        duplicates: Vec::new(),
    }
}
