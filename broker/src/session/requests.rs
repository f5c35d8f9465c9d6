//! Executes requests of clients: metadata, producer ids, topics and changes of the cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::AlterTopic;
use quorate_protocol::Blob;
use quorate_protocol::Body;
use quorate_protocol::Bounded;
use quorate_protocol::CertificateRenewed;
use quorate_protocol::ClusterChange;
use quorate_protocol::ClusterStatusRequest;
use quorate_protocol::CreateTopic;
use quorate_protocol::DeleteRecords;
use quorate_protocol::DeleteTopic;
use quorate_protocol::DeletedRange;
use quorate_protocol::DescribeTopic;
use quorate_protocol::ErrorCode;
use quorate_protocol::InitProducer;
use quorate_protocol::ListTopics;
use quorate_protocol::MetadataReply;
use quorate_protocol::MetadataRequest;
use quorate_protocol::Op;
use quorate_protocol::PartitionId;
use quorate_protocol::RecordsDeleted;
use quorate_protocol::RenewCertificate;
use quorate_protocol::Reply;
use quorate_protocol::Request;
use quorate_protocol::Start;
use quorate_protocol::Text;
use quorate_protocol::TopicName;
use quorate_protocol::TopicPatterns;
use quorate_protocol::is_pattern;
use quorate_protocol::similar_names;

use crate::auth::Operation;
use crate::consumer_groups::GroupError;
use crate::metadata;
use crate::metadata::Metadata;
use crate::metadata::MetadataError;
use crate::metadata::Topic;
use crate::session::access_requests;
use crate::session::changes::requested_change;
use crate::session::connection::Session;
use crate::session::deadline::limited;
use crate::session::group_requests;
use crate::session::join_requests;
use crate::session::newest;
use crate::session::request_body::parse;
use crate::session::stream::Refusal;

/// How the names begin that no topic of a client has.
const INTERNAL: &str = "__";
/// The most topics in one reply.
const TOPICS_PER_REPLY: usize = 1024;

/// A request while it is carried out.
pub(super) struct Running<'a> {
    pub(super) session: &'a Arc<Session>,
    /// The number of the request in the log.
    pub(super) number: u64,
    /// Notes the change in the cluster's history.
    pub(super) metadata: Metadata,
}

/// Executes a request and returns the reply, also for an error or a timeout. `caller`: the gateway in a broker sends it for
/// this principal.
pub(super) async fn answer(
    session: &Arc<Session>,
    request: &Request,
    caller: Option<&str>,
) -> Reply {
    let mut change = requested_change(request);
    if let Some(change) = change.as_mut().filter(|_| request.op == Op::JOIN_CLUSTER) {
        change.on = join_requests::holder_of_token(session).unwrap_or_default();
    }
    let metadata = session.service().metadata();
    let running = Running {
        session,
        number: request.correlation,
        metadata: match &change {
            Some(change) => metadata.noting(session.history_entry(caller, change)),
            None => metadata.clone(),
        },
    };
    let deadline = limited(request.deadline_ms);
    let outcome = tokio::select! {
        outcome = execute(&running, request) => outcome,
        () = tokio::time::sleep(deadline) => {
            // A proposed command may still be committed after this reply.
            let code = match request.op {
                Op::CREATE_TOPIC
                | Op::ALTER_TOPIC
                | Op::DELETE_TOPIC
                | Op::DELETE_RECORDS
                | Op::CLUSTER_CHANGE
                | Op::CHANGE_GROUP
                | Op::SET_GROUP
                | Op::DROP_PARKED
                | Op::SETTLE_LOANS
                | Op::ANSWER_LEASES
                | Op::CHANGE_ACCESS_RULES
                | Op::CREATE_JOIN_TOKEN
                | Op::WITHDRAW_JOIN_TOKEN
                | Op::JOIN_CLUSTER
                | Op::JOIN_AS_BROKER
                | Op::TRY_ACCESS_RULES
                | Op::END_ACCESS_TRIAL
                | Op::CHANGE_REVOCATION
                | Op::INIT_PRODUCER => {
                    ErrorCode::AMBIGUOUS_COMMIT
                }
                _ => ErrorCode::TIMEOUT,
            };
            Err(Refusal::new(code, "the metadata group did not answer before the deadline"))
        }
    };
    let outcome = outcome.and_then(|body| {
        Blob::new(body).map_err(|_| {
            let detail = "the reply does not fit one frame: request fewer topics";
            Refusal::new(ErrorCode::INVALID_ARGUMENT, detail)
        })
    });
    session.audit_request(caller, request.op, change, outcome.as_ref().err());
    reply(request.correlation, outcome)
}

