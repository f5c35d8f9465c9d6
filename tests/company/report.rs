//! The table of a run, and its verdict.

use std::fmt;
use std::time::Duration;

use crate::memory::{Gauge, MIB};
use crate::size::Size;
use crate::tally::Counts;

const HEADER: &str = "\
| phase   | seconds | receipts | failed | unknown | peak MiB | gauge MiB | new client ms | operator ms | elections |
|---------|--------:|---------:|-------:|--------:|---------:|----------:|--------------:|------------:|----------:|";
/// For each phase.
const ERRORS_SHOWN: usize = 6;

pub(crate) struct Row {
    pub(crate) phase: &'static str,
    pub(crate) time: Duration,
    pub(crate) counts: Counts,
    /// The most memory that one broker had, in bytes.
    pub(crate) peak: u64,
    pub(crate) gauge: Gauge,
    /// The slowest of the phase, like `operator`.
    pub(crate) new_client: Duration,
    pub(crate) operator: Duration,
    pub(crate) elections: u64,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "| {:7} | {:7.1} | {:8} | {:6} | {:7} | {:8} | {:9.0} | {:13} | {:11} | {:9} |",
            self.phase,
            self.time.as_secs_f64(),
            self.counts.receipts,
            self.counts.failed,
            self.counts.unknown,
            self.peak >> 20,
            self.gauge.sum() / MIB,
            self.new_client.as_millis(),
            self.operator.as_millis(),
            self.elections
        )
    }
}

#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<Row>,
    summary: Vec<String>,
}

impl Report {
    pub(crate) fn begin(size: Size) -> Self {
        println!(
            "\n{} % of the full size, brokers of {} MiB, disks of {} MB/s\n{HEADER}",
            size.percent,
            size.memory_bytes >> 20,
            size.disk_rate / 1_000_000
        );
        Self::default()
    }

    pub(crate) fn add(&mut self, row: Row) {
        println!("{row}");
        let used = row.gauge.pools.iter().filter(|(_, bytes)| **bytes > 0.0);
        let pools: Vec<_> = used
            .map(|(pool, bytes)| format!("{pool} {:.1}", bytes / MIB))
            .collect();
        println!(
            "    gauge at {} MiB: {}",
            row.gauge.resident >> 20,
            pools.join(", ")
        );
        print_details(&row.counts);
        self.rows.push(row);
    }

    pub(crate) fn add_summary(&mut self, line: String) {
        println!("    {line}");
        self.summary.push(line);
    }

    /// `end` has what happened after the last phase.
    pub(crate) fn finish(self, end: &Counts) {
        println!("end");
        print_details(end);
        println!("\n{HEADER}");
        self.rows.iter().for_each(|row| println!("{row}"));
        println!("\n{}", self.summary.join("\n"));
        let phases = self.rows.iter().map(|row| (row.phase, &row.counts));
        let findings = phases.chain([("end", end)]).flat_map(|(phase, counts)| {
            counts
                .findings
                .lines()
                .map(move |finding| format!("{phase}: {finding}"))
        });
        let findings: Vec<_> = findings.collect();
        assert!(findings.is_empty(), "findings:\n{}", findings.join("\n"));
    }
}

fn print_details(counts: &Counts) {
    for note in &counts.notes {
        println!("    {note}");
    }
    for error in counts.errors.lines().take(ERRORS_SHOWN) {
        println!("    error: {error:.400}");
    }
    for finding in counts.findings.lines() {
        println!("    FINDING: {finding}");
    }
}
