//! A subscriber that records every delivery until the test stops it.

use std::sync::Arc;

use quorate::{Client, Start};
use quorate_checker::History;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::waiting::eventually;

/// A running subscriber. Any error of its subscription fails the test.
#[derive(Debug)]
pub struct Follower {
    name: String,
    history: Arc<History>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Follower {
    /// Subscribes from the first stored record.
    pub async fn start(client: &Client, topic: &str, name: &str, history: &Arc<History>) -> Self {
        let subscription = client.subscribe(topic).from(Start::Earliest);
        let mut subscription = subscription.await.unwrap();
        let stop = watch::Sender::new(false);
        let mut stopped = stop.subscribe();
        let consumer = name.to_owned();
        let seen = Arc::clone(history);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            loop {
                let record = tokio::select! {
                    record = subscription.next() => record.expect("the subscription does not end"),
                    _ = stopped.wait_for(|stop| *stop) => return,
                };
                seen.deliver(
                    &consumer,
                    &record.expect("the subscription reports no error"),
                );
            }
        });
        Self {
            name: name.to_owned(),
            history: Arc::clone(history),
            stop,
            tasks,
        }
    }

    /// Waits until `records` were delivered in total, then stops.
    pub async fn finish(mut self, records: usize) {
        eventually("all records are delivered", async || {
            assert!(!self.tasks.is_empty());
            (self.history.delivered(&self.name) >= records).then_some(())
        })
        .await;
        self.history.wants_everything(&self.name);
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("the subscriber does not panic");
        }
    }
}
