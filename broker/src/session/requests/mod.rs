//! Answers requests of clients: authorizes each by its row in the table of operations, calls its
//! handler, and audits the outcome.

mod access;
mod audited;
mod checks;
mod clients;
mod cluster;
mod gateway;
mod group_control;
mod group_moves;
pub(super) mod group_rights;
mod groups;
mod join;
mod quotas;
mod running;
mod spools;
mod topics;
mod zones;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::{
    Access, Blob, Body, ClientRequest, DecodeError, ErrorCode, ForCaller, GroupChangeKind,
    GrownTopics, Op, OpEffect, OpSpec, Reply, Request, Resource, TaggedReply, Text,
};

use crate::audit::AuditedAction;
use crate::auth::Role;
use crate::consumer_groups::{JobAction, MoveKind};
use crate::metadata::{HistoryEntry, Topology};
use crate::session::connection::Session;
use crate::session::consume::newest;
use crate::session::requests::running::{BodyFields, Running, invalid};
use crate::session::stream::Refusal;
use crate::session::stream::deadline::limited;

/// After this time, a request that is still running makes the broker check its metadata.
const LATE_AFTER: Duration = Duration::from_secs(1);

type ReplyBody = Result<Blob<1_000_000>, Refusal>;

/// Executes a request and returns the reply, also for an error or a timeout.
pub(super) async fn answer(session: &Arc<Session>, request: &Request) -> TaggedReply {
    let (session, wanted) = match decode(session, request) {
        Ok(decoded) => decoded,
        Err(refusal) => return TaggedReply::new(reply(request.correlation, Err(refusal))),
    };
    let page = match &*wanted {
        ClientRequest::ListTopicPage(page, _) => Some(page),
        _ => None,
    };
    let lists_topics = page.is_some() || matches!(*wanted, ClientRequest::ListTopics(..));
    let before = lists_topics.then(|| session.service().topology());
    let fields = Mutex::default();
    let outcome = run(&session, request, &wanted, &fields).await;
    let mut tagged = TaggedReply::new(reply(request.correlation, outcome));
    // Only a successful request is known to be authorized.
    if tagged.reply.code.is_ok() {
        let BodyFields {
            mean_waits,
            publishers,
        } = fields.into_inner();
        // Without this field, the client would take the setting for false.
        if publishers.is_some_and(|field| !tagged.add(&field)) {
            return TaggedReply::new(reply(request.correlation, Err(too_large())));
        }
        add_fields(&session, &wanted, &mut tagged);
        if let ClientRequest::ListJobDetails(wanted, _) = &*wanted {
            Box::pin(groups::add_job_retries(&session, wanted, &mut tagged)).await;
        }
        if let Some(waits) = mean_waits {
            tagged.add(&waits);
        }
        if let Some(before) = before {
            topics::add_census(&session, &before, page, &mut tagged);
        }
    }
    tagged
}

/// Adds the tagged fields of an operation. The permission of the operation must cover them.
fn add_fields(session: &Session, request: &ClientRequest, reply: &mut TaggedReply) {
    if let ClientRequest::DescribeTopic(wanted, _) = request {
        topics::add_details(session, wanted, reply);
    }
    if let ClientRequest::ListQuotas(wanted, _) = request {
        quotas::add_topic_quotas(session, wanted, reply);
    }
    if let ClientRequest::ClusterStatus(..) | ClientRequest::ShowBalance(..) = request {
        reply.add(&session.service().metadata().status_notes());
    }
    if let ClientRequest::ClusterStatus(..) = request
        && let Some(starting) = session.service().metadata().starting_brokers()
    {
        reply.add(&starting);
    }
    if let ClientRequest::ListGroupPage(..) = request {
        groups::add_list_details(session, reply);
    }
    if let ClientRequest::DescribeGroupWork(wanted, _) = request {
        groups::add_status(session, wanted, reply);
        groups::add_growths(session, reply);
    }
    // Without this field, a client of 0.10 assumes that added partitions get no boundaries.
    if let ClientRequest::AlterTopic(..) = request {
        reply.add(&GrownTopics::default());
    }
    if let ClientRequest::ListDefinedGroups(..) = request {
        groups::add_definition_details(session, reply);
    }
    if let ClientRequest::ListCopies(..) = request {
        topics::add_marks(session, reply);
    }
    if let ClientRequest::ShowAccessTrial(..) = request {
        reply.add(&session.service().metadata().lasting_access_rules());
    }
}

