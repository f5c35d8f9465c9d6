//! Slow links: the packets to one broker pass a bottleneck, and that broker must catch up while
//! they do.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use quorate::admin::PartitionDescription;
use quorate::{BrokerId, ErrorCode};
use quorate_checker::KeptOffsets;
use quorate_protocol::internal::millis;
use serde::Serialize;

use crate::failure::{Exit, Failure};
use crate::process::clock;
use crate::process::clock::Instant;
use crate::tools::torture::copies;
use crate::tools::torture::topic::TestTopic;

/// A packet that would wait longer than this is dropped, as by a router whose queue is full.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(100);
/// A link carries at least twice what the producers send. A broker that uses 80 % of it gains 36 s
/// of their messages in this time, which is more than twice its longest absence.
const CATCH_UP_TIME: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The links from all other brokers to one share a rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlowLink {
    pub(super) broker: u16,
    pub(super) bytes_per_second: u64,
}

impl fmt::Display for SlowLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (broker, rate) = (self.broker, megabytes(self.bytes_per_second));
        write!(f, "links to broker-{broker} limited to {rate:.1} MB/s")
    }
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

/// What has arrived at a bottleneck.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LinkTraffic {
    carried_bytes: u64,
    dropped_packets: u64,
}

/// The queue in front of a slow link.
#[derive(Debug)]
pub(super) struct Bottleneck {
    pub(super) link: SlowLink,
    /// When the last packet in the queue will have passed.
    idle_at: Instant,
    pub(super) traffic: LinkTraffic,
}

impl Bottleneck {
    pub(super) fn new(link: SlowLink, now: Instant) -> Self {
        Self {
            link,
            idle_at: now,
            traffic: LinkTraffic::default(),
        }
    }

    /// When a packet that arrives now has passed; `None` if the queue is full.
    pub(super) fn admit(&mut self, bytes: usize, now: Instant) -> Option<Instant> {
        if self.idle_at > now + QUEUE_TIME_MAX {
            self.traffic.dropped_packets += 1;
            return None;
        }
        let nanos = bytes as u64 * 1_000_000_000 / self.link.bytes_per_second;
        self.idle_at = self.idle_at.max(now) + Duration::from_nanos(nanos);
        self.traffic.carried_bytes += bytes as u64;
        Some(self.idle_at)
    }
}

/// What the slow links of all rounds did.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct SlowLinkCounts {
    /// How often a broker has caught up behind one.
    pub(super) catch_ups: u64,
    pub(super) catch_up_ms_max: u64,
    pub(super) carried_bytes: u64,
    pub(super) dropped_packets: u64,
}

impl SlowLinkCounts {
    pub(super) fn add_traffic(&mut self, traffic: LinkTraffic) {
        self.carried_bytes += traffic.carried_bytes;
        self.dropped_packets += traffic.dropped_packets;
    }

    pub(super) fn add_catch_up(&mut self, took: Duration) {
        self.catch_ups += 1;
        self.catch_up_ms_max = self.catch_up_ms_max.max(millis(took));
    }
}

/// Follows a broker until it has been in sync in each partition.
#[derive(Debug)]
struct CatchUp {
    link: SlowLink,
    /// The partitions as they were when the broker returned.
    kept: KeptOffsets,
    behind: BTreeSet<u32>,
}

impl CatchUp {
    fn new(link: SlowLink, kept: KeptOffsets) -> Self {
        let behind = kept.keys().copied().collect();
        Self { link, kept, behind }
    }

    /// Notes a leader's report. One that ends earlier is from before the broker's return.
    fn note(&mut self, partition: u32, end: u64, in_sync: &[BrokerId]) {
        let is_current = (self.kept.get(&partition)).is_some_and(|(_, kept)| end >= *kept);
        if is_current && in_sync.contains(&BrokerId::new(self.link.broker)) {
            self.behind.remove(&partition);
        }
    }

    /// Whether the broker has caught up. Fails if it has not, and its time is over.
    fn is_done(&self, waited: Duration) -> Result<bool, Failure> {
        if self.behind.is_empty() || waited <= CATCH_UP_TIME {
            return Ok(self.behind.is_empty());
        }
        let message = format!("broker-{} does not catch up", self.link.broker);
        let cause = format!(
            "it was not in sync in the partitions {:?} for {} s, with the {}",
            self.behind,
            CATCH_UP_TIME.as_secs(),
            self.link
        );
        let failure = Failure::new(ErrorCode::INTERNAL, Exit::Failed, message).with_cause(cause);
        Err(failure.with_help("if the machine had no CPU time to spare, try a lower --rate"))
    }
}

/// Waits until the broker behind the link has caught up with the producers, and returns how long
/// that took.
pub(super) async fn catch_up(topic: &TestTopic, link: SlowLink) -> Result<Duration, Failure> {
    let begin = clock::now();
    let mut progress = CatchUp::new(link, copies::kept(topic).await?);
    loop {
        for described in copies::describe(topic).await?.partitions {
            let PartitionDescription {
                partition,
                high_watermark,
                in_sync,
                ..
            } = described;
            progress.note(partition.get(), high_watermark.get(), &in_sync);
        }
        let waited = clock::since(begin);
        if progress.is_done(waited)? {
            return Ok(waited);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: SlowLink = SlowLink {
        broker: 2,
        bytes_per_second: 1_000_000,
    };
    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn packets_pass_at_the_rate_until_the_queue_is_full() {
        let now = clock::now();
        let mut queue = Bottleneck::new(LINK, now);
        for count in 1..=101 {
            assert_eq!(queue.admit(1000, now), Some(now + MILLISECOND * count));
        }
        assert_eq!(queue.admit(1, now), None);
        assert!(queue.admit(1000, now + MILLISECOND).is_some());
        let traffic = LinkTraffic {
            carried_bytes: 102_000,
            dropped_packets: 1,
        };
        assert_eq!(queue.traffic, traffic);
    }

    #[test]
    fn idle_link_saves_up_no_rate() {
        let now = clock::now();
        let later = now + Duration::from_secs(1);
        let passed = Bottleneck::new(LINK, now).admit(2000, later);
        assert_eq!(passed, Some(later + 2 * MILLISECOND));
    }

    #[test]
    fn broker_must_be_in_sync_in_each_partition_in_time() {
        let [one, two] = [1, 2].map(BrokerId::new);
        let kept = KeptOffsets::from([(0, (0, 10)), (1, (0, 20))]);
        let mut progress = CatchUp::new(LINK, kept);
        progress.note(0, 10, &[one, two]);
        progress.note(1, 19, &[one, two]);
        progress.note(1, 30, &[one]);
        assert!(!progress.is_done(CATCH_UP_TIME).unwrap());
        let failure = progress.is_done(CATCH_UP_TIME + MILLISECOND).unwrap_err();
        assert!(failure.to_string().contains("broker-2 does not catch up"));
        progress.note(1, 40, &[one, two]);
        assert!(progress.is_done(CATCH_UP_TIME).unwrap());
    }
}
