//! The driver of the Rust client for `bench/interfaces.py`. It also fills the topics that the other
//! drivers read. `bench/interface_costs/marks.py` describes its arguments and its marks.

mod consuming;
mod publishing;
mod round_trips;
mod task;

use quorate::Client;

use crate::round_trips::FanOut;
use crate::task::{Result, Task};

/// Returns how many results of the operation are correct.
async fn run(client: &Client, task: &Task) -> Result<usize> {
    match task.operation.as_str() {
        "publish" => publishing::publish(client, task, Task::message).await,
        "conditional" => publishing::publish(client, task, Task::conditional_message).await,
        "send" => publishing::send(client, task, Task::message).await,
        "send-headers" => publishing::send(client, task, Task::message_with_headers).await,
        "send-ids" => publishing::send(client, task, Task::message_with_id).await,
        "send-keys" => publishing::send(client, task, Task::message_with_key).await,
        "send-delayed" => publishing::send(client, task, Task::delayed_message).await,
        "publish-100" => publishing::publish_batches(client, task).await,
        "atomic" => publishing::atomic(client, task).await,
        "spool" => publishing::spool(client, task).await,
        "fill-topics" => publishing::fill_topics(client, task).await,
        "read" => consuming::read(client, task, Task::has_payload).await,
        "read-headers" => consuming::read(client, task, Task::has_payload_and_tenant).await,
        "pattern" => consuming::read_pattern(client, task).await,
        "group" => consuming::group(client, task).await,
        "queue" => consuming::queue(client, task).await,
        "get" => round_trips::get(client, task).await,
        "request" => round_trips::request(client, task).await,
        other => Err(format!("there is no such operation: {other}").into()),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let task = Task::from_arguments()?;
    let client = Client::from_env().await?;

    if task.operation == "fan-out" {
        let mut fan_out = FanOut::subscribe(&task).await?;
        task.measure(Box::pin(fan_out.run(&client, &task))).await
    } else {
        task.measure(Box::pin(run(&client, &task))).await
    }
}