/// The reply frame for an outcome.
pub(super) fn reply(correlation: u64, outcome: Result<Blob<1_000_000>, Refusal>) -> Reply {
    let (refusal, body) = match outcome {
        Ok(body) => (Refusal::new(ErrorCode::OK, ""), body),
        Err(refusal) => (refusal, Blob::empty()),
    };
    Reply {
        correlation,
        code: refusal.code,
        detail: Text::clipped(&refusal.detail),
        retry_after_ms: refusal.retry_after_ms,
        body,
    }
}

async fn execute(running: &Running<'_>, request: &Request) -> Result<Bytes, Refusal> {
    let session = running.session;
    match request.op {
        Op::METADATA => metadata(session, parse(request)?).await,
        Op::INIT_PRODUCER => init_producer(session, parse(request)?).await,
        Op::RENEW_CERTIFICATE => renew_certificate(running, parse(request)?),
        Op::CREATE_TOPIC => create_topic(running, parse(request)?).await,
        Op::ALTER_TOPIC => alter_topic(running, &parse(request)?).await,
        Op::DELETE_TOPIC => delete_topic(running, parse(request)?).await,
        Op::DELETE_RECORDS => delete_records(running, &parse(request)?).await,
        Op::FIND_NEWEST => newest::find(session, parse(request)?).await,
        Op::LIST_TOPICS => list_topics(session, parse(request)?).await,
        Op::DESCRIBE_TOPIC => describe_topic(session, parse(request)?).await,
        Op::LIST_GROUPS
        | Op::LIST_GROUP_PAGE
        | Op::DESCRIBE_GROUP
        | Op::DESCRIBE_GROUP_WORK
        | Op::LIST_GROUP_MEMBERS
        | Op::LIST_ASIDE
        | Op::LIST_PARKED => group_requests::show(session, request).await,
        Op::SURVEY_GROUP => group_requests::survey(session, &parse(request)?),
        Op::CHANGE_GROUP | Op::SET_GROUP | Op::DROP_PARKED => {
            group_requests::change(session, &running.metadata, request).await
        }
        Op::SETTLE_LOANS => group_requests::settle_loans(session, parse(request)?).await,
        Op::ANSWER_LEASES => group_requests::answer_leases(session, parse(request)?).await,
        Op::CLUSTER_STATUS => cluster_status(session, &parse(request)?).await,
        Op::CLUSTER_CHANGE => change_cluster(running, &parse(request)?).await,
        Op::CLUSTER_HISTORY => access_requests::history(session, &parse(request)?),
        Op::LIST_ACCESS_RULES => access_requests::list(session, &parse(request)?),
        Op::CHANGE_ACCESS_RULES => access_requests::change(running, &parse(request)?).await,
        Op::TRY_ACCESS_RULES => access_requests::try_rules(running, &parse(request)?).await,
        Op::END_ACCESS_TRIAL => access_requests::end_trial(running, parse(request)?).await,
        Op::SHOW_ACCESS_TRIAL => access_requests::show_trial(session, parse(request)?),
        Op::LIST_USED_ACCESS => access_requests::list_used(session, &parse(request)?),
        Op::TEST_ACCESS => access_requests::test(session, &parse(request)?),
        Op::CHANGE_REVOCATION => access_requests::revoke(running, &parse(request)?).await,
        Op::LIST_REVOCATIONS => access_requests::list_revocations(session, &parse(request)?),
        Op::CREATE_JOIN_TOKEN => join_requests::create(running, &parse(request)?).await,
        Op::LIST_JOIN_TOKENS => join_requests::list(session, parse(request)?),
        Op::WITHDRAW_JOIN_TOKEN => join_requests::withdraw(running, parse(request)?).await,
        Op::JOIN_CLUSTER => join_requests::join(running, &parse(request)?).await,
        Op::JOIN_AS_BROKER => join_requests::join_as_broker(running, &parse(request)?).await,
        other => {
            let detail = format!("unknown request {other:?}");
            Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail))
        }
    }
}

