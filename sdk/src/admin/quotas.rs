//! Limits the rates and connections of principals.

use std::future::IntoFuture;
use std::pin::Pin;

use quorate_protocol::{
    BrokerId, ChangeQuota, CheckGrowth, ErrorCode, ListQuotas, QuotaList, QuotaText, Text,
    TopicQuotaList, rpc,
};

use crate::admin::topic_quotas::TopicQuota;
use crate::admin::{Admin, LostAnswer, Repeat, malformed};
use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;

/// The limits that the principals of a pattern share on each broker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "json", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Quota {
    /// A principal, a prefix such as `client/team-a/*`, or `*`. It is the name of the quota.
    pub principals: String,
    /// Bytes per second that they may publish; `None`: no limit.
    pub publish: Option<u64>,
    /// Bytes per second that are delivered to them; `None`: no limit.
    pub deliver: Option<u64>,
    /// Connections that they may have; `None`: no limit.
    pub connections: Option<u32>,
    /// The current use on each broker that has answered. Only [`Admin::quotas`] fills it.
    pub used: Vec<QuotaUse>,
}

/// What the principals of a quota use of one broker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "json", derive(serde::Serialize))]
#[non_exhaustive]
pub struct QuotaUse {
    /// The broker.
    pub broker: BrokerId,
    /// Published bytes per second, over the last 3 seconds.
    pub publish: u64,
    /// Delivered bytes per second, over the last 3 seconds.
    pub deliver: u64,
    /// Open connections.
    pub connections: u32,
    /// Streams that wait for the quota.
    pub waiting: u32,
}

/// The quotas of a cluster with their use.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "json", derive(serde::Serialize))]
#[non_exhaustive]
pub struct QuotaReport {
    /// Ordered by name.
    pub quotas: Vec<Quota>,
    /// The brokers whose use is missing.
    pub unanswered: Vec<BrokerId>,
    /// The quotas on what topics store, ordered by pattern.
    pub topic_quotas: Vec<TopicQuota>,
}

impl From<&QuotaText> for Quota {
    fn from(quota: &QuotaText) -> Self {
        Self {
            principals: quota.principals.to_string(),
            publish: Some(quota.publish).filter(|rate| *rate > 0),
            deliver: Some(quota.deliver).filter(|rate| *rate > 0),
            connections: Some(quota.connections).filter(|count| *count > 0),
            used: Vec::new(),
        }
    }
}

impl Admin {
    /// Creates or changes the quota of a principal, of a prefix such as `client/team-a/*`, or of
    /// `*`. Limits that are not set on the builder are unchanged; a new quota has none. Await the
    /// returned builder.
    ///
    /// ```no_run
    /// # async fn limit(client: quorate::Client) -> quorate::Result<()> {
    /// let admin = client.admin();
    /// admin.set_quota("client/team-a/*").publish(20 << 20).connections(200).await?;
    /// admin.set_quota("client/team-a/*").connections(None).await?;
    /// # Ok(()) }
    /// ```
    pub fn set_quota(&self, principals: &str) -> SetQuota {
        SetQuota {
            admin: self.clone(),
            principals: principals.to_owned(),
            publish: None,
            deliver: None,
            connections: None,
        }
    }

    /// Removes the quota of this name, and returns it.
    ///
    /// If this future is dropped, the quota may or may not be removed.
    ///
    /// # Errors
    /// There is no such quota, or this client is not an administrator. If no answer comes within
    /// `client.request_timeout_ms`, the outcome of the error is `Unknown`.
    pub async fn remove_quota(&self, principals: &str) -> Result<Quota> {
        self.set_quota(principals).change(true).await
    }

