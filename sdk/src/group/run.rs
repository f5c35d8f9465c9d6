//! Runs an application's handler for the records of a group.

use std::fmt::Display;
use std::sync::Arc;

use tokio::task::JoinSet;

use crate::error::Result;
use crate::group::{Group, GroupRecord};
use crate::record::Record;

impl Group {
    /// Calls `handler` for each record, for up to `parallel` records at a time, until `stop` is ready. `Ok`
    /// acknowledges a record; an error counts as a failed attempt, after which the record is handled again.
    ///
    /// Unless the group is a work queue, the records of a partition are handled sequentially.
    ///
    /// When `stop` is ready, running handlers are awaited. A handler whose partition was lost
    /// meanwhile also runs to completion, and its record is redelivered to another member.
    ///
    /// If this future is dropped, running handlers are cancelled, and their records count as failed
    /// attempts.
    ///
    /// # Errors
    /// The member cannot continue: another process has taken its name, or the group was deleted.
    pub async fn run<H, F, E>(
        &mut self,
        parallel: usize,
        stop: impl Future<Output = ()>,
        handler: H,
    ) -> Result<()>
    where
        H: Fn(Record) -> F,
        F: Future<Output = std::result::Result<(), E>> + Send + 'static,
        E: Display + Send + 'static,
    {
        let handler = |record: GroupRecord| {
            let handled = handler((*record).clone());
            handle(record, handled)
        };
        self.for_each(parallel, stop, handler).await
    }

    /// Like [`Self::run`], but `handler` answers each record itself.
    ///
    /// If this future is dropped, running handlers are cancelled.
    ///
    /// # Errors
    /// The member cannot continue: another process has taken its name, or the group was deleted.
    pub async fn for_each<H, F>(
        &mut self,
        parallel: usize,
        stop: impl Future<Output = ()>,
        handler: H,
    ) -> Result<()>
    where
        H: Fn(GroupRecord) -> F,
        F: Future<Output = ()> + Send + 'static,
    {
        let core = Arc::clone(&self.assigned.core);
        let mut handlers = JoinSet::new();
        tokio::pin!(stop);
        let ended = loop {
            let has_capacity = handlers.len() < parallel.max(1);
            tokio::select! {
                () = &mut stop => break Ok(()),
                Some(_) = handlers.join_next(), if !handlers.is_empty() => {}
                next = self.next_independent(), if has_capacity => match next {
                    Some(Ok(record)) => {
                        handlers.spawn_on(handler(record), &core.executor);
                    }
                    // Missing records count as done.
                    Some(Err(error)) if error.gap().is_some() => {
                        tracing::warn!(group = self.name(), %error, "records are missing");
                    }
                    Some(Err(error)) => break Err(error),
                    None => break Ok(()),
                },
            }
        };
        // A handler that panics drops its record, which counts as a failed attempt.
        while handlers.join_next().await.is_some() {}
        ended
    }
}

async fn handle<E: Display>(
    record: GroupRecord,
    handled: impl Future<Output = std::result::Result<(), E>>,
) {
    match handled.await {
        Ok(()) => record.ack(),
        Err(error) => record.nack_because(&error.to_string(), None),
    }
}
