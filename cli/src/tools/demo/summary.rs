//! The result of the demonstration.

use std::time::Duration;

use quorate_protocol::internal::millis;
use serde::Serialize;

use crate::failure::Failure;
use crate::output::Output;

/// Counts of one publisher's messages.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct PublisherSummary {
    pub(super) name: &'static str,
    pub(super) sent: u64,
    pub(super) acked: u64,
    pub(super) delivered: u64,
    pub(super) lost: u64,
    pub(super) duplicates: u64,
    pub(super) reordered: u64,
}

impl PublisherSummary {
    /// Whether every message was acknowledged, and delivered once and in order.
    fn is_complete(&self) -> bool {
        self.sent == self.acked
            && self.acked == self.delivered
            && self.lost + self.duplicates + self.reordered == 0
    }

    fn row(&self) -> Vec<String> {
        let counts = [
            self.sent,
            self.acked,
            self.delivered,
            self.lost,
            self.duplicates,
            self.reordered,
        ]
        .map(|count| count.to_string());
        std::iter::once(self.name.to_owned())
            .chain(counts)
            .collect()
    }
}

/// The killed leader, its successor, and the times of the failover.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Failover {
    pub(super) killed: u16,
    pub(super) new_leader: u16,
    /// From the kill to the first ack of the new leader.
    pub(super) gap_ms: u64,
    /// From the restart of the killed broker until its replica is in sync.
    pub(super) rejoin_ms: u64,
    /// From the restart of the killed broker until it leads again.
    pub(super) return_ms: u64,
}

/// What `quorate demo` prints last.
#[derive(Debug, Serialize)]
pub(super) struct DemoResult {
    pub(super) event: &'static str,
    pub(super) ok: bool,
    pub(super) published: u64,
    pub(super) acked: u64,
    pub(super) received: u64,
    pub(super) lost: u64,
    pub(super) duplicates: u64,
    pub(super) reordered: u64,
    /// Batches that the client sent again.
    pub(super) resent: u64,
    #[serde(flatten)]
    pub(super) failover: Failover,
    pub(super) duration_ms: u64,
    pub(super) publishers: Vec<PublisherSummary>,
}

impl DemoResult {
    pub(super) fn new(
        publishers: Vec<PublisherSummary>,
        failover: Failover,
        resent: u64,
        took: Duration,
    ) -> Self {
        let sum = |of: fn(&PublisherSummary) -> u64| publishers.iter().map(of).sum();
        Self {
            event: "result",
            ok: publishers.iter().all(PublisherSummary::is_complete),
            published: sum(|summary| summary.sent),
            acked: sum(|summary| summary.acked),
            received: sum(|summary| summary.delivered),
            lost: sum(|summary| summary.lost),
            duplicates: sum(|summary| summary.duplicates),
            reordered: sum(|summary| summary.reordered),
            resent,
            failover,
            duration_ms: millis(took),
            publishers,
        }
    }
}

impl DemoResult {
    pub(super) fn print(&self, output: &Output) -> Result<(), Failure> {
        if output.is_json() {
            return output.object(self);
        }
        let head = [
            "",
            "SENT",
            "ACKED",
            "DELIVERED",
            "LOST",
            "DUPLICATES",
            "OUT OF ORDER",
        ];
        let rows = self.publishers.iter().map(PublisherSummary::row);
        output.line("")?;
        output.table(&head, rows.collect())?;
        let Failover {
            killed,
            new_leader,
            gap_ms,
            rejoin_ms,
            return_ms,
        } = self.failover;
        output.line(format_args!(
            "broker-{killed} killed: first ack from broker-{new_leader} after {gap_ms} ms; after its \
             restart in sync within {rejoin_ms} ms and leader again within {return_ms} ms"
        ))?;
        output.line(if self.ok {
            "no message lost, duplicated or out of order"
        } else {
            "FAILED: messages were lost, duplicated or out of order"
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_is_complete_only_if_all_counts_agree() {
        let good = PublisherSummary {
            name: "steady",
            sent: 7,
            acked: 7,
            delivered: 7,
            lost: 0,
            duplicates: 0,
            reordered: 0,
        };
        assert!(good.is_complete());
        let bad = [
            PublisherSummary { acked: 6, ..good },
            PublisherSummary {
                delivered: 6,
                ..good
            },
            PublisherSummary { lost: 1, ..good },
            PublisherSummary {
                duplicates: 1,
                ..good
            },
            PublisherSummary {
                reordered: 1,
                ..good
            },
        ];
        assert!(bad.iter().all(|summary| !summary.is_complete()));
    }
}
