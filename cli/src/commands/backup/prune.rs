//! `quorate backup prune DEST`: deletes what a backup does not need, also while a writer runs.

use std::time::Duration;

use quorate_copy::{Backup, Expiry};
use quorate_protocol::quantity::{counted, rounded_size};
use serde::Serialize;

use crate::commands::backup::store::S3Arguments;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `backup prune`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// A directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "DEST")]
    destination: String,
    /// Also delete what is not needed to restore any moment of this period before the newest point,
    /// such as 30d
    #[arg(long, value_name = "TIME", value_parser = keep)]
    keep: Option<Duration>,
    /// Also delete the points before this one
    #[arg(long, value_name = "POINT", conflicts_with = "keep")]
    before: Option<u64>,
    /// Print what would be deleted, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    s3: S3Arguments,
}

#[derive(Serialize)]
struct PruneOutput<'a> {
    dry_run: bool,
    points: u64,
    files: u64,
    bytes: u64,
    oldest_point: u64,
    held_back: Option<&'a str>,
}

/// Reads `--keep`. It refuses the spellings that other tools read as a longer time, because deleted
/// points do not come back.
pub(super) fn keep(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let time = values::lifetime(text)?;
    match time.as_secs() {
        0 if text.ends_with(['d', 'h', 'm']) => Err(
            "0 does not mean for ever: leave out --keep to keep all points, or write 0s to keep only the newest".to_owned(),
        ),
        seconds @ ..3600 if text.ends_with('m') => Err(format!(
            "m means minutes: write {}d for months, or {seconds}s for minutes",
            seconds / 60 * 31
        )),
        _ => Ok(time),
    }
}

pub(super) fn run(arguments: &Arguments, output: &Output) -> Result<Exit, Failure> {
    let store = arguments.s3.store(&arguments.destination)?;
    runtime::run(async {
        let dry_run = arguments.dry_run;
        let expiry = match arguments.before {
            Some(point) => Box::pin(Backup::prune_before(store, point, dry_run)).await?,
            None => Box::pin(Backup::prune(store, arguments.keep, dry_run)).await?,
        };
        if output.is_json() {
            output.object(&PruneOutput {
                dry_run,
                points: expiry.points,
                files: expiry.files,
                bytes: expiry.bytes,
                oldest_point: expiry.oldest_point,
                held_back: expiry.held_back.as_deref(),
            })?;
        } else if dry_run {
            output.line(format_args!("would delete {}", describe(&expiry)))?;
        } else {
            output.line(format_args!("deleted {}", describe(&expiry)))?;
        }
        Ok(exit_of(&expiry, output))
    })
}

pub(super) fn describe(expiry: &Expiry) -> String {
    format!(
        "{} and {} of {}; the oldest remaining point is {}",
        counted(expiry.points, "point"),
        counted(expiry.files, "file"),
        rounded_size(expiry.bytes),
        expiry.oldest_point
    )
}

/// Warns of points that have to stay.
pub(super) fn exit_of(expiry: &Expiry, output: &Output) -> Exit {
    let Some(why) = &expiry.held_back else {
        return Exit::Done;
    };
    output.remark(
        why,
        "let a round copy that topic; to stop backing it up, begin a new destination",
    );
    Exit::Partly
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keep_refuses_what_could_mean_a_longer_time() {
        for text in ["30", "30 ", "30\r", "0d", "0m", "6m", "59m"] {
            assert!(keep(text).is_err(), "{text:?}");
        }
        for (text, seconds) in [("0s", 0), ("60m", 3600), ("1h30m", 5400), ("1d\r", 86_400)] {
            assert_eq!(keep(text), Ok(Duration::from_secs(seconds)));
        }
    }
}
