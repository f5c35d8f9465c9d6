//! Handles the requests of other brokers about metadata, status and leadership.

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{
    Blob, Body, Bounded, BrokerId, ErrorCode, Op, PeerAlarms, PeerConsumers, PeerDelayed,
    PeerExpired, PeerFacts, PeerForward, PeerForwarded, PeerJoined, PeerMember, PeerRanges,
    PeerStart, PeerStatus, PeerTransfer, Text,
};
use tokio::sync::watch;

use crate::auth::PrincipalKey;
use crate::clock::Clock;
use crate::metadata::boundaries::leader::{commit_boundary, find_ids, refusal};
use crate::metadata::brokers::reload_slot::ReloadSlot;
use crate::metadata::error::MetadataError;
use crate::metadata::quorum::first_start::bootstrap_reply;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::reconciler::copy_check;
use crate::metadata::reports::follower_reads::FollowerReads;
use crate::metadata::reports::leaders::Leaders;
use crate::metadata::state::command::LoggedCommand;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::encoding::encode_outcome;
use crate::metadata::state::topology::BrokerRecord;
use crate::metrics::Metrics;
use crate::partition::codec::Writer;
use crate::peers::{BoxFuture, PeerError, RequestHandler};
use crate::replication::GroupError;

/// How long the leader may take to return the members.
const JOIN_TIME_MAX: Duration = Duration::from_secs(2);
/// The body of a forwarded request for the members. Such a request is not forwarded again.
const FORWARDED: Bytes = Bytes::from_static(&[1]);

/// Handles the requests of other brokers.
pub(crate) struct PeerRequestHandler {
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) leaders: Leaders,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Whether an administrator has asked this broker to restart.
    pub(crate) restart: Arc<watch::Sender<bool>>,
    /// The principal that another broker has last reported as delayed.
    pub(crate) delayed: Arc<watch::Sender<Option<PrincipalKey>>>,
    pub(crate) reload: ReloadSlot,
    pub(crate) follower_reads: Arc<FollowerReads>,
    /// Set at the end of the start.
    pub(crate) balancer: OnceLock<Box<dyn RequestHandler>>,
    /// Set when the consumer groups start.
    pub(crate) groups: OnceLock<Box<dyn RequestHandler>>,
}

impl fmt::Debug for PeerRequestHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerRequestHandler").finish_non_exhaustive()
    }
}

/// Handles requests while the metadata is running. Holds a weak reference, because the metadata
/// owns the connections that hold this handler.
#[derive(Debug)]
pub(crate) struct WeakPeerRequestHandler(pub(crate) Weak<PeerRequestHandler>);

impl RequestHandler for WeakPeerRequestHandler {
    fn answer(&self, from: BrokerId, op: Op, body: Bytes) -> BoxFuture<Result<Bytes, PeerError>> {
        let handler = self.0.upgrade();
        Box::pin(async move {
            let Some(handler) = handler else {
                let detail = "the broker is shutting down".to_owned();
                return Err(refusal(ErrorCode::DRAINING, detail));
            };
            match op {
                Op::PEER_FORWARD => handler.handle_forwarded_command(from, &body).await,
                Op::PEER_JOIN => handler.handle_join(body).await,
                Op::PEER_BOOTSTRAP => Ok(bootstrap_reply(&handler.proposer).await.to_bytes()),
                Op::PEER_STATUS => handler.handle_status(from, &body),
                Op::PEER_ALARMS => handler.handle_alarms(from, &body),
                Op::PEER_FACTS => handler.handle_facts(from, &body),
                Op::PEER_START => handler.handle_start(from, &body),
                Op::PEER_CHECK_START => handler.check_start().await,
                Op::PEER_RESTART => handler.check_start().await.inspect(|_| {
                    handler.restart.send_replace(true);
                }),
                Op::PEER_RELOAD => match handler.reload.reload().await {
                    Ok(changed) => Ok(changed.to_bytes()),
                    Err(error) => Err(refusal(error.code, error.detail)),
                },
                Op::PEER_TRANSFER => handler.handle_transfer(&body),
                Op::PEER_CHECK_COPY => copy_check::answer(handler.leaders.registry(), &body)
                    .map_err(|error| refusal(ErrorCode::MALFORMED, error.to_string())),
                Op::PEER_RETENTION => handler.handle_retention(&body).await,
                Op::PEER_RANGES => handler.handle_ranges(&body),
                Op::PEER_FOLLOWED => handler.handle_followed(&body),
                Op::PEER_CONSUMERS => handler.handle_consumers(&body),
                Op::PEER_DELAYED => handler.handle_delayed(&body),
                Op::PEER_LOAD | Op::PEER_BALANCE => {
                    started(&handler.balancer)?.answer(from, op, body).await
                }
                Op::PEER_FIND_OLDER => started(&handler.groups)?.answer(from, op, body).await,
                Op::PEER_FIND_IDS => find_ids(handler.leaders.registry(), &body).await,
                Op::PEER_COMMIT_BOUNDARY => {
                    commit_boundary(handler.leaders.registry(), &body).await
                }
                Op::PEER_CLIENTS => {
                    let now = handler.clock.monotonic();
                    Ok(handler.metrics.principals.report(now).to_bytes())
                }
                Op::PEER_FIGURES => Ok(handler.metrics.figures().to_bytes()),
                _ => Err(refusal(
                    ErrorCode::UNKNOWN_FRAME,
                    format!("this broker does not support requests of type {}", op.get()),
                )),
            }
        })
    }
}

