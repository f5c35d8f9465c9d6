//! Record and byte counters per topic. The number of labels is bounded: further topics share one.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::metrics::number::Counter;

/// Maximum topics with their own label.
const NAMED_MAX: usize = 1_000;
/// The shared label of all other topics.
const OTHER: &str = "other";

/// Records and bytes in one direction.
#[derive(Debug, Default)]
pub struct RecordCounters {
    records: Counter,
    bytes: Counter,
}

impl RecordCounters {
    /// Counts a batch or a page.
    pub fn add(&self, records: u64, bytes: u64) {
        self.records.add(records);
        self.bytes.add(bytes);
    }
}

/// The counters of one topic on this broker, or of all topics that share a label.
///
/// The open partitions of the topic hold it. Once it is dropped, its counters are not exported.
#[derive(Debug)]
pub struct TopicMeter {
    label: String,
    /// Records acknowledged to producers.
    pub produced: RecordCounters,
    /// Records sent to subscribers and readers.
    pub delivered: RecordCounters,
}

impl TopicMeter {
    /// The value of the label `topic`.
    #[must_use]
    pub fn label(&self) -> &str {
        &self.label
    }
}

/// The counters of all topics.
#[derive(Debug, Default)]
pub(crate) struct Topics(Mutex<BTreeMap<String, Weak<TopicMeter>>>);

impl Topics {
    /// The counters of a topic.
    pub(crate) fn open(&self, name: &str) -> Arc<TopicMeter> {
        let mut known = self.0.lock();
        if let Some(meter) = known.get(name).and_then(Weak::upgrade) {
            return meter;
        }
        if known.len() >= NAMED_MAX {
            known.retain(|_, meter| meter.strong_count() > 0);
        }
        let named = known.len() - usize::from(known.contains_key(OTHER)) < NAMED_MAX;
        let label = if named { name } else { OTHER };
        if let Some(meter) = known.get(label).and_then(Weak::upgrade) {
            return meter;
        }
        let meter = Arc::new(TopicMeter {
            label: label.to_owned(),
            produced: RecordCounters::default(),
            delivered: RecordCounters::default(),
        });
        known.insert(label.to_owned(), Arc::downgrade(&meter));
        meter
    }

    /// Records of all open topics that were sent to subscribers and readers.
    pub(crate) fn delivered(&self) -> u64 {
        let topics = self.live();
        topics
            .iter()
            .map(|topic| topic.delivered.records.get())
            .sum()
    }

    fn live(&self) -> Vec<Arc<TopicMeter>> {
        let mut known = self.0.lock();
        known.retain(|_, meter| meter.strong_count() > 0);
        known.values().filter_map(Weak::upgrade).collect()
    }
}

/// One exported metric: the same counter of every topic.
#[derive(Clone, Debug)]
pub(crate) struct TopicColumn {
    topics: Arc<Topics>,
    count: fn(&TopicMeter) -> &Counter,
}

impl TopicColumn {
    /// Name, description and counter of each metric that is exported per topic.
    pub(crate) fn all(topics: &Arc<Topics>) -> [(&'static str, &'static str, Self); 4] {
        let column = |count| Self {
            topics: Arc::clone(topics),
            count,
        };
        [
            (
                "produce_records",
                "Records acknowledged to producers, without duplicates, by `topic`",
                column(|topic| &topic.produced.records),
            ),
            (
                "produce_bytes",
                "Bytes of these records as received, compressed or not, by `topic`",
                column(|topic| &topic.produced.bytes),
            ),
            (
                "deliver_records",
                "Records sent to subscribers, members of groups and readers, by `topic`",
                column(|topic| &topic.delivered.records),
            ),
            (
                "deliver_bytes",
                "Bytes of these records as sent, by `topic`",
                column(|topic| &topic.delivered.bytes),
            ),
        ]
    }
}

impl EncodeMetric for TopicColumn {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for topic in self.topics.live() {
            let labels = [("topic", topic.label.as_str())];
            let count = (self.count)(&topic).get();
            let mut encoder = encoder.encode_family(&labels)?;
            encoder.encode_counter::<NoLabelSet, u64, f64>(&count, None)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Counter
    }

    fn is_empty(&self) -> bool {
        self.topics.live().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_beyond_the_limit_share_one_meter() {
        let topics = Topics::default();
        let named: Vec<_> = (0..NAMED_MAX)
            .map(|n| topics.open(&format!("t{n}")))
            .collect();
        assert!(Arc::ptr_eq(&named[7], &topics.open("t7")));
        let (late, later) = (topics.open("late"), topics.open("later"));
        assert!(Arc::ptr_eq(&late, &later));
        assert_eq!(late.label(), "other");
        assert_eq!(topics.live().len(), NAMED_MAX + 1);
        drop(named);
        assert_eq!(topics.open("new").label(), "new", "a label is free again");
    }

    #[test]
    fn topic_named_like_the_shared_label_uses_the_shared_meter() {
        let topics = Topics::default();
        let own = topics.open(OTHER);
        let named: Vec<_> = (0..=NAMED_MAX)
            .map(|n| topics.open(&format!("t{n}")))
            .collect();
        assert!(Arc::ptr_eq(&own, &named[NAMED_MAX]));
    }
}
