//! Opens subscriptions.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{ErrorCode, Offset, PartitionId, TopicId, TopicInfo};

use crate::client_handle::ClientHandle;
use crate::config::{OnTruncated, Options, SubscribeOptions, WhenSlow};
use crate::consumer::{Position, Subscription};
use crate::error::{Error, Result, in_topic};
use crate::position::{End, Start};
use crate::runtime::any_executor::on_any_executor;

/// Opens a [`Subscription`] when awaited. The methods are named like the `subscribe.*` options.
///
/// Waits until brokers have accepted the subscription to every partition, at most
/// `client.request_timeout_ms`. Fails if an option is invalid, if the topic or a partition does not
/// exist, or if the start is not in the log and [`Self::on_truncated`] allows no other.
///
/// If the future is dropped, there is no subscription.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct Subscribe {
    handle: Arc<ClientHandle>,
    topic: String,
    options: SubscribeOptions,
    /// The id of the topic that the position to resume from belongs to, if it is known.
    topic_id: Option<TopicId>,
    chosen_by: PartitionChoice,
    error: Option<Error>,
}

/// Where the list of partitions came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PartitionChoice {
    /// The application named them, or subscribes to all.
    Program,
    /// The offsets to resume from. A partition that they omit may be missing by mistake.
    Offsets,
}

/// Sets a `subscribe.*` option by its name.
pub(super) fn set_option(subscribe: &mut SubscribeOptions, name: &str, value: &str) -> Result<()> {
    let mut options = Options {
        subscribe: subscribe.clone(),
        ..Options::default()
    };
    options.set(name, value)?;
    *subscribe = options.subscribe;
    Ok(())
}

