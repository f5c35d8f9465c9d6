//! [`Spool`]: what an application does with a spool.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_protocol::{ErrorCode, Outcome};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::client_handle::ClientHandle;
use crate::error::{Error, Result};
use crate::message::times::{Present, with_durations_resolved};
use crate::message::{Message, MessageRef};
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::timers::Timers;
use crate::spool::contents::{FoundState, SpoolContents};
use crate::spool::directory::Directory;
use crate::spool::forwarder::SpoolForwarder;
use crate::spool::frame::{FrameBody, FrameBuilder, PREFIX_LEN};
use crate::spool::ledger::{PositionCheck, SpoolLedger, SpoolStatus};
use crate::spool::reader::oldest_waiting;
use crate::spool::rejected::{RejectedMessage, read_rejected};
use crate::spool::shared::SpoolShared;
use crate::spool::store::SpoolStore;
use crate::spool::writer::{CALLS_MAX, SendCall};
use crate::spool::{closing, writer};
use crate::telemetry::{ClientSpan, Ending};

/// A directory that accepts messages for one topic without a broker, and forwards each exactly
/// once, in order within its partition.
///
/// An accepted message survives a crash of the process and, unless `spool.flush` is an interval, a
/// power cut. It is forwarded whenever the spool is open and a broker answers. [`SpoolStatus`]
/// counts the exceptions.
///
/// Clones share the spool. It is closed in the background when the last one is dropped.
///
/// ```no_run
/// # async fn measure() -> quorate::Result<()> {
/// let client = quorate::Client::from_context("prod");
/// let spool = client.spool("/var/spool/readings", "readings").await?;
/// spool.send("21.5").await?;
/// spool.drain(std::time::Duration::from_secs(10)).await?;
/// spool.close().await
/// # }
/// ```
pub struct Spool {
    inner: Arc<SpoolHandle>,
    /// The lost messages that `drain` has reported through this clone, or before it was made.
    reported_lost: AtomicU64,
}

impl Clone for Spool {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.inner))
    }
}

impl fmt::Debug for Spool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.inner.shared, f)
    }
}

struct SpoolHandle {
    shared: Arc<SpoolShared>,
    /// The lock is fair, so calls keep their order while the channel is full.
    calls: tokio::sync::Mutex<mpsc::Sender<SendCall>>,
    cancel: CancellationToken,
    /// The result of closing, once the directory is unlocked.
    closed: watch::Receiver<Option<Result<()>>>,
    owns_client: bool,
    _client: Arc<ClientHandle>,
    _guard: DropGuard,
}

impl Spool {
    fn new(inner: Arc<SpoolHandle>) -> Self {
        let reported_lost = AtomicU64::new(inner.shared.ledger.borrow().reported_lost);
        Self {
            inner,
            reported_lost,
        }
    }

    pub(super) fn start(
        client: Arc<ClientHandle>,
        owns_client: bool,
        topic: String,
        store: SpoolStore,
        to_this_cluster: bool,
    ) -> Self {
        let shared = Arc::new(SpoolShared::new(Arc::clone(&client.core), topic, store));
        let cancel = client.core.cancel.child_token();
        let (calls, received) = mpsc::channel(CALLS_MAX);
        let (report, closed) = watch::channel(None);
        if to_this_cluster {
            shared
                .ledger
                .send_modify(|ledger| ledger.request_check(PositionCheck::Required));
        }

        let inherited = shared.ledger.borrow().accepted;
        let inner = SpoolHandle {
            shared: Arc::clone(&shared),
            calls: tokio::sync::Mutex::new(calls),
            cancel: cancel.clone(),
            closed,
            owns_client,
            _client: Arc::clone(&client),
            _guard: cancel.clone().drop_guard(),
        };

        // A runtime of the program may never run the task that closes the spool.
        let listed = client
            .core
            .executor
            .is_client_thread()
            .then(|| closing::register(Arc::clone(&shared.directory.path), cancel.clone()));

        client.core.spawn(async move {
            let background = async {
                tokio::select! {
                    biased;
                    () = cancel.cancelled() => {}
                    () = shared.renewer.keep_renewed() => {}
                    () = writer::flush_regularly(&shared) => {}
                    () = writer::save_regularly(&shared) => {}
                    () = SpoolForwarder::new(&shared, inherited, to_this_cluster).run() => {}
                }
            };
            tokio::join!(
                writer::accept(&shared, received, &cancel),
                Box::pin(background)
            );

            let closed = shared.close_store().await;
            drop(listed);
            if let Err(error) = &closed {
                tracing::warn!(%error, "could not close a spool cleanly");
            }
            report.send_replace(Some(closed));
        });
        Self::new(Arc::new(inner))
    }

