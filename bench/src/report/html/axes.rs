//! Axes that cover all points of their lines.

use crate::report::html::chart::{Axis, ChartLine};
use crate::report::html::format::ValueUnit;
use crate::report::html::scale::Scale;

pub(super) fn time_axis(lines: &[ChartLine]) -> Axis {
    let times = lines.iter().flat_map(|line| &line.points);
    Axis {
        scale: Scale::linear(times.map(|(time, _)| *time), ValueUnit::Seconds),
        unit: ValueUnit::Seconds,
    }
}

pub(super) fn linear_axis(lines: &[ChartLine], unit: ValueUnit) -> Axis {
    let values = lines.iter().flat_map(|line| &line.points);
    Axis {
        scale: Scale::linear(values.map(|(_, value)| *value), unit),
        unit,
    }
}

pub(super) fn log_axis(lines: &[ChartLine], unit: ValueUnit) -> Axis {
    let values = lines.iter().flat_map(|line| &line.points);
    Axis {
        scale: Scale::log(values.map(|(_, value)| *value)),
        unit,
    }
}
