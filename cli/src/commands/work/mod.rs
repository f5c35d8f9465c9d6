//! `quorate work`: runs a command for each message of a work queue.

mod environment;
mod program;
mod runner;
pub(crate) mod watchdog;

use std::ffi::OsString;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, ErrorCode, Group, GroupRecord};
use serde::Serialize;
use tokio::sync::{Notify, mpsc, watch};

use crate::client::settings;
use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::work::runner::{Runner, Verdict};
use crate::commands::work::watchdog::Watchdog;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::logging;
use crate::output::Output;
use crate::output::copy_notes::noting_copies;
use crate::output::delay_notes::noting_delays;
use crate::process::runtime;
use crate::process::signals::Stop;

/// The `result` of a message whose command has succeeded.
const DONE: &str = "done";
const ORDER: &str = "group.order";
const IN_FLIGHT_MAX: &str = "group.in_flight_max";
/// The most messages that wait to be printed.
const REPORTS_MAX: usize = 1024;

/// Arguments of `work`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Names of the topics; * matches any characters
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// The group whose members share the messages
    #[arg(long, value_name = "NAME")]
    group: String,
    /// How many commands run at a time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
    /// Ordering: none, key (one message per key at a time), or partition (one per partition at a
    /// time) [default: the order of the group; none for a new one]
    #[arg(long, value_name = "ORDER")]
    order: Option<String>,
    /// Kill a command and its child processes after this time, such as 10m; its message counts as
    /// failed
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    kill_after: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionOptions,
    /// The command. It gets the message on standard input, and key and headers in QUORATE_KEY and
    /// QUORATE_HEADERS. Its exit status settles the message: 0 = done, 65 = park it, any other =
    /// retry later
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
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
    /// The message has failed and has no attempt left.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    last_attempt: bool,
}

/// A handler's result, or the error that stops `work` together with the unsettled record.
type HandlerReport = Result<HandledMessage, Box<(Failure, GroupRecord)>>;

/// Runs commands until a signal arrives, then waits for those that are running.
pub(crate) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_member(invocation.verbose, invocation.output.is_json());
    let mut settings = invocation.settings(&arguments.connection)?;
    settings.flag_if(ORDER, arguments.order.clone());
    if !invocation
        .overrides
        .iter()
        .any(|(key, _)| key == IN_FLIGHT_MAX)
    {
        // A prefetched message would wait here although another member could handle it.
        settings.flag(IN_FLIGHT_MAX, arguments.parallel.to_string());
    }
    runtime::run(work(&arguments, &settings, &invocation.output))
}

async fn work(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let command = arguments.command.split_first();
    let (program, rest) = command.ok_or_else(|| Failure::usage("COMMAND is missing"))?;
    program::check(program)?;
    let mut stop = Stop::listen()?;
    let watchdog = Watchdog::start();
    let runner = Arc::new(Runner {
        program: program.clone(),
        arguments: rest.to_vec(),
        kill_after: arguments.kill_after,
        prints_json: output.is_json(),
        watchdog: watchdog
            .map_err(|error| Failure::system("cannot start the watchdog process", &error))?,
        interrupted: watch::Sender::new(false),
    });
    let client = tokio::select! {
        client = settings.connect() => client?,
        () = stop.requested() => return Ok(Exit::Done),
    };
    let mut group = join(&client, arguments, settings).await?;
    output.note_inherited(&group);
    let mut progress = WorkProgress {
        output,
        stopping: Arc::default(),
        failure: None,
        unanswered: Vec::new(),
    };
    let parallel = usize::from(arguments.parallel);
    let working = progress.follow(&mut group, parallel, &runner, &mut stop);
    let working = noting_copies(&client, output, &arguments.topics, Box::pin(working));
    let exit = noting_delays(&client, output, working).await;
    let stored = group.close_checked(false).await;
    settings::disconnect(&client).await;
    let exit = progress.failure.map_or(exit, Err)?;
    stored?;
    Ok(exit)
}

/// Joins the group. Without `--order`, a new group is unordered and an existing one keeps its
/// order.
async fn join(
    client: &Client,
    arguments: &Arguments,
    settings: &Settings,
) -> quorate::Result<Group> {
    let member = || client.group(&arguments.group).topics(&arguments.topics);
    if settings.get(ORDER).is_none() {
        match member().set(ORDER, "none").await {
            Err(error) if error.code() == ErrorCode::ALREADY_EXISTS => {}
            joined => return joined,
        }
    }
    member().await
}

