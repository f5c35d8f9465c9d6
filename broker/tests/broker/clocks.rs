//! Brokers on machines with a wrong clock.

use std::time::{Duration, SystemTime};

use quorate::{BrokerId, Client, MessageId, PartitionId, Receipt};
use quorate_broker::Environment;
use quorate_protocol::{Alarm, ClusterStatus};
use quorate_tests::{RunningBroker, ShiftedClock, eventually};

use crate::world::{Site, connect, status_when};

const HOUR: Duration = Duration::from_secs(3_600);

/// Checks that a record has the true time of its publication, although the clock of its leader is
/// wrong.
fn assert_dated_now(receipt: &Receipt) {
    let micros = Environment::machine().clock.now_micros();
    let now = SystemTime::UNIX_EPOCH + Duration::from_micros(micros);
    let time = receipt.timestamp.unwrap();
    let off = now
        .duration_since(time)
        .unwrap_or_else(|ahead| ahead.duration());
    assert!(off < HOUR, "{receipt:?}");
}

/// The brokers that the cluster status reports as having a wrong clock.
fn skewed(status: &ClusterStatus) -> Vec<u16> {
    let skew = |alarm: &&Alarm| alarm.code.as_str() == "clock_skew";
    let alarms = status.alarms.iter().filter(skew);
    alarms.map(|alarm| alarm.broker.unwrap().get()).collect()
}

/// Makes a broker the leader of the only partition of `orders`.
#[expect(
    clippy::print_stderr,
    reason = "a test that hangs shows why transfers were refused"
)]
async fn lead(client: &Client, broker: BrokerId) {
    let admin = client.admin();
    let what = format!("{broker} leads");
    eventually(&what, async || {
        let partitions = admin.cluster_partitions().await.unwrap();
        if partitions[0].leader == Some(broker) {
            return Some(());
        }
        // A transfer is refused while the previous one is in progress.
        let transfer = admin.transfer("orders", PartitionId::new(0), broker);
        if let Err(refusal) = transfer.await {
            eprintln!("{refusal}");
        }
        None
    })
    .await;
}

#[quorate_tests::test]
async fn clock_that_is_hours_ahead_expires_no_message_id() {
    let mut brokers = Site::of(3);
    brokers.options(2).clock = Some(ShiftedClock::ahead(5 * HOUR));
    let runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    client
        .admin()
        .create_topic("orders")
        .partitions(1)
        .await
        .unwrap();
    let steps = [(1, 7, false), (2, 8, false), (1, 7, true), (3, 8, true)];
    for (leader, id, duplicate) in steps {
        lead(&client, BrokerId::new(leader)).await;
        let publish = client.publish("orders", "order").id(MessageId::new(id));
        let receipt = publish.await.unwrap();
        assert_eq!(receipt.duplicate, duplicate, "{receipt:?}");
        assert_dated_now(&receipt);
    }
    for run in &runs {
        let mut asked = brokers.client(run.client).await;
        status_when(&mut asked, |status| skewed(status) == [2]).await;
    }
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn clock_that_jumps_for_a_moment_dates_no_record() {
    let (site, clock) = (Site::new(), ShiftedClock::ahead(Duration::ZERO));
    let environment = Environment {
        clock: clock.clone(),
        ..site.environment()
    };
    let broker = site.start_in(environment).await;
    let mut asked = site.client(broker.client_address()).await;
    let client = connect(&site, broker.client_address()).await;
    client.admin().create_topic("orders").await.unwrap();
    clock.shift(24 * HOUR);
    let during = client.publish("orders", "during").await.unwrap();
    assert_dated_now(&during);
    status_when(&mut asked, |status| skewed(status) == [1]).await;
    clock.shift(Duration::ZERO);
    let after = client.publish("orders", "after").await.unwrap();
    assert_dated_now(&after);
    assert!(after.timestamp >= during.timestamp);
    status_when(&mut asked, |status| skewed(status).is_empty()).await;
    broker.drain(Duration::from_secs(5)).await;
}
