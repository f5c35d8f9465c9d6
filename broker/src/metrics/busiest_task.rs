//! The running time of the busiest task in a pool of threads.
//!
//! A task can use only one core. It moves between the threads, so their CPU times do not show that
//! it has reached this limit.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::metrics::number::Counter;

/// The bits of a record that hold its microseconds. The others hold the number of its period.
const MICROS: u64 = 0xffff_ffff;

/// A counter of seconds. In each period it grows by the time of the task that has run longest.
#[derive(Clone, Debug, Default)]
pub struct BusiestTask {
    /// Period and time share one number, so that a late report of an earlier period is lower.
    record: Arc<AtomicU64>,
    total_micros: Counter,
}

impl BusiestTask {
    /// Times the polls of a task for the current runtime, if that is a pool. `now` is monotonic:
    /// reading the CPU time would add two system calls to each poll.
    pub fn time(
        self,
        now: impl Fn() -> Duration + Send + 'static,
        mut task: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            return task;
        }

        let mut own = TaskTime::default();
        Box::pin(poll_fn(move |context| {
            let began = now();
            let polled = task.as_mut().poll(context);
            self.add(&mut own, now().saturating_sub(began));
            polled
        }))
    }

    pub(crate) fn add(&self, task: &mut TaskTime, time: Duration) {
        let record = self.record.load(Ordering::Relaxed);
        let period = record & !MICROS;
        if task.period != period {
            task.period = period;
            task.time = Duration::ZERO;
        }
        task.time += time;

        let micros = u32::try_from(task.time.as_micros()).unwrap_or(u32::MAX);
        let own = period | u64::from(micros);
        if own > record {
            let replaced = self.record.fetch_max(own, Ordering::Relaxed);
            self.total_micros.add(own.saturating_sub(replaced));
        }
    }

    /// Begins the next period, and returns the time of the busiest task in the last one.
    pub(crate) fn end_period(&self) -> Duration {
        let next = (self.record.load(Ordering::Relaxed) | MICROS).wrapping_add(1);
        Duration::from_micros(self.record.swap(next, Ordering::Relaxed) & MICROS)
    }
}

/// How long one task has run in the period of its last poll.
#[derive(Default)]
pub(crate) struct TaskTime {
    period: u64,
    time: Duration,
}

impl EncodeMetric for BusiestTask {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let seconds = Duration::from_micros(self.total_micros.get()).as_secs_f64();
        encoder.encode_counter::<NoLabelSet, f64, f64>(&seconds, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Counter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MICRO: Duration = Duration::from_micros(1);

    #[test]
    fn each_period_counts_only_its_busiest_task() {
        let busiest = BusiestTask::default();
        let mut early = TaskTime::default();
        let mut late = TaskTime::default();

        busiest.add(&mut early, MICRO * 30);
        busiest.add(&mut late, MICRO * 40);
        busiest.add(&mut early, MICRO * 30);
        assert_eq!(busiest.end_period(), MICRO * 60);

        busiest.add(&mut early, MICRO);
        busiest.add(&mut late, MICRO * 5);
        assert_eq!(busiest.end_period(), MICRO * 5);
        assert_eq!(busiest.total_micros.get(), 65);
    }

    #[test]
    fn poll_of_hours_stays_in_its_period() {
        let busiest = BusiestTask::default();
        busiest.add(&mut TaskTime::default(), Duration::from_micros(MICROS + 1));
        assert_eq!(busiest.end_period(), Duration::from_micros(MICROS));
    }
}
