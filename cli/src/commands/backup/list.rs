//! `quorate backup list DEST`: prints the points of a backup, oldest first.

use futures_util::StreamExt;
use quorate_copy::{Backup, Error};
use quorate_protocol::TopicPatterns;
use quorate_protocol::quantity::counted;

use crate::commands::backup::keys::Identities;
use crate::commands::backup::point::PointOutput;
use crate::commands::backup::store::S3Arguments;
use crate::commands::backup::topics::patterns;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `backup list`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// A directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "DEST")]
    destination: String,
    /// List only the points that have one of these topics: names or patterns, separated by commas
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    topics: Vec<String>,
    #[command(flatten)]
    s3: S3Arguments,
    #[command(flatten)]
    identities: Identities,
}

pub(super) fn run(arguments: &Arguments, output: &Output) -> Result<Exit, Failure> {
    let topics = patterns(&arguments.topics)?;
    let store = arguments.s3.store(&arguments.destination)?;
    let store = arguments.identities.apply_if_given(store)?;
    runtime::run(async {
        let backup = Backup::open(store).await?;
        let mut exit = Exit::Done;
        if let Some(damage) = backup.damage() {
            output.remark(damage, "`quorate backup verify` checks the other files");
            exit = Exit::Partly;
        }
        if let Some((name, id)) = backup.cluster().filter(|_| !output.is_json()) {
            let points = counted(backup.points().count(), "point");
            output.note(format_args!("cluster {name} ({id}): {points}"));
        }
        let mut points = backup.points_in(*backup.points().start()..backup.points().end() + 1);
        while let Some(point) = points.next().await {
            match point {
                Ok((point, notes)) => {
                    let has = |chosen: &TopicPatterns| {
                        point
                            .topics
                            .iter()
                            .any(|topic| chosen.match_topic(&topic.name))
                    };
                    if topics.as_ref().is_none_or(has) {
                        PointOutput::of(&point, &notes).print(output)?;
                    }
                }
                Err(damage @ Error::Damaged { .. }) => {
                    output.warning(&damage.into());
                    exit = Exit::Partly;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(exit)
    })
}