/// Prints the reports of handlers, and decides when no further command starts.
struct WorkProgress<'a> {
    output: &'a Output,
    stopping: Arc<Notify>,
    /// The first error that stops `work`.
    failure: Option<Failure>,
    /// Kept until the group is closed, because dropping a record counts as a failed attempt.
    unanswered: Vec<GroupRecord>,
}

impl WorkProgress<'_> {
    async fn follow(
        &mut self,
        group: &mut Group,
        parallel: usize,
        runner: &Arc<Runner>,
        stop: &mut Stop,
    ) -> Result<Exit, Failure> {
        let (reports, mut reported) = mpsc::channel(REPORTS_MAX);
        let handler = |record| handle(Arc::clone(runner), record, reports.clone());
        let stopping = Arc::clone(&self.stopping);
        let mut working = pin!(group.for_each(parallel, stopping.notified(), handler));
        let mut is_signalled = false;
        let mut exit = Exit::Done;
        let result = loop {
            let signal = async {
                if is_signalled {
                    stop.interrupted().await
                } else {
                    stop.requested().await
                }
            };
            tokio::select! {
                biased;
                () = signal => {
                    if std::mem::replace(&mut is_signalled, true) {
                        runner.interrupted.send_replace(true);
                        exit = Exit::Interrupted;
                    } else {
                        self.output.note("waiting for running commands to finish; Ctrl-C kills them");
                        stopping.notify_one();
                    }
                }
                Some(report) = reported.recv() => self.take(report),
                result = &mut working => break result,
            }
        };
        while let Ok(report) = reported.try_recv() {
            self.take(report);
        }
        result?;
        Ok(exit)
    }

    fn take(&mut self, report: HandlerReport) {
        let failure = match report {
            Ok(message) => print(self.output, &message).err(),
            Err(stopped) => {
                let (failure, record) = *stopped;
                self.unanswered.push(record);
                Some(failure)
            }
        };
        if let Some(failure) = failure {
            self.failure.get_or_insert(failure);
            self.stopping.notify_one();
        }
    }
}

async fn handle(runner: Arc<Runner>, record: GroupRecord, reports: mpsc::Sender<HandlerReport>) {
    let report = match runner.run(&record).await {
        Ok(verdict) => Ok(answer(record, verdict)),
        Err(failure) => Err(Box::new((failure, record))),
    };
    // The receiver ends after the last handler.
    let _ = reports.send(report).await;
}

fn answer(record: GroupRecord, verdict: Verdict) -> HandledMessage {
    let mut message = HandledMessage {
        topic: record.topic.to_string(),
        partition: record.partition.get(),
        offset: record.offset.get(),
        attempt: record.attempt(),
        result: DONE,
        reason: None,
        last_attempt: false,
    };
    match verdict {
        Verdict::Done => record.ack(),
        Verdict::Rejected => {
            message.result = "set_aside";
            record.reject("the command refused it with exit status 65");
        }
        Verdict::Failed(reason) => {
            message.result = "failed";
            message.last_attempt = record.is_last_attempt();
            record.nack_because(&reason, None);
            message.reason = Some(reason);
        }
        Verdict::Interrupted => {
            message.result = "failed";
            let reason = "the command was killed, because `quorate work` was interrupted";
            message.reason = Some(format!("{reason}; this attempt does not count"));
            record.requeue();
        }
    }
    message
}

/// Prints the outcome of a message: every outcome as JSON, otherwise only failures.
fn print(output: &Output, message: &HandledMessage) -> Result<(), Failure> {
    if output.is_json() {
        output.object(message)?;
        return output.flush();
    }
    if message.result != DONE {
        let HandledMessage {
            topic,
            partition,
            offset,
            attempt,
            ..
        } = message;
        let what = match &message.reason {
            Some(reason) if message.last_attempt => {
                format!("failed, and no attempt is left: {reason}")
            }
            Some(reason) => format!("failed and will be tried again: {reason}"),
            None => "the command rejected it, and it gets no further attempt".to_owned(),
        };
        output.note(format_args!(
            "{topic}/{partition}@{offset}: {what} (attempt {attempt})"
        ));
    }
    Ok(())
}