impl PeerRequestHandler {
    async fn check_start(&self) -> Result<Bytes, PeerError> {
        match self.reload.check_start().await {
            Ok(()) => Ok(Bytes::new()),
            Err(error) => Err(refusal(error.code, error.detail)),
        }
    }

    fn handle_status(&self, from: BrokerId, body: &[u8]) -> Result<Bytes, PeerError> {
        let status = PeerStatus::from_bytes(body).map_err(|error| malformed(&error))?;
        self.leaders.handle_status(from, status);
        Ok(Bytes::new())
    }

    fn handle_alarms(&self, from: BrokerId, body: &[u8]) -> Result<Bytes, PeerError> {
        let alarms = PeerAlarms::from_bytes(body).map_err(|error| malformed(&error))?;
        self.leaders.handle_alarms(from, alarms);
        Ok(Bytes::new())
    }

    fn handle_facts(&self, from: BrokerId, body: &[u8]) -> Result<Bytes, PeerError> {
        let facts = PeerFacts::from_bytes(body).map_err(|error| malformed(&error))?;
        self.leaders.handle_facts(from, facts);
        Ok(Bytes::new())
    }

    fn handle_start(&self, from: BrokerId, body: &[u8]) -> Result<Bytes, PeerError> {
        let start = PeerStart::from_bytes(body).map_err(|error| malformed(&error))?;
        self.leaders.handle_start(from, start);
        Ok(Bytes::new())
    }

    fn handle_delayed(&self, body: &[u8]) -> Result<Bytes, PeerError> {
        let report = PeerDelayed::from_bytes(body).map_err(|error| malformed(&error))?;
        self.delayed
            .send_replace(Some(PrincipalKey::new(report.principal)));
        Ok(Bytes::new())
    }

    fn handle_ranges(&self, body: &[u8]) -> Result<Bytes, PeerError> {
        let request = PeerRanges::from_bytes(body).map_err(|error| malformed(&error))?;
        Ok(self.leaders.ranges(&request).to_bytes())
    }

    fn handle_followed(&self, body: &[u8]) -> Result<Bytes, PeerError> {
        let request = PeerRanges::from_bytes(body).map_err(|error| malformed(&error))?;
        self.follower_reads.note_remote_readers(&request.groups);
        Ok(self.leaders.ranges(&request).to_bytes())
    }

    fn handle_consumers(&self, body: &[u8]) -> Result<Bytes, PeerError> {
        let request = PeerConsumers::from_bytes(body).map_err(|error| malformed(&error))?;
        let reply = self.leaders.led_consumers(&request).ok_or_else(|| {
            let detail = "this broker does not lead all of these partitions".to_owned();
            refusal(ErrorCode::NOT_LEADER, detail)
        })?;
        Ok(reply.to_bytes())
    }

    async fn handle_retention(&self, body: &[u8]) -> Result<Bytes, PeerError> {
        let request = PeerExpired::from_bytes(body).map_err(|error| malformed(&error))?;
        let registry = self.leaders.registry();
        let now = self.clock.now_micros();
        Ok(registry.expiring_records(&request, now).await.to_bytes())
    }