impl From<GroupError> for Refusal {
    fn from(error: GroupError) -> Self {
        Self::new(error.code, error.detail)
    }
}

impl From<MetadataError> for Refusal {
    fn from(error: MetadataError) -> Self {
        Self::new(error.code, error.detail)
    }
}

async fn metadata(session: &Arc<Session>, wanted: MetadataRequest) -> Result<Bytes, Refusal> {
    let service = session.service();
    let rules = service.metadata().access_rules();
    match &*wanted.topics {
        [name] if !name.as_str().starts_with(INTERNAL) && !is_pattern(name.as_str()) => {
            session.check_topic(Operation::Describe, name.as_str())?;
        }
        // Every client learns the brokers.
        _ => session.check_permission(Operation::Connect)?,
    }
    if wanted.create {
        let names = wanted.topics.iter().map(Text::as_str);
        let names = names.filter(|name| !is_pattern(name));
        let allowed = names.filter(|name| session.may(&rules, Operation::Create, name));
        let allowed: Vec<&str> = allowed.collect();
        let principal = session.principal_name();
        service.metadata().auto_create(&principal, allowed).await?;
    }
    let topology = service.topology();
    let mut topics: Vec<&Arc<Topic>> = if wanted.topics.is_empty() {
        topology.topics().collect()
    } else {
        // The reply leaves out names without a topic.
        let names = wanted.topics.iter().map(Text::as_str);
        let (patterns, names): (Vec<_>, Vec<_>) = names.partition(|name| is_pattern(name));
        let names = names.into_iter();
        let names = names.filter_map(|name| TopicName::try_from(name).ok());
        let mut found: Vec<_> = names
            .filter_map(|name| topology.topic_named(&name))
            .collect();
        if let Ok(patterns) = TopicPatterns::new(patterns.into_iter()) {
            let matching = topology.topics();
            found.extend(matching.filter(|topic| patterns.match_topic(topic.name.as_str())));
        }
        found
    };
    topics.retain(|topic| session.may_see(&topology, topic));
    if topics.len() > TOPICS_PER_REPLY {
        let detail = format!("there are more than {TOPICS_PER_REPLY} topics: request them by name");
        return Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail));
    }
    let infos = topics
        .iter()
        .map(|topic| metadata::describe::topic_info(topic, service.metadata().leaders()));
    let reply = MetadataReply {
        epoch: topology.epoch(),
        brokers: metadata::describe::brokers(&topology),
        topics: Bounded::clipped(infos),
    };
    Ok(reply.to_bytes())
}

async fn init_producer(session: &Arc<Session>, wanted: InitProducer) -> Result<Bytes, Refusal> {
    session.check_permission(Operation::InitProducer)?;
    let metadata = session.service().metadata();
    Ok(metadata
        .init_producer(session.principal(), &wanted)
        .await?
        .to_bytes())
}

