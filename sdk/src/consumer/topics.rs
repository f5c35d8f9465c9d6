//! Subscriptions to several topics, also to those that are created later.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::{IntoFuture, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use quorate_protocol::{ErrorCode, TopicId, TopicInfo, TopicPatterns, is_pattern};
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
/// `client.request_timeout_ms`. Fails if an option is invalid, if a topic that is named without `*`
/// does not exist, or if the brokers are of an earlier version.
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
            refused: BTreeMap::new(),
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
/// error. A topic that this client is not authorized to consume is skipped until it is. A
/// subscription has at most 1,024 partitions. If more match later, an error says so once, and new
/// topics are left out until they fit. Dropping the subscription ends it.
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
    /// Topics that this client may not consume.
    refused: BTreeMap<TopicId, Refused>,
    /// The version of the topology that was compared last.
    seen: Option<u64>,
    /// Whether more partitions match than one subscription may have.
    is_full: bool,
    /// Whether the last partition that was left has failed. The subscription then ends.
    has_failed: bool,
    _followed: FollowedPatterns,
}

/// A topic of the subscription.
#[derive(Debug, Clone, Copy)]
struct Followed {
    /// How many partitions are followed.
    partitions: usize,
    /// Where the first ones started.
    start: Start,
}

/// A topic that is left out because this client may not consume it.
#[derive(Debug, Clone, Copy)]
struct Refused {
    /// When to try again.
    until: Duration,
    start: Start,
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
        let due = self.refused.values().any(|refused| refused.until <= now);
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
        for topic in matching {
            match self.refused.get(&topic.id).copied() {
                Some(refused) if refused.until > now => {}
                Some(refused) => {
                    self.refused.remove(&topic.id);
                    self.follow(&topic, refused.start);
                }
                None => self.follow(&topic, start),
            }
        }
        self.merged.remove_done();
    }

    /// Follows the partitions of a topic that are not followed yet.
    fn follow(&mut self, topic: &TopicInfo, start: Start) {
        let followed = self.topics.entry(topic.id).or_insert(Followed {
            partitions: 0,
            start,
        });
        let known = followed.partitions;
        followed.partitions = topic.partitions.len().max(known);
        let topic_ref = FollowedTopic {
            name: Arc::from(topic.name.as_str()),
            id: topic.id,
        };
        for info in topic.partitions.iter().skip(known) {
            self.merged.add(&topic_ref, info.partition, start);
        }
    }

    /// Whether an error only means that its topic leaves the subscription.
    fn leaves(&mut self, error: &Error) -> bool {
        let name = error.topic().map(str::to_owned);
        let known = name.and_then(|name| self.handle.core.topology.last_known(&name));
        match error.code() {
            ErrorCode::UNKNOWN_TOPIC => true,
            ErrorCode::AUTHORIZATION_FAILED => {
                if let Some(topic) = known {
                    let now = self.handle.core.clock.monotonic();
                    if let Some(followed) = self.topics.remove(&topic.id) {
                        let until = now + REFUSED_FOR;
                        let start = followed.start;
                        self.refused.insert(topic.id, Refused { until, start });
                    }
                }
                true
            }
            _ => false,
        }
    }

    fn try_record(&mut self) -> Option<Result<Record>> {
        loop {
            match self.merged.try_record()? {
                Err(error) if error.gap().is_none() && self.leaves(&error) => {
                    let topic = error.topic();
                    tracing::info!(topic, %error, "a topic leaves the subscription");
                }
                item => {
                    self.has_failed = item.is_err() && !self.is_full && self.merged.is_over();
                    return Some(item);
                }
            }
        }
    }

    fn is_over(&self) -> bool {
        (self.has_failed || self.merged.options.until != End::Never) && self.merged.is_over()
    }

    fn poll_record(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Record>>> {
        ready!(self.merged.slice.poll_proceed(cx));
        if let Some(item) = self.merged.next_in_batch() {
            return Poll::Ready(Some(item));
        }
        self.merged.signals.register(cx.waker());
        // After each batch, because a subscription with a backlog may never have to wait.
        self.follow_new_partitions();
        if let Some(item) = self.try_record() {
            return Poll::Ready(Some(item));
        }
        if self.is_over() {
            return Poll::Ready(None);
        }
        self.merged.poll_wait(cx)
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
