//! Subscriptions to several topics, also to those that are created later.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::{IntoFuture, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use quorate_protocol::internal::micros;
use quorate_protocol::{ErrorCode, PartitionId, TopicId, TopicInfo, TopicPatterns, is_pattern};
use tokio::time::timeout;

use crate::client_handle::ClientHandle;
use crate::config::SubscribeOptions;
use crate::consumer::builder::set_option;
use crate::consumer::merged::{FollowedTopic, MergedPartitions};
use crate::consumer::record_ref::RecordRef;
use crate::error::{Error, Result};
use crate::position::{End, Start};
use crate::record::Record;
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::clock::time_of;
use crate::runtime::timers::Timers;
use crate::topology::FollowedPatterns;

/// The maximum number of names and patterns of one subscription.
const PATTERNS_MAX: usize = 64;
/// The maximum number of partitions of one subscription. Each has a stream and a buffer.
const FOLLOWED_MAX: usize = 1024;
/// How long a topic that this client may not consume is left out before it is tried again.
const REFUSED_FOR: Duration = Duration::from_secs(10);

/// Opens a [`TopicsSubscription`] when awaited.
///
/// Waits until brokers have accepted the subscription to every partition that matches now, at most
/// `client.request_timeout_ms`. Fails if an option is invalid, or if a topic that is named without
/// `*` does not exist.
///
/// If the future is dropped, there is no subscription.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct SubscribeTopics {
    handle: Arc<ClientHandle>,
    patterns: Vec<String>,
    options: SubscribeOptions,
    error: Option<Error>,
}

impl SubscribeTopics {
    pub(crate) fn new(handle: &Arc<ClientHandle>, patterns: Vec<String>) -> Self {
        Self {
            options: handle.core.options.subscribe.clone(),
            handle: Arc::clone(handle),
            patterns,
            error: None,
        }
    }

    /// Sets a `subscribe.*` option by its name. An invalid name or value is reported when the
    /// builder is awaited.
    pub fn set(mut self, name: &str, value: &str) -> Self {
        if let Err(error) = set_option(&mut self.options, name, value) {
            self.error.get_or_insert(error);
        }
        self
    }

    /// Where to start in the topics that exist now. Default: at the next record to be published.
    /// Topics that are created later start at their first record.
    pub fn from(mut self, start: Start) -> Self {
        self.options.from = start;
        self
    }

    /// Where to end. Without it, the subscription has no end.
    pub fn until(mut self, end: End) -> Self {
        self.options.until = end;
        self
    }

    /// Returns the records of all partitions in the order of their times: see
    /// [`crate::Subscribe::ordered_within`].
    pub fn ordered_within(mut self, wait: Duration) -> Self {
        self.options.ordered_within = wait;
        self
    }

    async fn open(self) -> Result<TopicsSubscription> {
        if let Some(error) = self.error {
            return Err(error);
        }
        if self.patterns.len() > PATTERNS_MAX {
            let message = format!("a subscription has at most {PATTERNS_MAX} names of topics");
            return Err(Error::invalid(message));
        }
        self.handle.core.await_start(self.options.from).await?;
        for (option, is_set) in [
            ("partitions", !self.options.partitions.is_empty()),
            ("position", self.options.position.is_some()),
        ] {
            if is_set {
                let message = format!("option `subscribe.{option}`: it is for one topic only");
                return Err(Error::invalid(message));
            }
        }
        let texts = self.patterns.iter().map(String::as_str);
        let patterns = TopicPatterns::new(texts).map_err(Error::invalid)?;
        let core = &self.handle.core;
        let followed = core.topology.follow_patterns(&self.patterns);
        if self.patterns.iter().any(|name| is_pattern(name)) {
            core.look_up_matching(&self.patterns).await?;
        }
        for name in self.patterns.iter().filter(|name| !is_pattern(name)) {
            core.topic(name, false).await?;
        }
        let mut subscription = TopicsSubscription {
            merged: MergedPartitions::new(core, self.options),
            handle: Arc::clone(&self.handle),
            patterns,
            topics: BTreeMap::new(),
            retry_at: None,
            expected: self.patterns.iter().cloned().collect(),
            seen: None,
            is_full: false,
            has_failed: false,
            _followed: followed,
        };
        subscription.follow_new_partitions();
        if let Some(error) = subscription.merged.errors.pop_front() {
            return Err(error);
        }
        subscription.wait_until_accepted().await?;
        subscription.wake_at_changes();
        Ok(subscription)
    }
}

