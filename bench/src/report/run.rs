//! A finished run, before repeated runs are combined.

use std::time::Duration;

use crate::report::Interval;
use crate::schema::{BarePath, Report, RivalReport};

/// The report of a run, and the latency distributions of its seconds.
#[derive(Clone, Debug)]
pub struct Run {
    /// The report.
    pub report: Report,
    pub(crate) intervals: Vec<Interval>,
    /// The start of the measured time, since the Unix epoch.
    pub(crate) began: Duration,
    pub(crate) bare_path: Option<BarePath>,
    pub(crate) rivals: Vec<RivalReport>,
}

impl Run {
    /// Adds a run of the bare path for comparison.
    pub fn add_bare_path(&mut self, bare_path: BarePath) {
        self.bare_path = Some(bare_path);
    }

    /// Adds a run of another broker for comparison.
    pub fn add_rival(&mut self, rival_report: RivalReport) {
        self.rivals.push(rival_report);
    }
}
