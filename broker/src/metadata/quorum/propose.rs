//! Proposes this broker's commands to group 0, one at a time. Each is applied exactly once, even
//! across leader changes and retries.
//!
//! The state therefore remembers one result per broker, and a command that its broker has abandoned
//! can never take effect after a later one. A forwarded command may have 60,000 bytes, and a larger
//! one is refused with QRT-0408.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::internal::Backoff;
use quorate_protocol::{Blob, Body, BrokerId, ErrorCode, GroupTag, Op, PeerForward, PeerForwarded};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::metadata::error::MetadataError;
use crate::metadata::quorum::directory::BrokerDirectory;
use crate::metadata::state::apply::State;
use crate::metadata::state::command::{Command, CommandId, LoggedCommand};
use crate::metadata::state::effect::Effect;
use crate::metadata::state::encoding::decode_outcome;
use crate::metadata::state::machine::{MetadataMachine, Proposal};
use crate::partition::codec::Reader;
use crate::peers::PeerError;
use crate::replication::{Group, GroupError, RaftRole};

/// The deadline for a command, over all attempts.
const PROPOSE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a broker may take to reply to a forwarded command.
const FORWARD_TIME_MAX: Duration = Duration::from_secs(2);
/// The initial and the maximum backoff between attempts.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));

/// Numbers this broker's commands and proposes them.
pub(crate) struct Proposer {
    incarnation: u64,
    tag: GroupTag,
    group: Group<MetadataMachine>,
    directory: BrokerDirectory,
    /// The number of the last command. Locked until that command is finished: the replicated state
    /// remembers only the newest command of each broker.
    last: Mutex<u64>,
}

impl fmt::Debug for Proposer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposer")
            .field("incarnation", &self.incarnation)
            .field("tag", &self.tag)
            .finish_non_exhaustive()
    }
}

/// The result of one attempt.
enum Attempt {
    /// The command is in the log, with this outcome.
    Committed(Result<Effect, MetadataError>),
    /// The attempt failed, and so would any other.
    Rejected(MetadataError),
    /// Another attempt may succeed. `uncertain`: this attempt may still be committed.
    Retry {
        error: MetadataError,
        uncertain: bool,
    },
    /// Another broker leads group 0.
    Redirect(BrokerId),
}

/// What the next attempt needs to know about the earlier ones.
struct RetryState {
    error: MetadataError,
    /// An earlier attempt may have been committed, or may still be.
    uncertain: bool,
    leader_hint: Option<BrokerId>,
    next_target: usize,
    backoff: Backoff,
}

impl Proposer {
    pub(crate) fn new(
        incarnation: u64,
        group: Group<MetadataMachine>,
        directory: BrokerDirectory,
    ) -> Self {
        Self {
            incarnation,
            tag: directory.origin.tag(),
            group,
            directory,
            last: Mutex::new(0),
        }
    }

    /// This broker's replica of group 0.
    pub(crate) const fn group(&self) -> &Group<MetadataMachine> {
        &self.group
    }

    /// Whether this broker's replica of group 0 has stopped, so that it receives no more metadata.
    pub(crate) fn has_ended(&self) -> bool {
        self.group.watch().has_changed().is_err()
    }

    /// The incarnation of group 0.
    pub(crate) const fn tag(&self) -> GroupTag {
        self.tag
    }

    pub(crate) const fn directory(&self) -> &BrokerDirectory {
        &self.directory
    }

    /// The leader of group 0, if known.
    pub(crate) fn leader(&self) -> Option<BrokerId> {
        let leader = self.group.status().leader?;
        self.directory.broker_of(leader)
    }

    /// Whether the state contains a command that this broker sent since its start.
    pub(crate) fn has_applied_own_command(&self, state: &State) -> bool {
        let last = state.proposers.get(&self.directory.own_id);
        last.is_some_and(|last| last.incarnation == self.incarnation)
    }

    /// Proposes a command and returns its outcome. Cancel safe: if dropped, the command may or may
    /// not be applied.
    ///
    /// # Errors
    /// The command was refused, or its outcome is not known at the deadline.
    pub(crate) async fn propose(&self, command: &Command) -> Result<Effect, MetadataError> {
        let mut retries = RetryState::new();
        let tried = timeout(
            PROPOSE_TIME_MAX,
            self.retry_until_final(command, &mut retries),
        )
        .await;
        tried.unwrap_or_else(|_| Err(retries.into_error()))
    }

