//! The arguments of `quorate demo`.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::input::values;
use crate::input::values::Rate;
use crate::tools::demo::processing_step;

/// Arguments of `demo`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Messages that the fast publisher sends [default: no limit]
    #[arg(long, value_name = "N", value_parser = values::number::<u64>)]
    pub(super) messages: Option<u64>,
    /// Messages per second of the fast publisher [default: as many as possible]
    #[arg(long, value_name = "R")]
    pub(super) rate: Option<Rate>,
    /// Add a processing step, which is killed too. It takes a random time between LOW and HIGH per
    /// message, such as 50ms..150ms. Replaces the fast publisher
    #[arg(long, value_name = "LOW..HIGH", value_parser = processing_step::busy_time)]
    #[arg(conflicts_with_all = ["messages", "rate"])]
    pub(super) work: Option<RangeInclusive<Duration>>,
    /// Keep the brokers' data and logs, and print their directory
    #[arg(long)]
    pub(super) keep: bool,
}
