//! Raises alarms about finished records that `group.release` cannot delete.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::Offset;

use crate::partition::Partition;

/// Finished records are deleted within this time, unless an alarm says why not.
pub(super) const PROMISED_MICROS: u64 = 60_000_000;
/// A group that has a member gets its position in a new partition within this time.
const BEGIN_TIME_MAX: Duration = Duration::from_secs(5);
/// An alarm needs at least this many finished records, or `BYTES_MIN` bytes of them.
const RECORDS_MIN: u64 = 1_000;
const BYTES_MIN: u64 = 64 << 20;
/// Partitions with an alarm of their own. One more alarm counts the others.
const LISTED_MAX: usize = 8;
/// The shortest time between two lines in the log.
const LOG_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Why the oldest record of a partition cannot be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockageCause {
    Parked,
    Delayed,
    Unfinished,
    /// A group of the topic has no position in the partition.
    NotBegun,
    /// The groups of an older partition are not known.
    UnknownGroups,
    /// A member of the group, or the author of `release`, may not delete records of the topic.
    Forbidden,
    /// This broker has seen no member of the group whose rights it could check.
    NoMember,
}

impl BlockageCause {
    /// How long the same record may block deletion before an alarm is raised.
    const fn tolerated(self) -> Duration {
        match self {
            Self::Parked | Self::Delayed | Self::Forbidden => Duration::ZERO,
            Self::NotBegun => BEGIN_TIME_MAX,
            Self::Unfinished | Self::UnknownGroups | Self::NoMember => {
                Duration::from_micros(PROMISED_MICROS)
            }
        }
    }
}

/// A record that blocks the deletion of many finished ones.
#[derive(Debug, Clone)]
pub(super) struct Blockage {
    /// `TOPIC/PARTITION`.
    partition: String,
    group: String,
    offset: Offset,
    pub(super) cause: BlockageCause,
    finished: u64,
    /// Why the deletion is forbidden.
    reason: String,
}

impl Blockage {
    /// `None` if too few finished records are blocked.
    pub(super) fn of(
        partition: &Partition,
        group: String,
        offset: Offset,
        cause: BlockageCause,
        finished: u64,
    ) -> Option<Self> {
        let status = partition.describe();
        let stored = status.high_watermark.distance_from(status.log_start);
        are_many(finished, stored, status.bytes.get()).then(|| Self {
            partition: partition.spec().label(),
            group,
            offset,
            cause,
            finished,
            reason: String::new(),
        })
    }

    pub(super) fn because(self, reason: String) -> Self {
        Self { reason, ..self }
    }

    /// An alarm is cut at 512 bytes, so the part with all names comes first.
    fn text(&self) -> String {
        let Self {
            partition,
            group,
            offset,
            finished,
            reason,
            ..
        } = self;
        let why = match self.cause {
            BlockageCause::Parked => format!(
                "an earlier one is parked: give it up with `quorate group done {group} {partition}@{offset}`, or deliver it again \
                 with `quorate group redrive {group}`"
            ),
            BlockageCause::Delayed => format!(
                "{partition}@{offset} is delayed in group {group}: they stay until it is done; publish long delays to a topic of \
                 their own"
            ),
            BlockageCause::Unfinished => format!(
                "group {group} has not finished {partition}@{offset}: check its members with `quorate group describe {group}`"
            ),
            BlockageCause::NotBegun => format!(
                "group {group} consumes the topic and has not begun at {partition}@{offset}: start a member, or run \
                 `quorate group delete {group}`"
            ),
            BlockageCause::Forbidden => format!(
                "group {group} has no right to in {partition}: {reason}; allow `delete` with `quorate acl allow`, or run \
                 `quorate group set {group} release=false`"
            ),
            BlockageCause::NoMember => format!(
                "group {group} has had no member for {partition} since its leader started: start one that may `delete` the topic"
            ),
            BlockageCause::UnknownGroups => format!(
                "the groups that consume the partitions before {partition} are not known: these partitions need a leader"
            ),
        };
        format!("group.release cannot delete {finished} finished records, because {why}")
    }
}