impl Subscribe {
    pub(crate) fn new(handle: &Arc<ClientHandle>, topic: &str) -> Self {
        Self {
            options: handle.core.options.subscribe.clone(),
            handle: Arc::clone(handle),
            topic: topic.to_owned(),
            topic_id: None,
            chosen_by: PartitionChoice::Program,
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

    /// Where to start. Default: at the next record to be published.
    pub fn from(mut self, start: Start) -> Self {
        self.options.from = start;
        self
    }

    /// Resumes at these offsets: see [`Subscription::position`].
    ///
    /// Offsets that an application collects from records lack the partitions that had no record
    /// yet, and stored ones lack those that were added since. The subscription is then refused. So
    /// call [`Self::partitions`] after this method, with the numbers to follow or with none for all
    /// partitions, and set the start of the others with [`Self::from`]. Or store a [`Position`],
    /// which knows its partitions.
    pub fn resume(mut self, position: BTreeMap<PartitionId, Offset>) -> Self {
        if self.options.partitions.is_empty() {
            self.chosen_by = PartitionChoice::Offsets;
        }
        let resumed = position.keys().map(|id| id.get());
        self.options.partitions.extend(resumed);
        self.options.positions = position;
        self
    }

    /// Resumes at a position in the same topic. If the topic was deleted and recreated since then,
    /// the subscription fails with [`crate::ErrorKind::TopicMismatch`].
    pub fn resume_at(mut self, position: Position) -> Self {
        self.topic_id = Some(position.topic());
        let follows_all = position.follows_all();
        let mut resumed = self.resume(position.into_offsets());
        resumed.chosen_by = PartitionChoice::Program;
        if follows_all {
            // A partition without an offset was added later: all of its records are new.
            resumed.options.partitions.clear();
            resumed.options.from = Start::Earliest;
        }
        resumed
    }

    /// Where to end. Without it, the subscription has no end.
    pub fn until(mut self, end: End) -> Self {
        self.options.until = end;
        self
    }

    /// The partitions to subscribe to. Default: all.
    pub fn partitions(mut self, partitions: impl IntoIterator<Item = u32>) -> Self {
        self.options.partitions = partitions.into_iter().collect();
        self.chosen_by = PartitionChoice::Program;
        self
    }

    /// Only the records with this key. The position moves past the others.
    ///
    /// Offsets stay as they are in the log, and [`Start::Last`] counts all records. A stored
    /// position is past the skipped records, also for a subscription that wants others. Current
    /// brokers filter out nearly all other records; older ones send them all, and the client
    /// filters them.
    ///
    /// ```no_run
    /// # async fn follow(client: quorate::Client) -> quorate::Result<()> {
    /// let orders = client.subscribe("orders").only_key("customer-7");
    /// let mut refunds = orders.only_header("type", "refund").await?;
    /// while let Some(refund) = refunds.next().await {
    ///     println!("{:?}", refund?.text());
    /// }
    /// # Ok(()) }
    /// ```
    pub fn only_key(mut self, key: impl Into<Bytes>) -> Self {
        let set = self.options.only_key(key.into());
        self.keep_error("subscribe.only_key", set);
        self
    }

    /// Only the records that have a header with this name and value. Called again, it asks for one
    /// more header: a record must have all of them, and the key of [`Self::only_key`] if that is
    /// set.
    ///
    /// A header without a value has an empty one here. There may be 16 headers.
    pub fn only_header(mut self, name: impl AsRef<str>, value: impl Into<Bytes>) -> Self {
        let set = self.options.only_header(name.as_ref(), value.into());
        self.keep_error("subscribe.only_header", set);
        self
    }

    /// How many bytes are received before `next` asks for them, at least 64 KiB. Shared by the
    /// partitions, which together may exceed it by about eight batches. With
    /// [`Self::ordered_within`], each partition needs room for one batch.
    pub fn prefetch_bytes(mut self, bytes: usize) -> Self {
        self.options.prefetch_bytes = bytes.max(1 << 16);
        self
    }

    /// What to do if the start is no longer in the log.
    pub fn on_truncated(mut self, choice: OnTruncated) -> Self {
        self.options.on_truncated = choice;
        self
    }

    /// What the broker does if this subscription does not keep up.
    pub fn when_slow(mut self, choice: WhenSlow) -> Self {
        self.options.when_slow = choice;
        self
    }

    /// How many subscribers the cluster counts for this subscription: see
    /// [`Subscription::audience`].
    pub fn audience(mut self, subscribers: u32) -> Self {
        self.options.audience = subscribers;
        self
    }

    /// Counts its pages for this caller. Only for the HTTP gateway.
    #[doc(hidden)]
    pub fn counted_for(mut self, caller: &str) -> Self {
        self.options.counted_for = Some(caller.into());
        self
    }

    /// Orders the records of several partitions by append time, and waits at most this long for a
    /// partition that has no record.
    pub fn ordered_within(mut self, wait: Duration) -> Self {
        self.options.ordered_within = wait;
        self
    }

    /// Keeps the first problem until the builder is awaited.
    fn keep_error(&mut self, option: &str, set: std::result::Result<(), String>) {
        if let Err(problem) = set {
            let error = Error::invalid(format!("option `{option}`: {problem}"));
            self.error.get_or_insert(error);
        }
    }

    async fn open(mut self) -> Result<Subscription> {
        if let Some(error) = self.error {
            return Err(error);
        }
        if let Some(text) = self.options.position.take() {
            let position = text.parse().map_err(Error::invalid)?;
            self = self.resume_at(position);
        }
        let topic = self.find_topic().await?;
        self.handle.core.await_start(self.options.from).await?;
        match self.follow(&topic).await {
            // The client may remember a topic that was deleted, and there may be a new one of the
            // same name.
            Err(error) if error.code() == ErrorCode::UNKNOWN_TOPIC => {
                let now = self.find_topic().await?;
                if now.id == topic.id {
                    return Err(error);
                }
                self.follow(&now).await
            }
            followed => followed,
        }
    }

    /// The topic. Fails if the position to resume from belongs to an earlier topic of the same
    /// name.
    async fn find_topic(&self) -> Result<Arc<TopicInfo>> {
        let core = &self.handle.core;
        let positions = &self.options.positions;
        let issued_positions = || {
            self.handle
                .issued_positions
                .lock()
                .topic_of(&self.topic, positions)
        };
        match self.topic_id.or_else(issued_positions) {
            Some(id) => core.topic_with_id(&self.topic, id, "the position").await,
            None => core.topic(&self.topic, false).await,
        }
    }

    async fn follow(&self, topic: &TopicInfo) -> Result<Subscription> {
        let mut partitions: Vec<PartitionId> = if self.options.partitions.is_empty() {
            topic.partitions.iter().map(|info| info.partition).collect()
        } else {
            self.options
                .partitions
                .iter()
                .copied()
                .map(PartitionId::new)
                .collect()
        };
        partitions.sort_unstable();
        partitions.dedup();
        let there = |id: &PartitionId| topic.partitions.iter().any(|info| info.partition == *id);
        if let Some(missing) = partitions.iter().find(|id| !there(id)) {
            let message = format!("there is no partition {missing} of `{}`", self.topic);
            return Err(Error::new(ErrorCode::UNKNOWN_PARTITION, message));
        }
        self.check_offsets_cover(topic, &partitions)?;
        let options = self.options.clone();
        let mut subscription =
            Subscription::new(Arc::clone(&self.handle), topic, &partitions, options);
        subscription.wait_until_accepted().await?;
        Ok(subscription)
    }
}

impl Subscribe {
    /// Refuses offsets that leave out partitions, unless the program has chosen that.
    fn check_offsets_cover(&self, topic: &TopicInfo, followed: &[PartitionId]) -> Result<()> {
        let all = topic.partitions.len();
        if self.chosen_by == PartitionChoice::Program || followed.len() == all {
            return Ok(());
        }
        let issued = self.handle.issued_positions.lock();
        if issued.is_of_chosen_partitions(&self.topic, &self.options.positions) {
            return Ok(());
        }

        let message = format!(
            "the offsets to resume at cover {} of the {all} partitions of `{}`",
            followed.len(),
            self.topic
        );
        Err(Error::invalid(message).with_help(
            "name the partitions to follow with `partitions`, or resume at a `quorate::Position`",
        ))
    }
}

impl IntoFuture for Subscribe {
    type Output = Result<Subscription>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(self.topic.clone(), self.open())))
    }
}
