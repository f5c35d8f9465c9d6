//! Executes requests about consumer groups.

use quorate_protocol::{
    Access, AnswerDeliveries, AnswerLeases, Body, Bounded, ChangeGroup, ChangeJob,
    CountRemovedJobs, DefinedGroups, DeliveriesAnswered, DescribeGroup, DropParked, ErrorCode,
    GroupChangeKind, GroupChanged, GroupList, GroupMembers, GroupSet, GroupStatuses, GroupSurvey,
    GroupWork, GrownTopics, HoldMode, JobChanged, JobDetails, LeasesAnswered, ListGroupMembers,
    ListGroups, ListJobs, ListParked, MemberId, MemberProcesses, ParkedList, Permission,
    RemovedJobs, SetGroup, SurveyGroup, TaggedReply, TopicName,
};

use crate::consumer_groups::JobAction;
use crate::session::connection::Session;
use crate::session::requests::group_rights::{
    admit, check_set, check_skipping, check_whole_group, groups, viewer, viewer_of,
};
use crate::session::requests::running::{Running, invalid};
use crate::session::stream::Refusal;

pub(super) async fn list(session: &Session, wanted: &ListGroups) -> GroupList {
    groups(session).list(wanted, &viewer(session)).await
}

/// Adds the last use and the status of each group to a reply with a list of groups.
pub(super) fn add_list_details(session: &Session, reply: &mut TaggedReply) {
    let Ok(list) = GroupList::from_bytes(reply.reply.body.as_bytes()) else {
        unreachable!("the body was encoded from a list of groups");
    };
    reply.add(&groups(session).last_uses(&list));
    reply.add(&groups(session).statuses(&list, &viewer(session)));
}

/// Adds the owners and the pauses to a page of definitions.
pub(super) fn add_definition_details(session: &Session, reply: &mut TaggedReply) {
    let Ok(page) = DefinedGroups::from_bytes(reply.reply.body.as_bytes()) else {
        unreachable!("the body was encoded from a page of definitions");
    };
    let metadata = session.service().metadata();
    reply.add(&metadata.group_owners(&page));
    reply.add(&metadata.group_pauses(&page));
}

/// Adds the earlier attempts to a page of jobs, unless the group has just been deleted.
pub(super) async fn add_job_retries(session: &Session, wanted: &ListJobs, reply: &mut TaggedReply) {
    let Ok(details) = JobDetails::from_bytes(reply.reply.body.as_bytes()) else {
        unreachable!("the body was encoded from a page of jobs");
    };
    let retries = groups(session).job_retries(wanted.name.as_str(), &details.list);
    if let Some(retries) = retries.await {
        reply.add(&retries);
    }
}

/// Adds the status of a group to its description, unless the group has just been deleted.
pub(super) fn add_status(session: &Session, wanted: &DescribeGroup, reply: &mut TaggedReply) {
    if let Ok(group) = groups(session).group(wanted.name.as_str()) {
        let status = groups(session).status(&group, &viewer(session));
        reply.add(&GroupStatuses {
            groups: Bounded::clipped([status]),
        });
    }
}

/// Adds the boundaries of the topics in the description of a group.
pub(super) fn add_growths(session: &Session, reply: &mut TaggedReply) {
    let topology = session.service().topology();
    if topology.grown_topics().next().is_none() {
        return;
    }
    let Ok(GroupWork { group, .. }) = GroupWork::from_bytes(reply.reply.body.as_bytes()) else {
        unreachable!("the reply to DESCRIBE_GROUP_WORK describes a group");
    };

    let names = group.partitions.iter().map(|at| at.topic.as_str());
    let topics = topology.topics_matching(names).into_iter();
    let grown = topics.filter(|topic| topic.has_grown());
    let topics = Bounded::clipped(grown.map(|topic| topic.with_growths()));
    if !topics.is_empty() {
        reply.add(&GrownTopics { topics });
    }
}

pub(super) async fn work(session: &Session, wanted: &DescribeGroup) -> Result<GroupWork, Refusal> {
    let viewer = viewer_of(session, &wanted.name).await?;
    Ok(groups(session).describe_work(wanted, &viewer).await?)
}

pub(super) async fn members(
    session: &Session,
    wanted: &ListGroupMembers,
) -> Result<GroupMembers, Refusal> {
    // A gateway of 0.10 asks for this empty page to learn whether the group exists, which a refusal
    // would tell too. The check of rights would wait for the leaders of all partitions.
    if wanted.after == Some(MemberId::new(u128::MAX)) {
        groups(session).group(wanted.name.as_str())?;
        return Ok(GroupMembers {
            members: Bounded::empty(),
            more: false,
        });
    }

    let viewer = viewer_of(session, &wanted.name).await?;
    Ok(groups(session).list_members(wanted, &viewer).await?)
}

pub(super) async fn processes(
    session: &Session,
    wanted: &ListGroupMembers,
) -> Result<MemberProcesses, Refusal> {
    let viewer = viewer_of(session, &wanted.name).await?;
    Ok(groups(session).list_processes(wanted, &viewer).await?)
}

pub(super) async fn job_details(
    session: &Session,
    wanted: &ListJobs,
) -> Result<JobDetails, Refusal> {
    let viewer = viewer_of(session, &wanted.name).await?;
    Ok(Box::pin(groups(session).list_jobs(wanted, &viewer)).await?)
}

pub(super) async fn removed_jobs(
    session: &Session,
    wanted: &CountRemovedJobs,
) -> Result<RemovedJobs, Refusal> {
    // An empty name would select all topics.
    TopicName::try_from(wanted.topic.as_str()).map_err(invalid)?;

    let counted = Box::pin(groups(session).count_removed_jobs(wanted)).await;
    counted.map_err(|error| Refusal::new(error.code(), error.to_string()))
}