/// Issues a new certificate for the key that the client has just proved to have. Every client may renew its own.
fn renew_certificate(running: &Running<'_>, wanted: RenewCertificate) -> Result<Bytes, Refusal> {
    let (session, request) = (running.session, running.number);
    let Some(authority) = session.service().authority() else {
        let detail = "this broker renews no certificates: authority.dir is not set";
        return Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail));
    };
    // A broker without contact to the others may not know that this certificate was revoked.
    if running.metadata.health().leader.is_none() {
        let detail = "this broker has no contact to the metadata's leader at the moment";
        return Err(Refusal::new(ErrorCode::LEADER_UNKNOWN, detail));
    }
    let longest = (wanted.lifetime_s > 0).then(|| Duration::from_secs(wanted.lifetime_s.into()));
    let now = Duration::from_micros(session.now_micros());
    let renewed = authority.renew(&session.certificate(), longest, now);
    let renewed = renewed.map_err(|error| {
        tracing::warn!(session = %session.id(), request, %error, "cannot renew the certificate of a client");
        Refusal::new(ErrorCode::IDENTITY_REJECTED, error.to_string())
    })?;
    let too_long = |_| Refusal::new(ErrorCode::INTERNAL, "the new certificate is too long");
    let reply = CertificateRenewed {
        certificate: renewed.certificate.try_into().map_err(too_long)?,
        peer_ca: renewed.peer_ca.try_into().map_err(too_long)?,
    };
    let (principal, until_s) = (session.identity(), renewed.not_after.as_secs());
    tracing::info!(session = %session.id(), request, %principal, until_s, "renewed the certificate of a client");
    Ok(reply.to_bytes())
}

async fn create_topic(running: &Running<'_>, wanted: CreateTopic) -> Result<Bytes, Refusal> {
    let (session, request) = (running.session, running.number);
    session.check_topic(Operation::Create, wanted.name.as_str())?;
    let created = running.metadata.create_topic(&wanted).await?;
    if created.created && !wanted.dry_run {
        let (topic, id, partitions) = (wanted.name.as_str(), created.id, created.partitions);
        tracing::info!(session = %session.id(), request, topic, %id, partitions, "topic created");
    }
    Ok(created.to_bytes())
}

async fn alter_topic(running: &Running<'_>, wanted: &AlterTopic) -> Result<Bytes, Refusal> {
    let (session, request) = (running.session, running.number);
    let name = wanted.name.as_str();
    session.check_topic(Operation::Alter, name)?;
    let altered = running.metadata.alter_topic(wanted).await;
    let altered = altered.map_err(|error| match error.code {
        ErrorCode::UNKNOWN_TOPIC => unknown_topic(session, name),
        _ => error.into(),
    })?;
    if altered.changed && !wanted.dry_run {
        let changes = wanted.changes.iter();
        let changes: Vec<_> = changes
            .map(|(key, value)| format!("{}={}", key.as_str(), value.as_str()))
            .collect();
        let changes = changes.join(" ");
        tracing::info!(session = %session.id(), request, topic = name, changes, "topic changed");
    }
    Ok(altered.to_bytes())
}

async fn delete_topic(running: &Running<'_>, wanted: DeleteTopic) -> Result<Bytes, Refusal> {
    let (session, request) = (running.session, running.number);
    session.check_topic(Operation::Delete, wanted.name.as_str())?;
    let deleted = running.metadata.delete_topic(&wanted).await;
    let deleted = deleted.map_err(|error| match error.code {
        ErrorCode::UNKNOWN_TOPIC => unknown_topic(session, wanted.name.as_str()),
        _ => error.into(),
    })?;
    if !wanted.dry_run {
        let (topic, id) = (wanted.name.as_str(), deleted.id);
        tracing::info!(session = %session.id(), request, topic, %id, "topic deleted");
    }
    Ok(deleted.to_bytes())
}

async fn delete_records(running: &Running<'_>, wanted: &DeleteRecords) -> Result<Bytes, Refusal> {
    let (session, request, name) = (running.session, running.number, wanted.name.as_str());
    session.check_topic(Operation::Delete, name)?;
    running.metadata.require_feature_level(2).await?;
    let topology = session.service().topology();
    let valid = TopicName::try_from(name).map_err(|error| invalid_name(&error))?;
    let topic = topology.topic_named(&valid);
    let topic = topic.ok_or_else(|| unknown_topic(session, name))?;
    let invalid = |error| Refusal::new(ErrorCode::INVALID_ARGUMENT, format!("{error}"));
    let before = Start::try_from(wanted.before).map_err(invalid)?;
    let mut ranges = Vec::new();
    for (number, _) in (0u32..).zip(&topic.partitions) {
        let id = PartitionId::new(number);
        let is_wanted = wanted.partition.is_none_or(|wanted| wanted == id);
        let held = session.service().partition(topic.id, id);
        let Some(partition) = held.filter(|held| is_wanted && held.is_ready_leader()) else {
            continue;
        };
        let deleted = partition.delete_records(before, wanted.dry_run).await;
        let (from, to) = deleted.map_err(|error| {
            let detail = format!("{}: {}", partition.spec().label(), error.detail);
            Refusal::new(error.code, detail)
        })?;
        if from < to && !wanted.dry_run {
            let partition = partition.spec().label();
            tracing::info!(session = %session.id(), request, partition, %from, %to, "records deleted");
        }
        ranges.push(DeletedRange {
            partition: id,
            from,
            to,
        });
    }
    let ranges = Bounded::clipped(ranges);
    Ok(RecordsDeleted { ranges }.to_bytes())
}

