//! A worker that is a member of its group, with the Rust client.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate::GroupRecord;

use crate::failure::Failure;
use crate::tools::torture::jobs::group::WorkerGroup;
use crate::tools::torture::jobs::job::{POLL_INTERVAL, SLOTS, TestJob};
use crate::tools::torture::topic::{TestTopic, retry_call};

/// Runs jobs until the topic's clients are stopped.
pub(super) async fn work(
    mut topic: TestTopic,
    group: WorkerGroup,
    worker: usize,
) -> Result<(), Failure> {
    let joining = topic.client.group(&group.name).topics([&group.topic]);
    let mut member = retry_call(&group.calls, joining.in_flight_max(SLOTS)).await?;

    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            record = member.next() => {
                let ended = || Failure::local(format!("group {} has ended", group.name));
                running.push(run_job(&group, worker, record.ok_or_else(ended)??));
            }
            Some(ended) = running.next() => ended?,
            _ = topic.stop.wait_for(|stop| *stop) => break,
        }
    }

    drop(running);
    member.close().await;
    Ok(())
}

async fn run_job(group: &WorkerGroup, worker: usize, record: GroupRecord) -> Result<(), Failure> {
    let calls = &group.calls;
    let job: TestJob = serde_json::from_slice(record.value_bytes())
        .map_err(|error| Failure::local(format!("a job has another value: {error}")))?;

    let started = calls.now();
    let run = group.start(worker, (record.partition.get(), record.offset.get()));
    tokio::time::sleep(Duration::from_millis(job.ms)).await;
    while !job.is_over(calls.now() - started) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let ended = calls.now();
    group.update(run, |run| {
        run.finished = true;
        if record.is_owned() {
            run.held_until = ended;
        }
    });

    match record.ack_wait().await {
        Ok(()) => group.update(run, |run| run.confirmed = Some(calls.now())),
        Err(error) => calls.note_timeout(format_args!("ack: {error}")),
    }
    calls.note_wait_since(ended);
    Ok(())
}
