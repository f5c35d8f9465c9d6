//! Executes requests about consumer groups.

use bytes::Bytes;
use quorate_protocol::AnswerLeases;
use quorate_protocol::Body;
use quorate_protocol::ChangeGroup;
use quorate_protocol::DropParked;
use quorate_protocol::ErrorCode;
use quorate_protocol::Op;
use quorate_protocol::Request;
use quorate_protocol::SetGroup;
use quorate_protocol::SettleLoans;
use quorate_protocol::SurveyGroup;

use crate::auth::Operation;
use crate::metadata::Metadata;
use crate::session::connection::Session;
use crate::session::request_body::parse;
use crate::session::stream::Refusal;

/// Answers a request that lists or describes.
pub(super) async fn show(session: &Session, request: &Request) -> Result<Bytes, Refusal> {
    session.check_permission(Operation::DescribeCluster)?;
    let groups = session.service().consumer_groups();
    Ok(match request.op {
        Op::DESCRIBE_GROUP => groups.describe(&parse(request)?).await?.to_bytes(),
        Op::DESCRIBE_GROUP_WORK => groups.describe_work(&parse(request)?).await?.to_bytes(),
        Op::LIST_GROUP_MEMBERS => groups.list_members(&parse(request)?).await?.to_bytes(),
        Op::LIST_ASIDE => groups.list_aside(parse(request)?)?.to_bytes(),
        Op::LIST_PARKED => groups.list_parked(&parse(request)?)?.to_bytes(),
        op => {
            let fit = op == Op::LIST_GROUP_PAGE;
            groups.list(&parse(request)?, fit).await.to_bytes()
        }
    })
}

pub(super) fn survey(session: &Session, wanted: &SurveyGroup) -> Result<Bytes, Refusal> {
    match wanted.for_change {
        true => check_change(session, wanted.topic.as_str())?,
        false => session.check_permission(Operation::DescribeCluster)?,
    }
    let groups = session.service().consumer_groups();
    Ok(groups.survey(wanted)?.to_bytes())
}

/// Without a topic, a change concerns all topics of the group.
fn check_change(session: &Session, topic: &str) -> Result<(), Refusal> {
    let topic = if topic.is_empty() { "*" } else { topic };
    session.check_topic(Operation::ManageGroup, topic)
}

/// Executes a request that changes a group. `metadata` notes the change in the cluster's history.
pub(super) async fn change(
    session: &Session,
    metadata: &Metadata,
    request: &Request,
) -> Result<Bytes, Refusal> {
    let number = request.correlation;
    match request.op {
        Op::DROP_PARKED => drop_parked(session, number, &parse(request)?).await,
        Op::SET_GROUP => set(session, metadata, number, &parse(request)?).await,
        _ => move_or_delete(session, metadata, number, &parse(request)?).await,
    }
}

async fn drop_parked(
    session: &Session,
    request: u64,
    wanted: &DropParked,
) -> Result<Bytes, Refusal> {
    let topic = wanted.at.topic.as_str();
    check_change(session, topic)?;
    let groups = session.service().consumer_groups();
    let dropped = groups.drop_parked(wanted).await?;
    if !wanted.dry_run {
        let (group, records) = (wanted.name.as_str(), wanted.offsets.len());
        tracing::info!(session = %session.id(), request, group, topic, records, "parked records dropped");
    }
    Ok(dropped.to_bytes())
}

async fn set(
    session: &Session,
    metadata: &Metadata,
    request: u64,
    wanted: &SetGroup,
) -> Result<Bytes, Refusal> {
    // The settings hold for every topic that the group consumes.
    session.check_topic(Operation::ManageGroup, "*")?;
    let set = metadata.set_consumer_group(wanted).await?;
    if set.changed {
        let group = wanted.name.as_str();
        tracing::info!(session = %session.id(), request, group, "settings of the consumer group stored");
    }
    Ok(set.to_bytes())
}

async fn move_or_delete(
    session: &Session,
    metadata: &Metadata,
    request: u64,
    wanted: &ChangeGroup,
) -> Result<Bytes, Refusal> {
    check_change(session, wanted.topic.as_str())?;
    let groups = session.service().consumer_groups();
    let changed = groups.change(wanted, metadata).await?;
    if !wanted.dry_run {
        let (group, kind) = (wanted.name.as_str(), wanted.kind);
        tracing::info!(session = %session.id(), request, group, ?kind, "consumer group changed");
    }
    Ok(changed.to_bytes())
}

/// The name of the topic that receipts are of, if the client may answer for its records.
fn topic_of_receipts(session: &Session, wanted: &SettleLoans) -> Result<String, Refusal> {
    let topology = session.service().topology();
    let topic = topology.topic(wanted.topic).ok_or_else(|| {
        let detail = "the topic of these receipts was deleted";
        Refusal::new(ErrorCode::UNKNOWN_TOPIC, detail)
    })?;
    session.check_topic(Operation::Subscribe, topic.name.as_str())?;
    Ok(topic.name.as_str().to_owned())
}

pub(super) async fn settle_loans(session: &Session, wanted: SettleLoans) -> Result<Bytes, Refusal> {
    topic_of_receipts(session, &wanted)?;
    let groups = session.service().consumer_groups();
    Ok(groups.settle_loans(wanted).await?.to_bytes())
}

pub(super) async fn answer_leases(
    session: &Session,
    wanted: AnswerLeases,
) -> Result<Bytes, Refusal> {
    let topic = topic_of_receipts(session, &wanted.answers)?;
    let groups = session.service().consumer_groups();
    Ok(groups.answer_leases(wanted, &topic).await?.to_bytes())
}
