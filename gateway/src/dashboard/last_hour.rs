//! The rates of the last hour, in a bounded amount of memory: at most about 17 MB.

use std::collections::{BTreeMap, VecDeque};
use std::ops::AddAssign;
use std::time::Duration;

use serde::Serialize;

use crate::dashboard::rates::{BrokerRates, ClusterRates, PrincipalRates};

/// The time between two samples.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// One hour.
const SAMPLES_MAX: usize = 360;
/// How many topics and principals have values of their own.
const TOPICS_MAX: usize = 2_000;
const PRINCIPALS_MAX: usize = 1_000;
/// How long a broker lists a principal after its last use, in seconds.
pub(super) const LISTED_SECONDS: u64 = 60;
/// The name under which further topics or principals are summed, here and by brokers.
pub(super) const OTHERS: &str = "";

/// One point of each chart, with the sums of what its viewer may see.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct ChartSample {
    /// The Unix time in seconds.
    pub(super) at: u64,
    /// Records per second; `None`: unknown.
    pub(super) published: Option<f32>,
    #[serde(flatten)]
    pub(super) brokers: BrokerRates,
    #[serde(flatten)]
    pub(super) clients: PrincipalRates,
}

/// The values of each name, newest first. Older values than those are zero.
#[derive(Debug, Default)]
pub(super) struct NamedSeries<T>(BTreeMap<String, VecDeque<T>>);

impl<T: AddAssign + Copy + Default + PartialEq> NamedSeries<T> {
    fn push(&mut self, values: &BTreeMap<String, T>, names_max: usize) {
        self.0.retain(|name, series| {
            series.truncate(SAMPLES_MAX - 1);
            series.push_front(values.get(name).copied().unwrap_or_default());
            while series.back() == Some(&T::default()) {
                series.pop_back();
            }
            !series.is_empty()
        });
        for (name, value) in values {
            if self.0.contains_key(name) {
                continue;
            }
            let has_room = self.0.len() < names_max;
            let name = if has_room { name.as_str() } else { OTHERS };
            let series = self.0.entry(name.to_owned()).or_default();
            match series.front_mut() {
                Some(newest) => *newest += *value,
                None => series.push_front(*value),
            }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &VecDeque<T>)> {
        self.0.iter().map(|(name, series)| (name.as_str(), series))
    }

    /// The sum of the selected names in each sample.
    fn sums(&self, is_selected: impl Fn(&str) -> bool) -> Vec<T> {
        let mut sums = vec![T::default(); SAMPLES_MAX];
        for (_, series) in self.iter().filter(|(name, _)| is_selected(name)) {
            for (sum, value) in sums.iter_mut().zip(series) {
                *sum += *value;
            }
        }
        sums
    }
}

/// The samples of the last hour.
#[derive(Debug, Default)]
pub(super) struct LastHour {
    /// Newest first, without any topic or principal.
    samples: VecDeque<ChartSample>,
    pub(super) topics: NamedSeries<f32>,
    pub(super) principals: NamedSeries<PrincipalRates>,
}

impl LastHour {
    /// Adds a sample at a Unix time in seconds.
    pub(super) fn push(&mut self, at: u64, rates: &ClusterRates) {
        self.samples.truncate(SAMPLES_MAX - 1);
        self.samples.push_front(ChartSample {
            at,
            published: rates.topics.as_ref().map(|_| 0.0),
            brokers: rates.brokers,
            clients: PrincipalRates::default(),
        });
        let unknown = BTreeMap::new();
        self.topics
            .push(rates.topics.as_ref().unwrap_or(&unknown), TOPICS_MAX);
        self.principals.push(&rates.principals, PRINCIPALS_MAX);
    }

    /// The time of the sample with this many newer ones.
    pub(super) fn time(&self, age: usize) -> Option<u64> {
        self.samples.get(age).map(|sample| sample.at)
    }

