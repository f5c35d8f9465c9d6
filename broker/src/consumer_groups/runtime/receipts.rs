//! Handles answers for work queue records that come by receipt, from any process, instead of from a
//! member's stream.

use std::time::Duration;

use quorate_protocol::{
    AnswerDeliveries, Bounded, DeliveriesAnswered, ErrorCode, GroupOrder, HoldMode, LeasesAnswered,
    LeasesSettled, Text, TopicPatterns,
};
use tokio::sync::oneshot;

use crate::auth::Principal;
use crate::consumer_groups::release::side_effects::MemberProfile;
use crate::consumer_groups::runtime::dispatcher::Input;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::consumer_groups::strategy::events::{DeadLetterWriter, ReceiptAnswers, UnusedAnswers};
use crate::partition::cursors::GroupCursor;

/// Maximum duration of a receipt lease.
const HOLD_MAX: Duration = Duration::from_secs(7 * 86_400);

fn settled(unused: Option<&UnusedAnswers>) -> LeasesSettled {
    LeasesSettled {
        decided: unused.is_some(),
        lost: Bounded::clipped(unused.iter().flat_map(|unused| unused.lost.iter().copied())),
    }
}

impl ConsumerGroups {
    /// Settles records that a member has and grants receipt leases, if this broker leads their
    /// partition. Leaves dead letters to the caller. `topic` is the name of the records' topic.
    ///
    /// # Errors
    /// There is no such group, the lease is too long, or the log could not be written.
    pub(crate) async fn answer_deliveries(
        &self,
        request: AnswerDeliveries,
        principal: &Principal,
        topic: &str,
    ) -> Result<DeliveriesAnswered, GroupError> {
        if !matches!(
            request.mode,
            HoldMode::TAKE | HoldMode::TAKE_SEVERAL | HoldMode::KEEP | HoldMode::RESUME
        ) {
            let detail = format!("this broker knows no lease of the kind {:?}", request.mode);
            return Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }

        let wanted = request.leases;
        if Duration::from_millis(wanted.hold_ms) > HOLD_MAX {
            let detail = format!(
                "a record is held for at most {} ms, not {}",
                HOLD_MAX.as_millis(),
                wanted.hold_ms
            );
            return Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }

        let group = self.group(wanted.group.as_str())?;
        let dead_letter = group.settings.dead_letter.as_str();
        let caller = MemberProfile {
            principal: principal.clone(),
            topics: TopicPatterns::new([topic].into_iter())
                .expect("the name of a topic is a pattern"),
            named: Vec::new(),
        };
        let withholds = || {
            caller
                .inherited(&self.shared.parts.metadata.access_rules(), &group)
                .withholds_dead_letters
        };
        // A group may consume its own dead-letter topic.
        let parks =
            wanted.park || dead_letter == topic || (!wanted.failed.is_empty() && withholds());

        let partition = self
            .shared
            .parts
            .partitions
            .get(wanted.topic, wanted.partition);
        let generation = partition.as_ref().and_then(|partition| {
            partition
                .cursors()
                .read()
                .get(group.id)
                .map(GroupCursor::generation)
        });

        let wanted = ReceiptAnswers {
            answers: wanted,
            mode: request.mode,
            worker: request
                .worker
                .map(|worker| (Text::clipped(&principal.to_string()), worker)),
            numbers: request.numbers.into_iter().collect(),
            dead_letters: if parks {
                DeadLetterWriter::None
            } else {
                DeadLetterWriter::Caller
            },
        };

        let unused = self.take_receipts(wanted).await?;
        let leases = LeasesAnswered {
            settled: settled(unused.as_ref()),
            topic: Text::clipped(topic),
            dead_letter: Text::clipped(dead_letter),
            generation: generation.unwrap_or_default(),
            to_copy: Bounded::clipped(unused.unwrap_or_default().to_copy),
        };

        let cursors = partition
            .as_ref()
            .map(|partition| partition.cursors().read());
        let cursor = cursors.as_ref().and_then(|cursors| cursors.get(group.id));
        let lost = leases.settled.lost.iter().copied();
        let finished =
            lost.filter(|offset| cursor.is_some_and(|cursor| !cursor.is_unsettled(*offset)));
        Ok(DeliveriesAnswered {
            finished: Bounded::clipped(finished),
            leases,
        })
    }

    /// `None` if this broker does not lead the partition, or cannot validate the receipts yet.
    async fn take_receipts(
        &self,
        wanted: ReceiptAnswers,
    ) -> Result<Option<UnusedAnswers>, GroupError> {
        let answers = &wanted.answers;
        let group = self.group(answers.group.as_str())?;
        let partition = self
            .shared
            .parts
            .partitions
            .get(answers.topic, answers.partition);
        let Some(partition) = partition.filter(|partition| partition.leadership().borrow().ready)
        else {
            return Ok(None);
        };
        let is_queue = group.settings.order != GroupOrder::Partition;
        if !is_queue || partition.cursors().read().get(group.id).is_none() {
            let detail = format!(
                "group {} has given out no receipts for {}: answer to the group that the records were taken from",
                group.name,
                partition.spec().label()
            );
            return Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }
        let (unused, found) = oneshot::channel();
        let (stored, result) = oneshot::channel();
        let input = |(unused, stored)| Input::SettleReceipts {
            wanted: Box::new(wanted),
            unused,
            stored,
        };
        self.send(&group, input, (unused, stored)).await?;
        let Ok(Some(unused)) = found.await else {
            return Ok(None);
        };
        let code = result.await.unwrap_or(ErrorCode::AMBIGUOUS_COMMIT);
        if code.is_ok() {
            Ok(Some(unused))
        } else {
            let detail = format!("the answers were not stored: {}", code.name());
            Err(GroupError::new(code, detail))
        }
    }
}