pub(super) async fn change_job(
    running: &Running<'_>,
    wanted: &ChangeJob,
    action: JobAction,
) -> Result<JobChanged, Refusal> {
    let (session, request) = (running.session, running.number);
    let group = wanted.name.as_str();
    let topic = wanted.at.topic.as_str();
    if topic.is_empty() {
        return Err(invalid("the record has no topic"));
    }
    running.metadata.check_fence()?;
    if action == JobAction::Finish {
        check_skipping(session, &*groups(session).group(group)?, topic)?;
    }
    running.audit_intent().await;
    let changed = groups(session).change_job(wanted, action).await?;
    let record = record_of(wanted);
    tracing::info!(session = %session.id(), request, group, record, ?action, was = ?changed.was, "job changed");
    Ok(changed)
}

/// The record as `TOPIC/PARTITION@OFFSET`.
pub(super) fn record_of(wanted: &ChangeJob) -> String {
    format!(
        "{}/{}@{}",
        wanted.at.topic, wanted.at.partition, wanted.offset
    )
}

pub(super) async fn parked(session: &Session, wanted: &ListParked) -> Result<ParkedList, Refusal> {
    let viewer = viewer_of(session, &wanted.name).await?;
    Ok(groups(session).list_parked(wanted, &viewer)?)
}

pub(super) async fn survey(
    session: &Session,
    wanted: &SurveyGroup,
) -> Result<GroupSurvey, Refusal> {
    // Otherwise a change of only the client's topics would look like a change of the whole group.
    if wanted.for_change && wanted.topic.is_empty() {
        check_whole_group(session, &*groups(session).group(wanted.name.as_str())?).await?;
    }
    Ok(groups(session).survey(wanted, &viewer(session))?)
}

pub(super) async fn drop_parked(
    running: &Running<'_>,
    wanted: &DropParked,
) -> Result<GroupChanged, Refusal> {
    let (session, request) = (running.session, running.number);
    let group = wanted.name.as_str();
    let topic = wanted.at.topic.as_str();
    if topic.is_empty() {
        return Err(invalid("the records to drop have no topic"));
    }
    check_skipping(session, &*groups(session).group(group)?, topic)?;
    running.audit_intent().await;
    let dropped = groups(session).drop_parked(wanted).await?;
    if !wanted.dry_run {
        let records = wanted.offsets.len();
        tracing::info!(session = %session.id(), request, group, topic, records, "parked records dropped");
    }
    Ok(dropped)
}

pub(super) async fn set(running: &Running<'_>, wanted: &SetGroup) -> Result<GroupSet, Refusal> {
    let (session, request) = (running.session, running.number);
    check_set(session, wanted).await?;

    let set = running
        .metadata
        .create_or_alter_group(wanted, session.identity())
        .await?;
    if wanted.create {
        admit(session, groups(session).group(wanted.name.as_str())?).await?;
    }
    if set.changed {
        let group = wanted.name.as_str();
        tracing::info!(session = %session.id(), request, group, "settings of the consumer group stored");
    }
    Ok(set)
}

pub(super) async fn change(
    running: &Running<'_>,
    wanted: &ChangeGroup,
) -> Result<GroupChanged, Refusal> {
    let (session, request) = (running.session, running.number);
    let group = groups(session).group(wanted.name.as_str())?;
    // A deletion concerns all topics, whichever the request names.
    if wanted.topic.is_empty() || wanted.kind == GroupChangeKind::DELETE {
        check_whole_group(session, &group).await?;
    }
    if wanted.kind == GroupChangeKind::REDRIVE {
        running.audit_intent().await;
    }
    let changed = groups(session).change(wanted, &running.metadata).await?;
    if !wanted.dry_run {
        let group = wanted.name.as_str();
        let kind = wanted.kind;
        tracing::info!(session = %session.id(), request, group, ?kind, "consumer group changed");
    }
    Ok(changed)
}

/// The name of the topic that the receipts belong to.
fn topic_of_receipts(session: &Session, wanted: &AnswerLeases) -> Result<String, Refusal> {
    let topology = session.service().topology();
    let topic = topology.topic(wanted.topic).ok_or_else(|| {
        let detail = "the topic of these receipts was deleted";
        Refusal::new(ErrorCode::UNKNOWN_TOPIC, detail)
    })?;
    // The topic may have been unknown when the request was authorized.
    session.check(Access::to(Permission::Subscribe).on(topic.name.as_str()))?;
    // Unlike a join, an answer does not make its sender the owner of an unclaimed group.
    let change = Access::to(Permission::ManageGroup).in_group(wanted.group.as_str());
    session.check(change.on(topic.name.as_str()))?;
    Ok(topic.name.as_str().to_owned())
}

pub(super) async fn answer_leases(
    session: &Session,
    wanted: &AnswerLeases,
) -> Result<LeasesAnswered, Refusal> {
    let request = AnswerDeliveries {
        leases: wanted.clone(),
        numbers: Bounded::empty(),
        mode: HoldMode::TAKE,
        worker: None,
    };
    Ok(answer_deliveries(session, request).await?.leases)
}

pub(super) async fn answer_deliveries(
    session: &Session,
    mut request: AnswerDeliveries,
) -> Result<DeliveriesAnswered, Refusal> {
    session.service().metadata().check_fence()?;
    let topic = topic_of_receipts(session, &request.leases)?;

    request.worker = request.worker.map(|worker| session.checked_worker(&worker));
    Ok(groups(session)
        .answer_deliveries(request, session.identity(), &topic)
        .await?)
}
