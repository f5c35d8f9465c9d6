//! One check: learns from the leader of group 0 what is committed, and waits until this broker has
//! applied that (Raft's read index). Also the leader's side of it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{BrokerId, ErrorCode, LogIndex, Op};

use crate::metadata::error::MetadataError;
use crate::metadata::quorum::propose::Proposer;
use crate::partition::codec::{Reader, Writer};
use crate::peers::{BoxFuture, PeerError, RequestHandler};
use crate::replication::RaftRole;

/// How long a check may take.
pub(super) const CHECK_TIME_MAX: Duration = Duration::from_secs(2);
const NO_ANSWER: &str = "the metadata leader or its majority does not answer";
const NOT_APPLIED: &str = "it does not receive or store the newest changes";

/// Runs one check. Cancel safe.
///
/// # Errors
/// Why the check has failed, for operators.
pub(super) async fn check(proposer: &Proposer) -> Result<(), &'static str> {
    let mut status = proposer.group().watch();
    let leader = status.borrow().leader;
    let mut obstacle = NO_ANSWER;
    let checking = async {
        let index = read_index(proposer).await?;
        obstacle = NOT_APPLIED;
        let mut progress = proposer.group().watch();
        let applied = progress.wait_for(|status| status.applied >= index).await;
        applied.map(drop).map_err(|_| NOT_APPLIED)
    };
    let checked = tokio::select! {
        biased;
        checked = checking => Some(checked),
        // A leader that was replaced may never answer.
        _ = status.wait_for(|status| status.leader != leader) => None,
        () = tokio::time::sleep(CHECK_TIME_MAX) => None,
    };
    checked.unwrap_or(Err(obstacle))
}

/// The index that this broker has to apply.
async fn read_index(proposer: &Proposer) -> Result<LogIndex, &'static str> {
    let group = proposer.group();
    let directory = proposer.directory();
    if group.status().role == RaftRole::Leader {
        return confirmed_index(proposer).await.map_err(|_| NO_ANSWER);
    }
    let leader = proposer.leader().ok_or("it knows no metadata leader")?;
    let asked = directory.request(leader, Op::PEER_READ_INDEX, Bytes::new(), CHECK_TIME_MAX);
    let reply = asked.await.map_err(|_| NO_ANSWER)?;
    let index = Reader::new(&reply).u64();
    index
        .map(LogIndex::new)
        .map_err(|_| "the reply of the metadata leader is malformed")
}

/// On the leader: an index that covers every entry that was committed before the call.
async fn confirmed_index(proposer: &Proposer) -> Result<LogIndex, MetadataError> {
    let group = proposer.group();
    let confirmed = group.read_barrier().await;
    confirmed.map_err(|failure| MetadataError::of_failure(&failure))?;
    // The status is published after the barrier is answered, so it could be older.
    let closed = || MetadataError::new(ErrorCode::DRAINING, "group 0 is closed".to_owned());
    Ok(group.inspect().await.ok_or_else(closed)?.applied)
}

/// Answers [`Op::PEER_READ_INDEX`], and passes on the other requests of brokers.
#[derive(Debug)]
pub(crate) struct ReadIndexHandler<H> {
    /// Weak, because the proposer owns the connections that hold this handler.
    pub(crate) proposer: Weak<Proposer>,
    pub(crate) others: H,
}

impl<H: RequestHandler> RequestHandler for ReadIndexHandler<H> {
    fn answer(&self, from: BrokerId, op: Op, body: Bytes) -> BoxFuture<Result<Bytes, PeerError>> {
        let proposer: Option<Arc<_>> = self.proposer.upgrade();
        let Some(proposer) = proposer.filter(|_| op == Op::PEER_READ_INDEX) else {
            return self.others.answer(from, op, body);
        };
        Box::pin(async move {
            let index = confirmed_index(&proposer)
                .await
                .map_err(|error| PeerError {
                    code: error.code,
                    detail: error.detail,
                    sent: true,
                })?;
            let mut reply = Writer::default();
            reply.u64(index.get());
            Ok(reply.into_bytes().into())
        })
    }
}
