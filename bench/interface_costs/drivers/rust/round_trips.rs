//! The operations that wait for a record after each call. Each returns how many are correct.

use quorate::{Client, Record, Subscription};
use tokio::sync::Notify;

use crate::consuming::{ENDED_EARLY, PARALLEL_JOBS, join};
use crate::task::{Result, Task};

const SUBSCRIBERS: usize = 100;

pub(crate) async fn get(client: &Client, task: &Task) -> Result<usize> {
    let mut correct = 0;
    for number in 0..task.count {
        let record = client.get(&task.topic, task.key(number)).await?;
        correct += usize::from(record.is_some_and(|record| task.has_payload(&record)));
    }
    Ok(correct)
}

/// Both sides are in this process. A reply has the size of its request, as text.
pub(crate) async fn request(client: &Client, task: &Task) -> Result<usize> {
    let mut member = join(client, task, "none").await?;
    let done = Notify::new();
    let reply_with_size = |request: Record| {
        let reply = client.reply(&request, request.value_bytes().len().to_string());
        async move { reply?.await.map(drop) }
    };

    let replying = async {
        let ended = member.run(PARALLEL_JOBS, done.notified(), reply_with_size);
        Ok(ended.await?)
    };
    let asking = async {
        let correct = ask(client, task).await;
        done.notify_one();
        correct
    };
    let ((), correct) = tokio::try_join!(replying, asking)?;

    member.try_close().await?;
    Ok(correct)
}

async fn ask(client: &Client, task: &Task) -> Result<usize> {
    let requester = client.requester(&format!("{}.replies", task.topic)).await?;
    let size = task.size.to_string();
    let mut correct = 0;
    for number in 0..task.count {
        let reply = requester.request(&task.topic, task.message(number)).await?;
        correct += usize::from(reply.text() == Some(&size));
    }
    Ok(correct)
}

/// Live subscribers of one topic, each with a client of its own.
pub(crate) struct FanOut {
    subscriptions: Vec<Subscription>,
}

impl FanOut {
    pub(crate) async fn subscribe(task: &Task) -> Result<Self> {
        let mut subscriptions = Vec::with_capacity(SUBSCRIBERS);
        for _ in 0..SUBSCRIBERS {
            let subscriber = Client::from_env().await?;
            subscriptions.push(subscriber.subscribe(&task.topic).await?);
        }
        Ok(Self { subscriptions })
    }

    /// The task counts the records of all subscribers.
    pub(crate) async fn run(&mut self, publisher: &Client, task: &Task) -> Result<usize> {
        let mut correct = 0;
        for number in 0..task.count / SUBSCRIBERS {
            publisher.publish(&task.topic, task.message(number)).await?;
            for subscription in &mut self.subscriptions {
                let record = subscription.next().await.ok_or(ENDED_EARLY)??;
                correct += usize::from(task.has_payload(&record));
            }
        }
        Ok(correct)
    }
}
