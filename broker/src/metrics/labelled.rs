//! Metric families: one series per set of label values.

use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::RwLock;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;

/// Label names with their values. All series of one metric have the same label names.
type Labels = Vec<(&'static str, String)>;

/// A metric with labels; each set of label values has its own series.
///
/// Looking up a series takes a lock, so hot paths should keep the handle.
#[derive(Clone, Debug, Default)]
pub struct Labelled<M> {
    numbers: Arc<RwLock<BTreeMap<Labels, M>>>,
}

impl<M: Clone + Default> Labelled<M> {
    /// The series with these labels, which is created at the first call.
    #[must_use]
    pub fn with(&self, labels: &[(&'static str, &str)]) -> M {
        let labels = owned(labels);
        if let Some(number) = self.numbers.read().get(&labels) {
            return number.clone();
        }
        self.numbers.write().entry(labels).or_default().clone()
    }

    /// The series of a metric with one label.
    #[must_use]
    pub fn of(&self, label: &'static str, value: &str) -> M {
        self.with(&[(label, value)])
    }

    /// Removes the series that have this value of a label.
    pub fn remove(&self, label: &'static str, value: &str) {
        let has_value = |(name, own): &(&str, String)| *name == label && own == value;
        let mut numbers = self.numbers.write();
        numbers.retain(|labels, _| !labels.iter().any(has_value));
    }

    /// Removes all series.
    pub fn clear(&self) {
        self.numbers.write().clear();
    }
}

fn owned(labels: &[(&'static str, &str)]) -> Labels {
    let labels = labels.iter();
    labels
        .map(|(name, value)| (*name, (*value).to_owned()))
        .collect()
}

impl<M: EncodeMetric + Default + Debug> EncodeMetric for Labelled<M> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (labels, number) in &*self.numbers.read() {
            number.encode(encoder.encode_family(labels)?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        M::default().metric_type()
    }

    fn is_empty(&self) -> bool {
        self.numbers.read().is_empty()
    }
}