    /// Returns once a majority has confirmed that this broker's topology has every change from
    /// before the call. Cancel safe.
    ///
    /// # Errors
    /// No majority answers before the deadline.
    pub(crate) async fn catch_up(&self) -> Result<(), MetadataError> {
        // Every version knows this command, and without replicas it changes nothing.
        let nothing = Command::ReplicasRemoved {
            broker: self.directory.own_id,
            replicas: Vec::new(),
        };
        self.catch_up_with(&nothing).await
    }

    /// Like [`Self::catch_up`], with a command that is harmless if it commits after a failure was
    /// reported.
    pub(crate) async fn catch_up_with(&self, command: &Command) -> Result<(), MetadataError> {
        let unconfirmed = |reason: &str| {
            let detail = format!(
                "broker {} cannot confirm with a majority that its metadata is current ({reason}): try again, or use \
                 another broker",
                self.directory.own_id
            );
            MetadataError::new(ErrorCode::LEADER_UNKNOWN, detail)
        };
        let epoch = match self.propose(command).await {
            Ok(Effect::Applied { epoch }) => epoch,
            Ok(_) => return Err(unconfirmed("the command had an unexpected effect")),
            Err(error) if error.code == ErrorCode::DISK_FULL => return Err(error),
            Err(error) => return Err(unconfirmed(&error.detail)),
        };
        let mut topology = self.directory.applied.topology.subscribe();
        let applied = topology.wait_for(|topology| topology.epoch() >= epoch);
        match timeout(PROPOSE_TIME_MAX, applied).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(unconfirmed("it has not received the newest changes")),
        }
    }

    async fn retry_until_final(
        &self,
        command: &Command,
        retries: &mut RetryState,
    ) -> Result<Effect, MetadataError> {
        let mut last = self.last.lock().await;
        *last += 1;
        let command_id = CommandId {
            broker: self.directory.own_id,
            incarnation: self.incarnation,
            sequence: *last,
        };
        let encoded = Bytes::from(LoggedCommand::encode(command_id, command));
        let mut status = self.group.watch();
        loop {
            status.mark_unchanged();
            // An attempt that is cancelled may still be committed.
            let uncertain = std::mem::replace(&mut retries.uncertain, true);
            let attempt = self.attempt(&encoded, retries).await;
            retries.uncertain = uncertain;
            match attempt {
                Attempt::Committed(outcome) => return outcome,
                Attempt::Rejected(error) => return Err(retries.final_error(error)),
                Attempt::Redirect(leader) => retries.leader_hint = Some(leader),
                Attempt::Retry { error, uncertain } => retries.failed(error, uncertain),
            }
            // Retries early if the leader of the group changes.
            if let Ok(Err(_)) = timeout(retries.backoff.next_wait(), status.changed()).await {
                return Err(retries.final_error(MetadataError::of_failure(&GroupError::Poisoned)));
            }
        }
    }

    async fn attempt(&self, encoded: &Bytes, retries: &mut RetryState) -> Attempt {
        if self.group.status().role == RaftRole::Leader {
            return match self.propose_here(encoded.clone()).await {
                Ok(outcome) => Attempt::Committed(outcome),
                Err(failure) => Attempt::of_failure(&failure),
            };
        }
        let known = retries.leader_hint.take().or_else(|| self.leader());
        let others = self.directory.others();
        let next = || {
            others
                .get(retries.next_target.checked_rem(others.len())?)
                .copied()
        };
        let Some(to) = known
            .filter(|to| *to != self.directory.own_id)
            .or_else(next)
        else {
            return Attempt::Retry {
                error: no_leader(),
                uncertain: false,
            };
        };
        retries.next_target = retries.next_target.wrapping_add(1);
        self.forward(to, encoded).await
    }

    async fn forward(&self, to: BrokerId, encoded: &Bytes) -> Attempt {
        let command = match Blob::new(encoded.clone()) {
            Ok(command) => command,
            Err(error) => {
                let detail = format!("the metadata command cannot be forwarded: {error}");
                return Attempt::Rejected(MetadataError::invalid(detail));
            }
        };
        let body = PeerForward { command }.to_bytes();
        let asked = self
            .directory
            .request(to, Op::PEER_FORWARD, body, FORWARD_TIME_MAX)
            .await;
        match asked.map(|answer| PeerForwarded::from_bytes(&answer)) {
            Ok(Ok(forwarded)) => Attempt::of_answer(&forwarded),
            Ok(Err(error)) => Attempt::Retry {
                error: MetadataError::new(ErrorCode::MALFORMED, error.to_string()),
                uncertain: true,
            },
            Err(error) => Attempt::of_peer(to, error),
        }
    }

    /// Proposes an encoded command to this broker's own replica.
    pub(crate) async fn propose_here(
        &self,
        encoded: Bytes,
    ) -> Result<Result<Effect, MetadataError>, GroupError> {
        let ticket = self.group.propose(Proposal::command(encoded)).await?;
        Ok(ticket.await?.into_outcome())
    }
}

