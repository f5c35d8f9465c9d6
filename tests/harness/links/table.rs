//! The cells, what each must achieve, and the printed table.

use std::time::Duration;
use std::{env, fmt};

use super::backlog::RECORD_BYTES;

/// The brokers that share the link of a cell.
pub const BROKERS: u16 = 3;
/// A link drops the packets that would wait longer.
pub const QUEUE_TIME: Duration = Duration::from_millis(100);
/// The share of the link that the values of the records must get. Headers take about a tenth.
const SHARE_MIN: f64 = 0.7;
/// Parts of the names of the cells to run, separated by commas.
const SELECTION: &str = "LINK_CELLS";
const MEMBER_JOINED: &str = "member joined the consumer group";

const WORKLOADS: [(&str, Workload); 12] = [
    ("producer", Workload::Producer),
    ("spool", Workload::Spool),
    ("pub-spool", Workload::PubSpool),
    ("subscription", Workload::Subscription),
    ("table", Workload::Table),
    ("pages", Workload::Pages),
    ("group-partition", Workload::Group("partition")),
    ("group-key", Workload::Group("key")),
    ("group-none", Workload::Group("none")),
    ("backup", Workload::Backup),
    ("restore", Workload::Restore),
    ("mirror", Workload::Mirror),
];
const ROUTES: [(&str, Route); 2] = [("direct", Route::Direct), ("tunnel", Route::Tunnel)];
const RATES: [Rate; 2] = [
    // The backlog exceeds a subscription's prefetch, and takes three delivery timeouts.
    Rate {
        name: "500k",
        bytes_per_second: 62_500,
        backlog_seconds: 90,
    },
    // The backlog exceeds a producer's buffer, and takes three session timeouts.
    Rate {
        name: "10m",
        bytes_per_second: 1_250_000,
        backlog_seconds: 30,
    },
];

/// A reader or a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Sends as fast as the producer accepts.
    Producer,
    /// Fills a spool and drains it.
    Spool,
    /// `quorate pub --spool`.
    PubSpool,
    /// Subscribes to all partitions.
    Subscription,
    /// Opens a table.
    Table,
    /// Reads one page after another.
    Pages,
    /// The only member of a group with this `group.order`.
    Group(&'static str),
    /// `quorate backup create`.
    Backup,
    /// `quorate backup restore`.
    Restore,
    /// `quorate mirror`, beside the standby.
    Mirror,
}

impl Workload {
    /// Whether it is a command, and not a call of the SDK.
    #[must_use]
    pub const fn is_command(self) -> bool {
        matches!(
            self,
            Self::PubSpool | Self::Backup | Self::Restore | Self::Mirror
        )
    }
}

/// How a client reaches the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Over UDP.
    Direct,
    /// Over TCP, through one gateway.
    Tunnel,
}

/// The rate of a link, and the size of the backlog for it.
#[derive(Clone, Copy, Debug)]
pub struct Rate {
    name: &'static str,
    /// In each direction, with all headers.
    pub bytes_per_second: u32,
    /// How long the link needs for the values of the backlog.
    backlog_seconds: u32,
}

impl Rate {
    /// The number of records in the backlog.
    #[must_use]
    pub const fn records(self) -> u32 {
        self.bytes_per_second * self.backlog_seconds / RECORD_BYTES
    }

    /// A cell is stopped after this time, when it has missed its share for certain.
    #[must_use]
    pub fn time_limit(self) -> Duration {
        Duration::from_secs(self.backlog_seconds.into()).div_f64(SHARE_MIN - 0.05)
    }

    pub(super) fn records_max() -> u32 {
        RATES.into_iter().map(Self::records).max().unwrap()
    }
}

/// One workload on one link.
#[derive(Clone, Debug)]
pub struct Cell {
    /// Such as `group-key.tunnel.500k`. It also names its group, or the topic that it writes.
    pub name: String,
    /// What moves the backlog.
    pub workload: Workload,
    /// How it reaches the brokers.
    pub route: Route,
    /// The rate of its link.
    pub rate: Rate,
}