async fn change_cluster(running: &Running<'_>, wanted: &ClusterChange) -> Result<Bytes, Refusal> {
    let (session, request) = (running.session, running.number);
    session.check_permission(Operation::ManageCluster)?;
    let changed = running.metadata.change_cluster(wanted).await?;
    if changed.changed && !wanted.dry_run {
        let (kind, detail) = (wanted.kind, changed.detail.as_str());
        tracing::info!(session = %session.id(), request, ?kind, detail, "cluster changed");
    }
    Ok(changed.to_bytes())
}

async fn list_topics(session: &Session, _wanted: ListTopics) -> Result<Bytes, Refusal> {
    let service = session.service();
    let (topology, leaders) = (service.topology(), service.metadata().leaders());
    let topics = topology.topics();
    let seen: Vec<_> = topics
        .filter(|topic| session.may_see(&topology, topic))
        .collect();
    refresh(session, seen.iter().copied()).await;
    Ok(metadata::describe::topic_list(seen.into_iter(), leaders).to_bytes())
}

async fn describe_topic(session: &Session, wanted: DescribeTopic) -> Result<Bytes, Refusal> {
    session.check_topic(Operation::Describe, wanted.name.as_str())?;
    let service = session.service();
    let name = TopicName::try_from(wanted.name.as_str()).map_err(|error| invalid_name(&error))?;
    let topology = service.topology();
    let Some(topic) = topology.topic_named(&name) else {
        return Err(unknown_topic(session, name.as_str()));
    };
    let leaders = service.metadata().leaders();
    refresh(session, [topic]).await;
    Ok(metadata::describe::topic_description(topic, leaders).to_bytes())
}

/// Learns the newest offsets of these topics from the leaders.
async fn refresh<'a>(session: &Session, topics: impl IntoIterator<Item = &'a Arc<Topic>>) {
    let partitions = topics.into_iter().flat_map(|topic| &topic.partitions);
    let groups: Vec<_> = partitions.map(|partition| partition.group).collect();
    session.service().metadata().leaders().refresh(groups).await;
}

/// The refusal for a topic that does not exist, with the most similar names.
fn unknown_topic(session: &Session, name: &str) -> Refusal {
    let topology = session.service().topology();
    let known = topology.topics();
    let known = known.filter(|topic| session.may_see(&topology, topic));
    let known = known.map(|topic| topic.name.as_str());
    let similar = similar_names(name, known);
    let detail = match similar.is_empty() {
        true => format!("there is no topic {name}"),
        false => format!("there is no topic {name}; similar: {}", similar.join(", ")),
    };
    Refusal::new(ErrorCode::UNKNOWN_TOPIC, detail)
}

async fn cluster_status(
    session: &Session,
    wanted: &ClusterStatusRequest,
) -> Result<Bytes, Refusal> {
    session.check_permission(Operation::DescribeCluster)?;
    if wanted.partitions {
        let topology = session.service().topology();
        refresh(session, topology.topics()).await;
    }
    let status = session.service().metadata().cluster_status(wanted);
    Ok(status.to_bytes())
}

fn invalid_name(error: &quorate_protocol::NameError) -> Refusal {
    Refusal::new(ErrorCode::INVALID_ARGUMENT, error.to_string())
}
