//! Administration: topics, consumer groups, access rules, join tokens, and the cluster.
//!
//! Each call begins at [`Admin`], which [`Client::admin`](crate::Client::admin) returns. The other
//! types are the builders and results of its calls.

mod access;
mod alter_topic;
mod balance;
mod clients;
mod cluster;
mod dead_letters;
mod debug_report;
mod dedup_window;
mod delete_records;
mod description;
mod gateway_tokens;
mod group_changes;
mod group_moves;
mod group_pause;
mod group_settings;
mod group_status;
mod group_topics;
mod groups;
mod growth;
mod history;
mod jobs;
mod join;
mod parked;
mod producer_names;
mod quotas;
mod removed_jobs;
mod revocations;
mod survey;
mod topic_quotas;
mod topics;
mod zones;

pub use access::{AccessRule, AccessRules, AccessTest, ChangeAccess, UsedAccess, UsedAccessReport};
pub use alter_topic::{AlterTopic, AlteredTopic};
pub use balance::{
    BalanceReport, BalanceSettings, BalanceStep, BrokerBalance, MoveProgress, MoveReason,
    SetBalancing,
};
#[doc(hidden)]
pub use clients::{ClientQuery, ClientReport};
pub use cluster::{
    Alarm, BrokerState, BrokerStatus, ChangeCluster, ClusterChanged, ClusterHealth, ClusterStatus,
    MetadataStatus, PartitionCounts, PartitionHealth,
};
pub use dead_letters::RedriveDeadLetters;
pub use debug_report::DebugReport;
pub use delete_records::{DeleteRecords, DeletedRecords};
pub use description::{
    Broker, Cluster, CreatedTopic, PartitionDescription, TopicDescription, TopicSummary,
};
pub use gateway_tokens::{GatewayTokenKind, GatewayTokenSummary, NewGatewayToken};
pub use group_moves::{MovedPosition, ResetCounts, ResetGroup};
pub use group_settings::{ConfigureGroup, ConfiguredGroup};
pub use group_status::{DeadLetterSummary, GroupPause};
pub use groups::{GroupDescription, GroupMember, GroupPartition, GroupSummary, JobCounts};
pub use growth::OlderRecords;
pub use history::HistoryEntry;
pub use jobs::{Job, JobCursor, JobHolder, JobPage, JobQuery, JobState};
pub use join::{
    ClusterMember, CreateJoinToken, JoinTokenSummary, JoinedBroker, JoinedCluster, NewJoinToken,
};
pub use parked::{ParkedRecord, ParkedRecords, RecordAddress};
pub use producer_names::ProducerName;
pub use quotas::{Quota, QuotaReport, QuotaUse, SetQuota};
pub use revocations::{Revocation, RevocationReport, Revoke};
pub use survey::Partial;
pub use topic_quotas::{SetTopicQuota, TopicQuota, TopicQuotaUse};
pub use topics::{CreateTopic, DeleteTopic};
pub use zones::ZoneStatus;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::internal::{Backoff, millis_u32};
use quorate_protocol::{
    Blob, Body, Bounded, BrokerId, DecodeError, DescribeTopic, ErrorCode, Kind, ListTopicPage,
    ListTopics, Op, OpEffect, OpSpec, Outcome, PartitionId, Request, Rpc, StreamOpen, StreamType,
    TaggedFields, TaggedReply, Text, TopicId, TopicList, TopicName, rpc,
};

use crate::client_handle::ClientHandle;
use crate::connection::{PRIORITY_ADMIN, answer};
use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::random::random;
use crate::runtime::timers::Timers;
use crate::timeouts::retry::RETRY_MIN;
use crate::timeouts::silence::SilenceTimer;

/// How long a broker may take to begin its answer before another one is asked.
const ANSWER_LIMIT: Duration = Duration::from_millis(1500);
/// Replaces `ANSWER_LIMIT` for a change, which a majority of brokers must commit.
const CHANGE_LIMIT: Duration = Duration::from_millis(3500);

/// Whether a request may be sent again if a broker may have carried it out already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// A second request has the same effect as one.
    Allowed,
    /// A second request would be another change.
    Forbidden,
}

/// The state of a request.
#[derive(Debug, Default)]
struct SendState {
    /// Whether a broker may have carried it out, or may still do so.
    maybe_applied: bool,
    /// Why the last attempt that ended in time has failed.
    last_error: Option<Error>,
}

/// What an error says about a change whose answer was lost.
#[derive(Debug)]
pub(crate) struct LostAnswer {
    /// What may have happened.
    pub(crate) maybe_done: String,
    /// How to find out.
    pub(crate) check_with: String,
}

