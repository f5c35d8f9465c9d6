//! Which replica serves a SUBSCRIBE or READ stream: the leader, or for a FOLLOWER stream any
//! replica that is current.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    Blob, ErrorCode, FollowerParams, Offset, ReadBarrier, Start, StreamOpen, StreamType, Until,
};

use crate::partition::{Partition, ReadEnd};
use crate::session::connection::{Session, open};
use crate::session::stream::Refusal;

/// How long a follower may take to reach the barrier of a stream.
const BARRIER_TIME_MAX: Duration = Duration::from_secs(1);

/// In which role this broker serves a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServedAs {
    Leader,
    Follower(ReadBarrier),
}

impl ServedAs {
    /// The SUBSCRIBE or READ stream inside a FOLLOWER stream.
    pub(crate) fn unwrap_follower(opened: &StreamOpen) -> Result<(StreamOpen, Self), Refusal> {
        let FollowerParams {
            barrier,
            stream,
            params,
        } = open::params(opened)?;
        if stream != StreamType::SUBSCRIBE && stream != StreamType::READ {
            let detail = format!("a follower serves SUBSCRIBE and READ streams, not {stream:?}");
            return Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail));
        }
        let inner = StreamOpen {
            stream,
            params: Blob::new(params.as_bytes().to_vec()).unwrap_or_default(),
            ..opened.clone()
        };
        Ok((inner, Self::Follower(barrier)))
    }

    /// Waits until this broker can serve the partition in this role, or refuses.
    pub(super) async fn admit(
        self,
        session: &Arc<Session>,
        partition: &Partition,
        deadline_ms: u32,
    ) -> Result<(), Refusal> {
        let is_behind = || session.service().metadata().is_behind();
        match self {
            Self::Leader => open::await_leader(session, partition, deadline_ms).await,
            Self::Follower(_) if partition.followers_may_serve() && !is_behind() => Ok(()),
            Self::Follower(_) => Err(not_current(partition)),
        }
    }

    /// Counts the bytes of records that were sent.
    pub(super) fn count_delivered(self, session: &Session, partition: &Partition, bytes: u64) {
        if self != Self::Leader && !partition.is_ready_leader() {
            session.service().metrics().handle_follower_delivery(bytes);
        }
    }
}

/// Resolves a range on a follower, once it has reached the barrier.
pub(super) async fn resolve_after(
    partition: &Partition,
    barrier: ReadBarrier,
    from: Start,
    until: Until,
) -> Result<(Offset, ReadEnd), Refusal> {
    let resolving = partition.resolve_after(barrier, from, until);
    let resolved = tokio::time::timeout(BARRIER_TIME_MAX, resolving).await;
    Ok(resolved.map_err(|_| not_current(partition))??)
}

/// Sends a client of a follower back to the leader.
pub(super) fn not_current(partition: &Partition) -> Refusal {
    let name = partition.spec().label();
    let detail = format!("this replica of {name} cannot serve readers now: ask its leader");
    Refusal::new(ErrorCode::NOT_LEADER, detail)
}
