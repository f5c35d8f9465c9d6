//! Clients on machines with a wrong clock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate::{Client, End, Environment, ErrorKind, Message, Record, Start};
use quorate_broker::Broker;

use crate::world::{Site, broker_with, connect};

const MINUTE: Duration = Duration::from_secs(60);
const OFF_US: u64 = 600_000_000;
const WRONG_CLOCKS: [fn() -> u64; 2] = [|| true_micros() + OFF_US, || true_micros() - OFF_US];

fn true_micros() -> u64 {
    quorate_broker::Environment::machine().clock.now_micros()
}

fn true_time() -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(true_micros())
}

fn builder(site: &Site, broker: &Broker, wall: fn() -> u64) -> quorate::ClientBuilder {
    site.builder(broker.client_address())
        .environment(Environment {
            wall: Some(wall),
            ..Environment::default()
        })
}

async fn stored(client: &Client, topic: &str, from: Start) -> Vec<Record> {
    let subscribing = client.subscribe(topic).from(from).until(End::Tail);
    let mut subscription = subscribing.await.unwrap();
    let mut found = Vec::new();
    while let Some(record) = subscription.next().await {
        found.push(record.unwrap());
    }
    found
}

/// The time in a header, as the nearest number of minutes after the record's append.
fn minutes_after_append(record: &Record, header: &str) -> u64 {
    let micros = str::from_utf8(record.headers.get(header).unwrap()).unwrap();
    let time = UNIX_EPOCH + Duration::from_micros(micros.parse().unwrap());
    (time.duration_since(record.timestamp).unwrap() + MINUTE / 2).as_secs() / 60
}

#[quorate_tests::test]
async fn durations_count_from_the_time_of_the_cluster() {
    for wall in WRONG_CLOCKS {
        let site = Site::new();
        let broker = site.start().await;
        let client = builder(&site, &broker, wall).await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let message = || Message::new("a").ttl(5 * MINUTE).delay(2 * MINUTE);

        client.admin().create_topic("jobs").await.unwrap();
        client.publish("jobs", message()).await.unwrap();
        let spool = builder(&site, &broker, wall).spool(directory.path().join("spool"), "jobs");
        let spool = spool.await.unwrap();
        spool.send(message()).await.unwrap();
        spool.drain(MINUTE).await.unwrap();

        let records = stored(&client, "jobs", Start::Ago(5 * MINUTE)).await;
        assert_eq!(records.len(), 2);
        for record in &records {
            assert_eq!(minutes_after_append(record, "quorate-expires"), 5);
            assert_eq!(minutes_after_append(record, "quorate-deliver-at"), 2);
        }
    }
}

#[quorate_tests::test]
async fn clock_that_is_set_while_a_spool_is_offline_shifts_no_time() {
    static IS_SET: AtomicBool = AtomicBool::new(false);
    let wall = || u64::from(IS_SET.load(Ordering::Relaxed)) * true_micros();
    let site = Site::new();
    let (broker, client) = broker_with(&site, &["jobs"]).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("spool");
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let offline = site.builder(silent.local_addr().unwrap());
    let offline = offline.environment(Environment {
        wall: Some(wall),
        ..Environment::default()
    });

    let spool = offline.spool(&path, "jobs").await.unwrap();
    let message = Message::new("a").ttl(5 * MINUTE).delay(2 * MINUTE);
    spool.send(message).await.unwrap();
    spool.close().await.unwrap();
    IS_SET.store(true, Ordering::Relaxed);
    let spool = builder(&site, &broker, wall).spool(&path, "jobs");
    spool.await.unwrap().drain(MINUTE).await.unwrap();

    let records = stored(&client, "jobs", Start::Earliest).await;
    assert_eq!(records.len(), 1);
    assert_eq!(minutes_after_append(&records[0], "quorate-expires"), 5);
    assert_eq!(minutes_after_append(&records[0], "quorate-deliver-at"), 2);
}

#[quorate_tests::test]
async fn start_in_the_near_future_delivers_no_earlier_record() {
    let site = Site::new();
    let (_broker, client) = broker_with(&site, &["orders"]).await;
    let start = true_time() + Duration::from_millis(500);

    let subscribing = client.subscribe("orders").from(Start::Time(start));
    let mut subscription = subscribing.await.unwrap();
    client.publish("orders", "a").await.unwrap();

    assert!(subscription.next().await.unwrap().unwrap().timestamp >= start);
}

#[quorate_tests::test]
async fn expiry_is_judged_by_the_clock_of_the_cluster() {
    let site = Site::new();
    let broker = site.start().await;
    let right = connect(&site, broker.client_address()).await;
    right.admin().create_topic("commands").await.unwrap();
    let dead = Message::new("dead").expires_at(true_time() - MINUTE);
    let alive = Message::new("alive").expires_at(true_time() + 5 * MINUTE);
    for message in [dead, alive, Message::new("plain")] {
        right.publish("commands", message).await.unwrap();
    }

    for (wall, name) in WRONG_CLOCKS.into_iter().zip(["ahead", "behind"]) {
        let client = builder(&site, &broker, wall).await.unwrap();
        let mut group = client.group(name).topics(["commands"]).await.unwrap();

        let subscribed = stored(&client, "commands", Start::Earliest).await;
        assert_eq!(subscribed[0].text(), Some("alive"), "{name}");
        assert_eq!(group.next().await.unwrap().unwrap().text(), Some("alive"));
    }
}

#[quorate_tests::test]
async fn start_in_the_future_of_the_cluster_is_refused() {
    let site = Site::new();
    let broker = site.start().await;
    let client = builder(&site, &broker, WRONG_CLOCKS[0]).await.unwrap();
    client.admin().create_topic("orders").await.unwrap();
    let future = Start::Time(true_time() + MINUTE / 2);
    let mut subscription = client.subscribe("orders").await.unwrap();
    let joining = client.group("billing").topics(["orders"]).from(future);

    let errors = [
        client.subscribe("orders").from(future).await.unwrap_err(),
        client.read("orders").from(future).await.unwrap_err(),
        subscription.seek(future).await.unwrap_err(),
        joining.await.unwrap_err(),
    ];

    for error in errors {
        assert_eq!(error.kind(), ErrorKind::InvalidArgument);
        assert!(
            error.to_string().contains("ahead of the cluster"),
            "{error}"
        );
    }
}
