//! The arguments of `quorate torture`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;

use crate::input::values;
use crate::input::values::Rate;

const PARTITIONS: u32 = 3;
/// Small writes to many partitions share the flushes of the journal.
const PARTITIONS_WITH_POWER_CUTS: u32 = 48;
/// Each publisher that uses the gateway, and that of the jobs, sends one message for this many of
/// the producers.
const GATEWAY_ONE_IN: u64 = 20;
/// Keeps the jobs that run at a time below the slots of one worker.
const GATEWAY_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Arguments of `torture`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of brokers: 1, 3 or 5
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub(super) brokers: u16,
    /// How long faults are injected, such as 30s or 2h; checking takes extra time
    #[arg(long = "for", value_name = "DURATION", value_parser = values::duration)]
    #[arg(default_value = "1m")]
    pub(super) time: Duration,
    /// Repeat the faults of the run that printed this seed [default: a random seed]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// Messages per second of all producers together
    #[arg(long, value_name = "R", default_value = "1000")]
    pub(super) rate: Rate,
    /// Partitions of the topic [default: 3, or 48 with --power-cuts]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// Keep the brokers' data and logs even if the test succeeds
    #[arg(long)]
    pub(super) keep: bool,
    /// The `quorate` executable of another version: the brokers upgrade from it to this version,
    /// downgrade, upgrade again and finalize. Clients of both versions take part
    #[arg(long, value_name = "PROGRAM", conflicts_with = "plant_loss")]
    pub(super) other_version: Option<PathBuf>,
    /// The `quorate` executable that all brokers run, to test another version with the clients of
    /// this one
    #[arg(long, value_name = "PROGRAM", conflicts_with = "other_version")]
    pub(super) broker_program: Option<PathBuf>,
    /// Do planned work instead of injecting faults: restart, drain and stop brokers, and move
    /// leaders and replicas. No call may fail, and no job may start twice
    #[arg(long, conflicts_with_all = ["plant_loss", "power_cuts"])]
    pub(super) planned: bool,
    /// Fail if a client waits longer than this during planned work, such as 2s
    #[arg(long, value_name = "DURATION", value_parser = values::duration, requires = "planned")]
    pub(super) wait_max: Option<Duration>,
    /// Delete acknowledged data on purpose, to test the checker: the command must fail
    #[arg(long)]
    pub(super) plant_loss: bool,
    /// Cut the power of the brokers' disks, also during recovery, instead of the other faults.
    /// Needs root, loop devices, mkfs and xfs_io
    #[arg(long, conflicts_with = "plant_loss")]
    pub(super) power_cuts: bool,
    /// The file system of the disks that lose power
    #[arg(
        long,
        value_name = "TYPE",
        default_value = "ext4",
        requires = "power_cuts"
    )]
    pub(super) file_system: FileSystem,
    /// A further worker, whose jobs are checked too: a program that prints when it starts and
    /// finishes each job
    #[arg(last = true, value_name = "WORKER")]
    pub(super) worker: Vec<OsString>,
}

impl Arguments {
    /// The program that the brokers run at first; `None`: this one.
    pub(super) fn first_program(&self) -> Option<&Path> {
        self.other_version
            .as_deref()
            .or(self.broker_program.as_deref())
    }

    /// The time between two jobs, and between two messages of a publisher that uses the gateway.
    pub(super) fn gateway_interval(&self) -> Duration {
        self.rate.due(GATEWAY_ONE_IN).max(GATEWAY_INTERVAL_MIN)
    }

    /// The partitions of each round's topic.
    pub(super) const fn partitions(&self) -> u32 {
        match self.partitions {
            Some(partitions) => partitions,
            None if self.power_cuts => PARTITIONS_WITH_POWER_CUTS,
            None => PARTITIONS,
        }
    }
}

/// A file system that can be shut down without a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum FileSystem {
    Ext4,
    Xfs,
}

impl FileSystem {
    /// The program that creates it, and the package of that program.
    pub(super) const fn mkfs(self) -> (&'static str, &'static str) {
        match self {
            Self::Ext4 => ("mkfs.ext4", "e2fsprogs"),
            Self::Xfs => ("mkfs.xfs", "xfsprogs"),
        }
    }
}
