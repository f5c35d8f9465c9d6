//! The member of a consumer group in an application of ../applications.md, in each style.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate::{Client, Group, GroupRecord, PartitionChange, PartitionNotices, Record};
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::fields::{Failure, Result, record_field, records_line};

const BATCH_MAX: usize = 8;
const HANDLERS_MAX: usize = 4;
const ENDED: &str = "the group has ended";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Ack,
    Nack,
    Reject,
}

impl Answer {
    fn give(self, record: GroupRecord) {
        match self {
            Self::Ack => record.ack(),
            Self::Nack => record.nack(None),
            Self::Reject => record.reject("the application has rejected it"),
        }
    }
}

pub(super) struct Member {
    /// The handlers and the reader of notices.
    tasks: JoinSet<()>,
    /// By handle. Dropped before the group, as the variable of a program's loop is.
    unanswered: BTreeMap<String, Taken>,
    taken: u64,
    style: Style,
    is_manual: bool,
    acks_on_next: bool,
    shared: Arc<SharedGroup>,
    client: Client,
}

enum Style {
    Single,
    Batches,
    /// Receives the handlers that have started, and the error that has ended them.
    Handlers(mpsc::Receiver<Result<Taken>>),
}

/// A record without an answer.
struct Taken {
    record: Record,
    attempt: u32,
    holder: Holder,
}

enum Holder {
    Application(Box<GroupRecord>),
    /// The handler gives the answer that it receives, and then confirms that.
    Handler(oneshot::Sender<(Answer, oneshot::Sender<()>)>),
}

/// The group, which the commands, the handlers and the reader of notices use in turns.
struct SharedGroup {
    /// `None` once it is closed.
    group: Mutex<Option<Group>>,
    /// How many tasks wait for `for_each` to return the group.
    waiting: watch::Sender<usize>,
    running_handlers: AtomicUsize,
    /// Why a commit for a revoked partition has failed.
    failed_commit: parking_lot::Mutex<Option<Failure>>,
}

impl Member {
    pub(super) async fn join(
        client: Client,
        name: &str,
        topic: &str,
        style: &str,
        settings: &[&str],
    ) -> Result<Self> {
        let (started, starts) = mpsc::channel(HANDLERS_MAX);
        let style = match style {
            "single" => Style::Single,
            "batches" => Style::Batches,
            "handlers" => Style::Handlers(starts),
            _ => return Err(Failure::Own(format!("unknown style {style}"))),
        };
        let mut joining = client.group(name).topics([topic]);
        for setting in settings {
            let (name, value) = setting.split_once('=').ok_or("a setting has no value")?;
            joining = joining.set(&format!("group.{name}"), value);
        }

        let group = joining.await?;
        let is_manual = settings.contains(&"commit=manual");
        let notices = is_manual.then(|| group.notices());
        let shared = Arc::new(SharedGroup {
            group: Mutex::new(Some(group)),
            waiting: watch::Sender::new(0),
            running_handlers: AtomicUsize::new(0),
            failed_commit: parking_lot::Mutex::default(),
        });

        let mut tasks = JoinSet::new();
        if let Some(notices) = notices {
            tasks.spawn(Arc::clone(&shared).commit_when_revoked(notices));
        }
        if matches!(style, Style::Handlers(_)) {
            tasks.spawn(Arc::clone(&shared).run_handlers(started));
        }
        Ok(Self {
            tasks,
            unanswered: BTreeMap::new(),
            taken: 0,
            style,
            is_manual,
            acks_on_next: settings.contains(&"commit=on_next"),
            shared,
            client,
        })
    }

    pub(super) async fn take(&mut self, wait: Duration) -> Result<String> {
        let records = timeout(wait, self.next_records()).await;
        let records = records.unwrap_or_else(|_elapsed| Ok(Vec::new()))?;

        Ok(records_line(records.into_iter().map(|taken| {
            self.taken += 1;
            let handle = self.taken.to_string();
            let field = record_field(&handle, &taken.record, &taken.attempt.to_string());
            self.unanswered.insert(handle, taken);
            field
        })))
    }