    fn handle_transfer(&self, body: &[u8]) -> Result<Bytes, PeerError> {
        let PeerTransfer { group, to } =
            PeerTransfer::from_bytes(body).map_err(|error| malformed(&error))?;
        let found = self.leaders.registry().by_group(group);
        let target = found.and_then(|partition| {
            let mut holders = partition
                .members()
                .holders()
                .collect::<Vec<_>>()
                .into_iter();
            let (replica, _) = holders.find(|(_, broker)| *broker == to)?;
            Some((partition, replica))
        });
        match target {
            Some((partition, replica)) if partition.is_ready_leader() => {
                self.leaders.request_transfer(&partition, replica);
                Ok(Bytes::new())
            }
            Some(_) => Err(refusal(
                ErrorCode::NOT_LEADER,
                format!("this broker does not lead group {group}"),
            )),
            None => Err(refusal(
                ErrorCode::INVALID_ARGUMENT,
                format!("broker {to} has no replica of group {group}"),
            )),
        }
    }

    async fn handle_forwarded_command(
        &self,
        from: BrokerId,
        body: &[u8],
    ) -> Result<Bytes, PeerError> {
        let PeerForward { command } =
            PeerForward::from_bytes(body).map_err(|error| malformed(&error))?;
        let encoded = command.into_bytes();
        let command_id = LoggedCommand::decode(&encoded)
            .map_err(|error| malformed(&error))?
            .command_id;
        if command_id.broker != from {
            let detail = format!(
                "broker {from} sent a command with the id of broker {}",
                command_id.broker
            );
            return Err(refusal(ErrorCode::PROTOCOL_VIOLATION, detail));
        }
        let answer = match self.proposer.propose_here(encoded).await {
            Ok(outcome) => committed_reply(&outcome),
            Err(failure) => self.failure_reply(&failure),
        };
        Ok(answer.to_bytes())
    }

    fn failure_reply(&self, failure: &GroupError) -> PeerForwarded {
        let mut error = MetadataError::of_failure(failure);
        let mut hint = Writer::default();
        if matches!(failure, GroupError::NotLeader { .. })
            && let Some(leader) = self.proposer.leader()
        {
            error.code = ErrorCode::NOT_LEADER;
            hint.u16(leader.get());
        }
        PeerForwarded {
            code: error.code,
            detail: Text::clipped(&error.detail),
            effect: blob(hint),
        }
    }

    /// Returns the members to a broker that was added or replaced. That broker must learn its
    /// newest replica of group 0, so only a leader that has confirmed its leadership responds.
    async fn handle_join(&self, body: Bytes) -> Result<Bytes, PeerError> {
        let barrier = self.proposer.group().read_barrier().await;
        if barrier.is_ok() {
            return Ok(self.list_members().to_bytes());
        }
        let directory = self.proposer.directory();
        match self.proposer.leader() {
            Some(leader) if leader != directory.own_id && body != FORWARDED => {
                let op = Op::PEER_JOIN;
                directory
                    .request(leader, op, FORWARDED, JOIN_TIME_MAX)
                    .await
            }
            _ => Err(refusal(
                ErrorCode::LEADER_UNKNOWN,
                "the metadata group has no known leader".to_owned(),
            )),
        }
    }

    fn list_members(&self) -> PeerJoined {
        let state = self.proposer.directory().applied.state.read();
        let brokers = state.topology.brokers().iter();
        PeerJoined {
            birth: Bounded::clipped(state.initial_voters.iter().copied()),
            members: Bounded::clipped(brokers.map(|(id, broker)| member(*id, broker))),
        }
    }
}

fn member(id: BrokerId, broker: &BrokerRecord) -> PeerMember {
    PeerMember {
        id,
        name: Text::clipped(&broker.name),
        client_address: Text::clipped(&broker.client_address),
        peer_address: Text::clipped(&broker.peer_address),
        storage: broker.storage,
        replica: broker.replica,
    }
}

/// The command was committed. Its outcome says whether it was refused.
fn committed_reply(outcome: &Result<Effect, MetadataError>) -> PeerForwarded {
    let mut effect = Writer::default();
    encode_outcome(&mut effect, outcome);
    PeerForwarded {
        code: ErrorCode::OK,
        detail: Text::default(),
        effect: blob(effect),
    }
}

/// An encoded outcome is far smaller than the limit.
fn blob<const N: usize>(writer: Writer) -> Blob<N> {
    Blob::new(writer.into_bytes()).unwrap_or(Blob::empty())
}

fn malformed(error: &dyn fmt::Display) -> PeerError {
    refusal(ErrorCode::MALFORMED, error.to_string())
}

fn started(handler: &OnceLock<Box<dyn RequestHandler>>) -> Result<&dyn RequestHandler, PeerError> {
    let starting = || {
        refusal(
            ErrorCode::LEADER_NOT_READY,
            "the broker is starting".to_owned(),
        )
    };
    handler.get().map(Box::as_ref).ok_or_else(starting)
}
