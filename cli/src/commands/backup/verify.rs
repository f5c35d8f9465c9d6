//! `quorate backup verify DEST`: reads every byte of a backup.

use std::time::Duration;

use quorate::ErrorCode;
use quorate_copy::clock::now_us;
use quorate_copy::{Backup, CopyProgress, Verification};
use quorate_protocol::quantity::{counted, rounded_size};
use serde::Serialize;

use crate::commands::backup::keys::Identities;
use crate::commands::backup::point::PointOutput;
use crate::commands::backup::progress;
use crate::commands::backup::store::S3Arguments;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `backup verify`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// A directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "DEST")]
    destination: String,
    /// Fail if the newest point is older than this, such as 5m
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    max_age: Option<Duration>,
    #[command(flatten)]
    s3: S3Arguments,
    #[command(flatten)]
    identities: Identities,
}

#[derive(Serialize)]
struct VerifyOutput<'a> {
    points: u64,
    files: u64,
    bytes: u64,
    damaged: u64,
    damage: &'a [String],
    last_good: Option<PointOutput<'a>>,
}

pub(super) fn run(arguments: &Arguments, output: &Output) -> Result<Exit, Failure> {
    let store = arguments.s3.store(&arguments.destination)?;
    let store = arguments.identities.apply(store)?;
    runtime::run(async {
        // The age counts from the start: points that are written during the check are not seen.
        let began_us = now_us();
        let (backup, progress) = (Backup::open(store).await?, CopyProgress::default());
        let found = progress::show(output, &progress, Box::pin(backup.verify(&progress))).await?;
        print(&found, output)?;
        let again = "check that `quorate backup create` runs, and read its log";
        let failed =
            |message: String| Failure::local(message).with_code(ErrorCode::PRECONDITION_FAILED);
        match &found.last_good {
            last_good if found.damaged > 0 => {
                let help = match last_good {
                    Some(point) => format!("start a backup in an empty destination; `quorate backup restore --point {}` works", point.number),
                    None => "start a backup in an empty destination; --topics may still restore intact topics".to_owned(),
                };
                let message = format!(
                    "the backup is damaged: {}",
                    counted(found.damaged, "problem")
                );
                Err(Failure::local(message)
                    .with_code(ErrorCode::CORRUPT_BATCH)
                    .with_help(help))
            }
            None => Err(failed("the backup has no point".to_owned()).with_help(again)),
            Some(point) => {
                let age = Duration::from_micros(began_us.saturating_sub(point.time_us));
                if let Some(max) = arguments.max_age.filter(|max| age > *max) {
                    let message =
                        format!("the newest point is {age:.1?} old, and --max-age is {max:?}");
                    return Err(failed(message).with_help(again));
                }
                Ok(if point.lacks().is_empty() {
                    Exit::Done
                } else {
                    Exit::Partly
                })
            }
        }
    })
}

fn print(found: &Verification, output: &Output) -> Result<(), Failure> {
    let last_good = found.last_good.as_ref().map(PointOutput::of);
    if output.is_json() {
        return output.object(&VerifyOutput {
            points: found.points,
            files: found.files,
            bytes: found.bytes,
            damaged: found.damaged,
            damage: &found.damage,
            last_good,
        });
    }
    found
        .damage
        .iter()
        .try_for_each(|damage| output.line(damage))?;
    output.line(format_args!(
        "checked {}; {} of {} intact",
        counted(found.points, "point"),
        counted(found.files, "data file"),
        rounded_size(found.bytes)
    ))?;
    match last_good {
        Some(point) => output
            .bytes(b"last good ")
            .and_then(|()| point.print(output)),
        None => output.line("no point is intact"),
    }
}
