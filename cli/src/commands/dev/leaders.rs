//! Watches for new leaders of partitions.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate::Client;
use quorate::admin::PartitionHealth;
use tokio::time::{Interval, MissedTickBehavior};

use crate::failure::Failure;
use crate::local::Layout;

/// Time between two requests.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// With many partitions the requests are rarer, so that they take at most a few percent of a
/// broker's time.
const POLL_INTERVAL_PER_PARTITION: Duration = Duration::from_millis(1);

/// A partition has a new leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LeaderChange {
    pub(super) topic: String,
    pub(super) partition: u32,
    pub(super) leader: u16,
    pub(super) term: u64,
}

/// A partition, and its leader and term.
type LeaderEntry = ((String, u32), (u16, u64));

/// The last known leader and term of each partition.
#[derive(Debug, Default)]
struct KnownLeaders(BTreeMap<(String, u32), (u16, u64)>);

/// Polls the cluster for leader changes.
#[derive(Debug)]
pub(super) struct LeaderWatcher<'a> {
    layout: &'a Layout,
    /// `None` until the first connection.
    client: Option<Client>,
    polls: Interval,
    known: KnownLeaders,
    pending: VecDeque<LeaderChange>,
}

impl<'a> LeaderWatcher<'a> {
    pub(super) fn new(layout: &'a Layout) -> Self {
        let mut polls = tokio::time::interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            layout,
            client: None,
            polls,
            known: KnownLeaders::default(),
            pending: VecDeque::new(),
        }
    }

    /// Waits for the next change. Cancel-safe.
    pub(super) async fn next(&mut self) -> LeaderChange {
        loop {
            if let Some(change) = self.pending.pop_front() {
                return change;
            }
            self.polls.tick().await;
            // The request may fail while a broker restarts; it is retried.
            if let Ok(partitions) = self.fetch().await {
                let leadership: Vec<LeaderEntry> =
                    partitions.iter().filter_map(leadership).collect();
                self.pending = self.known.compare(&leadership);
                self.polls.reset_after(poll_interval(partitions.len()));
            }
        }
    }

    async fn fetch(&mut self) -> Result<Vec<PartitionHealth>, Failure> {
        let client = match &self.client {
            Some(client) => client,
            None => self.client.insert(self.layout.connect().await?),
        };
        Ok(client.admin().cluster_partitions().await?)
    }
}

fn poll_interval(partitions: usize) -> Duration {
    let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
    POLL_INTERVAL.max(POLL_INTERVAL_PER_PARTITION * partitions)
}

fn leadership(one: &PartitionHealth) -> Option<LeaderEntry> {
    let leader = one.leader?.get();
    let partition_key = (one.topic.clone(), one.partition.get());
    Some((partition_key, (leader, one.term.get())))
}

impl KnownLeaders {
    /// Updates the known leaders and returns the changes. A partition's first leader does not count
    /// as a change.
    fn compare(&mut self, all: &[LeaderEntry]) -> VecDeque<LeaderChange> {
        let mut changes = VecDeque::new();
        for ((topic, partition), (leader, term)) in all {
            let partition_key = (topic.clone(), *partition);
            let before = self.0.get(&partition_key).copied();
            if before.is_some_and(|(_, known)| known >= *term) {
                continue;
            }
            self.0.insert(partition_key, (*leader, *term));
            if before.is_some_and(|(known, _)| known != *leader) {
                changes.push_back(LeaderChange {
                    topic: topic.clone(),
                    partition: *partition,
                    leader: *leader,
                    term: *term,
                });
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(known: &mut KnownLeaders, places: &[(&str, u16, u64)]) -> Vec<(String, u16)> {
        let found = places.iter().map(|(topic, leader, term)| {
            let partition_key = ((*topic).to_owned(), 0);
            (partition_key, (*leader, *term))
        });
        let found: Vec<_> = found.collect();
        let changes = known.compare(&found);
        changes.into_iter().map(|c| (c.topic, c.leader)).collect()
    }

    #[test]
    fn more_than_500_partitions_are_polled_less_often() {
        let intervals = [0, 500, 501, 5_000].map(|count| poll_interval(count).as_millis());
        assert_eq!(intervals, [500, 500, 501, 5_000]);
    }

    #[test]
    fn change_needs_another_leader_and_a_later_term() {
        let mut known = KnownLeaders::default();
        assert!(step(&mut known, &[("a", 1, 1), ("b", 2, 1)]).is_empty());
        assert!(step(&mut known, &[("a", 1, 2), ("b", 2, 1)]).is_empty());
        let changed = step(&mut known, &[("a", 3, 3), ("b", 2, 1)]);
        assert_eq!(changed, [("a".to_owned(), 3)]);
        assert!(step(&mut known, &[("a", 1, 2)]).is_empty());
    }
}
