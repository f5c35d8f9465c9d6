//! Changes existing topics.

use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use quorate_protocol::{AlterTopic as AlterTopicBody, Bounded, Text, TopicAltered, rpc};

use crate::admin::{Admin, LostAnswer, Repeat, malformed, valid};
use crate::config::TopicSettings;
use crate::error::{Error, Result, in_topic};
use crate::record::level::AckLevel;
use crate::runtime::any_executor::on_any_executor;

/// The maximum number of changes in one request.
const CHANGES_MAX: usize = 16;

/// The result of changing a topic.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AlteredTopic {
    /// The name of the topic.
    pub topic: String,
    /// Whether the topic differed from the request.
    pub changed: bool,
    /// How many partitions it has.
    pub partitions: u32,
    /// How many replicas each partition has, once the change is complete.
    pub replicas: u32,
    /// Its settings.
    pub settings: TopicSettings,
    /// Human-readable side effects of the change: for example how many records it deletes, or that
    /// their number is unknown.
    pub effects: Vec<String>,
}

impl Admin {
    /// Changes only the settings that are set on the returned builder, whose methods are named like
    /// the `topic.*` options. Await the builder.
    pub fn alter_topic(&self, name: &str) -> AlterTopic {
        AlterTopic {
            admin: self.clone(),
            name: name.to_owned(),
            changes: Vec::new(),
            dry_run: false,
            force: false,
        }
    }
}

/// Changes a topic when awaited.
///
/// Waits until the metadata leader has committed the change. Replicas are copied or removed
/// afterwards. Fails if a value is not valid, the topic does not exist, or this client is not
/// authorized. If no answer comes within `client.request_timeout_ms`, the outcome of the error is
/// `Unknown`. If the future is dropped, the topic may still be changed.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct AlterTopic {
    admin: Admin,
    name: String,
    changes: Vec<(String, String)>,
    dry_run: bool,
    force: bool,
}

impl AlterTopic {
    /// Changes a `topic.*` option by its name. An invalid name or value is reported when the
    /// builder is awaited.
    pub fn set(mut self, name: &str, value: &str) -> Self {
        let name = name.strip_prefix("topic.").unwrap_or(name);
        self.changes.push((name.to_owned(), value.to_owned()));
        self
    }

    /// The number of partitions, which can only grow. Keys then map to other partitions, and keep
    /// their order and their message ids.
    pub fn partitions(self, count: u32) -> Self {
        self.set("partitions", &count.to_string())
    }

    /// The number of replicas of each partition.
    pub fn replicas(self, count: u32) -> Self {
        self.set("replicas", &count.to_string())
    }

    /// The maximum number of bytes that a partition keeps. 0: no limit.
    pub fn retention_bytes(self, bytes: u64) -> Self {
        self.set("retention_bytes", &bytes.to_string())
    }

    /// How long records are kept. Zero: forever.
    pub fn retention_time(self, time: Duration) -> Self {
        self.set("retention_time_ms", &time.as_millis().to_string())
    }

    /// The acknowledgement that producers wait for by default. It applies to producers that are
    /// opened afterwards.
    pub fn ack(self, level: AckLevel) -> Self {
        self.set("ack", level.as_str())
    }

    /// How long message ids are remembered to detect duplicates.
    pub fn dedup_window(self, window: Duration) -> Self {
        self.set("dedup_window_ms", &window.as_millis().to_string())
    }

    /// How many message ids are remembered.
    pub fn dedup_ids_max(self, count: u32) -> Self {
        self.set("dedup_ids_max", &count.to_string())
    }

    /// The largest record, in bytes.
    pub fn record_bytes_max(self, bytes: u32) -> Self {
        self.set("record_bytes_max", &bytes.to_string())
    }

    /// Whether new records name their [publisher](crate::Record::publisher).
    pub fn store_publisher(self, stores: bool) -> Self {
        self.set("store_publisher", &stores.to_string())
    }

    /// Only checks whether the topic can be changed, and says what the change would do. Unlike the
    /// change itself, this also counts the delayed and parked jobs that it would remove.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    /// Adds partitions even where that is refused: while a queue in key order has thousands of
    /// delayed jobs.
    pub fn force(mut self) -> Self {
        self.force = true;
        self
    }

    /// Refuses a request that adds partitions at a bad time.
    async fn check_partitions(&self, request: &AlterTopicBody) -> Result<()> {
        let dry_run = AlterTopicBody {
            dry_run: true,
            ..request.clone()
        };
        let admin = &self.admin;
        let planned: TopicAltered = admin.ask(rpc::ALTER_TOPIC, &dry_run).await?;
        let present = admin.handle.core.topic_now(&self.name, false).await?;
        if planned.partitions as usize <= present.partitions.len() {
            return Ok(());
        }

        admin.check_added_partitions(&self.name).await
    }

    async fn alter(self) -> Result<AlteredTopic> {
        let changes = self.changes.iter().map(|(name, value)| {
            let text = |text: &str| {
                Text::try_from(text)
                    .map_err(|error| Error::invalid(format!("topic.{name}: {error}")))
            };
            Ok((text(name)?, text(value)?))
        });
        let changes: Vec<_> = changes.collect::<Result<_>>()?;
        if changes.len() > CHANGES_MAX {
            let message = format!("more than {CHANGES_MAX} changes of a topic in one request");
            return Err(Error::invalid(message));
        }

        let request = AlterTopicBody {
            name: valid(&self.name)?.to_text(),
            changes: Bounded::clipped(changes),
            dry_run: self.dry_run,
        };
        if !self.force && self.changes.iter().any(|(name, _)| name == "partitions") {
            Box::pin(self.check_partitions(&request)).await?;
        }

        let lost_answer = LostAnswer {
            maybe_done: format!("the topic `{}` may have been changed", self.name),
            check_with: format!("see its settings: quorate topic describe {}", self.name),
        };
        let op = rpc::ALTER_TOPIC;
        let (mut altered, fields): (TopicAltered, _) = if self.dry_run {
            self.admin.ask_with_fields(op, &request).await?
        } else {
            let changing =
                self.admin
                    .change_with_fields(op, &request, Repeat::Allowed, &lost_answer);
            changing.await?
        };
        fields
            .complete([&mut altered.settings])
            .map_err(malformed)?;

        let mut effects: Vec<_> = altered.effects.iter().map(Text::to_string).collect();
        let sets_limit = self.changes.iter().any(|(name, _)| match name.as_str() {
            "retention_bytes" => altered.settings.retention_bytes > 0,
            "retention_time_ms" => altered.settings.retention_time_ms > 0,
            _ => false,
        });
        if altered.changed && sets_limit && self.dry_run {
            let counting = self
                .admin
                .effects_of_retention(&self.name, &altered.settings);
            effects.extend(Box::pin(counting).await?);
        }

        // The producers of this client check messages against the topic's limits. The brokers
        // report the change to them too, but perhaps after this call has returned.
        let core = &self.admin.handle.core;
        if altered.changed
            && !self.dry_run
            && core.topology.last_known(&self.name).is_some()
            && let Err(error) = core.topic_now(&self.name, false).await
        {
            tracing::debug!(topic = self.name, %error, "could not read the changed topic");
        }

        Ok(AlteredTopic {
            topic: self.name,
            changed: altered.changed,
            partitions: altered.partitions,
            replicas: altered.replicas,
            settings: TopicSettings::from(&altered.settings),
            effects,
        })
    }
}

impl IntoFuture for AlterTopic {
    type Output = Result<AlteredTopic>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(self.name.clone(), self.alter())))
    }
}
