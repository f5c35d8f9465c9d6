//! Writes the positions of consumer groups to the logs of partitions.

use std::time::Duration;

use quorate_protocol::ErrorCode;
use quorate_protocol::GroupStart;
use quorate_protocol::Start;

use crate::metadata::ConsumerGroup;
use crate::partition::Partition;
use crate::partition::cursors::CURSORS_MAX;
use crate::partition::cursors::CursorChange;

/// Records that are appended this long before a group is created may count as later ones, because the
/// clocks of brokers differ.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// Writes changes of a group's cursor, and creates the cursor if there is none.
pub(super) async fn write(
    partition: &Partition,
    group: &ConsumerGroup,
    changes: Vec<CursorChange>,
) -> Result<(), ErrorCode> {
    if changes.is_empty() {
        return Ok(());
    }
    let (known, count) = {
        let cursors = partition.cursors().read();
        (cursors.get(group.id).is_some(), cursors.len())
    };
    let mut all = Vec::with_capacity(changes.len() + 1);
    if !known {
        if count >= CURSORS_MAX {
            return Err(too_many(partition, group));
        }
        let next = partition.resolve_start(first_record(group)).await;
        let next = next.map_err(|error| error.code())?;
        all.push((group.id, CursorChange::Begin { next }));
    }
    let ends = changes.iter().any(|one| matches!(one, CursorChange::End));
    all.extend(changes.into_iter().map(|change| (group.id, change)));
    let written = partition.change_cursors(&all).await;
    written.map_err(|error| error.code)?;
    // Another group may have taken the last place meanwhile.
    let cursors = partition.cursors().read();
    if !ends && cursors.len() >= CURSORS_MAX && cursors.get(group.id).is_none() {
        return Err(too_many(partition, group));
    }
    Ok(())
}

fn too_many(partition: &Partition, group: &ConsumerGroup) -> ErrorCode {
    let (partition, group) = (partition.spec().label(), &group.name);
    tracing::warn!(
        partition,
        group,
        "too many consumer groups: the partition has {CURSORS_MAX}"
    );
    ErrorCode::QUOTA_EXCEEDED
}

/// Where a group begins in a partition that it has not consumed yet.
fn first_record(group: &ConsumerGroup) -> Start {
    match group.settings.from {
        GroupStart::Time(micros) => Start::Time(micros),
        GroupStart::Latest => {
            let margin = u64::try_from(CLOCK_MARGIN.as_micros()).unwrap_or_default();
            Start::Time(group.created_us.saturating_sub(margin))
        }
        _ => Start::Earliest,
    }
}
