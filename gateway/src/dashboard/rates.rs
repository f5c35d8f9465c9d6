//! Computes rates from two readings of the cluster's counters.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::time::Duration;

use quorate::{BrokerId, TopicId};
use quorate_protocol::{PeerClients, PrincipalCounters};
use serde::Serialize;

use crate::host::BrokerCounters;

/// The counters of the cluster at one time.
#[derive(Debug, Default)]
pub(super) struct CounterReading {
    /// The monotonic time.
    pub(super) at: Duration,
    /// The committed records of each topic, by name.
    pub(super) records: BTreeMap<String, (TopicId, u64)>,
    /// Partitions that `records` may lack, because their leaders have not reported since the start.
    pub(super) unreported: u32,
    pub(super) counters: Vec<BrokerCounters>,
    pub(super) clients: BTreeMap<BrokerId, Option<PeerClients>>,
}

/// How a principal uses the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(super) struct PrincipalRates {
    /// Open QUIC connections.
    pub(super) connections: f32,
    /// Open event streams and WebSockets.
    pub(super) streams: f32,
    /// HTTP requests per second.
    pub(super) requests: f32,
    /// Bytes per second.
    pub(super) published_bytes: f32,
    /// Bytes per second.
    pub(super) delivered_bytes: f32,
    /// A broker lists it. This is the only trace of a connection that opened and closed between two
    /// readings without any records.
    #[serde(skip)]
    pub(super) is_listed: bool,
}

impl PrincipalRates {
    pub(super) fn is_active(&self) -> bool {
        let idle = Self {
            is_listed: self.is_listed,
            ..Self::default()
        };
        *self != idle
    }
}

impl AddAssign for PrincipalRates {
    fn add_assign(&mut self, other: Self) {
        self.connections += other.connections;
        self.streams += other.streams;
        self.requests += other.requests;
        self.published_bytes += other.published_bytes;
        self.delivered_bytes += other.delivered_bytes;
        self.is_listed |= other.is_listed;
    }
}

/// What brokers count for all topics together. `None`: unknown, or no batch was acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(super) struct BrokerRates {
    /// Records per second.
    pub(super) delivered: Option<f32>,
    /// Milliseconds.
    pub(super) p50: Option<f32>,
    /// Milliseconds.
    pub(super) p99: Option<f32>,
}

/// The mean rates between two readings.
#[derive(Debug, Default)]
pub(super) struct ClusterRates {
    /// Published records per second, without idle topics; `None`: unknown.
    pub(super) topics: Option<BTreeMap<String, f32>>,
    pub(super) principals: BTreeMap<String, PrincipalRates>,
    pub(super) brokers: BrokerRates,
}

impl ClusterRates {
    /// `before` may be the same reading as `now`. Only the open connections are known then.
    pub(super) fn between(before: &CounterReading, now: &CounterReading) -> Self {
        let seconds = now.at.saturating_sub(before.at).as_secs_f32();
        let per_second = |count: u64| match count {
            0 => 0.0,
            _ => count as f32 / seconds.max(0.001),
        };
        // The first report of a partition would look like a burst of all its records.
        let is_known = seconds > 0.0 && now.unreported >= before.unreported;
        Self {
            topics: is_known.then(|| topics(before, now, per_second)),
            principals: principals(before, now, per_second),
            brokers: if seconds > 0.0 {
                brokers(before, now, per_second)
            } else {
                BrokerRates::default()
            },
        }
    }
}

fn topics(
    before: &CounterReading,
    now: &CounterReading,
    per_second: impl Fn(u64) -> f32,
) -> BTreeMap<String, f32> {
    let rates = now.records.iter().filter_map(|(name, (id, records))| {
        let earlier = before.records.get(name).filter(|(same, _)| same == id);
        let added = records.saturating_sub(earlier.map_or(0, |(_, records)| *records));
        (added > 0).then(|| (name.clone(), per_second(added)))
    });
    rates.collect()
}

fn principals(
    before: &CounterReading,
    now: &CounterReading,
    per_second: impl Fn(u64) -> f32,
) -> BTreeMap<String, PrincipalRates> {
    let mut all = BTreeMap::<String, PrincipalRates>::new();
    for (broker, clients) in &now.clients {
        let Some(clients) = clients else { continue };
        // The totals of a broker that did not answer before may be of any age.
        let earlier = before.clients.get(broker).and_then(Option::as_ref);
        let earlier = earlier.unwrap_or(clients).principals.iter();
        let earlier: BTreeMap<_, _> = earlier.map(|own| (own.principal.as_str(), own)).collect();
        for own in clients.principals.iter() {
            let name = own.principal.as_str();
            let rate = |total: fn(&PrincipalCounters) -> u64| {
                let earlier = earlier.get(name).map_or(0, |earlier| total(earlier));
                per_second(growth(earlier, total(own)))
            };
            *all.entry(name.to_owned()).or_default() += PrincipalRates {
                connections: own.connections as f32,
                streams: own.streams as f32,
                requests: rate(|counters| counters.requests),
                published_bytes: rate(|counters| counters.published),
                delivered_bytes: rate(|counters| counters.delivered),
                is_listed: true,
            };
        }
    }
    all
}

