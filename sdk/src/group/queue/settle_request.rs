//! Sends the answers for records of one partition to its current leader.

use std::sync::Arc;

use quorate_protocol::{
    AnswerDeliveries, AnswerLeases, Bounded, DeliveriesAnswered, ErrorCode, HoldMode, Outcome,
    Text, rpc,
};

use crate::connection::Rejected;
use crate::core::{Core, Hedging};
use crate::error::{Error, Result};
use crate::routing::leadership::LeaderAttempts;
use crate::runtime::timers::Timers;
use crate::topology::PartitionRef;

const HOW_TO_CHECK: &str = "send them again: records that are answered already come back as lost";

/// Asks until a leader has decided. Also returns whether an earlier attempt may have been stored.
pub(super) async fn ask_leader(
    core: &Arc<Core>,
    request: &AnswerDeliveries,
) -> Result<(DeliveriesAnswered, bool)> {
    let limit = core.options.client.request_timeout;
    let answered = core
        .executor
        .timeout(limit, Box::pin(ask_until_decided(core, request)))
        .await;

    answered.unwrap_or_else(|_| {
        let message = format!("no broker has stored the answers within {limit:?}");
        let error = Error::new(ErrorCode::TIMEOUT, message);
        Err(error.with_unknown_outcome("they may be stored", HOW_TO_CHECK))
    })
}

/// The error of one request, as that of the whole call. `may_be_stored`: another request or attempt
/// of the call may have stored answers, so the call must not report that nothing was changed.
pub(super) fn error_of_call(error: Error, may_be_stored: bool) -> Error {
    if may_be_stored && error.outcome() == Outcome::NotApplied {
        // The help stays, because sending the answers again would not remove the cause.
        let help = error.help().unwrap_or(HOW_TO_CHECK).to_owned();
        error.with_unknown_outcome("some of the answers may be stored", &help)
    } else {
        error
    }
}

async fn ask_until_decided(
    core: &Arc<Core>,
    request: &AnswerDeliveries,
) -> Result<(DeliveriesAnswered, bool)> {
    let answers = &request.leases;
    let mut attempts = LeaderAttempts::new(core);
    let mut may_be_stored = false;

    loop {
        let name = match look_up_topic(core, answers).await {
            Ok(name) => name,
            Err(error) if error.is_retryable() => {
                attempts.back_off().await;
                continue;
            }
            Err(error) => return Err(error_of_call(error, may_be_stored)),
        };
        let partition = PartitionRef {
            name: &name,
            topic: answers.topic,
            partition: answers.partition,
        };

        let is_repetition = may_be_stored;
        let attempt = async {
            let leader = attempts.leader(partition)?;
            let asking = async {
                let link = core.pool.connection_to(leader).await?;
                may_be_stored = true;
                let limit = core.options.client.request_timeout;
                Ok(core
                    .request(&link, rpc::ANSWER_DELIVERIES, request, limit)
                    .await?)
            };
            core.while_leader_unchanged(partition, leader, asking).await
        };

        let failure = match attempt.await {
            Ok(reply) if reply.leases.settled.decided => return Ok((reply, is_repetition)),
            Ok(_) => {
                may_be_stored = is_repetition;
                let why = "the broker does not lead the partition, or waits for a member's claim";
                Rejected::from(Error::new(ErrorCode::NOT_LEADER, why))
            }
            Err(failure) if failure.error.is_retryable() => failure,
            Err(failure) => return Err(error_of_call(failure.error, is_repetition)),
        };
        attempts
            .wait(partition, &failure.error, failure.leader)
            .await;
    }
}

/// Makes the leaders of a receipt's topic known, and returns its name. A receipt has only its id.
async fn look_up_topic(core: &Core, answers: &AnswerLeases) -> Result<String> {
    if let Some(name) = core.topology.name_of(answers.topic) {
        core.topic(&name, false).await?;
        return Ok(name);
    }

    let name = Box::pin(ask_for_name(core, answers)).await?.into_string();
    core.topic_now(&name, false).await?;
    Ok(name)
}

async fn ask_for_name(core: &Core, answers: &AnswerLeases) -> Result<Text<128>> {
    // Every broker names the topic in its reply, also to a request without answers.
    let leases = AnswerLeases {
        done: Bounded::empty(),
        failed: Bounded::empty(),
        extended: Bounded::empty(),
        held: Bounded::empty(),
        hold_ms: 0,
        park: false,
        ..answers.clone()
    };
    let empty = AnswerDeliveries {
        leases,
        numbers: Bounded::empty(),
        mode: HoldMode::TAKE,
        worker: None,
    };

    let asking = core.ask(rpc::ANSWER_DELIVERIES, &empty, Hedging::IfLate);
    Ok(asking.await?.leases.topic)
}
