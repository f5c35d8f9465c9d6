//! `quorate backup verify DEST`: reads every byte of a backup.

use std::time::Duration;

use quorate::ErrorCode;
use quorate_copy::clock::now_us;
use quorate_copy::{Backup, CopyProgress, Verification};
use quorate_protocol::internal::shell_word;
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

/// How far the clock of the cluster may be ahead of this machine's.
const AHEAD_MAX: Duration = Duration::from_secs(60);
const SEE_LOG: &str = "check that `quorate backup create` runs, and read its log";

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
    let store = arguments.identities.apply_if_given(store)?;
    runtime::run(async {
        // The age counts from the start: points that are written during the check are not seen.
        let began_us = now_us();
        let (backup, progress) = (Backup::open(store).await?, CopyProgress::default());
        let found = progress::show(output, &progress, Box::pin(backup.verify(&progress))).await?;
        if backup.is_opaque() && !output.is_json() {
            output.note(
                "the hashes were checked; --identity also checks that the key decrypts the backup",
            );
        }
        let notes = &found.notes;
        let last_good = found
            .last_good
            .as_ref()
            .map(|point| PointOutput::of(point, notes));
        let is_complete = last_good
            .as_ref()
            .is_some_and(|point| point.incomplete.is_empty());
        print(&found, last_good, output)?;
        if found.damaged > 0 {
            let message = format!(
                "the backup is damaged: {}",
                counted(found.damaged, "problem")
            );
            let failure = Failure::local(message).with_code(ErrorCode::CORRUPT_BATCH);
            return Err(failure.with_help(format!(
                "if these files were copied from another place, repeat the copy; otherwise: {}",
                repair(&found, &backup, &arguments.identities)
            )));
        }
        let Some(point) = &found.last_good else {
            return Err(failed("the backup has no point".to_owned()).with_help(SEE_LOG));
        };
        if let Some(max) = arguments.max_age {
            check_age(point.time_us, began_us, max)?;
            if let Some((topic, until_us)) = notes.oldest_copy(point) {
                check_copy_age(
                    topic,
                    Duration::from_micros(began_us.saturating_sub(until_us)),
                    max,
                )?;
            }
        }
        Ok(if is_complete {
            Exit::Done
        } else {
            Exit::Partly
        })
    })
}

fn failed(message: String) -> Failure {
    Failure::local(message).with_code(ErrorCode::PRECONDITION_FAILED)
}

fn check_age(time_us: u64, now_us: u64, max: Duration) -> Result<(), Failure> {
    let distance = Duration::from_micros(time_us.abs_diff(now_us));
    if time_us > now_us && distance > AHEAD_MAX {
        let message =
            format!("the newest point is {distance:.1?} in the future, so its age is not known");
        return Err(
            failed(message).with_help("check the clocks of this machine and of the cluster")
        );
    }
    if time_us < now_us && distance > max {
        let message = format!("the newest point is {distance:.1?} old, and --max-age is {max:?}");
        return Err(failed(message).with_help(SEE_LOG));
    }
    Ok(())
}

fn check_copy_age(topic: &str, age: Duration, max: Duration) -> Result<(), Failure> {
    if age <= max {
        return Ok(());
    }
    let message = format!(
        "the mirrored topic {topic} was last complete {age:.1?} ago, and --max-age is {max:?}"
    );
    Err(failed(message).with_help("check that `quorate mirror` runs; if the source has deleted the topic, delete or promote its copy"))
}

/// What to do about a damaged backup. No step costs a good point.
fn repair(found: &Verification, backup: &Backup, identities: &Identities) -> String {
    let place = backup.arguments();
    let (key, key_hint) = if backup.is_opaque() {
        (" --identity FILE".to_owned(), " (FILE has the private key)")
    } else {
        (identities.words(), "")
    };
    let restore = format!("quorate backup restore {place}{key}");
    let anew = if backup.damage().is_some() {
        "keep this backup, and start one in an empty destination".to_owned()
    } else if let Some(point) = found.first_good {
        let prune = format!(
            "`quorate backup prune {place} --before {point}` deletes the damaged points, also their intact topics"
        );
        if found.last_copies.is_empty() {
            return format!("the newest point is intact; {prune}, which later points have too");
        }
        let steps = found.last_copies.iter().map(|(point, topics)| {
            let topics = shell_word(topics.join(","));
            format!("`{restore} --point {point} --topics {topics}`")
        });
        let topics: Vec<_> = found.last_copies.values().flatten().cloned().collect();
        return format!(
            "the newest point is intact, but only damaged points have {}; restore what you need first, with {}{key_hint}; after that, {prune}",
            topics.join(", "),
            steps.collect::<Vec<_>>().join(" and ")
        );
    } else if found.good_since_us.is_some() {
        return "the newest point is intact; keep all files, which earlier points may need, until --keep has deleted the damaged ones".to_owned();
    } else {
        let topics = found.damaged_topics.join(",");
        format!(
            "keep all files, and run your `quorate backup create` once with `--anew {}` and without --follow",
            shell_word(if topics.is_empty() { "*" } else { &topics })
        )
    };
    match &found.last_good {
        Some(point) => format!(
            "{anew}; `{restore} --point {}` works{key_hint}",
            point.number
        ),
        None => format!("{anew}; --topics may still restore intact topics"),
    }
}

fn print(
    found: &Verification,
    last_good: Option<PointOutput<'_>>,
    output: &Output,
) -> Result<(), Failure> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn point_that_is_too_old_or_from_the_future_fails() {
        let (now_us, max) = (100_000_000, Duration::from_secs(1));
        let passes = |time_us| check_age(time_us, now_us, max).is_ok();
        assert!(passes(99_000_000) && !passes(98_999_999));
        assert!(passes(160_000_000) && !passes(160_000_001));
    }
}
