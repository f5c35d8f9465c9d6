//! A subscriber continues at its next offset when its broker restarts.

use std::sync::Arc;

use quorate::{Start, Subscription};
use quorate_tests::{ClusterPlan, History, Load, Plan, eventually, read_topic, topic};
use tokio::task::JoinSet;

async fn follow(mut subscription: Subscription, history: Arc<History>) {
    while let Some(record) = subscription.next().await {
        history.deliver(
            "subscriber",
            &record.expect("the subscription reports no error"),
        );
    }
}

#[quorate_tests::test(full_load)]
async fn subscriber_gets_each_record_once_despite_restarts() {
    let mut broker = ClusterPlan::single().start().await;
    let client = broker.client().await;
    topic::create(&client, 2).await;
    let history = Arc::new(History::new());
    let subscription = client.subscribe("orders").from(Start::Earliest);
    let mut follower = JoinSet::new();
    let subscription = subscription.await.unwrap();
    follower.spawn(follow(subscription, Arc::clone(&history)));
    let plan = Plan {
        topic: "orders".to_owned(),
        partitions: 2,
        producers: 2,
        large: false,
    };
    let load = Load::start(&client, &plan, &history).await;
    for kill in [true, false, true] {
        let goal = history.delivered("subscriber") + 200;
        let delivered = || (history.delivered("subscriber") >= goal).then_some(());
        eventually("deliveries", async || delivered()).await;
        if kill {
            broker.kill(1).await;
        } else {
            assert_eq!(broker.terminate(1).await, Some(0));
        }
        broker.restart(1).await;
    }
    topic::progress(&history, 200).await;
    load.finish().await;
    let records = read_topic(&client, "orders").await.unwrap().0.len();
    let all = || (history.delivered("subscriber") >= records).then_some(());
    eventually("everything is delivered", async || all()).await;
    let verdict = topic::check_history(&client, &history, "subscriber").await;
    assert_eq!(verdict.delivered, records);
}
