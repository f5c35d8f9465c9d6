//! One member of the consumer group, as a process of its own, so that it can be killed. It prints
//! what it does with each record.

use std::time::Duration;

use quorate::{Client, Group, GroupRecord};
use tokio::task::JoinSet;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;
use crate::output::Output;
use crate::process::signals::{Stop, stop_with_parent};
use crate::process::{clock, runtime};
use crate::tools::torture::handlings::{MemberEvent, MemberLine, SESSION};
use crate::tools::torture::topic::retry;

const CONNECT_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of a member.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the topic, and of the group
    topic: String,
    /// What the group keeps in order
    #[arg(long)]
    order: String,
    /// Exit when the process with this id exits
    #[arg(long, value_name = "PID")]
    parent: i32,
}

/// Handles records until SIGTERM, then leaves the group.
pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    stop_with_parent(arguments.parent)?;
    logging::start_client(invocation.verbose);
    let settings = invocation.settings(&ConnectionOptions::default())?;
    runtime::run(async {
        let mut stop = Stop::listen()?;
        let (client, mut group) = tokio::select! {
            joined = join(&settings, arguments) => joined?,
            () = stop.requested() => return Ok(Exit::Done),
        };
        handle(&mut group, &mut stop, &invocation.output).await?;
        group.close().await;
        client.close(Duration::ZERO).await?;
        Ok(Exit::Done)
    })
}

async fn join(settings: &Settings, arguments: &Arguments) -> Result<(Client, Group), Failure> {
    // All brokers may be down. If no member ever connects, the test reports the records that were
    // not handled.
    let client = loop {
        match settings.connect().await {
            Ok(client) => break client,
            Err(_) => tokio::time::sleep(CONNECT_INTERVAL).await,
        }
    };
    let joining = client.group(&arguments.topic).topics([&arguments.topic]);
    let joining = joining.set("group.order", &arguments.order);
    // A member's crash counts as a failed attempt, and no record may be parked.
    let joining = joining.set("group.retry_attempts_max", "0");
    let group = retry(joining.session_timeout(SESSION)).await?;
    Ok((client, group))
}

async fn handle(group: &mut Group, stop: &mut Stop, output: &Output) -> Result<(), Failure> {
    let mut acks = JoinSet::new();
    let mut stopped = false;
    loop {
        let line = tokio::select! {
            () = stop.requested(), if !stopped => {
                stopped = true;
                continue;
            }
            Some(Ok(line)) = acks.join_next() => line,
            Some(record) = group.next(), if !stopped => {
                let record = record?;
                let line = line_about(&record, MemberEvent::Handled);
                // Checked after reading the time, because the process may have been paused before
                // that.
                if !record.is_owned() {
                    continue;
                }
                acks.spawn(acknowledge(record));
                line
            }
            else => return Ok(()),
        };
        // The runtime has one thread, so the line is written before the record is acknowledged.
        output.object(&line)?;
        output.flush()?;
    }
}

async fn acknowledge(record: GroupRecord) -> MemberLine {
    let line = line_about(&record, MemberEvent::Confirmed);
    let event = match record.ack_wait().await {
        Ok(()) => MemberEvent::Confirmed,
        Err(_) => MemberEvent::Lost,
    };
    let time = clock::since_boot();
    MemberLine {
        event,
        time,
        ..line
    }
}

fn line_about(record: &GroupRecord, event: MemberEvent) -> MemberLine {
    MemberLine {
        event,
        partition: record.partition.get(),
        offset: record.offset.get(),
        time: clock::since_boot(),
    }
}