    /// Writes a message to the disk, and returns its number in the spool. The first message of a
    /// directory has the number 0.
    ///
    /// If this future is dropped, or the process ends before it returns, the message may be
    /// accepted: compare [`SpoolStatus::accepted`].
    ///
    /// # Errors
    /// The spool stays full for `spool.full_timeout_ms`, its disk has failed, it is closed, or the
    /// message is invalid or has a condition.
    pub async fn send(&self, message: impl Into<Message>) -> Result<u64> {
        Ok(self.send_all([message]).await?.start)
    }

    /// As [`send`](Self::send) for many messages, which get consecutive numbers and share one
    /// flush. If it fails, none is accepted, unless the outcome of the error is unknown. After a
    /// crash, the first ones may be.
    ///
    /// If this future is dropped, all or none are accepted.
    ///
    /// # Errors
    /// As for `send`; or the messages take more than half of `spool.bytes_max`, or more than 64
    /// MiB.
    pub async fn send_all(
        &self,
        messages: impl IntoIterator<Item = impl Into<Message>>,
    ) -> Result<Range<u64>> {
        let mut group = self.messages();
        for message in messages {
            let message: Message = message.into();
            if message.condition.is_some() {
                let error = Error::invalid(
                    "a spool cannot forward a message with a condition, because `send` returns before the condition is checked",
                );
                return Err(error.with_help("publish it with a producer"));
            }
            message.with_ref(|message| group.push(message))?;
        }
        group.send().await
    }

