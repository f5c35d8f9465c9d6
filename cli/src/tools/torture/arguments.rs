//! The arguments of `quorate torture`.

use std::path::PathBuf;
use std::time::Duration;

use crate::input::values;
use crate::input::values::Rate;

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
    /// Keep the brokers' data and logs even if the test succeeds
    #[arg(long)]
    pub(super) keep: bool,
    /// The `quorate` executable of another version: the brokers upgrade from it to this version,
    /// downgrade, upgrade again and finalize. Clients of both versions take part
    #[arg(long, value_name = "PROGRAM", conflicts_with = "plant_loss")]
    pub(super) other_version: Option<PathBuf>,
    /// Delete acknowledged data on purpose, to test the checker: the command must fail
    #[arg(long)]
    pub(super) plant_loss: bool,
}
