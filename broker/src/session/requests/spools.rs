//! Tells a spool how far it has come in a partition.

use std::sync::Arc;

use quorate_protocol::{
    Blob, FindSpool, Permission, ProducerId, SpoolFound, StreamOpen, StreamType,
};

use crate::session::connection::{Session, open};
use crate::session::stream::Refusal;

/// How long a request waits while this broker is not ready to lead the partition.
const LEADER_WAIT_MS: u32 = 1_000;

/// The producer id contains the principal of the session, so a client finds only its own spools.
pub(super) async fn find(session: &Arc<Session>, wanted: FindSpool) -> Result<SpoolFound, Refusal> {
    let opened = StreamOpen {
        stream: StreamType::PRODUCE,
        topic: wanted.topic,
        partition: wanted.partition,
        topology_epoch: 0,
        deadline_ms: LEADER_WAIT_MS,
        on_behalf_of: None,
        params: Blob::empty(),
    };
    let (partition, _grant) = open::target(session, &opened, Permission::Publish).await?;
    let producer = ProducerId::of_spool(session.principal().get(), wanted.spool);
    session.check_producer(producer).await?;
    open::await_leader(session, &partition, opened.deadline_ms).await?;
    // The positions of a copy are not complete before its promotion.
    let writable = partition.copy_status().check_writable();
    writable.map_err(|refusal| Refusal::new(refusal.code, refusal.detail))?;
    Ok(partition.find_spool(producer).await?)
}
