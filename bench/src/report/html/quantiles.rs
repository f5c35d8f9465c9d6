//! Charts of latency by quantile.

use crate::error::BenchError;
use crate::histogram::Latencies;
use crate::report::html::axes::log_axis;
use crate::report::html::chart::{Axis, Chart, ChartLine};
use crate::report::html::format::ValueUnit;
use crate::report::html::scale::Scale;
use crate::schema::Latency;

const TICKS_PER_HALF_DISTANCE: u32 = 8;
const NINES_MAX: f64 = 6.0;

/// A chart with quantiles on the x axis and latency on the y axis.
pub(super) fn by_quantile(title: &'static str, note: &'static str, lines: Vec<ChartLine>) -> Chart {
    let last = |line: &ChartLine| line.points.last().map_or(0.0, |(quantile, _)| *quantile);
    let last = lines.iter().map(last).fold(0.0, f64::max);
    let nines = -(1.0 - last).max(1e-9).log10();
    Chart {
        title,
        note,
        x: Axis {
            scale: Scale::Nines {
                nines: nines.clamp(2.0, NINES_MAX),
            },
            unit: ValueUnit::Percent,
        },
        y: log_axis(&lines, ValueUnit::Micros),
        lines,
    }
}

pub(super) fn distribution(latency: &Latency) -> Result<Vec<(f64, f64)>, BenchError> {
    let mut latencies = Latencies::new()?;
    latencies.add_encoded(&latency.hdr)?;
    let steps = latencies
        .histogram()
        .iter_quantiles(TICKS_PER_HALF_DISTANCE);
    let points = steps.map(|step| (step.quantile_iterated_to(), step.value_iterated_to() as f64));
    Ok(points.filter(|(quantile, _)| *quantile < 1.0).collect())
}
