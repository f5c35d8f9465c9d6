//! A table: the newest record of every key of a compacted topic, kept in memory.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_protocol::internal::Backoff;
use quorate_protocol::{ErrorCode, Offset, PartitionId};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::client_handle::ClientHandle;
use crate::config::OnTruncated;
use crate::consumer::{Subscribe, Subscription};
use crate::error::{Error, Result, in_topic};
use crate::position::Start;
use crate::record::Record;
use crate::runtime::any_executor::on_any_executor;

/// How often the table checks whether compaction has removed records that it had not read.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The first and the longest wait before the topic is read again after a failure.
const RELOAD_WAIT_MIN: Duration = Duration::from_secs(1);
const RELOAD_WAIT_MAX: Duration = Duration::from_secs(10);

type Records = BTreeMap<Bytes, Record>;

/// The newest record of every key of a compacted topic. It is kept in memory, and follows the topic
/// until it is dropped. Clones share the records, and each has its own [`Self::changed`].
///
/// While the topic cannot be read, the records stay as they were, and [`Self::check`] returns the
/// cause. The table reads the topic again once that is possible.
///
/// ```no_run
/// # async fn name(client: quorate::Client) -> quorate::Result<()> {
/// let mut prices = client.table("prices").await?;
/// loop {
///     println!("apples: {:?}, {} prices", prices.get("apples"), prices.len());
///     prices.changed().await?;
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Table {
    inner: Arc<TableInner>,
    changes: watch::Receiver<u64>,
    /// Ends the task that follows the topic.
    _follower: Arc<DropGuard>,
}

#[derive(Debug)]
struct TableInner {
    handle: Arc<ClientHandle>,
    topic: String,
    records: RwLock<Records>,
    /// Counts the changes.
    changes: watch::Sender<u64>,
    /// Why the table does not follow the topic at present.
    failure: RwLock<Option<Error>>,
}

impl Table {
    /// The newest record of a key. `None` if there is none, or if the newest one is a tombstone or
    /// has expired.
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Record> {
        let found = self.inner.records.read().get(key.as_ref()).cloned();
        let now = self.inner.handle.core.cluster_clock.micros();
        found.filter(|record| !record.is_expired(now))
    }

    /// All records, in the order of their keys.
    #[must_use]
    pub fn records(&self) -> Vec<Record> {
        let now = self.inner.handle.core.cluster_clock.micros();
        let records = self.inner.records.read();
        let live = records.values().filter(|record| !record.is_expired(now));
        live.cloned().collect()
    }

    /// The number of keys, with those that have expired.
    #[must_use]
    pub fn len(&self) -> usize {
        self.inner.records.read().len()
    }

    /// Whether the topic has no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Checks that the table follows the topic. Does not wait. An unreachable cluster is no error:
    /// [`Client::state`](crate::Client::state) shows that.
    ///
    /// # Errors
    /// The records may be outdated, because the topic was deleted, this client may not read it, the
    /// cluster refuses this client, or the client was closed. Only the last cause is final.
    pub fn check(&self) -> Result<()> {
        self.inner.failure.read().clone().map_or(Ok(()), Err)
    }

    /// Waits until the table has changed since the last call, or has failed to read the topic.
    /// Changes may be coalesced. If this future is dropped, no change is missed.
    ///
    /// # Errors
    /// As for [`Self::check`].
    pub async fn changed(&mut self) -> Result<()> {
        if !self
            .check()
            .is_err_and(|error| error.code() == ErrorCode::CLOSED)
        {
            // The sender lives as long as the table.
            let _ = on_any_executor(self.changes.changed()).await;
        }
        self.check()
    }
}

/// Reads a compacted topic into memory when awaited, and follows it afterwards.
///
/// Waits until everything that was acknowledged before is in the table. The memory grows with the
/// number of keys. Fails if the topic does not exist or is not compacted, and with a gap if reading
/// takes so long that tombstones expire meanwhile. The future may be dropped at any time.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct OpenTable {
    handle: Arc<ClientHandle>,
    topic: String,
}

impl OpenTable {
    pub(crate) fn new(handle: &Arc<ClientHandle>, topic: &str) -> Self {
        Self {
            handle: Arc::clone(handle),
            topic: topic.to_owned(),
        }
    }

    async fn open(self) -> Result<Table> {
        let Self { handle, topic } = self;
        let (changes, changed) = watch::channel(0);
        let inner = Arc::new(TableInner {
            handle,
            topic,
            records: RwLock::default(),
            changes,
            failure: RwLock::default(),
        });
        let source = inner.load().await?;
        let stop = CancellationToken::new();
        let follower = Follower {
            table: Arc::clone(&inner),
            source,
        };
        let (core, stopped) = (&inner.handle.core, stop.clone());
        let (ending, abandoned) = (Arc::clone(&inner), Arc::clone(&inner));
        let following = async move {
            tokio::select! {
                () = stopped.cancelled() => {}
                () = ending.handle.core.cancel.cancelled() => ending.fail(Error::closed("client")),
                error = follower.run() => ending.fail(error),
            }
        };
        core.spawn_or(following, move |error| abandoned.fail(error));
        Ok(Table {
            inner,
            changes: changed,
            _follower: Arc::new(stop.drop_guard()),
        })
    }
}