    /// Cancel-safe, as far as the client's calls are.
    async fn next_records(&mut self) -> Result<Vec<Taken>> {
        if let Style::Handlers(starts) = &mut self.style {
            // The error comes alone, because `for_each` returns it when all handlers have ended.
            let mut started = Vec::new();
            if starts.recv_many(&mut started, HANDLERS_MAX).await == 0 {
                return Err(ENDED.into());
            }
            return started.into_iter().collect();
        }

        let mut group = self.shared.lock().await?;
        loop {
            let records = if matches!(self.style, Style::Batches) {
                group.next_batch(BATCH_MAX).await
            } else {
                group.next().await.transpose().map(Vec::from_iter)
            };
            match records {
                Ok(records) if records.is_empty() => return Err(ENDED.into()),
                Ok(records) => return Ok(records.into_iter().map(Taken::held).collect()),
                Err(error) if error.gap().is_some() => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// If the reply to a request fails, the request gets a `nack` instead of its `ack`.
    pub(super) async fn answer(&mut self, handle: &str, answer: Answer) -> Result<()> {
        let taken = self.unanswered.remove(handle).ok_or("no such record")?;
        let replied = match answer {
            Answer::Ack => reply(&self.client, &taken.record).await,
            Answer::Nack | Answer::Reject => Ok(()),
        };

        let answer = if replied.is_ok() {
            answer
        } else {
            Answer::Nack
        };
        match taken.holder {
            Holder::Application(_) if self.acks_on_next && answer == Answer::Ack => {}
            Holder::Application(record) => answer.give(*record),
            Holder::Handler(handler) => {
                let (confirm, confirmation) = oneshot::channel();
                drop(handler.send((answer, confirm)));
                confirmation.await.map_err(|_| "the handler has ended")?;
            }
        }
        replied
    }

    pub(super) async fn commit(&self) -> Result<()> {
        let committed = self.shared.commit().await;

        // The client reports a lost answer to the first commit, and to the task that has answered.
        // That task is this one, unless it was a handler.
        let earlier = self.shared.failed_commit.lock().take();
        match earlier {
            Some(failure) if matches!(self.style, Style::Handlers(_)) => Err(failure),
            _ => committed,
        }
    }

    /// Cancels the handlers. Other records are still unanswered when the group closes.
    pub(super) async fn close(mut self) -> Vec<Failure> {
        self.tasks.shutdown().await;

        let mut failures = Vec::new();
        if self.is_manual {
            failures.extend(self.commit().await.err());
        }
        let group = self.shared.group.lock().await.take();
        if let Some(group) = group {
            failures.extend(group.try_close().await.err().map(Failure::from));
        }
        failures
    }
}

impl Taken {
    fn held(record: GroupRecord) -> Self {
        Self {
            record: Record::clone(&record),
            attempt: record.attempt(),
            holder: Holder::Application(Box::new(record)),
        }
    }
}

async fn reply(client: &Client, record: &Record) -> Result<()> {
    if record.headers.get("quorate-reply-to").is_some() {
        client.reply(record, record.value_bytes().to_vec())?.await?;
    }
    Ok(())
}

impl SharedGroup {
    async fn lock(&self) -> Result<MappedMutexGuard<'_, Group>> {
        MutexGuard::try_map(self.group.lock().await, Option::as_mut).map_err(|_| ENDED.into())
    }

    /// Makes `for_each` return the group, or waits until a `take` has ended.
    async fn interrupt(&self) -> Result<MappedMutexGuard<'_, Group>> {
        self.waiting.send_modify(|waiting| *waiting += 1);
        let group = self.lock().await;
        self.waiting.send_modify(|waiting| *waiting -= 1);
        group
    }

    async fn commit(&self) -> Result<()> {
        let committing = self.interrupt().await?.commit();
        Ok(committing.await?)
    }

    async fn commit_when_revoked(self: Arc<Self>, mut notices: PartitionNotices) {
        while let Some(notice) = notices.next().await {
            if notice.change == PartitionChange::Revoked
                && let Err(failure) = self.commit().await
            {
                tracing::warn!(%failure, "could not commit for a revoked partition");
                *self.failed_commit.lock() = Some(failure);
            }
        }
    }

    async fn run_handlers(self: Arc<Self>, started: mpsc::Sender<Result<Taken>>) {
        loop {
            if let Err(failure) = Box::pin(self.run_until_interrupted(&started)).await {
                return drop(started.send(Err(failure)).await);
            }
        }
    }

    /// `for_each` borrows the group, so it must stop for each commit.
    async fn run_until_interrupted(
        self: &Arc<Self>,
        started: &mpsc::Sender<Result<Taken>>,
    ) -> Result<()> {
        let mut group = self.lock().await?;
        let stopped = CancellationToken::new();
        let mut waiting = self.waiting.subscribe();
        let stop = async {
            drop(waiting.wait_for(|waiting| *waiting > 0).await);
            stopped.cancel();
        };

        let free = HANDLERS_MAX - self.running_handlers.load(Ordering::Relaxed);
        if free == 0 {
            stop.await;
            return Ok(());
        }
        let handler = |record| Arc::clone(self).handle(record, started.clone(), stopped.clone());
        group.for_each(free, stop, handler).await?;
        if stopped.is_cancelled() {
            Ok(())
        } else {
            Err(ENDED.into())
        }
    }

    /// When `for_each` stops, the handler continues as a task of its own, because its answer may
    /// come only after the commit.
    async fn handle(
        self: Arc<Self>,
        record: GroupRecord,
        started: mpsc::Sender<Result<Taken>>,
        stopped: CancellationToken,
    ) {
        self.running_handlers.fetch_add(1, Ordering::Relaxed);
        let (handler, answers) = oneshot::channel();
        let taken = Taken {
            record: Record::clone(&record),
            attempt: record.attempt(),
            holder: Holder::Handler(handler),
        };
        drop(started.send(Ok(taken)).await);
        drop(started);

        let shared = Arc::clone(&self);
        let mut answering = Box::pin(async move {
            // Without an answer, the handler runs until the program ends.
            let Ok((answer, confirm)) = answers.await else {
                return pending().await;
            };
            answer.give(record);
            shared.running_handlers.fetch_sub(1, Ordering::Relaxed);
            let _ = confirm.send(());
        });
        if stopped.run_until_cancelled(&mut answering).await.is_none() {
            tokio::spawn(async move {
                answering.await;
                // The next `for_each` may run one more handler.
                drop(self.interrupt().await);
            });
        }
    }
}
