//! Runs an application's handler for the records of a group.

use std::any::Any;
use std::error::Error;
use std::fmt::Display;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tracing::Instrument;

use crate::error::Result;
use crate::group::reject::{Reject, is_rejection};
use crate::group::{Group, GroupRecord, HandlerRecord};
use crate::record::Record;
use crate::runtime::any_executor::{is_scheduler_blocked, on_any_executor};
use crate::runtime::client_runtime::in_context_of;

impl Group {
    /// Calls `handler` for each record, for up to `parallel` records at a time, until `stop` is
    /// ready. `Ok` acknowledges a record; an error or a panic counts as a failed attempt, after
    /// which the record is handled again. The error is formatted with `{:#}`, which includes the
    /// causes of an `anyhow` error, stored as the reason, and logged at most once a second.
    /// The sources of an `io::Error` or a `Box<dyn Error + Send + Sync>` are added.
    /// [`Self::process`] adds those of any error, and its handler has `result_id`.
    ///
    /// Handlers run in the caller's `tracing` span, as tasks of the caller's tokio runtime. Under
    /// another executor they run within this future. A handler must await the work that it starts;
    /// one that returns it unfinished does not compile:
    ///
    /// ```compile_fail,E0271
    /// # async fn work(mut jobs: quorate::Group) -> quorate::Result<()> {
    /// async fn start(_job: quorate::Record) -> std::io::Result<tokio::task::JoinHandle<()>> {
    ///     Ok(tokio::spawn(async {}))
    /// }
    /// jobs.run(8, std::future::pending(), start).await
    /// # }
    /// ```
    ///
    /// Unless the group is a work queue, the records of a partition are handled sequentially.
    ///
    /// When `stop` is ready, running handlers are awaited. A handler whose partition was lost
    /// meanwhile also runs to completion, and its record is redelivered to another member.
    ///
    /// If this future is dropped, running handlers are cancelled. Their records are delivered
    /// again, and no attempt is counted.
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
            let started = catch_unwind(AssertUnwindSafe(|| handler((*record).clone())));
            let started = started.map(|handled| handled.map_err(|error| failure_of(&error)));
            handle(record, started.map_err(|panic| panic_reason(&*panic)))
        };
        self.for_each(parallel, stop, handler).await
    }

    /// Calls `handler` for each record, for up to `parallel` records at a time, until `stop` is
    /// ready. Then it waits for the running handlers.
    ///
    /// `Ok` acknowledges the record, and a [`Reject`] gives it up. Another error or a panic counts
    /// as a failed attempt, which is stored with the error's sources and repeated after a backoff.
    ///
    /// Unless the group is a work queue, each partition has one handler at a time. So a topic with
    /// one partition gets one, whatever `parallel` is. [`Self::run`] says where handlers run.
    ///
    /// If this future is dropped, running handlers are cancelled. Their records are delivered
    /// again, and no attempt is counted.
    ///
    /// ```no_run
    /// # async fn bill(client: quorate::Client, mut orders: quorate::Group) -> quorate::Result<()> {
    /// let bill = |order: quorate::HandlerRecord| {
    ///     let invoice = quorate::Message::new("3.20").id(order.result_id(0));
    ///     let publish = client.publish("invoices", invoice);
    ///     async move { publish.await.map(drop) }
    /// };
    /// orders.process(8, std::future::pending(), bill).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// The member cannot continue: another process has taken its name, or the group was deleted.
    pub async fn process<H, F, E>(
        &mut self,
        parallel: usize,
        stop: impl Future<Output = ()>,
        handler: H,
    ) -> Result<()>
    where
        H: Fn(HandlerRecord) -> F,
        F: Future<Output = std::result::Result<(), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        let handler = |record: GroupRecord| {
            let start = || handler(HandlerRecord::of(&record)).map_err(full_failure);
            let started = catch_unwind(AssertUnwindSafe(start));
            handle(record, started.map_err(|panic| panic_reason(&*panic)))
        };
        self.for_each(parallel, stop, handler).await
    }

    /// Like [`Self::run`], but `handler` answers each record itself.
    ///
    /// If this future is dropped, running handlers are cancelled, and the records that they drop
    /// are delivered again without counting an attempt.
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
        let has_own_thread = self.assigned.core.executor.is_client_thread();
        let mut handlers = RunningHandlers::default();
        handlers.is_runtime_blocked = has_own_thread && is_scheduler_blocked().await;

        let stop = pin!(stop);
        on_any_executor(self.run_handlers(handlers, parallel, stop, handler)).await
    }

    async fn run_handlers<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        mut handlers: RunningHandlers,
        parallel: usize,
        mut stop: impl Future<Output = ()> + Unpin,
        handler: impl Fn(GroupRecord) -> F,
    ) -> Result<()> {
        let core = Arc::clone(&self.assigned.core);

        let ended = loop {
            let has_capacity = handlers.len() < parallel.max(1);
            tokio::select! {
                () = &mut stop => break Ok(()),
                () = handlers.join_next(), if handlers.len() > 0 => {}
                next = self.next_independent(), if has_capacity => match next {
                    Some(Ok(mut record)) => {
                        record.is_cancelled = Some(Arc::clone(&handlers.is_cancelled));
                        let scope = record.span.scope();
                        let start = || scope.call(|| handler(record));
                        // A panic drops the record, which counts as a failed attempt.
                        if let Ok(handled) = catch_unwind(AssertUnwindSafe(start)) {
                            let handled = scope.around(handled).in_current_span();
                            handlers.start(handled, core.opener.as_ref());
                        }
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

        while handlers.len() > 0 {
            handlers.join_next().await;
        }
        ended
    }
}

/// The tasks of the handlers. Dropping it cancels them.
#[derive(Default)]
struct RunningHandlers {
    tasks: JoinSet<()>,
    /// The handlers of a caller without a tokio runtime, or with a blocked one.
    inline: FuturesUnordered<BoxFuture<'static, ()>>,
    is_runtime_blocked: bool,
    /// Tells their records why they are dropped.
    is_cancelled: Arc<AtomicBool>,
}

impl RunningHandlers {
    fn len(&self) -> usize {
        self.tasks.len() + self.inline.len()
    }

    /// A handler never runs on a client thread, where it could block heartbeats. Outside a runtime,
    /// it can use the timers and sockets of the one that opened the client.
    fn start(
        &mut self,
        handler: impl Future<Output = ()> + Send + 'static,
        opener: Option<&Handle>,
    ) {
        if !self.is_runtime_blocked
            && let Ok(runtime) = Handle::try_current()
        {
            self.tasks.spawn_on(handler, &runtime);
            return;
        }

        let opener = opener.cloned();
        let mut handler = Box::pin(async move { in_context_of(opener.as_ref(), handler).await });
        // A panic drops the record, which counts as a failed attempt.
        let caught = poll_fn(move |cx| {
            catch_unwind(AssertUnwindSafe(|| handler.poll_unpin(cx))).unwrap_or(Poll::Ready(()))
        });
        self.inline.push(Box::pin(caught));
    }

    /// Waits until a handler has ended. Cancel-safe.
    async fn join_next(&mut self) {
        if self.inline.next().await.is_none() {
            self.tasks.join_next().await;
        }
    }
}

impl Drop for RunningHandlers {
    fn drop(&mut self) {
        let is_cancelled = self.len() > 0;
        self.is_cancelled.store(is_cancelled, Ordering::Release);
    }
}

/// Why a handler has not done its work.
#[derive(Debug, PartialEq)]
enum HandlerFailure {
    Failed(String),
    Rejected(String),
}

async fn handle(
    record: GroupRecord,
    started: Result<impl Future<Output = Result<(), HandlerFailure>>, String>,
) {
    let handled = match started {
        Ok(handled) => handled,
        Err(reason) => return record.fail(&reason),
    };
    let mut handled = pin!(handled);
    let caught = poll_fn(|cx| {
        // The handler is not polled again after a panic.
        match catch_unwind(AssertUnwindSafe(|| handled.as_mut().poll(cx))) {
            Ok(polled) => polled,
            Err(panic) => Poll::Ready(Err(HandlerFailure::Failed(panic_reason(&*panic)))),
        }
    });
    match caught.await {
        Ok(()) => record.ack(),
        Err(HandlerFailure::Failed(reason)) => record.fail(&reason),
        Err(HandlerFailure::Rejected(reason)) => record.reject(&reason),
    }
}

/// `Display` gives no access to sources, so only those of known types are added.
fn failure_of<E: Display + 'static>(error: &E) -> HandlerFailure {
    let any: &dyn Any = error;
    let source = if let Some(boxed) = any.downcast_ref::<Box<dyn Error + Send + Sync>>() {
        boxed.source()
    } else if let Some(reject) = any.downcast_ref::<Reject>() {
        reject.source()
    } else {
        any.downcast_ref::<std::io::Error>().and_then(Error::source)
    };
    with_sources(format!("{error:#}"), source)
}

fn full_failure(error: impl Into<Box<dyn Error + Send + Sync>>) -> HandlerFailure {
    let error = error.into();
    with_sources(error.to_string(), error.source())
}

fn with_sources(mut reason: String, mut source: Option<&(dyn Error + 'static)>) -> HandlerFailure {
    let is_rejected = is_rejection(source);
    while let Some(cause) = source {
        let text = cause.to_string();
        if !reason.contains(&text) {
            reason.push_str(": ");
            reason.push_str(&text);
        }
        source = cause.source();
    }

    if is_rejected {
        HandlerFailure::Rejected(reason)
    } else {
        HandlerFailure::Failed(reason)
    }
}

fn panic_reason(panic: &(dyn Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    match formatted.or_else(|| panic.downcast_ref::<&str>().copied()) {
        Some(message) => format!("the handler panicked: {message}"),
        None => "the handler panicked".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_has_the_sources_of_boxed_and_io_errors() {
        let error = std::ffi::CString::new([0xff_u8])
            .unwrap()
            .into_string()
            .unwrap_err();
        let expected = HandlerFailure::Failed(format!("{error}: {}", error.utf8_error()));
        let boxed: Box<dyn Error + Send + Sync> = Box::new(error);
        assert_eq!(failure_of(&boxed), expected);
        assert_eq!(failure_of(&std::io::Error::other(boxed)), expected);
    }

    #[test]
    fn reject_is_found_in_each_wrapper() {
        let reject = || Reject::new("no order");
        let boxed = || Box::<dyn Error + Send + Sync>::from(reject());

        for failure in [
            failure_of(&reject()),
            failure_of(&boxed()),
            full_failure(reject()),
            full_failure(boxed()),
            // It hides the type of its error, as `anyhow` does.
            full_failure(std::io::Error::other(reject())),
        ] {
            assert_eq!(failure, HandlerFailure::Rejected("no order".to_owned()));
        }
    }
}
