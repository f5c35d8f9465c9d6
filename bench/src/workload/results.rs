//! Computes the results of a run from its counts.

use crate::clock::MonotonicTime;
use crate::costs::Costs;
use crate::error::BenchError;
use crate::params::Params;
use crate::report::Interval;
use crate::schema::{Latency, Results, Usage};
use crate::workload::phase::Measurement;

/// The results of a workload.
pub(crate) struct WorkloadResult {
    pub(crate) results: Results,
    pub(crate) processes: Vec<Usage>,
    pub(super) costs: Option<Costs>,
    pub(super) intervals: Vec<Interval>,
    pub(super) began: MonotonicTime,
}

/// A run that achieved a smaller share of its rate is saturated.
const ACHIEVED_MIN: f64 = 0.99;

/// Over a shorter time, the start of the clients and single pauses decide a rate.
pub(super) const RATE_SECONDS_MIN: f64 = 1.0;

impl Results {
    /// Whether messages were counted, but for too short a time to give a rate.
    #[must_use]
    pub fn is_too_short(&self) -> bool {
        self.duration_s < RATE_SECONDS_MIN
            && self.acked + self.received > 0
            && self.members.is_none()
            && self.connections.is_none()
    }

    /// Sets the rates of a run that is too short to 0, which comparisons and charts take as no
    /// value.
    pub(crate) fn without_short_rates(mut self) -> Self {
        if self.duration_s < RATE_SECONDS_MIN {
            self.msgs_per_s = 0.0;
            self.mb_per_s = 0.0;
            self.deliveries_per_s = 0.0;
        }
        self
    }
}

/// The receipts or deliveries of a phase. Times count from the start of the measured time.
#[derive(Clone, Copy, Debug)]
struct Answers {
    /// Answers to the messages that were sent in the measured time.
    counted: u64,
    /// Answers that arrived in the measured time.
    arrived: u64,
    window_s: f64,
    last_s: f64,
    /// The shortest latency.
    shortest_s: f64,
}

impl Answers {
    /// Late answers of the warm-up must not lift a rate above its schedule, if it has one.
    fn within(mut self, scheduled_rate: f64) -> Self {
        if scheduled_rate > 0.0 {
            self.arrived = self.arrived.min(self.counted);
        }
        self
    }

    /// Answers per second, and the seconds over which they were counted.
    fn rate(self, on_schedule: bool) -> (f64, f64) {
        // At full speed, the first messages of the measured time wait behind those of the warm-up,
        // on a slow link for seconds.
        let (count, seconds) = if on_schedule || self.arrived == 0 {
            (
                self.counted,
                self.window_s.max(self.last_s - self.shortest_s),
            )
        } else {
            (self.arrived, self.window_s)
        };
        (count as f64 / seconds, seconds)
    }
}

/// The CPU time of all brokers; `None` unless each of them was sampled.
pub(super) fn broker_cpu_s(processes: &[Usage], has_all_servers: bool) -> Option<f64> {
    let brokers = processes
        .iter()
        .filter(|usage| has_all_servers && !usage.name.starts_with("load-"));
    brokers
        .map(|usage| usage.cpu_s)
        .reduce(|sum, cpu_s| sum + cpu_s)
}