/// The reply frame for an outcome.
pub(super) fn reply(correlation: u64, outcome: ReplyBody) -> Reply {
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

/// What is requested, and the session that it is authorized for.
fn decode(
    session: &Arc<Session>,
    request: &Request,
) -> Result<(Arc<Session>, Box<ClientRequest>), Refusal> {
    let malformed = |error: DecodeError| Refusal::new(error.code(), error.to_string());
    let (session, op, body) = match request.op {
        Op::FOR_CALLER => {
            let inner = ForCaller::from_bytes(request.body.as_bytes()).map_err(malformed)?;
            (
                session.acting_for(inner.caller.as_str())?,
                inner.op,
                inner.body,
            )
        }
        op => (Arc::clone(session), op, request.body.clone()),
    };
    let wanted = ClientRequest::decode(op, body.as_bytes()).map_err(malformed)?;
    let wanted = wanted.ok_or_else(|| invalid(format!("unknown request {op:?}")))?;
    Ok((session, Box::new(wanted)))
}

async fn run(
    session: &Arc<Session>,
    request: &Request,
    wanted: &ClientRequest,
    fields: &Mutex<BodyFields>,
) -> ReplyBody {
    let service = session.service();
    let spec = wanted.spec();
    let resource = wanted.resource();
    let topology = service.topology();
    let access = access_of(&topology, spec, &resource);
    let change = audited::is_audited(wanted).then(|| action_of(session, wanted, access));
    let running = Running {
        session,
        number: request.correlation,
        action: change.as_ref(),
        fields,
        metadata: match &change {
            Some(change) => service.metadata().noting(HistoryEntry {
                time_us: session.now_micros(),
                principal: session.identity().short_name(),
                action: change.name.clone(),
                on: change.on.clone(),
                detail: change.detail.clone(),
            }),
            None => service.metadata().clone(),
        },
    };
    let executing = session.confirmed(|| async {
        session.check(access_of(&service.topology(), spec, &resource))?;
        check_fence(session, wanted)?;
        check_current(session, wanted).await?;
        let body = execute(&running, wanted).await?;
        Blob::new(body).map_err(|_| too_large())
    });
    let outcome = tokio::select! {
        biased;
        outcome = tokio::time::timeout(limited(request.deadline_ms), executing) => outcome,
        never = send_elsewhere_if_late(session) => match never {},
    };
    let outcome = outcome.unwrap_or_else(|_| {
        let code = match spec.effect {
            OpEffect::Read => ErrorCode::TIMEOUT,
            // A proposed command may still be committed after this reply.
            OpEffect::Write | OpEffect::Change => ErrorCode::AMBIGUOUS_COMMIT,
        };
        Err(Refusal::new(
            code,
            "the metadata group did not answer before the deadline",
        ))
    });
    let refusal = outcome.as_ref().err();
    // A client with one connection would repeat its request here.
    if refusal.is_some_and(|refusal| refusal.unconfirmed.is_some()) {
        session.send_elsewhere();
    }
    let failure = refusal.map(|refusal| {
        let code = refusal.unconfirmed.unwrap_or(refusal.code);
        (code, refusal.detail.as_str())
    });
    let is_denied = failure.is_some_and(|(code, _)| code == ErrorCode::AUTHORIZATION_FAILED);
    if let Some(action) = change.or_else(|| is_denied.then(|| action_of(session, wanted, access))) {
        session.requester().record(action, failure);
    }
    outcome
}

fn too_large() -> Refusal {
    invalid("the reply does not fit one frame: request fewer topics")
}

fn action_of(session: &Session, request: &ClientRequest, access: Access<'_>) -> AuditedAction {
    let mut action = audited::action(request, access);
    if let ClientRequest::JoinCluster(..) = request {
        action.on = join::holder_of_token(session).unwrap_or_default();
    }
    action
}

/// The access that a request needs.
fn access_of<'a>(topology: &'a Topology, spec: OpSpec, resource: &Resource<'a>) -> Access<'a> {
    let by_id = || Some(topology.topic(resource.topic_id?)?.name.as_str());
    Access {
        permission: spec.permission,
        topic: resource.topic.or_else(by_id),
        group: resource.group,
    }
}

/// A request may be late because this broker is behind. The client then has to repeat it at another
/// one.
async fn send_elsewhere_if_late(session: &Session) -> Infallible {
    tokio::time::sleep(LATE_AFTER).await;
    if session
        .service()
        .metadata()
        .confirm_current()
        .await
        .is_err()
    {
        session.send_elsewhere();
    }
    std::future::pending().await
}

/// Refuses to change the metadata while this broker is behind, which would end with an unknown
/// outcome, and to list it while another broker is current. If none is, an old list is better than
/// no list.
async fn check_current(session: &Session, request: &ClientRequest) -> Result<(), Refusal> {
    use ClientRequest as R;
    let is_list = matches!(
        request,
        R::ListTopics(..)
            | R::ListCopies(..)
            | R::ListGrownTopics(..)
            | R::ListDefinedGroups(..)
            | R::ListAccessRules(..)
            | R::TestAccess(..)
            | R::ListRevocations(..)
            | R::ListGatewayTokens(..)
            | R::ListJoinTokens(..)
    );
    let may_need_no_majority = matches!(
        request,
        R::ClusterChange(..)
            | R::DeleteRecords(..)
            | R::ChangeGroup(..)
            | R::DropParked(..)
            | R::ResetGroup(..)
            | R::ReplayGroup(..)
            | R::RetryJob(..)
            | R::ParkJob(..)
            | R::FinishJob(..)
            | R::AddGroupTopic(..)
    );
    let is_change = request.spec().effect == OpEffect::Change && !may_need_no_majority;
    let metadata = session.service().metadata();
    if (is_list && metadata.is_overtaken()) || (is_change && metadata.is_behind()) {
        let confirmed = metadata.confirm_current().await;
        confirmed.inspect_err(|_| session.send_elsewhere())?;
    }
    Ok(())
}

/// Refuses the requests that a fence forbids.
fn check_fence(session: &Session, request: &ClientRequest) -> Result<(), Refusal> {
    use ClientRequest as R;
    let is_forbidden = match request {
        // A new topic would take the name that the failback needs.
        R::CreateTopic(..) | R::CreatePublisherTopic(..) | R::FindSpool(..) => true,
        R::ChangeGroup(change, _) => change.kind != GroupChangeKind::DELETE && !change.dry_run,
        R::DropParked(parked, _) => !parked.dry_run,
        // This cluster does not learn what the other one revokes, and the other one would accept
        // the new certificate.
        R::RenewCertificate(..) | R::JoinCluster(..) => session.identity().role() != Role::Admin,
        _ => false,
    };
    if is_forbidden {
        Ok(session.service().metadata().check_fence()?)
    } else {
        Ok(())
    }
}

async fn execute(running: &Running<'_>, request: &ClientRequest) -> Result<Bytes, Refusal> {
    use ClientRequest as R;
    let at = running;
    let session = running.session;
    Ok(match request {
        R::Metadata(r, rpc) => rpc.reply(&topics::metadata(session, r).await?),
        R::CreateTopic(r, rpc) => rpc.reply(&topics::create(at, r).await?),
        R::CreatePublisherTopic(r, rpc) => rpc.reply(&topics::create_with_publisher(at, r).await?),
        R::AlterTopic(r, rpc) => rpc.reply(&topics::alter(at, r).await?),
        R::DeleteTopic(r, rpc) => rpc.reply(&topics::delete(at, r).await?),
        R::DeleteRecords(r, rpc) => rpc.reply(&topics::delete_records(at, r).await?),
        R::ListTopics(_, rpc) => rpc.reply(&topics::list(at, None).await),
        R::DescribeTopic(r, rpc) => rpc.reply(&topics::describe(at, r).await?),
        R::DescribeDedupWindow(r, rpc) => rpc.reply(&topics::dedup_window(session, r)?),
        R::FindNewest(r, rpc) => rpc.reply(&newest::find(session, r).await?),
        R::FindSpool(r, rpc) => rpc.reply(&spools::find(session, *r).await?),
        R::CreateCopy(r, rpc) => rpc.reply(&at.metadata.create_copy(r).await?),
        R::PromoteCopy(r, rpc) => rpc.reply(&at.metadata.promote_copy(r).await?),
        R::ListCopies(r, rpc) => rpc.reply(&topics::list_copies(session, r)),
        R::ListDefinedGroups(r, rpc) => rpc.reply(&at.metadata.defined_groups(r.after.as_str())),
        R::RestoreGroup(r, rpc) => rpc.reply(&at.metadata.restore_group(r).await?),
        R::RestoreRevocation(r, rpc) => rpc.reply(&at.metadata.restore_revocation(r).await?),
        R::ListGroupPage(r, rpc) => rpc.reply(&groups::list(session, r).await),
        R::DescribeGroupWork(r, rpc) => rpc.reply(&groups::work(session, r).await?),
        R::ListGroupMembers(r, rpc) => rpc.reply(&groups::members(session, r).await?),
        R::ListParked(r, rpc) => rpc.reply(&groups::parked(session, r).await?),
        R::SurveyGroup(r, rpc) => rpc.reply(&groups::survey(session, r).await?),
        R::ChangeGroup(r, rpc) => rpc.reply(&groups::change(at, r).await?),
        R::SetGroup(r, rpc) => rpc.reply(&groups::set(at, r).await?),
        R::DropParked(r, rpc) => rpc.reply(&groups::drop_parked(at, r).await?),
        R::AnswerLeases(r, rpc) => rpc.reply(&groups::answer_leases(session, r).await?),
        R::InitProducer(r, rpc) => rpc.reply(&cluster::init_producer(session, r).await?),
        R::ClusterStatus(r, rpc) => rpc.reply(&cluster::status(session, r).await?),
        R::ListZones(r, rpc) => rpc.reply(&at.metadata.zones(*r).await?),
        R::FindReplica(r, rpc) => rpc.reply(&zones::find_replica(session, r).await?),
        R::ClusterChange(r, rpc) => rpc.reply(&cluster::change(at, r).await?),
        R::ShowBalance(r, rpc) => rpc.reply(&at.metadata.balance(*r).await?),
        R::ChangeBalancing(r, rpc) => rpc.reply(&at.metadata.change_balancing(r).await?),
        R::DebugReport(r, rpc) => rpc.reply(&cluster::debug_report(session, *r).await?),
        R::ClusterHistory(r, rpc) => rpc.reply(&cluster::history(session, r)),
        R::ListAccessRules(r, rpc) => rpc.reply(&access::list(session, r)),
        R::ChangeAccessRules(r, rpc) => rpc.reply(&access::change(at, r).await?),
        R::TryAccessRules(r, rpc) => rpc.reply(&access::try_rules(at, r).await?),
        R::EndAccessTrial(r, rpc) => rpc.reply(&access::end_trial(at, *r).await?),
        R::ShowAccessTrial(r, rpc) => rpc.reply(&access::show_trial(session, *r)),
        R::ListUsedAccess(r, rpc) => rpc.reply(&access::list_used(session, r)),
        R::TestAccess(r, rpc) => rpc.reply(&access::test(session, r)?),
        R::Revoke(r, rpc) => rpc.reply(&access::revoke(at, r).await?),
        R::ListRevocations(r, rpc) => rpc.reply(&access::list_revocations(session, r)),
        R::ChangeQuota(r, rpc) => rpc.reply(&quotas::change(at, r).await?),
        R::ListQuotas(r, rpc) => rpc.reply(&quotas::list(session, r)),
        R::CreateGatewayToken(r, rpc) => rpc.reply(&gateway::create(at, r).await?),
        R::ListGatewayTokens(r, rpc) => rpc.reply(&gateway::list(session, r)),
        R::WithdrawGatewayToken(r, rpc) => rpc.reply(&gateway::withdraw(at, r).await?),
        R::FindGateway(r, rpc) => rpc.reply(&gateway::find(session, *r).await?),
        R::CreateJoinToken(r, rpc) => rpc.reply(&join::create(at, r).await?),
        R::ListJoinTokens(r, rpc) => rpc.reply(&join::list(session, *r)),
        R::WithdrawJoinToken(r, rpc) => rpc.reply(&join::withdraw(at, *r).await?),
        R::JoinCluster(r, rpc) => rpc.reply(&join::join(at, r).await?),
        R::JoinAsBroker(r, rpc) => rpc.reply(&join::join_as_broker(at, r).await?),
        R::RenewCertificate(r, rpc) => rpc.reply(&join::renew_certificate(at, *r).await?),
        R::ChangeTopicQuota(r, rpc) => rpc.reply(&quotas::change_of_topics(at, r).await?),
        R::ListTopicPage(r, rpc) => rpc.reply(&topics::list(at, Some(r)).await),
        R::ListClients(r, rpc) => rpc.reply(&clients::list(at, r).await),
        R::MarkCopies(r, rpc) => rpc.reply(&at.metadata.mark_copies(r).await?),
        R::ListProducerNames(r, rpc) => rpc.reply(&at.metadata.producer_names(r)?),
        R::DeleteProducerNames(r, rpc) => rpc.reply(&cluster::delete_producer_names(at, r).await?),
        R::ListMemberProcesses(r, rpc) => rpc.reply(&groups::processes(session, r).await?),
        R::ResetGroup(r, rpc) => rpc.reply(&group_moves::execute(at, r, MoveKind::Reset).await?),
        R::ReplayGroup(r, rpc) => rpc.reply(&group_moves::execute(at, r, MoveKind::Replay).await?),
        R::RestoreGroupOwner(r, rpc) => rpc.reply(&at.metadata.restore_group_owner(r).await?),
        R::ListGrownTopics(r, rpc) => rpc.reply(&topics::list_grown(session, r)),
        R::RestoreGrowths(r, rpc) => rpc.reply(&at.metadata.restore_growths(r).await?),
        R::CheckGroupRights(r, rpc) => rpc.reply(&checks::group_rights(session, r).await?),
        R::CheckGrowth(r, rpc) => rpc.reply(&checks::growth(session, r)?),
        R::AnswerDeliveries(r, rpc) => {
            rpc.reply(&groups::answer_deliveries(session, r.clone()).await?)
        }
        R::PauseGroup(r, rpc) => rpc.reply(&group_control::pause(at, r).await?),
        R::ResumeGroup(r, rpc) => rpc.reply(&group_control::resume(at, r).await?),
        R::AddGroupTopic(r, rpc) => rpc.reply(&group_control::add_topic(at, r).await?),
        R::AwaitEpoch(r, rpc) => rpc.reply(&at.metadata.await_epoch(*r).await),
        R::CountRemovedJobs(r, rpc) => rpc.reply(&groups::removed_jobs(session, r).await?),
        R::ListJobDetails(r, rpc) => rpc.reply(&groups::job_details(session, r).await?),
        R::RetryJob(r, rpc) => rpc.reply(&groups::change_job(at, r, JobAction::Retry).await?),
        R::ParkJob(r, rpc) => rpc.reply(&groups::change_job(at, r, JobAction::Park).await?),
        R::FinishJob(r, rpc) => rpc.reply(&groups::change_job(at, r, JobAction::Finish).await?),
    })
}
