//! The checks that precede every stream on a partition: permission, partition and leadership.

use std::future::ready;
use std::sync::Arc;

use quorate_protocol::{
    Access, Body, BrokerId, ErrorCode, PartitionId, Permission, StreamOpen, TopicId,
};

use crate::partition::{Leadership, Partition};
use crate::replication::RaftRole;
use crate::session::connection::Session;
use crate::session::connection::access::HeldGrant;
use crate::session::stream::Refusal;
use crate::session::stream::deadline::limited;

/// The parameters in a StreamOpen, which depend on the stream's type.
pub(crate) fn params<B: Body>(open: &StreamOpen) -> Result<B, Refusal> {
    B::from_bytes(open.params.as_bytes())
        .map_err(|error| Refusal::new(error.code(), error.to_string()))
}

/// The partition of a stream, if the client has this permission on it.
pub(crate) async fn target<'a>(
    session: &'a Session,
    open: &StreamOpen,
    permission: Permission,
) -> Result<(Partition, HeldGrant<'a>), Refusal> {
    session
        .confirmed(|| ready(known_target(session, open, permission)))
        .await
}

/// Like [`target`], by the metadata that this broker has now.
fn known_target<'a>(
    session: &'a Session,
    open: &StreamOpen,
    permission: Permission,
) -> Result<(Partition, HeldGrant<'a>), Refusal> {
    let topology = session.service().topology();
    let name = topology.topic(open.topic).map(|topic| topic.name.as_str());
    let grant = session.check_stream(Access {
        topic: name,
        ..Access::to(permission)
    })?;
    let found = session.service().partition(open.topic, open.partition);
    found.map(|partition| (partition, grant)).ok_or_else(|| {
        let refusal = missing_partition(session, open.topic, open.partition);
        let behind = session.service().topology().epoch() < open.topology_epoch;
        let unknown = [ErrorCode::UNKNOWN_TOPIC, ErrorCode::UNKNOWN_PARTITION];
        if unknown.contains(&refusal.code) && behind {
            let detail = "this broker has not received the topic's metadata yet";
            return Refusal::new(ErrorCode::STALE_TOPOLOGY, detail).retry_after_ms(50);
        }
        refusal
    })
}

/// The refusal for a partition that is not open on this broker.
fn missing_partition(session: &Session, topic: TopicId, partition: PartitionId) -> Refusal {
    let topology = session.service().topology();
    let Some(topic) = topology.topic(topic) else {
        let detail = format!("there is no topic with id {topic}");
        return Refusal::new(ErrorCode::UNKNOWN_TOPIC, detail);
    };
    let number = usize::try_from(partition.get()).unwrap_or(usize::MAX);
    let Some(assignment) = topic.partitions.get(number) else {
        let name = &topic.name;
        let last = topic.partitions.len().saturating_sub(1);
        let detail = format!("topic {name} has partitions 0 to {last}, not {partition}");
        return Refusal::new(ErrorCode::UNKNOWN_PARTITION, detail);
    };
    let name = format!("{}/{partition}", topic.name);
    let here = session.service().broker();
    if assignment
        .replicas
        .iter()
        .any(|replica| replica.broker == here)
    {
        let detail =
            format!("{name} is not open on this broker yet; if this lasts, see the broker's log");
        return Refusal::new(ErrorCode::LEADER_NOT_READY, detail).retry_after_ms(50);
    }
    let leader = session
        .service()
        .leader_of(assignment.group)
        .map(|(leader, _)| leader);
    let preferred = assignment.replicas.first().map(|replica| replica.broker);
    Refusal::new(
        ErrorCode::NOT_LEADER,
        format!("{name} has no replica on this broker"),
    )
    .led_by(leader.or(preferred))
}

/// The leader of a partition; `None` if it is this broker or unknown.
pub(crate) fn leader_elsewhere(session: &Session, partition: &Partition) -> Option<BrokerId> {
    let service = session.service();
    let (leader, _) = service.leader_of(partition.spec().group)?;
    (leader != service.broker()).then_some(leader)
}

/// Waits until this broker leads the partition and is ready to serve it, at most for `deadline_ms`.
pub(crate) async fn await_leader(
    session: &Arc<Session>,
    partition: &Partition,
    deadline_ms: u32,
) -> Result<(), Refusal> {
    let mut leadership = partition.leadership();
    let decided = |now: &Leadership| now.ready || is_elsewhere(now);
    if !decided(&leadership.borrow()) {
        tokio::select! {
            outcome = leadership.wait_for(decided) => drop(outcome),
            () = tokio::time::sleep(limited(deadline_ms)) => {}
            () = session.ending() => return Err(session.expiry_reason()),
        }
    }
    let now = *leadership.borrow();
    if now.ready {
        Ok(())
    } else {
        Err(not_serving(session, partition, now))
    }
}

fn is_elsewhere(now: &Leadership) -> bool {
    now.role != RaftRole::Leader && now.leader.is_some()
}

/// The refusal for a partition that this broker cannot serve now.
pub(crate) fn not_serving(session: &Session, partition: &Partition, now: Leadership) -> Refusal {
    let spec = partition.spec();
    if session
        .service()
        .partition(spec.topic, spec.partition)
        .is_none()
    {
        return missing_partition(session, spec.topic, spec.partition);
    }
    let name = format!("{}/{}", spec.name, spec.partition);
    match now.role {
        RaftRole::Leader => {
            let detail = format!("the leader of {name} is still reading its log");
            Refusal::new(ErrorCode::LEADER_NOT_READY, detail)
        }
        _ if now.leader.is_some() => {
            let detail = format!("another broker leads {name}");
            Refusal::new(ErrorCode::NOT_LEADER, detail).led_by(leader_elsewhere(session, partition))
        }
        _ => Refusal::new(
            ErrorCode::LEADER_UNKNOWN,
            format!("{name} has no leader at the moment"),
        ),
    }
}