    /// The last time at which each principal is known to have used the cluster.
    pub(super) fn last_seen(&self) -> impl Iterator<Item = (&str, Option<u64>)> {
        self.principals.iter().map(|(principal, series)| {
            let last =
                |holds: fn(&PrincipalRates) -> bool| self.time(series.iter().position(holds)?);
            let listed = last(|rates| rates.is_listed).map(|at| at.saturating_sub(LISTED_SECONDS));
            (principal, last(PrincipalRates::is_active).max(listed))
        })
    }

    /// All samples with the selected topics and principals, oldest first.
    pub(super) fn samples(
        &self,
        has_topic: impl Fn(&str) -> bool,
        has_principal: impl Fn(&str) -> bool,
    ) -> Vec<ChartSample> {
        let sums = self.topics.sums(has_topic).into_iter();
        let sums = sums.zip(self.principals.sums(has_principal));
        let samples = self.samples.iter().zip(sums);
        let samples = samples.map(|(sample, (published, clients))| ChartSample {
            published: sample.published.map(|_| published),
            clients,
            ..*sample
        });
        samples.rev().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn publishing(topics: impl IntoIterator<Item = String>) -> ClusterRates {
        ClusterRates {
            topics: Some(topics.into_iter().map(|name| (name, 1.0)).collect()),
            ..ClusterRates::default()
        }
    }

    fn published(hour: &LastHour, has_topic: impl Fn(&str) -> bool) -> Vec<Option<f32>> {
        let samples = hour.samples(has_topic, |_| true).into_iter();
        samples.map(|sample| sample.published).collect()
    }

    #[test]
    fn samples_have_the_sums_of_the_selected_topics() {
        let mut hour = LastHour::default();
        hour.push(10, &publishing(["a".to_owned()]));
        hour.push(20, &ClusterRates::default());
        hour.push(30, &publishing(["a".to_owned(), "b".to_owned()]));
        assert_eq!(published(&hour, |_| true), [Some(1.0), None, Some(2.0)]);
        let only_b = published(&hour, |name| name == "b");
        assert_eq!(only_b, [Some(0.0), None, Some(1.0)]);
    }

    #[test]
    fn sample_and_idle_topic_are_forgotten_after_an_hour() {
        let mut hour = LastHour::default();
        hour.push(0, &publishing(["a".to_owned()]));
        for at in 1..360 {
            hour.push(at, &publishing([]));
        }
        assert_eq!((hour.time(359), hour.topics.0.len()), (Some(0), 1));
        hour.push(360, &publishing([]));
        assert_eq!((hour.time(359), hour.time(360)), (Some(1), None));
        assert!(hour.topics.0.is_empty());
    }

    #[test]
    fn short_visit_is_dated_by_the_brokers_list() {
        let last_seen = |samples: &[(u64, f32)]| {
            let mut hour = LastHour::default();
            for (at, connections) in samples {
                let mut rates = ClusterRates::default();
                let own = rates.principals.entry("client/a".to_owned()).or_default();
                own.connections = *connections;
                own.is_listed = true;
                hour.push(*at, &rates);
            }
            hour.push(900, &ClusterRates::default());
            let seen: Vec<_> = hour.last_seen().map(|(_, at)| at).collect();
            seen
        };
        assert_eq!(last_seen(&[(100, 1.0), (110, 0.0)]), [Some(100)]);
        assert_eq!(last_seen(&[(100, 1.0), (500, 0.0)]), [Some(440)]);
    }

    #[test]
    fn names_beyond_the_limits_are_summed() {
        let mut rates = publishing((0..TOPICS_MAX + 2).map(|number| number.to_string()));
        let connected = PrincipalRates {
            connections: 1.0,
            ..PrincipalRates::default()
        };
        let principals = (0..=PRINCIPALS_MAX).map(|number| (number.to_string(), connected));
        rates.principals = principals.collect();
        let mut hour = LastHour::default();
        hour.push(10, &rates);
        hour.push(20, &rates);
        assert_eq!(published(&hour, |name| name == OTHERS), [Some(2.0); 2]);
        assert_eq!(published(&hour, |_| true), [Some(2_002.0); 2]);
        assert_eq!(hour.principals.0[OTHERS], [connected; 2]);
    }
}