    /// Collects borrowed messages for one call, as [`send_all`](Self::send_all) does for owned
    /// ones.
    pub fn messages(&self) -> SpoolMessages<'_> {
        let shared = &self.inner.shared;
        SpoolMessages {
            spool: self,
            bodies: FrameBuilder::default(),
            spans: Vec::new(),
            now_us: shared.core.clock.wall_micros(),
            present: Present::of(&shared.core.cluster_clock),
            full_timeout: shared.options.full_timeout,
        }
    }

    async fn submit(&self, bodies: Vec<FrameBody>, timeout: Duration) -> Result<Range<u64>> {
        let shared = &self.inner.shared;
        if bodies.is_empty() && !self.inner.cancel.is_cancelled() {
            let accepted = shared.ledger.borrow().accepted;
            return Ok(accepted..accepted);
        }
        let (answer, answered) = oneshot::channel();
        let now = {
            let _runtime = shared.core.executor.handle().enter();
            shared.core.clock.monotonic()
        };
        let call = SendCall {
            bodies,
            deadline: now.saturating_add(timeout),
            answer,
        };
        let sent = self.inner.calls.lock().await.send(call).await;
        sent.map_err(|_| Error::closed("spool"))?;
        let unanswered = |_| Err(Error::closed("spool").with_outcome(Outcome::Unknown));
        let answer = answered.await.unwrap_or_else(unanswered);
        answer.map_err(|error| error.in_topic(&shared.topic))
    }

    /// Waits until no message waits that was accepted before this call. They are then in the topic,
    /// except for those that [`SpoolStatus`] counts. A blocked spool tries again at once.
    ///
    /// If nothing waits and the spool has not reached its topic since it was opened, this makes one
    /// attempt to find out whether the topic still has the forwarded messages. That no broker
    /// answers is then an error only after `to_this_cluster`.
    ///
    /// If this future is dropped, forwarding goes on.
    ///
    /// # Errors
    /// The time has passed, the spool is blocked, or it is closed: the messages stay in the spool.
    /// `SpoolLost`: nothing waits, but [`SpoolStatus::lost_by_cluster`] has grown since the spool
    /// was opened or this error was last returned. Each clone that exists by then returns it.
    pub async fn drain(&self, timeout: Duration) -> Result<()> {
        let shared = &self.inner.shared;
        shared.ledger.send_if_modified(|ledger| {
            let before = ledger.check;
            ledger.request_check(PositionCheck::Wanted);
            ledger.check != before
        });
        let reported_lost = self.reported_lost.load(Ordering::Relaxed);
        let (end, attempts) = {
            let ledger = shared.ledger.borrow();
            (ledger.accepted, ledger.attempts)
        };
        let flushed = shared.with_store(SpoolStore::flush).await;
        if shared.ledger.borrow().state.flushed < end {
            flushed?;
        }
        shared.retry_now.notify_one();
        let is_blocked =
            |ledger: &SpoolLedger| ledger.failed_attempt > attempts && ledger.is_blocked();
        let is_checking = |ledger: &SpoolLedger| {
            // The cause of an earlier refusal may have been removed.
            let is_repeated = ledger.failed_attempt <= attempts && ledger.refused_check().is_some();
            is_repeated || (ledger.check == PositionCheck::Wanted && ledger.failed_attempt == 0)
        };
        let decided = shared.until(|ledger| {
            !(ledger.waits_below(end) || is_checking(ledger)) || is_blocked(ledger)
        });
        let decided = self.inner.cancel.run_until_cancelled(decided);
        let ended = shared.core.executor.timeout(timeout, decided).await;
        let ledger = shared.ledger.borrow().clone();
        let waiting = end.saturating_sub(ledger.state.from);
        let error = match (ended, ledger.obstacle()) {
            _ if !ledger.waits_below(end) => match ledger.refused_check() {
                Some(error) => error,
                None => return self.report_loss(reported_lost),
            },
            (Ok(None), _) => Error::closed("spool"),
            (Ok(Some(())), Some(error)) => error,
            (_, cause) => {
                let message = match waiting {
                    0 => format!("the spool has not reached its topic after {timeout:?}"),
                    _ => format!("messages still wait in the spool after {timeout:?}: {waiting}"),
                };
                let error = Error::new(ErrorCode::WAIT_TIMEOUT, message);
                let error = error.because(cause.or_else(|| shared.core.pool.no_broker()));
                error.with_help("they are forwarded while the spool is open and a broker answers; do not send them again")
            }
        };
        Err(error.with_outcome(Outcome::Unknown).in_topic(&shared.topic))
    }

    /// The number of the attempt to forward, and a time that grows while bytes cross a saturated
    /// link. That shows progress before a batch is complete.
    #[doc(hidden)]
    #[must_use]
    pub fn transfer(&self) -> (u64, Duration) {
        let shared = &self.inner.shared;
        let attempt = shared.ledger.borrow().attempts;
        (attempt, shared.core.pool.busy_time())
    }

    /// Fails if the cluster lacks more forwarded messages than were reported.
    fn report_loss(&self, reported: u64) -> Result<()> {
        let shared = &self.inner.shared;
        let lost = shared.ledger.borrow().state.exceptions.lost_by_cluster;
        if lost == reported {
            return Ok(());
        }
        shared
            .ledger
            .send_modify(|ledger| ledger.reported_lost = lost.max(ledger.reported_lost));
        self.reported_lost.fetch_max(lost, Ordering::Relaxed);
        let message = format!(
            "nothing waits in the spool, but the cluster lacks messages that were forwarded earlier: {}",
            lost - reported
        );
        Err(Error::new(ErrorCode::SPOOL_LOST, message).in_topic(&shared.topic))
    }

    /// What waits, why, and what was not stored exactly once. This future may be dropped at any
    /// time.
    ///
    /// # Errors
    /// The file with the oldest waiting message cannot be read.
    pub async fn status(&self) -> Result<SpoolStatus> {
        let shared = &self.inner.shared;
        let (directory, ledger) = (shared.directory.clone(), shared.ledger.borrow().clone());
        let read = move || Ok(ledger.status(oldest_waiting(&directory, &ledger)?));
        shared.directory.run(&shared.core.executor, read).await
    }

    /// Stops forwarding, flushes the files and unlocks the directory. Waiting messages stay in it:
    /// call [`drain`](Self::drain) first to forward them. May be called again. If this future is
    /// dropped, the spool may stay open.
    ///
    /// # Errors
    /// The files could not be flushed, or the state could not be saved.
    pub async fn close(&self) -> Result<()> {
        let SpoolHandle {
            shared,
            cancel,
            closed,
            ..
        } = &*self.inner;
        shared.renewer.finish().await;
        cancel.cancel();
        let result = on_any_executor(closed.clone().wait_for(Option::is_some))
            .await
            .ok()
            .and_then(|result| result.clone());
        if self.inner.owns_client {
            shared.core.end().await;
        }
        result.unwrap_or_else(|| Err(Error::closed("spool's runtime")))
    }

    /// Reads the status of a spool from its directory, also while another process has it open. That
    /// process saves its progress each second. Blocks while it reads the files, and changes none.
    ///
    /// # Errors
    /// The directory cannot be read, or has no state of a spool.
    pub fn inspect(directory: impl AsRef<Path>) -> Result<SpoolStatus> {
        let directory = Directory::on_disk(directory.as_ref().to_owned());
        let contents = SpoolContents::read(&directory)?;
        let Some(FoundState { state, .. }) = contents.state else {
            let (problem, help) = if contents.files.is_empty() {
                (
                    "the directory is not a spool",
                    "name the directory that the program, or `quorate pub --spool`, uses",
                )
            } else {
                (
                    "the state of the spool is missing or damaged",
                    "`quorate spool drain DIR --topic TOPIC` sends all its messages again",
                )
            };
            return Err(Error::new(ErrorCode::SPOOL_FILES, problem)
                .at(directory.path.display())
                .with_help(help));
        };
        let ledger = SpoolLedger {
            state,
            accepted: contents.end,
            files: contents.files,
            ..SpoolLedger::default()
        };
        Ok(ledger.status(oldest_waiting(&directory, &ledger)?))
    }

    /// Reads the messages that the topic has not accepted, also while another process has the spool
    /// open. They stay in the file `rejected` until it is deleted. Blocks while it reads that file.
    ///
    /// # Errors
    /// The directory or the file cannot be read.
    pub fn rejected(
        directory: impl AsRef<Path>,
    ) -> Result<impl Iterator<Item = Result<RejectedMessage>> + 'static> {
        read_rejected(Directory::on_disk(directory.as_ref().to_owned()))
    }
}