/// Manages topics and the cluster.
///
/// ```no_run
/// # async fn create(client: quorate::Client) -> quorate::Result<()> {
/// let created = client.admin().create_topic("audit").partitions(3).if_not_exists().await?;
/// println!("{} partitions", created.partitions);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Admin {
    pub(crate) handle: Arc<ClientHandle>,
}

impl Admin {
    pub(crate) fn new(handle: &Arc<ClientHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
        }
    }

    /// Sends requests that brokers authorize and audit for this principal. Only the HTTP gateway in
    /// a broker may do this.
    #[doc(hidden)]
    #[must_use]
    pub fn on_behalf_of(self, caller: &str) -> Self {
        Self::new(&self.handle.with_caller(caller))
    }

    /// Sends any request of the protocol once, for tests of the brokers. Not part of the stable
    /// interface.
    ///
    /// If this future is dropped, the request may or may not be carried out.
    ///
    /// # Errors
    /// The broker refuses it, or does not answer.
    #[doc(hidden)]
    pub async fn request(&self, op: OpSpec, body: Bytes) -> Result<Bytes> {
        let mut sent = SendState::default();
        let silence = self.handle.core.silence_timer();
        let (body, _) = self
            .exchange(op, body, None, &mut None, &mut sent, &silence)
            .await?;
        Ok(body)
    }

    /// Returns all topics that this client may see, ordered by name.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not authorized.
    pub async fn topics(&self) -> Result<Vec<TopicSummary>> {
        let pages = self.topic_pages().await?;
        let topics = pages.iter().flat_map(|(list, _)| list.topics.iter());
        Ok(topics.map(TopicSummary::from).collect())
    }

    /// The list of topics: one reply, or several if it does not fit one frame.
    pub(crate) async fn topic_pages(&self) -> Result<Vec<(TopicList, TaggedFields)>> {
        let complete = |(list, fields): (TopicList, TaggedFields)| {
            let mut topics = list.topics.into_vec();
            let settings = topics.iter_mut().map(|topic| &mut topic.settings);
            fields.complete(settings).map_err(malformed)?;
            let topics = Bounded::clipped(topics);
            Ok::<_, Error>((TopicList { topics }, fields))
        };

        let question = ListTopics { internal: false };
        match self.ask_with_fields(rpc::LIST_TOPICS, &question).await {
            Err(error) if error.code() == ErrorCode::INVALID_ARGUMENT => {}
            whole => return Ok(vec![complete(whole?)?]),
        }
        let (mut pages, mut after) = (Vec::new(), Some(Text::default()));
        while let Some(name) = after {
            let question = ListTopicPage { after: name };
            let (list, fields) = self
                .ask_with_fields(rpc::LIST_TOPIC_PAGE, &question)
                .await?;
            let last = list.topics.get(ListTopicPage::TOPICS - 1);
            after = last.map(|topic| topic.name.clone());
            pages.push(complete((list, fields))?);
        }
        Ok(pages)
    }

    /// Returns the description of a topic and its partitions.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// The topic does not exist, no broker answers within `client.request_timeout_ms`, or this
    /// client is not authorized.
    pub async fn topic(&self, name: &str) -> Result<TopicDescription> {
        let (description, _) = self.topic_with_fields(name).await?;
        Ok(description)
    }

    /// Like [`topic`](Self::topic), with the tagged fields of the reply.
    pub(crate) async fn topic_with_fields(
        &self,
        name: &str,
    ) -> Result<(TopicDescription, TaggedFields)> {
        let question = DescribeTopic {
            name: valid(name)?.to_text(),
        };
        let (mut described, fields) = self
            .ask_with_fields(rpc::DESCRIBE_TOPIC, &question)
            .await
            .map_err(|error| error.in_topic(name))?;
        let settings = [&mut described.summary.settings];
        fields.complete(settings).map_err(malformed)?;
        let description = TopicDescription {
            summary: TopicSummary::from(&described.summary),
            partitions: described
                .partitions
                .iter()
                .map(PartitionDescription::from)
                .collect(),
        };
        Ok((description, fields))
    }

    /// Returns the name and the brokers of the cluster, as this client's connection knows them.
    /// Waits for a connection if there is none.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// The client is closed, or the cluster has refused its identity.
    pub async fn cluster(&self) -> Result<Cluster> {
        let pool = &self.handle.core.pool;
        let link = on_any_executor(pool.any()).await?;
        let brokers = pool.brokers().into_iter().map(|broker| Broker {
            id: broker.id,
            name: broker.name.into_string(),
            client_address: broker.client_address.into_string(),
        });
        Ok(Cluster {
            name: link.cluster.to_string(),
            id: pool.cluster_id(),
            principal: link.principal.to_string(),
            broker: link.broker,
            brokers: brokers.collect(),
        })
    }

    /// Sends a request that changes nothing, and repeats it with another broker if it fails.
    pub(crate) async fn ask<Question: Body, Answer: Body>(
        &self,
        op: Rpc<Question, Answer>,
        question: &Question,
    ) -> Result<Answer> {
        let (answer, _) = self.ask_with_fields(op, question).await?;
        Ok(answer)
    }

    /// Like [`ask`](Self::ask), with the tagged fields of the reply.
    pub(crate) async fn ask_with_fields<Question: Body, Answer: Body>(
        &self,
        op: Rpc<Question, Answer>,
        question: &Question,
    ) -> Result<(Answer, TaggedFields)> {
        let mut sent = SendState::default();
        let asked = self
            .ask_in_time(op, question, Repeat::Allowed, &mut sent)
            .await;
        asked.map_err(|error| error.with_outcome(Outcome::NotApplied))
    }

    /// Sends a change. If no answer comes, the error says what may have happened.
    pub(crate) async fn change<Question: Body, Answer: Body>(
        &self,
        op: Rpc<Question, Answer>,
        question: &Question,
        repeat: Repeat,
        lost_answer: &LostAnswer,
    ) -> Result<Answer> {
        let changing = self.change_with_fields(op, question, repeat, lost_answer);
        Ok(changing.await?.0)
    }

    /// Like [`change`](Self::change), with the tagged fields of the reply.
    async fn change_with_fields<Question: Body, Answer: Body>(
        &self,
        op: Rpc<Question, Answer>,
        question: &Question,
        repeat: Repeat,
        lost_answer: &LostAnswer,
    ) -> Result<(Answer, TaggedFields)> {
        let mut sent = SendState::default();
        let asked = self.ask_in_time(op, question, repeat, &mut sent).await;
        asked.map_err(|error| {
            if sent.maybe_applied {
                error.with_unknown_outcome(&lost_answer.maybe_done, &lost_answer.check_with)
            } else {
                error
            }
        })
    }

    async fn ask_in_time<Question: Body, Answer: Body>(
        &self,
        op: Rpc<Question, Answer>,
        question: &Question,
        repeat: Repeat,
        sent: &mut SendState,
    ) -> Result<(Answer, TaggedFields)> {
        let core = &self.handle.core;
        let limit = core.options.client.request_timeout;
        let silence = core.silence_timer();
        let asking = self.ask_until_answered(op.spec, question.to_bytes(), repeat, sent, &silence);
        let Some(reply) = silence
            .within(&core.executor, limit, Box::pin(asking))
            .await
        else {
            let message = format!("no broker answered within {limit:?}");
            let reason = core.pool.no_broker().or_else(|| sent.last_error.take());
            return Err(Error::new(ErrorCode::TIMEOUT, message).because(reason));
        };
        let (body, fields) = reply?;
        // The broker has carried out the request, because it sent an answer to it.
        let answer = Answer::from_bytes(&body)
            .map_err(|error| malformed(error).with_outcome(Outcome::Applied))?;
        Ok((answer, fields))
    }

    async fn ask_until_answered(
        &self,
        op: OpSpec,
        question: Bytes,
        repeat: Repeat,
        sent: &mut SendState,
        silence: &SilenceTimer,
    ) -> Result<(Bytes, TaggedFields)> {
        let core = &self.handle.core;
        let mut backoff = Backoff::new(RETRY_MIN, core.options.client.reconnect_max);
        let mut failed = None;
        loop {
            let other = failed
                .and_then(|failed| core.pool.other_than(failed))
                .map(|link| link.broker);
            let asked = self.exchange(op, question.clone(), other, &mut failed, sent, silence);
            let asked = match repeat {
                Repeat::Allowed => {
                    let limit = answer_limit(op);
                    silence.begun_within(&core.executor, limit, asked).await
                }
                Repeat::Forbidden => Some(asked.await),
            };
            let error = match asked {
                Some(Ok(reply)) => return Ok(reply),
                Some(Err(error)) => sent.last_error.insert(error).clone(),
                None => Error::new(ErrorCode::TIMEOUT, "no broker answered in time"),
            };

            silence.note_failed_attempt();
            if !error.is_retryable() || (sent.maybe_applied && repeat == Repeat::Forbidden) {
                return Err(error);
            }
            let wait = backoff.full_jitter(random());
            self.handle
                .core
                .executor
                .sleep(error.retry_after().unwrap_or(wait))
                .await;
        }
    }

    /// Sends a request that changes nothing to this broker only.
    async fn ask_broker<Question: Body, Answer: Body>(
        &self,
        broker: BrokerId,
        op: Rpc<Question, Answer>,
        question: &Question,
    ) -> Result<Answer> {
        self.ask_broker_within(answer_limit(op.spec), broker, op, question)
            .await
    }

    async fn ask_broker_within<Question: Body, Answer: Body>(
        &self,
        limit: Duration,
        broker: BrokerId,
        op: Rpc<Question, Answer>,
        question: &Question,
    ) -> Result<Answer> {
        let asked = self.ask_broker_with_fields(limit, broker, op, question);
        asked.await.map(|(answer, _)| answer)
    }

    async fn ask_broker_with_fields<Question: Body, Answer: Body>(
        &self,
        limit: Duration,
        broker: BrokerId,
        op: Rpc<Question, Answer>,
        question: &Question,
    ) -> Result<(Answer, TaggedFields)> {
        let core = &self.handle.core;
        core.pool.look_up(broker).await;

        let silence = core.silence_timer();
        let mut asked = None;
        let mut sent = SendState::default();
        let question = question.to_bytes();
        let exchange = self.exchange(
            op.spec,
            question,
            Some(broker),
            &mut asked,
            &mut sent,
            &silence,
        );
        let Some(reply) = silence
            .within(&core.executor, limit, Box::pin(exchange))
            .await
        else {
            let message = format!("broker {broker} did not answer in time");
            let error = Error::new(ErrorCode::TIMEOUT, message);
            return Err(error.because(core.pool.missing_connection(broker)));
        };
        let (body, fields) = reply?;
        Ok((Answer::from_bytes(&body).map_err(malformed)?, fields))
    }

    /// Sends one request on a stream of its own, to `broker` if it is given.
    async fn exchange(
        &self,
        op: OpSpec,
        question: Bytes,
        broker: Option<BrokerId>,
        asked: &mut Option<BrokerId>,
        sent: &mut SendState,
        silence: &SilenceTimer,
    ) -> Result<(Bytes, TaggedFields)> {
        let core = &self.handle.core;
        let limit = core.options.client.request_timeout;
        let _turn = core.turns.admin_requests.acquire((op.code, broker)).await;
        let (link, _slot) = core.pool.stream_slot(broker).await?;
        *asked = Some(link.broker);
        let open = StreamOpen {
            stream: StreamType::ADMIN,
            topic: TopicId::new(0),
            partition: PartitionId::new(0),
            topology_epoch: core.topology.epoch(),
            deadline_ms: millis_u32(limit),
            on_behalf_of: core.caller.as_deref().cloned(),
            params: Blob::empty(),
        };
        let request = Request {
            correlation: 0,
            deadline_ms: millis_u32(limit),
            op: Op::new(op.code),
            body: Blob::new(question).map_err(|error| {
                Error::invalid(format!("the request is too large: {error}")).with_help(
                    "make the change in several steps; for access rules, apply a file with a part of the new rules first, \
                     then the whole file",
                )
            })?,
        };
        let (mut sender, mut receiver) = link.open_raw(&open, PRIORITY_ADMIN).await?;
        receiver.report_to(silence);
        // The timeout drops this future at any await, so the state is noted before.
        let earlier = std::mem::replace(&mut sent.maybe_applied, true);
        sender.send(&request).await?;
        sender.finish();
        loop {
            let Some(frame) = receiver.next().await? else {
                return Err(link.end_error());
            };
            let answered = match frame.header.kind {
                Kind::STREAM_ACCEPT => continue,
                Kind::STREAM_REJECT => Err(link.rejection(&frame).error),
                _ => {
                    let tagged =
                        TaggedReply::decode(&frame.header, &frame.body).map_err(malformed)?;
                    answer(tagged.reply).map(|body| (body, tagged.fields))
                }
            };
            let known = !matches!(&answered, Err(error) if error.outcome() == Outcome::Unknown);
            sent.maybe_applied = earlier || !known;
            return answered;
        }
    }
}

/// The error for a reply that cannot be decoded.
pub(crate) fn malformed(error: DecodeError) -> Error {
    Error::new(error.code(), error.to_string())
}

/// How long one broker may take to begin its answer before another one is asked.
const fn answer_limit(op: OpSpec) -> Duration {
    match op.effect {
        OpEffect::Read => ANSWER_LIMIT,
        OpEffect::Write | OpEffect::Change => CHANGE_LIMIT,
    }
}

pub(crate) fn valid(name: &str) -> Result<TopicName> {
    TopicName::try_from(name).map_err(|error| Error::invalid(error.to_string()))
}