impl IntoFuture for SubscribeTopics {
    type Output = Result<TopicsSubscription>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.open()))
    }
}

/// The records of several topics, as they are committed. A `Stream`. After a lost connection it
/// resumes without gaps or duplicates.
///
/// A topic that is created later is read from its first record; a deleted one is dropped without an
/// error. A topic that this client is not authorized to consume is skipped until it is, and then
/// continues where it has stopped. A subscription has at most 1,024 partitions. If more match
/// later, an error says so once, and new topics are left out until they fit. Dropping the
/// subscription ends it.
///
/// ```no_run
/// # async fn follow(client: quorate::Client) -> quorate::Result<()> {
/// use std::time::Duration;
/// let all = client.subscribe_topics(["orders.*", "audit"]);
/// let mut all = all.ordered_within(Duration::from_millis(50)).await?;
/// while let Some(record) = all.next().await {
///     let record = record?;
///     println!("{} {:?}", record.topic, record.text());
/// }
/// # Ok(()) }
/// ```
pub struct TopicsSubscription {
    handle: Arc<ClientHandle>,
    patterns: TopicPatterns,
    merged: MergedPartitions,
    topics: BTreeMap<TopicId, Followed>,
    /// When the partitions are tried again that this client may not consume.
    retry_at: Option<Duration>,
    /// The topics whose next refusal gets a warning: those that were named, or were being read.
    expected: BTreeSet<String>,
    /// The version of the topology that was compared last.
    seen: Option<u64>,
    /// Whether more partitions match than one subscription may have.
    is_full: bool,
    /// Whether the error of a partition has been returned. The subscription then ends.
    has_failed: bool,
    _followed: FollowedPatterns,
}

/// The partitions of one topic that are followed, or refused.
type Followed = BTreeMap<PartitionId, PartitionStart>;

/// Where the next feed of a partition starts. Resolving the application's start a second time would
/// skip or repeat records.
#[derive(Debug, Clone, Copy)]
struct PartitionStart {
    start: Start,
    /// The Unix time in microseconds at which the last feed has begun.
    begun_us: u64,
    is_refused: bool,
}

impl PartitionStart {
    fn new(start: Start, now_us: u64) -> Self {
        let start = match start {
            Start::Ago(ago) => Start::Time(time_of(now_us.saturating_sub(micros(ago)))),
            start => start,
        };
        Self {
            start,
            begun_us: now_us,
            is_refused: false,
        }
    }

    /// The start of the feed that follows a refusal.
    fn resume(&mut self, now_us: u64) -> Start {
        self.is_refused = false;
        let refused_us = std::mem::replace(&mut self.begun_us, now_us);
        match self.start {
            // The permission may have come just after the refusal.
            Start::Latest => Start::Time(time_of(refused_us)),
            start => start,
        }
    }
}

impl TopicsSubscription {
    /// Waits for the next record. Returns `None` once the requested end is reached in every topic,
    /// or every partition has failed.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// As for [`crate::Subscription::next`].
    pub async fn next(&mut self) -> Option<Result<Record>> {
        if !self.merged.slice.is_used_up()
            && let Some(item) = self.merged.next_in_batch()
        {
            return Some(item);
        }
        poll_fn(|cx| self.poll_record(cx)).await
    }

    /// Waits for at least one record, and returns up to `max` of those that have been received.
    /// Returns an empty list once the requested end is reached.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// As for [`Self::next`]. Records before the error are returned first, and the error by the
    /// next call.
    pub async fn next_batch(&mut self, max: usize) -> Result<Vec<Record>> {
        self.follow_new_partitions();
        let Some(first) = self.next().await else {
            return Ok(Vec::new());
        };
        Ok(self.merged.more(first?, max))
    }

