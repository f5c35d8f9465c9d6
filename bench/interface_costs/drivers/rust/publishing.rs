//! The operations that store messages. Each returns how many of its results are correct.

use std::time::Duration;

use quorate::{Client, Message, Offset};

use crate::task::{Result, Task};

const ATOMIC_MESSAGES: usize = 10;
const BATCH_MESSAGES: usize = 100;
const PATTERN_TOPICS: usize = 100;
/// The script that has started the driver ends it sooner.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// Waits for the receipt of each message.
pub(crate) async fn publish(
    client: &Client,
    task: &Task,
    message: impl Fn(&Task, usize) -> Message,
) -> Result<usize> {
    let mut correct = 0;
    for number in 0..task.count {
        let receipt = client.publish(&task.topic, message(task, number)).await?;
        correct += usize::from(receipt.offset == Some(Offset::new(number as u64)));
    }
    Ok(correct)
}

/// Waits for receipts only at the end.
pub(crate) async fn send(
    client: &Client,
    task: &Task,
    message: impl Fn(&Task, usize) -> Message,
) -> Result<usize> {
    let producer = client.producer(&task.topic).await?;
    for number in 0..task.count {
        producer.send(message(task, number)).await?.detach();
    }
    producer.flush().await?;
    acknowledged(client)
}

/// Waits for the receipts of each batch.
pub(crate) async fn publish_batches(client: &Client, task: &Task) -> Result<usize> {
    let producer = client.producer(&task.topic).await?;
    for numbers in task.batches(BATCH_MESSAGES) {
        for number in numbers {
            producer.send(task.message(number)).await?.detach();
        }
        producer.flush().await?;
    }
    acknowledged(client)
}

pub(crate) async fn atomic(client: &Client, task: &Task) -> Result<usize> {
    let producer = client.producer(&task.topic).await?;
    let mut receipts = 0;
    for numbers in task.batches(ATOMIC_MESSAGES) {
        let messages = numbers.map(|number| task.message(number));
        receipts += producer.publish_atomic(messages).await?.len();
    }
    Ok(receipts)
}

pub(crate) async fn spool(client: &Client, task: &Task) -> Result<usize> {
    let spool = client.spool(&task.spool, &task.topic).await?;
    let mut written = 0;
    for numbers in task.batches(BATCH_MESSAGES) {
        let messages = numbers.map(|number| task.message(number));
        written += spool.send_all(messages).await?.count();
    }

    spool.drain(DRAIN_TIMEOUT).await?;
    spool.close().await?;
    Ok(written)
}

/// Creates the topics that match `TOPIC.*`, and spreads the messages evenly over them.
pub(crate) async fn fill_topics(client: &Client, task: &Task) -> Result<usize> {
    for index in 0..PATTERN_TOPICS {
        let topic = format!("{}.{index}", task.topic);
        client.admin().create_topic(&topic).await?;

        let producer = client.producer(&topic).await?;
        for number in (index..task.count).step_by(PATTERN_TOPICS) {
            producer.send(task.message(number)).await?.detach();
        }
        producer.flush().await?;
    }
    acknowledged(client)
}

fn acknowledged(client: &Client) -> Result<usize> {
    Ok(client.stats().messages_acked.try_into()?)
}
