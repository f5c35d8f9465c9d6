//! Charts that compare Quorate with other brokers.

use crate::error::BenchError;
use crate::report::html::axes::{log_axis, time_axis};
use crate::report::html::chart::{Chart, ChartLine};
use crate::report::html::format::ValueUnit;
use crate::report::html::quantiles::{by_quantile, distribution};
use crate::schema::{Latency, Report, Results, Second};

/// Latency by quantile, to the delivery if messages are delivered. Empty for a closed loop, where
/// latency is only the length of the queue.
pub(super) fn percentiles(report: &Report) -> Result<Chart, BenchError> {
    let delivered = report.results.e2e_latency_us.is_some();
    let (title, latency): (_, fn(&Results) -> Option<&Latency>) = if delivered {
        ("Publish to delivery, all brokers", |results| {
            results.e2e_latency_us.as_ref()
        })
    } else {
        ("Publish to ack, all brokers", |results| {
            results.ack_latency_us.as_ref()
        })
    };
    let mut lines = Vec::new();
    for (colour, (name, results)) in brokers(report).enumerate() {
        if let Some(latency) = latency(results).filter(|_| results.open_loop) {
            lines.push(ChartLine {
                name: name.to_owned(),
                colour,
                dashed: false,
                points: distribution(latency)?,
            });
        }
    }
    let note = "by percentile, with the same schedule, in alternating runs";
    Ok(by_quantile(title, note, lines))
}

/// Messages per second of each broker.
pub(super) fn rates(report: &Report) -> Chart {
    let read_back = report
        .results
        .series
        .iter()
        .any(|second| second.read_back > 0);
    let delivered = report.results.received > report.results.acked;
    let (title, count): (_, fn(&Second) -> u64) = match (read_back, delivered) {
        (true, _) => ("Read back, all brokers", |second| second.read_back),
        (_, true) => ("Deliveries, all brokers", |second| second.received),
        (false, false) => ("Acked messages, all brokers", |second| second.acked),
    };
    let line = |(colour, (name, results)): (usize, (&str, &Results))| {
        let seconds = results.series.iter().filter(|second| count(second) > 0);
        let points = seconds.map(|second| (second.t_s as f64, count(second) as f64));
        ChartLine {
            name: name.to_owned(),
            colour,
            dashed: false,
            points: points.collect(),
        }
    };
    let lines: Vec<_> = brokers(report).enumerate().map(line).collect();
    Chart {
        title,
        note: "per second, on a logarithmic scale",
        x: time_axis(&lines),
        y: log_axis(&lines, ValueUnit::Count),
        lines,
    }
}

/// Quorate and then its rivals; empty if there are no rivals.
fn brokers(report: &Report) -> impl Iterator<Item = (&str, &Results)> {
    let rivals = report
        .rivals
        .iter()
        .map(|rival| (rival.name.as_str(), &rival.results));
    let quorate = (!report.rivals.is_empty()).then_some(("quorate", &report.results));
    quorate.into_iter().chain(rivals)
}