    /// As [`Subscription::visit_batch`](crate::Subscription::visit_batch).
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// As for [`Self::next_batch`].
    pub async fn visit_batch(
        &mut self,
        max: usize,
        visit: impl FnMut(RecordRef<'_>),
    ) -> Result<usize> {
        self.follow_new_partitions();
        let Some(first) = self.next().await else {
            return Ok(0);
        };
        Ok(self.merged.visit(&first?, max, visit))
    }

    /// The names of the topics that are followed now.
    #[must_use]
    pub fn topics(&self) -> BTreeSet<Arc<str>> {
        let readers = self.merged.readers.iter();
        let open = readers.filter(|reader| !reader.is_done());
        open.map(|reader| Arc::clone(reader.topic())).collect()
    }

    /// How many committed records were not returned yet, as far as the client knows.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.merged.lag()
    }

    /// Returns a future that is ready once every committed record has been returned by `next`.
    /// Cancel-safe.
    ///
    /// It is also ready when the subscription ends.
    pub fn caught_up(&self) -> impl Future<Output = ()> + Send + use<> {
        self.merged.caught_up()
    }

    async fn wait_until_accepted(&mut self) -> Result<()> {
        let limit = self.handle.core.options.client.request_timeout;
        let started = self
            .handle
            .core
            .executor
            .timeout(limit, self.merged.started())
            .await;
        match started {
            // Comes with the records, unless it is one of those that are left out.
            Ok(_) => Ok(()),
            Err(_) => {
                let message =
                    format!("no broker accepted the subscription to every topic within {limit:?}");
                Err(Error::new(ErrorCode::TIMEOUT, message))
            }
        }
    }

    /// Wakes the task that waits for records after each change of the topology, and when refused
    /// topics are due.
    fn wake_at_changes(&self) {
        let mut changes = self.handle.core.topology.changes();
        let signals = Arc::clone(&self.merged.signals);
        self.merged.spawn(async move {
            loop {
                // A timeout is a reason too, and the sender lives as long as the client.
                drop(timeout(REFUSED_FOR, changes.changed()).await);
                signals.wake();
            }
        });
    }

    /// Subscribes to partitions that match and are not followed yet. Those of the first call start
    /// where the application wants, later ones at their first record.
    fn follow_new_partitions(&mut self) {
        let topology = &self.handle.core.topology;
        let now = self.handle.core.clock.monotonic();
        let is_first = self.seen.is_none();
        if !is_first && self.merged.options.until != End::Never {
            return;
        }
        let version = topology.version();
        let due = self.retry_at.is_some_and(|time| time <= now);
        if self.seen.replace(version) == Some(version) && !due {
            return;
        }
        let matching = topology.matching(&self.patterns);
        let partitions: usize = matching.iter().map(|topic| topic.partitions.len()).sum();
        if let Err(error) = check_count(partitions) {
            if !std::mem::replace(&mut self.is_full, true) {
                self.merged.errors.push_back(error);
            }
            return;
        }
        self.is_full = false;
        let start = if is_first {
            self.merged.options.from
        } else {
            Start::Earliest
        };

        self.remove_done();
        self.retry_at.take_if(|_| due);
        for topic in matching {
            self.follow(&topic, start, due);
        }
    }

    /// Follows the partitions of a topic that are new, and with `retries` those that were refused.
    fn follow(&mut self, topic: &TopicInfo, start: Start, retries: bool) {
        let now_us = self.handle.core.cluster_clock.micros();
        let followed = self.topics.entry(topic.id).or_default();
        let topic_ref = FollowedTopic {
            name: Arc::from(topic.name.as_str()),
            id: topic.id,
        };

        for info in &topic.partitions {
            let start = match followed.entry(info.partition) {
                Entry::Vacant(new) => new.insert(PartitionStart::new(start, now_us)).start,
                Entry::Occupied(known) if retries && known.get().is_refused => {
                    known.into_mut().resume(now_us)
                }
                Entry::Occupied(_) => continue,
            };
            self.merged.add(&topic_ref, info.partition, start);
        }
    }

