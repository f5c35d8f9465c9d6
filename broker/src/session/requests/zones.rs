//! Tells a client which replica of a partition is in its zone.

use std::sync::Arc;

use quorate_protocol::{
    Blob, FindReplica, Permission, ReadBarrier, ReplicaFound, StreamOpen, StreamType,
};

use crate::session::connection::{Session, open};
use crate::session::stream::Refusal;

/// How long a request waits while this broker is not ready to lead the partition.
const LEADER_WAIT_MS: u32 = 1_000;

pub(super) async fn find_replica(
    session: &Arc<Session>,
    wanted: &FindReplica,
) -> Result<ReplicaFound, Refusal> {
    let opened = StreamOpen {
        stream: StreamType::FOLLOWER,
        topic: wanted.topic,
        partition: wanted.partition,
        topology_epoch: 0,
        deadline_ms: LEADER_WAIT_MS,
        on_behalf_of: None,
        params: Blob::empty(),
    };
    let (partition, _grant) = open::target(session, &opened, Permission::Describe).await?;
    open::await_leader(session, &partition, opened.deadline_ms).await?;
    let service = session.service();
    let broker = service
        .metadata()
        .replica_in_zone(&partition, wanted.zone.as_str());
    let barrier = match broker {
        Some(follower) if follower != service.broker() => partition.read_barrier().await?,
        _ => ReadBarrier::default(),
    };
    Ok(ReplicaFound { broker, barrier })
}
