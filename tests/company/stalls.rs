//! How late the brokers have run their tasks. A stall of 0.5 s or more explains elections.

use std::collections::BTreeMap;

const BUCKET: &str = "quorate_task_stall_seconds_bucket{le=\"";
/// Shorter delays are usual on a shared machine.
const SHOWN_SECONDS_MIN: f64 = 0.2;

/// The stalls of one broker since its start, by the upper bounds of their buckets.
#[derive(Default)]
pub(crate) struct StallCounts(BTreeMap<String, u64>);

impl StallCounts {
    pub(crate) fn parse(metrics: &str) -> Self {
        let buckets = metrics
            .lines()
            .filter_map(|line| line.strip_prefix(BUCKET)?.split_once("\"} "));
        let mut counts = BTreeMap::new();
        let mut below = 0;

        for (bound, total) in buckets {
            let total: u64 = total.parse().unwrap();
            if total > below && bound.parse::<f64>().unwrap() >= SHOWN_SECONDS_MIN {
                counts.insert(bound.to_owned(), total - below);
            }
            below = total;
        }
        assert!(metrics.contains(BUCKET), "the metrics have no stalls");
        Self(counts)
    }

    /// `None` without stalls.
    pub(crate) fn text(&self) -> Option<String> {
        let parts: Vec<_> = self
            .0
            .iter()
            .map(|(bound, count)| format!("{count} of up to {bound} s"))
            .collect();
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}
