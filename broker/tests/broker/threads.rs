//! The Rust client on a thread that belongs to no tokio runtime.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};
use std::thread::Thread;
use std::time::Duration;

use quorate::{Client, Start, Storage};

use crate::world::{Site, connect};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// The smallest executor.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let (waker, mut future) = (
        Arc::new(Unpark(std::thread::current())).into(),
        pin!(future),
    );
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::park(),
        }
    }
}

async fn use_topics(client: &Client) -> quorate::Result<()> {
    let admin = client.admin();
    admin.create_topic("jobs").await?;
    admin.create_topic("replies").await?;
    admin
        .create_topic("users")
        .storage(Storage::Compacted)
        .await?;
    admin.cluster_status().await?;
    assert!(admin.topic("job").await.is_err());
    client.publish("users", "Ann").key("ann").await?;
    assert!(client.get("users", "ann").await?.is_some());
    assert_eq!(client.table("users").await?.len(), 1);
    let producer = client.producer("jobs").await?;
    producer.send("one").await?.await?;
    drop(producer.send("two").await?);
    producer.close_within(Duration::from_secs(60)).await?;
    assert_eq!(client.read("jobs").await?.records.len(), 2);
    let mut subscription = client.subscribe("jobs").await?;
    subscription.seek(Start::Earliest).await?;
    subscription.next().await.unwrap()?;
    let mut both = client
        .subscribe_topics(["jobs", "user*"])
        .from(Start::Earliest)
        .await?;
    both.next().await.unwrap()?;
    let requester = client.requester("replies").await?;
    assert!(
        requester
            .request("jobs", "three")
            .timeout(Duration::from_millis(1))
            .await
            .is_err()
    );
    Ok(())
}

async fn use_groups(client: &Client) -> quorate::Result<()> {
    let mut group = client
        .group("workers")
        .topics(["jobs"])
        .set("group.order", "none")
        .await?;
    group.next().await.unwrap()?.ack_wait().await?;
    let receipt = group.next().await.unwrap()?.into_receipt().unwrap();
    assert_eq!(client.settle("workers").ack(receipt).await?.settled, 1);
    group.commit().await?;
    group.close().await;
    client.admin().group("workers").await?;
    client.admin().delete_group("workers").await
}

#[quorate_tests::test]
async fn client_works_on_a_thread_without_a_runtime() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    let (done, result) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        done.send(block_on(async {
            let refused = Client::builder()
                .on_current_runtime()
                .servers("localhost:1")
                .await
                .unwrap_err();
            assert!(refused.to_string().contains("tokio runtime"), "{refused}");
            use_topics(&client).await?;
            use_groups(&client).await?;
            client.close(Duration::from_secs(60)).await
        }))
    });
    result.await.unwrap().unwrap();
}
