//! What a reset or a replay does to the records of a consumer group.

use quorate::admin::{MovedPosition, ResetCounts};
use serde::Serialize;

/// The output of `quorate group reset --json` and `quorate group replay --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupMoveView {
    /// The group.
    pub name: String,
    /// Whether the positions were moved, not only planned.
    pub changed: bool,
    /// The positions.
    pub positions: Vec<MovedPositionView>,
    /// The sums over all positions.
    pub counts: Option<ResetCountsView>,
    /// The unfinished work that is given up, as sentences without their subject.
    pub warnings: Vec<String>,
}

/// A position that was moved.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MovedPositionView {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The first record that was not settled before.
    pub from: u64,
    /// The first record that is not settled now.
    pub to: u64,
    /// The records of this partition.
    pub counts: Option<ResetCountsView>,
}

/// The stored records whose state changes. None is counted twice.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ResetCountsView {
    /// Done or parked records that are delivered again.
    pub repeated: u64,
    /// Waiting, running or retrying records that count as done.
    pub skipped: u64,
    /// Parked records that count as done.
    pub forgotten_parked: u64,
    /// Records before their delivery time that count as done.
    pub forgotten_delayed: u64,
    /// Only if true: `skipped` has records whose delivery times were not read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skipped_may_be_delayed: bool,
    /// Only if true: the numbers may include records that expire, or that compaction has removed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub upper_bounds: bool,
}

impl GroupMoveView {
    /// The positions of a group that were moved, or would be.
    #[must_use]
    pub fn new(name: &str, changed: bool, moved: &[MovedPosition]) -> Self {
        let total = ResetCountsView::sum(moved.iter().filter_map(|at| at.counts));
        let positions = moved.iter().map(|at| MovedPositionView {
            topic: at.topic.clone(),
            partition: at.partition.get(),
            from: at.from.get(),
            to: at.to.get(),
            counts: at.counts.map(|counts| ResetCountsView::sum([counts])),
        });
        Self {
            name: name.to_owned(),
            changed,
            positions: positions.collect(),
            counts: Some(total),
            warnings: total.warnings(),
        }
    }
}

impl ResetCountsView {
    fn sum(all: impl IntoIterator<Item = ResetCounts>) -> Self {
        all.into_iter().fold(Self::default(), |sum, counts| Self {
            repeated: sum.repeated.saturating_add(counts.repeated),
            skipped: sum.skipped.saturating_add(counts.skipped),
            forgotten_parked: sum.forgotten_parked.saturating_add(counts.forgotten_parked),
            forgotten_delayed: sum
                .forgotten_delayed
                .saturating_add(counts.forgotten_delayed),
            skipped_may_be_delayed: sum.skipped_may_be_delayed || counts.skipped_may_be_delayed,
            upper_bounds: sum.upper_bounds || counts.upper_bounds,
        })
    }

    fn warnings(&self) -> Vec<String> {
        let bound = if self.upper_bounds { "up to " } else { "" };
        let doubt = if self.skipped_may_be_delayed {
            ", which may include delayed ones"
        } else {
            ""
        };
        let mut warnings = Vec::new();
        for (verb, count, state, remark) in [
            ("skips", self.skipped, "unfinished", doubt),
            ("forgets", self.forgotten_parked, "parked", ""),
            ("forgets", self.forgotten_delayed, "delayed", ""),
        ] {
            if count > 0 {
                let noun = if count == 1 { "message" } else { "messages" };
                warnings.push(format!("{verb} {bound}{count} {state} {noun}{remark}"));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_say_what_is_not_known() {
        let mut counts = ResetCountsView {
            repeated: 7,
            ..ResetCountsView::default()
        };
        assert!(counts.warnings().is_empty());
        counts.skipped = 2;
        counts.skipped_may_be_delayed = true;
        counts.upper_bounds = true;
        assert_eq!(
            counts.warnings(),
            ["skips up to 2 unfinished messages, which may include delayed ones"]
        );
    }
}
