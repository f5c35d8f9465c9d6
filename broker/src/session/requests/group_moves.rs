//! Executes resets and replays of consumer groups, and adds them to the cluster's history.

use std::time::Duration;

use quorate_protocol::{Bounded, GroupMoved, MoveCounts, MoveGroup, MovedPosition, Start};

use crate::consumer_groups::MoveKind;
use crate::session::requests::group_rights::{
    check_new_position, check_skipping, check_whole_group,
};
use crate::session::requests::running::Running;
use crate::session::stream::Refusal;

/// How long a reply waits for the history. Positions can move while the metadata has no leader.
const HISTORY_TIME_MAX: Duration = Duration::from_secs(1);

pub(super) async fn execute(
    running: &Running<'_>,
    wanted: &MoveGroup,
    kind: MoveKind,
) -> Result<GroupMoved, Refusal> {
    let session = running.session;
    if !wanted.dry_run {
        running.metadata.check_fence()?;
    }
    let groups = session.service().consumer_groups();
    let group = groups.group(wanted.name.as_str())?;
    if wanted.topic.is_empty() {
        check_whole_group(session, &group).await?;
    }
    check_new_position(session, &group).await?;
    if kind != MoveKind::Replay && !matches!(Start::try_from(wanted.start), Ok(Start::Earliest)) {
        check_skipping(session, &group, wanted.topic.as_str())?;
    }
    running.audit_intent().await;
    let mut moved = Vec::new();
    let result = Box::pin(groups.move_positions(&group, wanted, kind, &mut moved)).await;
    if !wanted.dry_run && !moved.is_empty() {
        let (group, request, detail) = (group.name.as_str(), running.number, describe(&moved));
        tracing::info!(session = %session.id(), request, group, ?kind, detail, "consumer group changed");
        let noting = Box::pin(running.metadata.note_positions(detail));
        let noted = tokio::time::timeout(HISTORY_TIME_MAX, noting).await;
        if !matches!(noted, Ok(Ok(()))) {
            tracing::warn!(group, result = ?noted, "the history may lack a reset or replay of a consumer group");
        }
    }
    result?;
    let positions = Bounded::clipped(moved);
    Ok(GroupMoved { positions })
}

/// The counts come first, because the history shortens a long text.
fn describe(moved: &[(MovedPosition, MoveCounts)]) -> String {
    let sum = |count: fn(&MoveCounts) -> u64| -> u64 {
        moved.iter().map(|(_, counts)| count(counts)).sum()
    };
    let positions: Vec<_> = moved
        .iter()
        .map(|(at, _)| {
            format!(
                "{}/{} from {} to {}",
                at.topic, at.partition, at.from, at.to
            )
        })
        .collect();
    format!(
        "{} repeated, {} skipped, {} forgotten: {}",
        sum(|counts| counts.repeated),
        sum(|counts| counts.skipped),
        sum(|counts| counts.forgotten_parked + counts.forgotten_delayed),
        positions.join(", ")
    )
}