/// Computes the results of a phase.
pub(super) fn compute(
    params: &Params,
    measured: Measurement,
) -> Result<WorkloadResult, BenchError> {
    let processes = measured.processes.usage(measured.from);
    let worker_totals = &measured.outcome.worker_totals;
    let counts = &measured.total.counts;
    let seconds_until = |last: MonotonicTime| last.since(measured.from).as_secs_f64();
    let window_s = seconds_until(measured.until).max(1e-9);
    let ack_latency_us = measured.total.acks.summary()?;
    let e2e_latency_us = measured.total.deliveries.summary()?;
    let shortest_s =
        |latency: Option<&Latency>| latency.map_or(0.0, |latency| latency.min as f64 / 1e6);
    let last_delivery = worker_totals
        .iter()
        .map(|totals| totals.delivery_gap.last());
    let acks = Answers {
        counted: counts.acked,
        arrived: worker_totals
            .iter()
            .map(|totals| totals.arrivals.acks)
            .sum(),
        window_s,
        last_s: seconds_until(measured.last_ack()),
        shortest_s: shortest_s(ack_latency_us.as_ref()),
    };
    let deliveries = Answers {
        counted: counts.received,
        arrived: worker_totals
            .iter()
            .map(|totals| totals.arrivals.deliveries)
            .sum(),
        window_s,
        last_s: seconds_until(last_delivery.max().unwrap_or_default()),
        shortest_s: shortest_s(e2e_latency_us.as_ref()),
    };
    let on_schedule = params.rate > 0.0 && acks.rate(true).0 >= ACHIEVED_MIN * params.rate;
    let [acks, deliveries] = [acks, deliveries].map(|answers| answers.within(params.rate));
    let (msgs_per_s, duration_s) = acks.rate(on_schedule);
    // The brokers are sampled until the last receipt.
    let sampled_messages = msgs_per_s * acks.last_s.max(window_s);
    let received = || worker_totals.iter().flat_map(|totals| &totals.received);
    let lost = received().map(|consumer| consumer.lost(&measured.outcome.published));
    let broker_cpu_s =
        broker_cpu_s(&processes, measured.has_all_servers).filter(|_| msgs_per_s > 0.0);
    let results = Results {
        open_loop: params.rate > 0.0,
        saturated: msgs_per_s < ACHIEVED_MIN * params.rate,
        sent: counts.sent,
        acked: counts.acked,
        received: counts.received,
        errors: counts.errors,
        duplicates: received().map(|consumer| consumer.duplicates).sum(),
        lost: lost.sum(),
        reordered: received().map(|consumer| consumer.reordered).sum(),
        duration_s,
        msgs_per_s,
        mb_per_s: msgs_per_s * params.size_bytes as f64 / 1e6,
        deliveries_per_s: deliveries.rate(on_schedule).0,
        broker_cpu_s_per_million: broker_cpu_s.map(|cpu_s| cpu_s * 1e6 / sampled_messages),
        first_error: worker_totals
            .iter()
            .find_map(|totals| totals.first_error.clone()),
        ack_latency_us,
        e2e_latency_us,
        series: measured.total.series,
        ..Results::default()
    };
    Ok(WorkloadResult {
        results,
        processes,
        costs: measured.activity.map(|activity| activity.costs(msgs_per_s)),
        intervals: measured.total.intervals,
        began: measured.from,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_of_less_than_a_second_has_counts_but_no_rates() {
        let reported = |duration_s| {
            let results = Results {
                duration_s,
                received: 5,
                msgs_per_s: 5.0,
                mb_per_s: 5.0,
                deliveries_per_s: 5.0,
                ..Results::default()
            };
            let results = results.without_short_rates();
            let rates = [
                results.msgs_per_s,
                results.mb_per_s,
                results.deliveries_per_s,
            ];
            (results.is_too_short(), results.received, rates)
        };
        assert_eq!(reported(0.999), (true, 5, [0.0; 3]));
        assert_eq!(reported(1.0), (false, 5, [5.0; 3]));
    }

    #[test]
    fn rate_does_not_count_the_time_on_a_slow_link() {
        let scheduled = Answers {
            counted: 1_000,
            arrived: 950,
            window_s: 5.0,
            last_s: 5.25,
            shortest_s: 0.25,
        };
        assert_eq!(scheduled.rate(true), (200.0, 5.0));
        let queued = Answers {
            arrived: 1_000,
            last_s: 8.0,
            ..scheduled
        };
        assert_eq!(queued.rate(false), (200.0, 5.0));
        assert!(queued.rate(true).0 < 130.0);
    }
}
