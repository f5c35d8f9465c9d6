//! `quorate acl test PRINCIPAL ACTION TOPIC`: shows whether a client may do something.

use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::commands::acl::scope;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::process::runtime;

/// Arguments of `acl test`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Client or administrator, such as client/billing
    #[arg(value_name = "PRINCIPAL")]
    principal: String,
    /// publish, consume, see, create, alter, delete, monitor or backup
    #[arg(value_name = "ACTION")]
    action: String,
    /// Name of a topic, or a pattern
    #[arg(value_name = "TOPIC", default_value = "*")]
    topic: String,
    /// Name of a consumer group, instead of a topic
    #[arg(long, value_name = "NAME", value_parser = scope::on_group, conflicts_with = "topic")]
    group: Option<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Serialize)]
struct TestOutput<'a> {
    allowed: bool,
    reason: &'a str,
}

/// Exits with 1 if it is not allowed, so that scripts can use it.
pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    answer(arguments, invocation).map_err(Failure::without_answer)
}

fn answer(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let principal = arguments.principal;
    let action = arguments.action;
    let on = arguments.group.unwrap_or(arguments.topic);
    let output = &invocation.output;
    runtime::run(async {
        let tested = settings
            .with_client(async |client| {
                Ok(client.admin().test_access(&principal, &action, &on).await?)
            })
            .await?;
        let allowed = tested.allowed;
        let reason = tested.reason.as_str();
        if output.is_json() {
            output.object(&TestOutput { allowed, reason })?;
        } else if allowed {
            output.line("allowed")?;
        } else {
            output.line(format_args!("refused: {reason}"))?;
            let (flag, name) = scope::group_in(&on).map_or(("", &*on), |name| ("--group ", name));
            output.note(format_args!(
                "quorate acl allow '{principal}' {action} {flag}'{name}'"
            ));
        }
        output.flush()?;
        Ok(if allowed { Exit::Done } else { Exit::Failed })
    })
}
