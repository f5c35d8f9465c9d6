//! `quorate group aside NAME`: lists the messages that a consumer group has set aside.

use quorate_json::AsideView;

use crate::failure::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::runtime;
use crate::settings::PrivateKey;
use crate::settings::Settings;
use crate::settings::Target;

/// Arguments of `group aside`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the group
    name: String,
    /// Only this topic [default: all that the group has consumed]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    private_key: PrivateKey,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let target = arguments.target.clone();
    let settings = invocation.settings(target, Some(arguments.private_key.clone()))?;
    runtime::run(list(arguments, &settings, &invocation.output))
}

async fn list(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let (name, topic) = (arguments.name.as_str(), arguments.topic.as_deref());
    let aside = settings
        .with_client(async |client| Ok(client.admin().list_aside(name, topic).await?))
        .await?;
    let view = AsideView::new(name, &aside);
    if output.is_json() {
        output.object(&view)?;
        return Ok(Exit::Done);
    }
    let Some(first) = view.records.first() else {
        output.note(format_args!("group {name} has set aside no message"));
        return Ok(Exit::Done);
    };
    let rows = view.records.iter();
    let rows = rows.map(|at| {
        vec![
            format!("{}/{}", at.topic, at.partition),
            at.offset.to_string(),
        ]
    });
    output.table(&["PARTITION", "OFFSET"], rows.collect())?;
    output.note(format_args!(
        "{} of {} listed. See the first: quorate sub {} --partition {} --from offset:{} --count 1",
        view.records.len(),
        view.total,
        first.topic,
        first.partition,
        first.offset
    ));
    Ok(Exit::Done)
}