    /// Returns the quotas with their current use, from every broker that answers. A client without
    /// the right `monitor` gets the quota of its principal, and those of the topics that it may
    /// publish to, create or change.
    ///
    /// If this future is dropped, the requests are cancelled.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn quotas(&self) -> Result<QuotaReport> {
        let mut report = self.quota_limits().await?;
        let request = ListQuotas {
            principals: Text::clipped(""),
        };
        if report.quotas.is_empty() {
            return Ok(report);
        }
        for broker in self.cluster().await?.brokers {
            match self.ask_broker(broker.id, rpc::LIST_QUOTAS, &request).await {
                Ok(list) => report.add_use(broker.id, &list),
                Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED => return Err(error),
                Err(_) => report.unanswered.push(broker.id),
            }
        }
        Ok(report)
    }

    /// Like [`Self::quotas`] without the use by principals, for which every broker is asked.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// As for [`Self::quotas`].
    #[doc(hidden)]
    pub async fn quota_limits(&self) -> Result<QuotaReport> {
        let request = ListQuotas {
            principals: Text::clipped(""),
        };
        let (list, fields) = self.ask_with_fields(rpc::LIST_QUOTAS, &request).await?;
        let of_topics = fields
            .get::<TopicQuotaList>()
            .map_err(malformed)?
            .unwrap_or_default();
        let quotas = list.quotas.iter().map(|info| Quota::from(&info.quota));
        Ok(QuotaReport {
            quotas: quotas.collect(),
            unanswered: Vec::new(),
            topic_quotas: of_topics.quotas.iter().map(TopicQuota::of).collect(),
        })
    }

    /// Checks the limits of the cluster.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// A limit would be exceeded, this client may not add such things, or no broker answers.
    #[doc(hidden)]
    pub async fn check_growth(&self, added: &CheckGrowth) -> Result<()> {
        self.ask(rpc::CHECK_GROWTH, added).await.map(drop)
    }
}

impl QuotaReport {
    fn add_use(&mut self, broker: BrokerId, list: &QuotaList) {
        for info in list.quotas.iter() {
            let name = info.quota.principals.as_str();
            if let Some(quota) = self
                .quotas
                .iter_mut()
                .find(|quota| quota.principals == name)
            {
                quota.used.push(QuotaUse {
                    broker,
                    publish: info.publish,
                    deliver: info.deliver,
                    connections: info.connections,
                    waiting: info.waiting,
                });
            }
        }
    }
}

/// Creates or changes a quota when awaited, and returns all its limits.
///
/// The rates apply to open streams within a second. Open connections stay, also above a new limit.
/// Fails if the pattern or a limit is not valid, if the cluster has 1,000 quotas, or if this client
/// is not an administrator. If no answer comes within `client.request_timeout_ms`, the outcome of
/// the error is `Unknown`.
///
/// If this future is dropped, the change may or may not be made.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct SetQuota {
    admin: Admin,
    principals: String,
    publish: Option<Option<u64>>,
    deliver: Option<Option<u64>>,
    connections: Option<Option<u32>>,
}

impl SetQuota {
    /// Bytes per second that the principals may publish to each broker, at least 1,024; `None`: no
    /// limit.
    pub fn publish(mut self, bytes_per_second: impl Into<Option<u64>>) -> Self {
        self.publish = Some(bytes_per_second.into());
        self
    }

    /// Bytes per second that each broker delivers to the principals, at least 1,024; `None`: no
    /// limit.
    pub fn deliver(mut self, bytes_per_second: impl Into<Option<u64>>) -> Self {
        self.deliver = Some(bytes_per_second.into());
        self
    }

    /// Connections that the principals may have with each broker, at least 1; `None`: no limit.
    pub fn connections(mut self, count: impl Into<Option<u32>>) -> Self {
        self.connections = Some(count.into());
        self
    }

    async fn change(self, remove: bool) -> Result<Quota> {
        if [self.publish, self.deliver].contains(&Some(Some(0)))
            || self.connections == Some(Some(0))
        {
            return Err(Error::invalid("a limit of a quota cannot be 0").with_help(
                "set it to `none` for no limit; `quorate acl deny` refuses a principal",
            ));
        }
        let too_long = |_| Error::invalid("the pattern of a quota has at most 160 bytes");
        let request = ChangeQuota {
            principals: Text::try_from(self.principals).map_err(too_long)?,
            publish: self.publish.map(Option::unwrap_or_default),
            deliver: self.deliver.map(Option::unwrap_or_default),
            connections: self.connections.map(Option::unwrap_or_default),
            remove,
        };
        let lost_answer = LostAnswer {
            maybe_done: "the quota may have been changed".to_owned(),
            check_with: "quorate quota list".to_owned(),
        };
        let changed: QuotaText = self
            .admin
            .change(rpc::CHANGE_QUOTA, &request, Repeat::Forbidden, &lost_answer)
            .await?;
        Ok(Quota::from(&changed))
    }
}

impl IntoFuture for SetQuota {
    type Output = Result<Quota>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.change(false)))
    }
}