/// Messages that a spool accepts together. Created by [`Spool::messages`].
#[derive(Debug)]
#[must_use = "the messages are accepted only by `send`"]
pub struct SpoolMessages<'a> {
    spool: &'a Spool,
    bodies: FrameBuilder,
    spans: Vec<ClientSpan>,
    now_us: u64,
    present: Present,
    full_timeout: Duration,
}

impl SpoolMessages<'_> {
    /// Adds a copy of a message.
    ///
    /// # Errors
    /// The message is invalid, or the messages would take more than half of `spool.bytes_max`, or
    /// more than 64 MiB.
    pub fn push(&mut self, message: &MessageRef<'_>) -> Result<()> {
        let shared = &self.spool.inner.shared;
        let (mut span, context) = ClientSpan::send_ref(&shared.topic, message, &shared.core);

        let added = context.apply(message, |message| self.add(message));
        match &added {
            Ok(()) if span.is_open() => self.spans.push(span),
            Ok(()) => {}
            Err(error) => span.end(Ending::Failed(error)),
        }
        added
    }

    fn add(&mut self, message: &MessageRef<'_>) -> Result<()> {
        let limit = self.spool.inner.shared.options.call_bytes_max();
        if self.bodies.len() + (message.cost() + PREFIX_LEN) as u64 > limit {
            let text = format!(
                "the messages of one call take more than {limit} bytes, the limit of this spool"
            );
            let help = "send fewer at once, or raise spool.bytes_max: a call may take half of it, and at most 64MiB";
            return Err(Error::new(ErrorCode::BATCH_TOO_LARGE, text).with_help(help));
        }

        let present = self.present;
        message.check(|| present.micros())?;
        with_durations_resolved(
            message.headers,
            || present,
            |headers| {
                self.bodies.push(
                    &MessageRef {
                        headers,
                        ..*message
                    },
                    self.now_us,
                )
            },
        )
    }

    /// How long to wait for room, instead of `spool.full_timeout_ms`.
    pub fn full_timeout(mut self, timeout: Duration) -> Self {
        self.full_timeout = timeout;
        self
    }

    /// Writes the messages to the disk, and returns their numbers. If this future is dropped, all
    /// or none are accepted.
    ///
    /// # Errors
    /// As for [`Spool::send`].
    pub async fn send(self) -> Result<Range<u64>> {
        self.into_send().await
    }

    /// As [`send`](Self::send), but the future does not borrow the spool. For the C library.
    #[doc(hidden)]
    pub fn into_send(self) -> impl Future<Output = Result<Range<u64>>> + Send + use<> {
        let spool = self.spool.clone();
        let bodies = self.bodies.finish();
        let timeout = self.full_timeout;
        let spans = self.spans;

        async move {
            let sent = on_any_executor(spool.submit(bodies, timeout)).await;
            for mut span in spans {
                span.end(sent.as_ref().map_or_else(Ending::Failed, |_| Ending::Done));
            }
            sent
        }
    }
}
