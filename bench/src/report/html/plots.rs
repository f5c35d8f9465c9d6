//! The charts of a report.

use crate::error::BenchError;
use crate::report::html::axes::{linear_axis, log_axis, time_axis};
use crate::report::html::chart::{Chart, ChartLine};
use crate::report::html::format::ValueUnit;
use crate::report::html::quantiles::{by_quantile, distribution};
use crate::report::html::rivals;
use crate::schema::{Report, Sample, Second, Usage};

/// The kernel counts CPU time in steps of 10 ms, so rates over shorter intervals than this are
/// inaccurate.
const SHORTEST_S: f64 = 0.3;

/// A line's name, its colour, and its value in each second.
type SeriesSpec = (&'static str, usize, fn(&Second) -> u64);

/// All charts that have at least one point.
pub(super) fn all(report: &Report, old: Option<&Report>) -> Result<Vec<Chart>, BenchError> {
    let series = &report.results.series;
    let charts = [
        percentiles(report, old)?,
        latencies(series),
        rates(series),
        rivals::percentiles(report)?,
        rivals::rates(report),
        processes(&report.processes),
        by_bytes("Resident memory", &report.processes, |sample| {
            sample.rss_bytes
        }),
        by_bytes("Data on the disk", &report.processes, |sample| {
            sample.disk_bytes
        }),
    ];
    let drawn = |chart: &Chart| chart.lines.iter().any(|line| !line.points.is_empty());
    Ok(charts.into_iter().filter(drawn).collect())
}

fn percentiles(report: &Report, old: Option<&Report>) -> Result<Chart, BenchError> {
    let mut lines = Vec::new();
    for (run, dashed) in [(Some(report), false), (old, true)] {
        let Some(results) = run.map(|run| &run.results) else {
            continue;
        };
        let kinds = [
            ("publish to ack", &results.ack_latency_us),
            ("publish to delivery", &results.e2e_latency_us),
        ];
        for (colour, (name, latency)) in kinds.into_iter().enumerate() {
            if let Some(latency) = latency {
                let name = if dashed {
                    format!("{name}, before")
                } else {
                    name.to_owned()
                };
                lines.push(ChartLine {
                    name,
                    colour,
                    dashed,
                    points: distribution(latency)?,
                });
            }
        }
    }
    let note = if report.results.open_loop {
        "from the intended send time; each further nine has the same width"
    } else {
        "closed loop: mostly the time in the queue of messages in flight"
    };
    Ok(by_quantile("Latency by percentile", note, lines))
}

fn latencies(series: &[Second]) -> Chart {
    let kinds: [SeriesSpec; 5] = [
        ("ack p50", 0, |second| second.ack_p50_us),
        ("ack p99", 2, |second| second.ack_p99_us),
        ("ack max", 3, |second| second.ack_max_us),
        ("delivery p50", 1, |second| second.e2e_p50_us),
        ("delivery p99", 4, |second| second.e2e_p99_us),
    ];
    let lines: Vec<_> = kinds
        .map(|kind| over_time(series, kind))
        .into_iter()
        .flatten()
        .collect();
    Chart {
        title: "Latency over time",
        note: "per second",
        x: time_axis(&lines),
        y: log_axis(&lines, ValueUnit::Micros),
        lines,
    }
}

fn rates(series: &[Second]) -> Chart {
    let kinds: [SeriesSpec; 4] = [
        ("sent", 4, |second| second.sent),
        ("acked", 0, |second| second.acked),
        ("delivered", 1, |second| second.received),
        ("read back", 2, |second| second.read_back),
    ];
    let lines: Vec<_> = kinds
        .map(|kind| over_time(series, kind))
        .into_iter()
        .flatten()
        .collect();
    Chart {
        title: "Messages per second",
        note: "answers after the end count in the last second",
        x: time_axis(&lines),
        y: linear_axis(&lines, ValueUnit::Count),
        lines,
    }
}

/// `None` if the value is always zero.
fn over_time(series: &[Second], (name, colour, value): SeriesSpec) -> Option<ChartLine> {
    let points: Vec<_> = series
        .iter()
        .map(|second| (second.t_s as f64, value(second) as f64))
        .collect();
    points
        .iter()
        .any(|(_, value)| *value > 0.0)
        .then(|| ChartLine {
            name: name.to_owned(),
            colour,
            dashed: false,
            points,
        })
}

/// CPU time between two samples, in percent of a core.
fn processes(processes: &[Usage]) -> Chart {
    let busy = |process: &Usage| {
        let pairs = process.series.iter().zip(process.series.iter().skip(1));
        let points = pairs.filter_map(|(before, after)| {
            let passed = after.t_s - before.t_s;
            let busy = (after.cpu_s - before.cpu_s) / passed * 100.0;
            (passed >= SHORTEST_S).then_some((after.t_s, busy))
        });
        points.collect()
    };
    let lines = by_process(processes, busy);
    Chart {
        title: "CPU time",
        note: "in percent of a core",
        x: time_axis(&lines),
        y: linear_axis(&lines, ValueUnit::Percent),
        lines,
    }
}

fn by_bytes(title: &'static str, processes: &[Usage], bytes: fn(&Sample) -> u64) -> Chart {
    let points = |process: &Usage| {
        let samples = process.series.iter().filter(|sample| bytes(sample) > 0);
        let points = samples.map(|sample| (sample.t_s, bytes(sample) as f64));
        points.collect()
    };
    let mut lines = by_process(processes, points);
    lines.retain(|line| !line.points.is_empty());
    Chart {
        title,
        note: "of each process",
        x: time_axis(&lines),
        y: linear_axis(&lines, ValueUnit::Bytes),
        lines,
    }
}

fn by_process(processes: &[Usage], points: impl Fn(&Usage) -> Vec<(f64, f64)>) -> Vec<ChartLine> {
    let lines = processes
        .iter()
        .enumerate()
        .map(|(colour, process)| ChartLine {
            name: process.name.clone(),
            colour: colour % 6,
            dashed: process.name.starts_with("load-"),
            points: points(process),
        });
    lines.collect()
}