/// Whether the finished records are worth an alarm in a log with so many records and bytes.
fn are_many(finished: u64, stored: u64, bytes: u64) -> bool {
    finished >= RECORDS_MIN || (bytes / stored.max(1)).saturating_mul(finished) >= BYTES_MIN
}

/// Tracks how long each blockage on this broker has lasted.
#[derive(Debug, Default)]
pub(super) struct BlockageAlarms {
    /// When each partition was first found blocked at an offset.
    since: BTreeMap<(String, Offset), Duration>,
    logged: Option<Duration>,
}

impl BlockageAlarms {
    /// Takes the current blockages, and periodically logs the largest. Returns the texts of the
    /// alarms, and the number of finished records that they cover.
    pub(super) fn update(&mut self, mut found: Vec<Blockage>, now: Duration) -> (Vec<String>, u64) {
        let before = std::mem::take(&mut self.since);
        found.retain(|blockage| {
            let place = (blockage.partition.clone(), blockage.offset);
            let since = before.get(&place).copied().unwrap_or(now);
            self.since.insert(place, since);
            now.saturating_sub(since) >= blockage.cause.tolerated()
        });
        found.sort_by_key(|blockage| Reverse(blockage.finished));
        let mut texts: Vec<_> = found.iter().take(LISTED_MAX).map(Blockage::text).collect();
        let is_due = |logged| now.saturating_sub(logged) >= LOG_INTERVAL;
        if let Some(largest) = texts.first().filter(|_| self.logged.is_none_or(is_due)) {
            self.logged = Some(now);
            tracing::warn!(partitions = found.len(), largest, "release is blocked");
        }
        if found.len() > LISTED_MAX {
            let others = found.len() - LISTED_MAX;
            texts.push(format!(
                "group.release is blocked in {others} more of the partitions that this broker leads"
            ));
        }
        (texts, found.iter().map(|blockage| blockage.finished).sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blockage(partition: usize, offset: u64, cause: BlockageCause) -> Blockage {
        Blockage {
            partition: format!("jobs/{partition}"),
            group: "workers".to_owned(),
            offset: Offset::new(offset),
            cause,
            finished: RECORDS_MIN,
            reason: String::new(),
        }
    }

    #[test]
    fn few_small_records_raise_no_alarm() {
        assert!(are_many(RECORDS_MIN, 2_000, 100_000));
        assert!(!are_many(RECORDS_MIN - 1, 2_000, 100_000));
        assert!(are_many(64, 128, 2 * BYTES_MIN));
        assert!(!are_many(63, 128, 2 * BYTES_MIN));
    }

    #[test]
    fn unfinished_record_raises_an_alarm_after_a_minute() {
        let mut alarms = BlockageAlarms::default();
        let mut raised = |offset, seconds| {
            let found = vec![blockage(0, offset, BlockageCause::Unfinished)];
            alarms.update(found, Duration::from_secs(seconds)).0.len()
        };
        assert_eq!([raised(7, 0), raised(7, 59), raised(7, 60)], [0, 0, 1]);
        assert_eq!([raised(8, 70), raised(8, 130)], [0, 1]);
    }

    #[test]
    fn one_alarm_counts_the_partitions_beyond_the_list() {
        let raised = |count| {
            let found = (0..count).map(|number| blockage(number, 0, BlockageCause::Parked));
            BlockageAlarms::default().update(found.collect(), Duration::ZERO)
        };
        assert_eq!(raised(LISTED_MAX).0.len(), LISTED_MAX);
        let (texts, records) = raised(LISTED_MAX + 1);
        assert!(texts[LISTED_MAX].contains("in 1 more"), "{texts:?}");
        assert_eq!(records, 9 * RECORDS_MIN);
    }

    #[test]
    fn blockage_is_logged_once_in_five_minutes() {
        let mut alarms = BlockageAlarms::default();
        let mut logged = |seconds| {
            let found = vec![blockage(0, seconds, BlockageCause::Parked)];
            alarms.update(found, Duration::from_secs(seconds));
            alarms.logged.unwrap().as_secs()
        };
        assert_eq!([logged(1), logged(300), logged(301)], [1, 1, 301]);
    }
}
