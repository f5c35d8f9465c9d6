//! Retries one record of a consumer group, or marks it as done.

use quorate_protocol::{ChangeJob, ErrorCode, JobChanged, Offset};
use tokio::sync::oneshot;

use crate::consumer_groups::log::lag::range;
use crate::consumer_groups::runtime::dispatcher::{Input, JobRequest};
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::consumer_groups::strategy::jobs::{JobAction, JobChange, JobRefusal};
use crate::partition::cursors::GroupCursor;

/// How far a record may be beyond the last settled one. The cursor stores a bit for each between.
const AHEAD_MAX: u64 = 1 << 26;

impl ConsumerGroups {
    /// Returns once the change is committed.
    ///
    /// # Errors
    /// There is no such group, this broker does not lead the partition, the record is not
    /// unfinished, or the log could not be written.
    pub(crate) async fn change_job(
        &self,
        wanted: &ChangeJob,
        action: JobAction,
    ) -> Result<JobChanged, GroupError> {
        let ChangeJob { name, at, offset } = wanted;
        let error = |code, why: &str| {
            let record = format!("{}/{}@{offset}", at.topic, at.partition);
            GroupError::new(code, format!("{record} of group {name}: {why}"))
        };
        let group = self.group(name.as_str())?;
        let mut led = self.led_in(at.topic.as_str()).into_iter();
        let Some(partition) = led.find(|led| led.spec().partition == at.partition) else {
            return Err(error(
                ErrorCode::NOT_LEADER,
                "this broker does not lead the partition",
            ));
        };
        let writable = partition.copy_status().check_writable();
        writable.map_err(|refusal| error(refusal.code, &refusal.detail))?;
        let reach = partition
            .cursors()
            .read()
            .get(group.id)
            .map(GroupCursor::reach);
        check_offset(*offset, range(&partition), reach)
            .map_err(|why| error(ErrorCode::PRECONDITION_FAILED, why))?;
        let (decided, decision) = oneshot::channel();
        let (stored, result) = oneshot::channel();
        let request = JobRequest {
            partition: (partition.spec().topic, at.partition),
            change: JobChange {
                offset: *offset,
                action,
            },
            decided,
            stored,
        };
        // The dispatcher does not retire while this sender exists.
        let inputs = self.send(&group, Input::ChangeJob, request).await?;
        let decision = decision.await.unwrap_or(Err(JobRefusal::Undecided));
        drop(inputs);
        let was = decision.map_err(|refusal| {
            let (code, why) = explanation(refusal);
            error(code, why)
        })?;
        match result.await.unwrap_or(ErrorCode::AMBIGUOUS_COMMIT) {
            ErrorCode::OK => Ok(JobChanged { was }),
            // A write that was in flight when the leader changed may still be committed.
            ErrorCode::NOT_LEADER | ErrorCode::AMBIGUOUS_COMMIT => Err(error(
                ErrorCode::AMBIGUOUS_COMMIT,
                "the change may or may not be stored",
            )),
            code => Err(error(
                code,
                &format!("the change was not stored: {}", code.name()),
            )),
        }
    }
}

/// `reach` is that of the group's cursor, if it has one.
fn check_offset(
    offset: Offset,
    (start, end): (Offset, Offset),
    reach: Option<Offset>,
) -> Result<(), &'static str> {
    let reach = reach.ok_or("the group has not consumed this partition")?;
    if offset < start {
        Err("the record was removed from the topic")
    } else if offset >= end {
        Err("there is no such record")
    } else if offset.distance_from(reach) > AHEAD_MAX {
        Err("the record is too far ahead of the group; repeat this when the lag is smaller")
    } else {
        Ok(())
    }
}

const fn explanation(refusal: JobRefusal) -> (ErrorCode, &'static str) {
    match refusal {
        JobRefusal::Done => (
            ErrorCode::PRECONDITION_FAILED,
            "it is done already, or has become a dead letter",
        ),
        JobRefusal::Running => (
            ErrorCode::PRECONDITION_FAILED,
            "it is running; repeat this when that attempt has failed",
        ),
        JobRefusal::Undecided => (
            ErrorCode::LEADER_UNKNOWN,
            "the leader does not know its state yet; repeat this after the session timeout",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_must_be_stored_and_not_too_far_ahead() {
        let is_valid = |offset, end| {
            let range = (Offset::new(5), Offset::new(end));
            check_offset(Offset::new(offset), range, Some(Offset::ZERO)).is_ok()
        };
        assert_eq!([4, 5, 6].map(|at| is_valid(at, 6)), [false, true, false]);
        assert!(is_valid(AHEAD_MAX, u64::MAX) && !is_valid(AHEAD_MAX + 1, u64::MAX));
    }
}