impl Cell {
    /// The selected cells that run in simulated time.
    #[must_use]
    pub fn simulated() -> Vec<Self> {
        Self::selected(Self::is_simulated)
    }

    /// The selected cells that run in real time.
    #[must_use]
    pub fn real() -> Vec<Self> {
        Self::selected(|cell| !cell.is_simulated())
    }

    /// The simulator has neither TCP nor processes.
    fn is_simulated(&self) -> bool {
        self.route == Route::Direct && !self.workload.is_command()
    }

    fn selected(runs_here: fn(&Self) -> bool) -> Vec<Self> {
        let selection = env::var(SELECTION).unwrap_or_default();
        let mut cells = Vec::new();
        for (workload_name, workload) in WORKLOADS {
            for (route_name, route) in ROUTES {
                cells.extend(RATES.map(|rate| Self {
                    name: format!("{workload_name}.{route_name}.{}", rate.name),
                    workload,
                    route,
                    rate,
                }));
            }
        }
        cells.retain(runs_here);
        let names: Vec<_> = cells.iter().map(|cell| cell.name.clone()).collect();
        cells.retain(|cell| selection.split(',').any(|part| cell.name.contains(part)));
        assert!(!cells.is_empty(), "{SELECTION} selects none of {names:?}");
        cells
    }

    /// The topic with the backlog that it reads or restores. Cells share these.
    #[must_use]
    pub fn backlog(&self) -> String {
        match self.workload {
            Workload::Table => format!("compacted.{}", self.rate.name),
            _ => format!("backlog.{}", self.rate.name),
        }
    }
}

/// What a cell has achieved.
#[derive(Debug)]
pub struct CellResult {
    /// The cell.
    pub cell: Cell,
    /// The different records that have arrived.
    pub records: u64,
    /// The time from before the first connection to the end.
    pub took: Duration,
    /// Errors, and lost connections and sessions.
    pub problems: Vec<String>,
}

impl CellResult {
    /// Checks that a member has joined each broker once. `log` has the lines of all brokers.
    pub fn check_joins(&mut self, log: &str) {
        if !matches!(self.cell.workload, Workload::Group(_)) {
            return;
        }
        let of_group = log.lines().filter(|line| line.contains(&self.cell.name));
        let joins = of_group.filter(|line| line.contains(MEMBER_JOINED)).count();
        if joins != usize::from(BROKERS) {
            self.problems
                .push(format!("joined {BROKERS} brokers {joins} times"));
        }
    }

    fn share(&self) -> f64 {
        let capacity = f64::from(self.cell.rate.bytes_per_second) * self.took.as_secs_f64();
        self.records as f64 * f64::from(RECORD_BYTES) / capacity
    }

    /// A share above 1 means that the records did not cross the narrow link.
    fn has_passed(&self) -> bool {
        self.problems.is_empty()
            && self.records == u64::from(self.cell.rate.records())
            && (SHARE_MIN..=1.0).contains(&self.share())
    }
}

impl fmt::Display for CellResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.has_passed() { "ok" } else { "FAILED" };
        write!(
            f,
            "| {:<27} | {:5.2} | {:5} of {:5} | {:7.1} | {verdict:<6} | {} |",
            self.cell.name,
            self.share(),
            self.records,
            self.cell.rate.records(),
            self.took.as_secs_f64(),
            self.problems.join("; "),
        )
    }
}

/// Prints the table, and panics with the names of all cells that have failed.
pub fn report(results: &[CellResult]) {
    println!("| cell | share of the link | records | seconds | verdict | problems |");
    println!("|---|---:|---:|---:|---|---|");
    for result in results {
        println!("{result}");
    }
    let failed = results.iter().filter(|result| !result.has_passed());
    let names: Vec<_> = failed.map(|result| result.cell.name.as_str()).collect();
    assert!(
        names.is_empty(),
        "{} of {} cells failed: {SELECTION}={}",
        names.len(),
        results.len(),
        names.join(",")
    );
}
