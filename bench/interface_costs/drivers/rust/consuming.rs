//! The operations that take stored records. Each returns how many of its results are correct.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::ready;

use quorate::{Client, Group, Record, Start};
use tokio::sync::Notify;

use crate::task::{Result, Task};

pub(crate) const ENDED_EARLY: &str = "the records have ended before the last one";
pub(crate) const PARALLEL_JOBS: usize = 8;

pub(crate) async fn read(
    client: &Client,
    task: &Task,
    is_correct: impl Fn(&Task, &Record) -> bool,
) -> Result<usize> {
    let mut records = client.subscribe(&task.topic).from(Start::Earliest).await?;
    let mut correct = 0;
    for _ in 0..task.count {
        let record = records.next().await.ok_or(ENDED_EARLY)??;
        correct += usize::from(is_correct(task, &record));
    }
    Ok(correct)
}

pub(crate) async fn read_pattern(client: &Client, task: &Task) -> Result<usize> {
    let subscribe = client.subscribe_topics([format!("{}.*", task.topic)]);
    let mut records = subscribe.from(Start::Earliest).await?;
    let mut correct = 0;
    for _ in 0..task.count {
        let record = records.next().await.ok_or(ENDED_EARLY)??;
        correct += usize::from(task.has_payload(&record));
    }
    Ok(correct)
}

/// Joins the group that has the name of the topic.
pub(crate) async fn join(client: &Client, task: &Task, order: &str) -> Result<Group> {
    let group = client.group(&task.topic).topics([&task.topic]);
    Ok(group.set("group.order", order).await?)
}

pub(crate) async fn group(client: &Client, task: &Task) -> Result<usize> {
    let mut member = join(client, task, "partition").await?;
    let mut correct = 0;
    for _ in 0..task.count {
        let record = member.next().await.ok_or(ENDED_EARLY)??;
        correct += usize::from(task.has_payload(&record));
        record.ack();
    }

    member.try_close().await?;
    Ok(correct)
}

pub(crate) async fn queue(client: &Client, task: &Task) -> Result<usize> {
    let handled = Cell::new(0);
    let correct = Cell::new(0);
    let done = Notify::new();
    let handler = |job: Record| {
        correct.set(correct.get() + usize::from(task.has_payload(&job)));
        handled.set(handled.get() + 1);
        if handled.get() == task.count {
            done.notify_one();
        }
        ready(Ok::<(), Infallible>(()))
    };

    let mut member = join(client, task, "none").await?;
    member.run(PARALLEL_JOBS, done.notified(), handler).await?;
    member.try_close().await?;
    Ok(correct.get())
}
