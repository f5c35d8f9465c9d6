//! Keeps a damaged copy from replacing an intact replica. Before a move makes a new replica a
//! voter, the leader asks its broker whether all of the copy was read back without damage.
//!
//! The alarms are not enough for that: damage raises one only when something reads it, and a
//! restart forgets it. A restart forgets the check too, so it is made again.
//!
//! The request is the group as a `u32` and the replica as a `u64`; the reply is one flag.

use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::internal::levels::COPY_CHECK_LEVEL;
use quorate_protocol::{GroupId, Op, ReplicaId};

use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::state::topology::{Assignment, PartitionRef};
use crate::partition::Registry;
use crate::partition::codec::{CodecError, Reader, Writer};
use crate::replication::Change;

/// How long a request may take. The reply does not wait for the check; the next step asks again.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

impl ReconcilerContext {
    /// Whether each new replica that `changes` make a voter has passed its check.
    pub(super) async fn are_copies_intact(
        &self,
        partition: PartitionRef,
        changes: &[Change],
    ) -> bool {
        if self.applied.feature_level() < COPY_CHECK_LEVEL {
            return true;
        }
        let topology = self.topology();
        let assignment = topology.assignment(partition);
        let arriving = assignment.into_iter().flat_map(Assignment::arriving);
        let promoted: Vec<_> = arriving
            .filter(|held| changes.contains(&Change::Voter(held.replica)))
            .collect();
        let directory = self.proposer.directory();
        let mut are_intact = true;
        // All are asked, so that their checks run at the same time.
        for held in promoted {
            let mut body = Writer::default();
            body.u32(partition.group.get());
            body.u64(held.replica.get());
            let body = body.into_bytes().into();
            let asked = directory.request(held.broker, Op::PEER_CHECK_COPY, body, ANSWER_TIME_MAX);
            let reply = asked.await;
            are_intact &= reply.is_ok_and(|reply| matches!(Reader::new(&reply).flag(), Ok(true)));
        }
        are_intact
    }
}

/// Answers [`Op::PEER_CHECK_COPY`].
pub(in crate::metadata) fn answer(registry: &Registry, body: &[u8]) -> Result<Bytes, CodecError> {
    let mut request = Reader::new(body);
    let (group, replica) = (GroupId::new(request.u32()?), ReplicaId::new(request.u64()?));
    request.finish()?;
    let mut reply = Writer::default();
    reply.u8(registry.check_copy(group, replica).into());
    Ok(reply.into_bytes().into())
}
