//! `quorate work`: runs a command for each message of a work queue.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::pin::pin;
use std::process::ExitStatus;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use quorate::GroupRecord;
use quorate::Record;
use serde::Serialize;
use tokio::io::AsyncWriteExt;
use tokio::process::Child;
use tokio::process::Command;
use tokio::sync::mpsc;

use crate::failure::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::logging;
use crate::output;
use crate::output::Output;
use crate::runtime;
use crate::settings;
use crate::settings::PrivateKey;
use crate::settings::Settings;
use crate::settings::Target;
use crate::stop::Stop;
use crate::values;

/// The exit status with which a command refuses a message for good: `EX_DATAERR` of sysexits.h.
const REJECTED: i32 = 65;
/// The most messages that wait to be printed.
const REPORTS_MAX: usize = 1024;

/// Arguments of `work`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Names of the topics; * stands for any characters
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// The group whose members share the messages
    #[arg(long, value_name = "NAME")]
    group: String,
    /// How many commands run at a time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
    /// What stays in order: none, key (one message at a time of each key), or partition (one of each partition)
    #[arg(long, value_name = "ORDER", default_value = "none")]
    order: String,
    /// Kill a command that runs longer than this, such as 10m; its message counts as failed
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    kill_after: Option<Duration>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    private_key: PrivateKey,
    /// The command. It gets the message on its standard input, and says with its exit status what becomes of it: 0 =
    /// done, 65 = set aside, others = try again later
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// What a command has made of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Verdict {
    Done,
    Rejected,
    Failed(String),
}

/// A message that a command has handled.
#[derive(Debug, Serialize)]
struct HandledMessage {
    topic: String,
    partition: u32,
    offset: u64,
    attempt: u32,
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

/// Runs commands until a signal arrives, and waits for those that have begun.
pub(crate) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let mut settings = invocation.settings(
        arguments.target.clone(),
        Some(arguments.private_key.clone()),
    )?;
    settings.flag("group.order", arguments.order.clone());
    // A message that waits here could be handled by another member.
    settings.flag("group.in_flight_max", arguments.parallel.to_string());
    runtime::run(work(arguments, &settings, &invocation.output))
}

async fn work(arguments: Arguments, settings: &Settings, output: &Output) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    let client = tokio::select! {
        client = settings.connect() => client?,
        () = stop.requested() => return Ok(Exit::Done),
    };
    let mut group = client
        .group(&arguments.group)
        .topics(&arguments.topics)
        .await?;
    let parallel = usize::from(arguments.parallel);
    let (reports, mut reported) = mpsc::channel(REPORTS_MAX);
    let handler = Arc::new(Handler {
        command: arguments.command,
        kill_after: arguments.kill_after,
        prints_json: output.is_json(),
        reports,
    });
    let handle = |record| Arc::clone(&handler).handle(record);
    let result = {
        let mut working = pin!(group.for_each(parallel, stop.requested(), handle));
        loop {
            tokio::select! {
                biased;
                Some(message) = reported.recv() => print(output, &message)?,
                result = &mut working => break result,
            }
        }
    };
    while let Ok(message) = reported.try_recv() {
        print(output, &message)?;
    }
    group.close().await;
    settings::disconnect(&client).await;
    result?;
    Ok(Exit::Done)
}

/// Prints what became of a message: everything as JSON, else only failures.
fn print(output: &Output, message: &HandledMessage) -> Result<(), Failure> {
    if output.is_json() {
        output.object(message)?;
        return output.flush();
    }
    if message.result != Verdict::Done.name() {
        let HandledMessage {
            topic,
            partition,
            offset,
            attempt,
            ..
        } = message;
        let what = match &message.reason {
            Some(reason) => format!("failed and will be tried again: {reason}"),
            None => "set aside, because the command refused it".to_owned(),
        };
        output.note(format_args!(
            "{topic}/{partition}@{offset}: {what} (attempt {attempt})"
        ));
    }
    Ok(())
}

struct Handler {
    command: Vec<OsString>,
    kill_after: Option<Duration>,
    prints_json: bool,
    reports: mpsc::Sender<HandledMessage>,
}

impl Handler {
    async fn handle(self: Arc<Self>, record: GroupRecord) {
        let verdict = match self.start(&record) {
            Ok(child) => self.judge(child, &record).await,
            Err(error) => Verdict::Failed(format!("cannot run the command: {error}")),
        };
        let reason = match &verdict {
            Verdict::Failed(reason) => Some(reason.clone()),
            _ => None,
        };
        let message = HandledMessage {
            topic: record.topic.to_string(),
            partition: record.partition.get(),
            offset: record.offset.get(),
            attempt: record.attempt(),
            result: verdict.name(),
            reason,
        };
        match verdict {
            Verdict::Done => record.ack(),
            Verdict::Rejected => record.reject("the command refused it"),
            Verdict::Failed(reason) => record.nack_because(&reason, None),
        }
        // The receiver ends after the last handler.
        let _ended = self.reports.send(message).await.is_err();
    }

    fn start(&self, record: &GroupRecord) -> io::Result<Child> {
        let (program, arguments) = self
            .command
            .split_first()
            .ok_or(io::ErrorKind::InvalidInput)?;
        Command::new(program)
            .args(arguments)
            .env("QUORATE_TOPIC", &*record.topic)
            .env("QUORATE_TOPIC_ID", record.place().topic_id.to_string())
            .env("QUORATE_PARTITION", record.partition.to_string())
            .env("QUORATE_OFFSET", record.offset.to_string())
            .env("QUORATE_ATTEMPT", record.attempt().to_string())
            .env("QUORATE_DERIVED_ID", record.derived_id(0).to_string())
            .stdin(Stdio::piped())
            .stdout(output::stdout_of_child(self.prints_json))
            .kill_on_drop(true)
            .spawn()
    }

    async fn judge(&self, mut child: Child, record: &Record) -> Verdict {
        let input = child.stdin.take();
        let feeding = async {
            if let Some(mut input) = input {
                // A command may end without reading everything.
                let value = record.value.as_deref().unwrap_or_default();
                let _unread = input.write_all(value).await.is_err();
            }
            std::future::pending::<Infallible>().await
        };
        let limit = async {
            match self.kill_after {
                Some(limit) => tokio::time::sleep(limit).await,
                None => std::future::pending().await,
            }
        };
        let status = tokio::select! {
            status = child.wait() => status,
            never = feeding => match never {},
            () = limit => {
                if let Err(error) = child.kill().await {
                    return Verdict::Failed(format!("cannot end the command: {error}"));
                }
                return Verdict::Failed(format!("ended after {:?}", self.kill_after.unwrap_or_default()));
            }
        };
        match status {
            Ok(status) => verdict(status),
            Err(error) => Verdict::Failed(format!("cannot wait for the command: {error}")),
        }
    }
}

impl Verdict {
    const fn name(&self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Rejected => "set_aside",
            Self::Failed(_) => "failed",
        }
    }
}

fn verdict(status: ExitStatus) -> Verdict {
    match status.code() {
        Some(0) => Verdict::Done,
        Some(REJECTED) => Verdict::Rejected,
        // Such as "exit status: 1" or "signal: 9 (SIGKILL)".
        _ => Verdict::Failed(status.to_string()),
    }
}
