//! Proves a replica before another one is given up for it. Before a move makes a new replica a
//! voter, the leader asks its broker whether all of the copy was read from the device without
//! damage. Before a damaged replica is quarantined, its broker asks the same of the leader.
//!
//! The alarms are not enough for that: damage raises one only when something reads it, and a
//! restart forgets it. A restart forgets the check too, so it is made again.
//!
//! The request is the group as a `u32` and the replica as a `u64`; the reply is two flags: whether
//! the copy is intact, and whether the check has advanced since the last reply.

use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{BrokerId, GroupId, Op, ReplicaId};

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
        let topology = self.topology();
        let assignment = topology.assignment(partition);
        let arriving = assignment.into_iter().flat_map(Assignment::arriving);
        let promoted: Vec<_> = arriving
            .filter(|held| changes.contains(&Change::Voter(held.replica)))
            .collect();
        let mut are_intact = true;
        // All are asked, so that their checks run at the same time.
        for held in promoted {
            are_intact &= self
                .is_proved(held.broker, partition.group, held.replica)
                .await;
        }
        are_intact
    }

    /// Whether the replica of another broker has passed its check, which this call starts.
    pub(super) async fn is_proved(
        &self,
        broker: BrokerId,
        group: GroupId,
        replica: ReplicaId,
    ) -> bool {
        let mut body = Writer::default();
        body.u32(group.get());
        body.u64(replica.get());
        let body = body.into_bytes().into();
        let directory = self.proposer.directory();
        let asked = directory.request(broker, Op::PEER_CHECK_COPY, body, ANSWER_TIME_MAX);
        let Ok(reply) = asked.await else {
            return false;
        };
        let mut flags = Reader::new(&reply);
        let is_intact = matches!(flags.flag(), Ok(true));
        if matches!(flags.flag(), Ok(true)) {
            self.registry.space().copy_throttle().note_progress(group);
        }
        is_intact
    }
}

/// Answers [`Op::PEER_CHECK_COPY`].
pub(in crate::metadata) fn answer(registry: &Registry, body: &[u8]) -> Result<Bytes, CodecError> {
    let mut request = Reader::new(body);
    let group = GroupId::new(request.u32()?);
    let replica = ReplicaId::new(request.u64()?);
    request.finish()?;
    let mut reply = Writer::default();
    reply.u8(registry.check_copy(group, replica).into());
    reply.u8(registry.take_check_progress(group).into());
    Ok(reply.into_bytes().into())
}