    /// Drops the readers that have ended, and keeps the positions of the refused ones.
    fn remove_done(&mut self) {
        for reader in self
            .merged
            .take_done()
            .iter()
            .filter(|reader| reader.is_refused())
        {
            let followed = self.topics.get_mut(&reader.topic_id());
            let Some(known) = followed.and_then(|topic| topic.get_mut(&reader.queue.id)) else {
                unreachable!("`follow` adds each reader");
            };
            known.is_refused = true;
            self.retry_at
                .get_or_insert_with(|| self.handle.core.clock.monotonic() + REFUSED_FOR);

            if let Some(next) = reader.position() {
                known.start = Start::Offset(next.get());
                self.expected.insert(reader.topic().to_string());
            }
        }
    }

    /// Whether an error only means that its topic leaves the subscription.
    fn leaves(&mut self, error: &Error) -> bool {
        let topic = error.topic();
        let is_refused = error.code() == ErrorCode::AUTHORIZATION_FAILED;
        if error.gap().is_some() || !(is_refused || error.code() == ErrorCode::UNKNOWN_TOPIC) {
            return false;
        }

        // A subscription with an end does not wait for the rest of a topic that it has begun.
        let mut refused = self
            .merged
            .readers
            .iter()
            .filter(|reader| reader.is_refused());
        let is_incomplete = self.merged.options.until != End::Never
            && refused.any(|reader| reader.position().is_some());
        self.remove_done();

        if is_refused && topic.is_some_and(|topic| self.expected.remove(topic)) {
            tracing::warn!(topic, %error, "a topic is left out of the subscription while the client may not consume it");
        } else {
            tracing::info!(topic, %error, "a topic leaves the subscription");
        }
        !is_incomplete
    }

    fn is_over(&self) -> bool {
        self.merged.options.until != End::Never && self.merged.is_over()
    }

    fn poll_record(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Record>>> {
        ready!(self.merged.slice.poll_proceed(cx));
        if self.has_failed {
            return Poll::Ready(None);
        }
        if let Some(item) = self.merged.next_in_batch() {
            return Poll::Ready(Some(item));
        }
        self.merged.signals.register(cx.waker());
        // After each batch, because a subscription with a backlog may never have to wait.
        self.follow_new_partitions();
        loop {
            let item = match self.merged.try_record() {
                None if self.is_over() => None,
                None => ready!(self.merged.poll_wait(cx)),
                item => item,
            };
            match &item {
                Some(Err(error)) if self.leaves(error) => continue,
                Some(Err(_)) => {
                    let is_none_left = !self.is_full && self.merged.is_over();
                    self.has_failed = is_none_left || self.merged.has_returned_failure();
                }
                Some(Ok(_)) | None => {}
            }
            return Poll::Ready(item);
        }
    }
}

impl fmt::Debug for TopicsSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicsSubscription")
            .field("topics", &self.topics())
            .field("lag", &self.merged.lag())
            .finish_non_exhaustive()
    }
}

impl Stream for TopicsSubscription {
    type Item = Result<Record>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_record(cx)
    }
}

/// Whether one subscription may have so many partitions.
fn check_count(partitions: usize) -> Result<()> {
    if partitions <= FOLLOWED_MAX {
        return Ok(());
    }
    let message = format!(
        "the names match {partitions} partitions, but a subscription has at most {FOLLOWED_MAX}: name fewer topics, or let the members of a consumer group share them"
    );
    Err(Error::invalid(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_with_too_many_partitions_is_refused() {
        assert!(check_count(1024).is_ok());
        let refused = check_count(4000).unwrap_err().to_string();
        assert!(refused.contains("match 4000 partitions"), "{refused}");
        assert!(refused.contains("consumer group"), "{refused}");
    }
}
