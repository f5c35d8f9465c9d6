//! Writes the positions of consumer groups to the logs of partitions.
//!
//! A log entry may have 8 MiB. Changes are split at 256 KiB
//! (`many_changes_take_several_records_in_their_order`), and a copied position has at most 6 MiB.

use std::time::Duration;

use quorate_protocol::internal::micros;
use quorate_protocol::{ErrorCode, Generation, GroupStart, MemberId, Offset, Start, StorageMode};

use crate::metadata::ConsumerGroup;
use crate::partition::Partition;
use crate::partition::cursors::{CURSORS_MAX, CursorChange, LeaseTerms};

/// Records appended up to this long before a group was created still count as new, to allow for
/// clock skew between brokers.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);
/// Approximate maximum size of the changes in one control record.
const RECORD_BYTES_MAX: usize = 256 << 10;

/// Writes changes of a group's cursor, and creates the cursor if there is none. `now_us` is the
/// Unix time. The parked records below `log_start` are forgotten first, so that no redrive reopens
/// them. After an error, the first changes may have been written.
pub(crate) async fn write(
    partition: &Partition,
    group: &ConsumerGroup,
    changes: Vec<CursorChange>,
    log_start: Offset,
    now_us: u64,
) -> Result<(), ErrorCode> {
    let changes: Vec<_> = changes.into_iter().map(CursorChange::into_stored).collect();
    if changes.is_empty() {
        return Ok(());
    }
    let (forgetting, count) = {
        let cursors = partition.cursors().read();
        if !cursors.has_room(group.id, &changes) {
            let why = "too many parked or delayed records: answers of this group are refused; delete the records, or reset or delete groups";
            return Err(over_quota(partition, group, why));
        }
        let cursor = cursors.get(group.id);
        let forgetting = cursor.map(|cursor| cursor.forget_parked(log_start));
        (forgetting, cursors.len())
    };
    let too_many = || {
        let why = format!("too many consumer groups: the partition has {CURSORS_MAX}");
        over_quota(partition, group, &why)
    };
    let mut all = Vec::with_capacity(changes.len() + 1);
    if let Some(forgetting) = forgetting {
        all.extend(forgetting.into_iter().map(|change| (group.id, change)));
    } else {
        if count >= CURSORS_MAX {
            return Err(too_many());
        }
        let next = first_offset(partition, group).await?;
        all.push((group.id, CursorChange::Begin { next }));
        all.extend(first_generation(partition, now_us).map(|change| (group.id, change)));
    }
    let ends = changes
        .iter()
        .any(|change| matches!(change, CursorChange::End));
    all.extend(changes.into_iter().map(|change| (group.id, change)));
    for part in parts(&all) {
        let written = partition.change_cursors(part).await;
        written.map_err(|error| error.code)?;
    }
    // Another group may have taken the last free cursor meanwhile.
    let cursors = partition.cursors().read();
    if !ends && cursors.len() >= CURSORS_MAX && cursors.get(group.id).is_none() {
        return Err(too_many());
    }
    Ok(())
}

/// Divides changes into control records.
fn parts<T>(changes: &[(T, CursorChange)]) -> impl Iterator<Item = &[(T, CursorChange)]> {
    let mut bytes = 0;
    changes.split_inclusive(move |(_, change)| {
        bytes += match change {
            CursorChange::Settle { runs, .. } | CursorChange::Rewind { runs, .. } => {
                32 + 10 * runs.len()
            }
            CursorChange::Fail { reason, .. }
            | CursorChange::Park { reason, .. }
            | CursorChange::BackOff { reason, .. } => 48 + reason.len(),
            CursorChange::Deliver { records, .. } => LeaseTerms::BYTES_MAX + 20 * records.len(),
            _ => 48,
        };
        let is_full = bytes >= RECORD_BYTES_MAX;
        bytes = if is_full { 0 } else { bytes };
        is_full
    })
}

/// An in-memory log starts empty when its brokers restart, while members keep running. Its first
/// generation is derived from the time, so that members do not mistake the new log for the old one.
fn first_generation(partition: &Partition, now_us: u64) -> Option<CursorChange> {
    let first = u32::try_from(now_us / 1_000 % (1 << 31)).expect("31 bits are left");
    (partition.settings().get().storage == StorageMode::MEMORY).then_some(CursorChange::Own {
        generation: Generation::new(first),
        member: MemberId::default(),
        session_ms: 0,
    })
}

/// The first record of a group in a partition that it has not consumed yet. In a partition that is
/// younger than the group, that may be a record that was removed: the group then gets a gap.
pub(crate) async fn first_offset(
    partition: &Partition,
    group: &ConsumerGroup,
) -> Result<Offset, ErrorCode> {
    let is_younger = group
        .later_partitions
        .is_some_and(|first| partition.spec().group >= first);
    let starts_later =
        matches!(group.settings.from, GroupStart::Time(micros) if micros > group.created_us);
    // A copy has records from before it was created.
    let is_copied = partition.copy_status().promoted_at() > Some(Offset::ZERO);
    if is_younger && !starts_later && !is_copied {
        return Ok(Offset::ZERO);
    }
    let next = partition.resolve_start(first_record(group)).await;
    next.map_err(|error| error.code())
}

fn over_quota(partition: &Partition, group: &ConsumerGroup, why: &str) -> ErrorCode {
    let partition = partition.spec().label();
    tracing::warn!(partition, group = &group.name, "{why}");
    ErrorCode::QUOTA_EXCEEDED
}

/// Where a group begins in a partition that it has not consumed yet.
fn first_record(group: &ConsumerGroup) -> Start {
    match group.settings.from {
        GroupStart::Time(micros) => Start::Time(micros),
        GroupStart::Latest => Start::Time(group.created_us.saturating_sub(micros(CLOCK_MARGIN))),
        _ => Start::Earliest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_changes_take_several_records_in_their_order() {
        let changes: Vec<_> = (0..70_000).map(|at| (at, CursorChange::Reopen)).collect();
        assert!(parts(&changes).all(|part| part.len() < 6_000));
        assert!(parts(&changes).flatten().eq(&changes));
    }
}