impl Attempt {
    fn of_failure(failure: &GroupError) -> Self {
        let error = MetadataError::of_failure(failure);
        match failure {
            GroupError::NotLeader { .. } | GroupError::NotReady => Self::Retry {
                error,
                uncertain: false,
            },
            GroupError::Unknown => Self::Retry {
                error,
                uncertain: true,
            },
            _ => Self::Rejected(error),
        }
    }

    fn of_peer(to: BrokerId, error: PeerError) -> Self {
        let detail = format!("broker {to}: {}", error.detail);
        Self::Retry {
            error: MetadataError::new(error.code, detail),
            uncertain: error.sent,
        }
    }

    fn of_answer(answer: &PeerForwarded) -> Self {
        let effect = answer.effect.as_bytes();
        if answer.code.is_ok() {
            let mut reader = Reader::new(effect);
            return match decode_outcome(&mut reader) {
                Ok(outcome) => Self::Committed(outcome),
                Err(error) => Self::Retry {
                    error: MetadataError::new(ErrorCode::MALFORMED, error.to_string()),
                    uncertain: true,
                },
            };
        }
        if answer.code == ErrorCode::NOT_LEADER
            && let Ok(leader) = Reader::new(effect).u16()
        {
            return Self::Redirect(BrokerId::new(leader));
        }
        let error = MetadataError::new(answer.code, answer.detail.as_str().to_owned());
        match answer.code {
            ErrorCode::LEADER_UNKNOWN | ErrorCode::LEADER_NOT_READY | ErrorCode::DRAINING => {
                Self::Retry {
                    error,
                    uncertain: false,
                }
            }
            ErrorCode::AMBIGUOUS_COMMIT => Self::Retry {
                error,
                uncertain: true,
            },
            _ => Self::Rejected(error),
        }
    }
}

impl RetryState {
    fn new() -> Self {
        Self {
            error: no_leader(),
            uncertain: false,
            leader_hint: None,
            next_target: 0,
            backoff: Backoff::new(PAUSES.0, PAUSES.1),
        }
    }

    fn failed(&mut self, error: MetadataError, uncertain: bool) {
        self.error = error;
        self.uncertain |= uncertain;
    }

    /// The error after an attempt that failed permanently. An earlier attempt may still be
    /// committed.
    fn final_error(&self, error: MetadataError) -> MetadataError {
        if self.uncertain {
            MetadataError::new(ErrorCode::AMBIGUOUS_COMMIT, error.detail)
        } else {
            error
        }
    }

    /// The error at the deadline.
    fn into_error(self) -> MetadataError {
        let code = if self.uncertain {
            ErrorCode::AMBIGUOUS_COMMIT
        } else {
            ErrorCode::LEADER_UNKNOWN
        };
        let detail = format!(
            "the metadata group did not answer in time: {}",
            self.error.detail
        );
        MetadataError::new(code, detail)
    }
}

fn no_leader() -> MetadataError {
    let detail = "the metadata group has no known leader".to_owned();
    MetadataError::new(ErrorCode::LEADER_UNKNOWN, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_is_ambiguous_when_an_attempt_may_be_committed() {
        let full = || MetadataError::new(ErrorCode::DISK_FULL, "disk full".to_owned());
        let mut retries = RetryState::new();
        assert_eq!(retries.final_error(full()).code, ErrorCode::DISK_FULL);
        retries.failed(no_leader(), false);
        assert_eq!(retries.final_error(full()).code, ErrorCode::DISK_FULL);
        retries.failed(no_leader(), true);
        retries.failed(no_leader(), false);
        assert_eq!(
            retries.final_error(full()).code,
            ErrorCode::AMBIGUOUS_COMMIT
        );
        assert_eq!(retries.into_error().code, ErrorCode::AMBIGUOUS_COMMIT);
    }
}