/// A total that has fallen has started again at 0.
fn growth(before: u64, now: u64) -> u64 {
    now.checked_sub(before).unwrap_or(now)
}

fn brokers(
    before: &CounterReading,
    now: &CounterReading,
    per_second: impl Fn(u64) -> f32,
) -> BrokerRates {
    let mut delivered = None;
    // The batches in each bucket of latency, by its upper bound.
    let mut acks = BTreeMap::<u64, u64>::new();
    for own in &now.counters {
        let Some(earlier) = before.counters.iter().find(|one| one.broker == own.broker) else {
            continue;
        };
        *delivered.get_or_insert(0.0) += per_second(growth(earlier.delivered, own.delivered));
        let mut below = 0;
        for ((bound, total), (_, earlier)) in own.ack.iter().zip(&earlier.ack) {
            let up_to = total.saturating_sub(*earlier).max(below);
            *acks.entry(*bound).or_default() += up_to - below;
            below = up_to;
        }
    }
    BrokerRates {
        delivered,
        p50: percentile(&acks, 0.5),
        p99: percentile(&acks, 0.99),
    }
}

/// The milliseconds below which this fraction of the batches lies, interpolated within its bucket.
fn percentile(buckets: &BTreeMap<u64, u64>, fraction: f32) -> Option<f32> {
    let mut wanted = buckets.values().sum::<u64>() as f32 * fraction;
    let mut low = 0.0;
    for (bound, count) in buckets {
        // The last bucket has no upper bound.
        let high = match *bound {
            u64::MAX => low,
            micros => micros as f32 / 1000.0,
        };
        if *count > 0 && *count as f32 >= wanted {
            return Some(low + (high - low) * wanted / *count as f32);
        }
        wanted -= *count as f32;
        low = high;
    }
    None
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{Bounded, Text};

    use super::*;

    fn at(seconds: u64) -> CounterReading {
        CounterReading {
            at: Duration::from_secs(seconds),
            ..CounterReading::default()
        }
    }

    #[test]
    fn topic_rate_ignores_the_records_of_a_first_report() {
        let reading = |seconds, id, records, unreported| CounterReading {
            records: [("a".to_owned(), (TopicId::new(id), records))].into(),
            unreported,
            ..at(seconds)
        };
        let rate = |before, now| Some(ClusterRates::between(&before, &now).topics?["a"]);
        assert_eq!(rate(reading(0, 1, 50, 0), reading(10, 1, 80, 0)), Some(3.0));
        assert_eq!(rate(reading(0, 1, 50, 0), reading(10, 2, 20, 0)), Some(2.0));
        assert_eq!(rate(reading(0, 1, 0, 1), reading(10, 1, 900, 0)), None);
    }

    #[test]
    fn rates_of_a_principal_are_summed_over_the_brokers() {
        let reading = |seconds, totals: [Option<u64>; 3]| {
            let clients = |published| {
                let (mut clients, mut own) = (PeerClients::default(), PrincipalCounters::default());
                own.principal = Text::clipped("client/a");
                own.connections = 1;
                own.published = published;
                clients.principals = Bounded::clipped([own]);
                clients
            };
            let brokers = (1..).map(BrokerId::new);
            CounterReading {
                clients: brokers
                    .zip(totals.map(|total| total.map(clients)))
                    .collect(),
                ..at(seconds)
            }
        };
        // The second broker has restarted, and the third one did not answer before.
        let before = reading(0, [Some(100), Some(900), None]);
        let now = reading(10, [Some(300), Some(50), Some(7_000)]);
        let rates = ClusterRates::between(&before, &now).principals["client/a"];
        assert_eq!((rates.connections, rates.published_bytes), (3.0, 25.0));
    }

    #[test]
    fn latency_is_that_of_the_batches_between_the_readings() {
        let reading = |seconds, [fast, medium, all]: [u64; 3]| CounterReading {
            counters: vec![BrokerCounters {
                broker: BrokerId::new(1),
                delivered: all,
                ack: vec![(1_000, fast), (3_000, medium), (u64::MAX, all)],
            }],
            ..at(seconds)
        };
        let before = reading(0, [500, 500, 500]);
        let rates = |now| ClusterRates::between(&before, &reading(10, now)).brokers;
        let busy = rates([500, 580, 600]);
        let expected = (Some(10.0), Some(2.25), Some(3.0));
        assert_eq!((busy.delivered, busy.p50, busy.p99), expected);
        assert_eq!(rates([500, 500, 500]).p99, None);
    }
}
