//! The metrics by which runs are compared.

use crate::schema::{Latency, Results, Second};

/// One metric of the results.
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) value: fn(&Results) -> Option<f64>,
    /// Whether a larger value is the better one.
    pub(crate) more_is_better: bool,
    /// How much it differs between equal runs.
    pub(crate) noise: Noise,
}

/// How the noise of a metric is estimated from one run.
#[derive(Clone, Copy)]
pub(crate) enum Noise {
    /// From the value of each second.
    Seconds(fn(&Second) -> u64),
    /// There is hardly any noise.
    Steady,
    /// No estimate: the metric depends on a few events.
    Rare,
}

const fn more(name: &'static str, value: fn(&Results) -> Option<f64>) -> Metric {
    Metric {
        name,
        value,
        more_is_better: true,
        noise: Noise::Steady,
    }
}

const fn less(name: &'static str, value: fn(&Results) -> Option<f64>) -> Metric {
    Metric {
        more_is_better: false,
        ..more(name, value)
    }
}

impl Metric {
    pub(crate) const fn with(self, noise: Noise) -> Self {
        Self { noise, ..self }
    }

    pub(crate) fn is_latency(&self) -> bool {
        self.name.contains("_latency_us.")
    }
}

/// The first metric that a run has is its primary metric.
pub(crate) const METRICS: [Metric; 13] = [
    less("failover.ack_gap_ms", |results| {
        Some(results.failover.as_ref()?.ack_gap_ms)
    })
    .with(Noise::Rare),
    less("connections.broker_bytes_per_idle", |results| {
        results.connections.as_ref()?.broker_bytes_per_idle
    }),
    less("connections.broker_bytes_per_slow", |results| {
        results.connections.as_ref()?.broker_bytes_per_slow
    }),
    more("connections.handshakes_per_s", |results| {
        Some(results.connections.as_ref()?.handshakes_per_s)
    }),
    more("msgs_per_s", |results| positive(results.msgs_per_s))
        .with(Noise::Seconds(|second| second.acked.max(second.read_back))),
    more("deliveries_per_s", |results| {
        positive(results.deliveries_per_s)
    })
    .with(Noise::Seconds(|second| {
        second.received.max(second.read_back)
    })),
    less("broker_cpu_s_per_million", |results| {
        results.broker_cpu_s_per_million
    }),
    less("ack_latency_us.p50", |results| {
        acks(results, |latency| latency.p50)
    })
    .with(Noise::Seconds(|second| second.ack_p50_us)),
    less("ack_latency_us.p99", |results| {
        acks(results, |latency| latency.p99)
    })
    .with(Noise::Seconds(|second| second.ack_p99_us)),
    less("ack_latency_us.p99_9", |results| {
        acks(results, |latency| latency.p99_9)
    })
    .with(Noise::Rare),
    less("e2e_latency_us.p50", |results| {
        e2e(results, |latency| latency.p50)
    })
    .with(Noise::Seconds(|second| second.e2e_p50_us)),
    less("e2e_latency_us.p99", |results| {
        e2e(results, |latency| latency.p99)
    })
    .with(Noise::Seconds(|second| second.e2e_p99_us)),
    less("e2e_latency_us.p99_9", |results| {
        e2e(results, |latency| latency.p99_9)
    })
    .with(Noise::Rare),
];

fn positive(value: f64) -> Option<f64> {
    (value > 0.0).then_some(value)
}

fn acks(results: &Results, quantile: fn(&Latency) -> u64) -> Option<f64> {
    Some(quantile(results.ack_latency_us.as_ref()?) as f64)
}

fn e2e(results: &Results, quantile: fn(&Latency) -> u64) -> Option<f64> {
    Some(quantile(results.e2e_latency_us.as_ref()?) as f64)
}