impl IntoFuture for OpenTable {
    type Output = Result<Table>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(self.topic.clone(), self.open())))
    }
}

/// A subscription, and the offset of the next record of each partition if no record is removed.
#[derive(Debug)]
struct TableSource {
    subscription: Subscription,
    next: BTreeMap<PartitionId, Offset>,
}

impl TableInner {
    /// Reads the whole topic, then replaces the records of the table.
    async fn load(&self) -> Result<TableSource> {
        let info = self.handle.core.topic(&self.topic, false).await?;
        if !info.settings.is_compacted() {
            let message = "the topic is not compacted, so a table of it would grow without limit";
            return Err(Error::invalid(message));
        }
        let subscribe = Subscribe::new(&self.handle, &self.topic)
            .from(Start::Earliest)
            .on_truncated(OnTruncated::Earliest);
        let mut subscription = subscribe.await?;
        let mut records = Records::new();
        let mut caught_up = pin!(subscription.caught_up());
        loop {
            tokio::select! {
                biased;
                next = subscription.next() => match next {
                    Some(record) => insert(&mut records, &record?),
                    None => return Err(Error::closed("subscription")),
                },
                () = &mut caught_up => break,
            }
        }
        *self.records.write() = records;
        *self.failure.write() = None;
        self.changes.send_modify(|count| *count += 1);
        let next = subscription.position();
        Ok(TableSource { subscription, next })
    }

    fn fail(&self, error: Error) {
        *self.failure.write() = Some(error.in_topic(&self.topic));
        self.changes.send_modify(|count| *count += 1);
    }

    fn apply(&self, record: &Record) {
        insert(&mut self.records.write(), record);
        self.changes.send_modify(|count| *count += 1);
    }
}

fn insert(records: &mut Records, record: &Record) {
    let Some(key) = &record.key else {
        return;
    };
    match record.value {
        // The map must not keep whole batches in memory.
        Some(_) => {
            let record = record.detached();
            let key = record.key.clone().unwrap_or_default();
            drop(records.insert(key, record));
        }
        None => drop(records.remove(key)),
    }
}

/// The task that follows the topic.
#[derive(Debug)]
struct Follower {
    table: Arc<TableInner>,
    source: TableSource,
}

impl Follower {
    /// Follows the topic until the client is closed, and returns that error.
    async fn run(mut self) -> Error {
        loop {
            let failure = self.follow().await.err();
            self.source.subscription.close();
            match Self::load_again(&self.table, failure).await {
                Ok(source) => self.source = source,
                Err(closed) => return closed,
            }
        }
    }

    /// Applies records until one is missing. Compaction removes none that this subscription has
    /// still to read, unless it was interrupted for long: then a tombstone may be among them.
    async fn follow(&mut self) -> Result<()> {
        let TableSource { subscription, next } = &mut self.source;
        loop {
            let received = timeout(CHECK_INTERVAL, subscription.next()).await;
            match received {
                Err(_) if subscription.position() == *next => {}
                Err(_) => return Ok(()),
                Ok(None) => return Err(Error::closed("subscription")),
                Ok(Some(Err(error))) if error.gap().is_some() => return Ok(()),
                Ok(Some(record)) => {
                    let record = record?;
                    let expected = next.insert(record.partition, record.offset.next());
                    if expected != Some(record.offset) {
                        return Ok(());
                    }
                    self.table.apply(&record);
                }
            }
        }
    }

    /// Reads the topic as soon as that is possible. Fails only if the client is closed.
    async fn load_again(table: &TableInner, mut failure: Option<Error>) -> Result<TableSource> {
        let mut backoff = Backoff::new(RELOAD_WAIT_MIN, RELOAD_WAIT_MAX);
        loop {
            if let Some(error) = failure {
                if error.code() == ErrorCode::CLOSED {
                    return Err(error);
                }
                if !error.is_retryable() {
                    if table.failure.read().is_none() {
                        let topic = &table.topic;
                        tracing::warn!(topic, %error, "a table cannot follow its topic; will retry");
                    }
                    table.fail(error);
                }
                sleep(backoff.next_wait()).await;
                table.handle.core.pool.connected().await;
            }
            match table.load().await {
                Ok(source) => return Ok(source),
                Err(error) => failure = Some(error),
            }
        }
    }
}
