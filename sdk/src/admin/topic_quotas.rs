//! Limits what the topics of a pattern store.

use std::future::IntoFuture;
use std::pin::Pin;

use quorate_protocol::{ChangeTopicQuota, Text, TopicLimits, TopicQuotaInfo, rpc};

use crate::admin::{Admin, LostAnswer, Repeat};
use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;

/// The limits that the topics of a pattern share in the whole cluster. `None` means no limit.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "json", derive(serde::Serialize))]
#[non_exhaustive]
pub struct TopicQuota {
    /// The name of a topic, a prefix such as `team-a.*`, or `*`.
    pub pattern: String,
    /// Stored bytes, of one replica.
    pub bytes: Option<u64>,
    /// Topics.
    pub topics: Option<u32>,
    /// Partitions of all these topics.
    pub partitions: Option<u32>,
    /// The fewest replicas that a topic may be given.
    pub min_replicas: Option<u32>,
    /// The current use.
    pub used: TopicQuotaUse,
}

/// What the topics of a quota use of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "json", derive(serde::Serialize))]
#[non_exhaustive]
pub struct TopicQuotaUse {
    /// Stored bytes, of one replica.
    pub bytes: u64,
    /// Topics.
    pub topics: u32,
    /// Their partitions.
    pub partitions: u32,
}

impl TopicQuota {
    pub(super) fn of(info: &TopicQuotaInfo) -> Self {
        let TopicLimits {
            bytes,
            topics,
            partitions,
            min_replicas,
            ..
        } = info.limits;
        let limit = |count: u32| Some(count).filter(|count| *count > 0);
        Self {
            pattern: info.pattern.to_string(),
            bytes: Some(bytes).filter(|bytes| *bytes > 0),
            topics: limit(topics),
            partitions: limit(partitions),
            min_replicas: limit(min_replicas),
            used: TopicQuotaUse {
                bytes: info.bytes,
                topics: info.topics,
                partitions: info.partitions,
            },
        }
    }
}

impl Admin {
    /// Creates or changes the quota of a topic, of a prefix such as `team-a.*`, or of `*`. Limits
    /// that are not set on the builder are unchanged; a new quota has none. Await the returned
    /// builder.
    ///
    /// ```no_run
    /// # async fn limit(client: quorate::Client) -> quorate::Result<()> {
    /// client.admin().set_topic_quota("team-a.*").bytes(100 << 30).min_replicas(3).await?;
    /// # Ok(()) }
    /// ```
    pub fn set_topic_quota(&self, pattern: &str) -> SetTopicQuota {
        SetTopicQuota {
            admin: self.clone(),
            pattern: pattern.to_owned(),
            bytes: None,
            topics: None,
            partitions: None,
            min_replicas: None,
        }
    }

    /// Removes the topic quota with this pattern, and returns it.
    ///
    /// If this future is dropped, the quota may or may not be removed.
    ///
    /// # Errors
    /// As for [`Self::remove_quota`].
    pub async fn remove_topic_quota(&self, pattern: &str) -> Result<TopicQuota> {
        self.set_topic_quota(pattern).change(true).await
    }
}

/// Creates or changes a topic quota when awaited, and returns its limits and its use.
///
/// A limit below the current use deletes and changes nothing. Fails if the pattern or a limit is
/// not valid, if the cluster has 1,000 topic quotas, or if this client is not an administrator. If
/// no answer comes within `client.request_timeout_ms`, the outcome of the error is `Unknown`.
///
/// If this future is dropped, the change may or may not be made.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct SetTopicQuota {
    admin: Admin,
    pattern: String,
    bytes: Option<Option<u64>>,
    topics: Option<Option<u32>>,
    partitions: Option<Option<u32>>,
    min_replicas: Option<Option<u32>>,
}

impl SetTopicQuota {
    /// The bytes of one replica from which on the topics refuse records, at least 1 MiB; `None`: no
    /// limit.
    pub fn bytes(mut self, bytes: impl Into<Option<u64>>) -> Self {
        self.bytes = Some(bytes.into());
        self
    }

    /// The number of topics, at least 1; `None`: no limit.
    pub fn topics(mut self, count: impl Into<Option<u32>>) -> Self {
        self.topics = Some(count.into());
        self
    }

    /// The number of partitions of all these topics, at least 1; `None`: no limit.
    pub fn partitions(mut self, count: impl Into<Option<u32>>) -> Self {
        self.partitions = Some(count.into());
        self
    }

    /// The fewest replicas that a topic may be given, from 1 to 16; `None`: no limit.
    pub fn min_replicas(mut self, count: impl Into<Option<u32>>) -> Self {
        self.min_replicas = Some(count.into());
        self
    }

    async fn change(self, remove: bool) -> Result<TopicQuota> {
        let counts = [self.topics, self.partitions, self.min_replicas];
        if self.bytes == Some(Some(0)) || counts.contains(&Some(Some(0))) {
            return Err(Error::invalid("a limit of a quota cannot be 0")
                .with_help("set it to `none` for no limit; `quorate acl deny` closes topics"));
        }
        let too_long = |_| Error::invalid("the pattern of a topic quota has at most 128 bytes");
        let mut request = ChangeTopicQuota {
            pattern: Text::try_from(self.pattern).map_err(too_long)?,
            bytes: self.bytes.map(Option::unwrap_or_default),
            ..ChangeTopicQuota::default()
        };
        [request.topics, request.partitions, request.min_replicas] =
            counts.map(|count| count.map(Option::unwrap_or_default));
        request.remove = remove;
        let lost_answer = LostAnswer {
            maybe_done: "the quota may have been changed".to_owned(),
            check_with: "quorate quota list".to_owned(),
        };
        let changing = self.admin.change(
            rpc::CHANGE_TOPIC_QUOTA,
            &request,
            Repeat::Forbidden,
            &lost_answer,
        );
        let changed = changing.await?;
        Ok(TopicQuota::of(&changed))
    }
}

impl IntoFuture for SetTopicQuota {
    type Output = Result<TopicQuota>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.change(false)))
    }
}
