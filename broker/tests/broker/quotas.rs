//! Quotas with the Rust client and a complete broker.
//!
//! A slow machine can only lower a rate, so these tests check that no quota is exceeded.
//! `quorate bench quota` measures that it is reached.

use std::time::Duration;

use quorate::{Client, ClientBuilder, End, ErrorCode, Event, Events, Message, QuotaLimit, Start};
use quorate_broker::{Broker, Environment, InitMode};
use quorate_certs::Role;
use quorate_tests::{eventually, with_long_timeouts};

use crate::renewal::issue;
use crate::world::{Site, connect};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const KIB: u64 = 1_024;
const TEAM: &str = "client/team-a/*";
/// The burst that a new quota allows.
const BURST: Duration = Duration::from_millis(250);

struct Limited {
    site: Site,
    broker: Broker,
    admin: Client,
}

impl Limited {
    async fn start(partitions: u32) -> Self {
        let site = Site::new();
        let broker = site.start().await;
        let admin = connect(&site, broker.client_address()).await;
        let creating = admin.admin().create_topic("orders").partitions(partitions);
        creating.await.unwrap();
        Self {
            site,
            broker,
            admin,
        }
    }

    fn builder(&self, name: &str) -> ClientBuilder {
        let dir = issue(&self.site, (Role::Client, name), (Duration::ZERO, DAY));
        with_long_timeouts(Client::builder())
            .servers(&format!("quorate://{}", self.broker.client_address()))
            .ca_file(dir.join("ca.pem"))
            .cert_file(dir.join("cert.pem"))
            .key_file(dir.join("key.pem"))
    }

    async fn client(&self, name: &str) -> Client {
        self.builder(name).await.unwrap()
    }

    /// Publishes batches of one message each.
    async fn fill(&self, messages: usize, bytes: usize) {
        for _ in 0..messages {
            self.admin.publish("orders", vec![7; bytes]).await.unwrap();
        }
    }
}

/// Checks that `work` takes at least as long as `kib` need at `kib_per_second`.
async fn takes_its_time(kib: u32, kib_per_second: u32, work: impl Future<Output = ()>) {
    let clock = Environment::machine().clock;
    let began = clock.monotonic();
    work.await;
    let took = clock.monotonic() - began;
    assert!(
        took + BURST >= Duration::from_secs(kib.into()) / kib_per_second,
        "{took:?}"
    );
}

async fn reached(events: &mut Events) -> (String, QuotaLimit, u64) {
    loop {
        if let Event::QuotaReached {
            quota,
            limit,
            bytes_per_second,
            ..
        } = events.next().await.unwrap()
        {
            return (quota.to_string(), limit, bytes_per_second);
        }
    }
}

async fn send_all(client: &Client, messages: usize, timeout: Duration) {
    let producer = client.producer("orders").delivery_timeout(timeout);
    let producer = producer.await.unwrap();
    let mut deliveries = Vec::new();
    for number in 0..messages {
        let message = Message::new(vec![7; 1_024]).key(number.to_string());
        deliveries.push(producer.send(message).await.unwrap());
    }
    for delivery in deliveries {
        assert!(!delivery.await.unwrap().duplicate);
    }
}

#[quorate_tests::test]
async fn principals_and_partitions_share_the_rate_of_a_quota() {
    let limited = Limited::start(8).await;
    let admin = limited.admin.admin();
    admin.set_quota(TEAM).publish(200 * KIB).await.unwrap();
    let (one, other) = (
        limited.client("team-a/one").await,
        limited.client("team-a/other").await,
    );
    let mut events = one.events();
    takes_its_time(400, 200, async {
        tokio::join!(send_all(&one, 200, DAY), send_all(&other, 200, DAY));
    })
    .await;
    assert_eq!(
        reached(&mut events).await,
        (TEAM.to_owned(), QuotaLimit::Publish, 200 * KIB)
    );
    let report = admin.quotas().await.unwrap();
    let used = &report.quotas[0].used[0];
    assert!(used.connections == 2 && used.publish > 0, "{used:?}");
    let metrics = limited.broker.monitor().metrics();
    let waited = "quorate_quota_throttled_total{quota=\"client/team-a/*\",limit=\"publish\"} ";
    assert!(
        metrics.contains(waited) && !metrics.contains(&format!("{waited}0")),
        "{metrics}"
    );
    admin.remove_quota(TEAM).await.unwrap();
    admin.quotas().await.unwrap();
    assert!(!limited.broker.monitor().metrics().contains(TEAM));
}

#[quorate_tests::test]
async fn throttled_messages_outlast_their_delivery_timeout() {
    let limited = Limited::start(1).await;
    limited
        .admin
        .admin()
        .set_quota(TEAM)
        .publish(100 * KIB)
        .await
        .unwrap();
    let client = limited.client("team-a/one").await;
    let timeout = Duration::from_secs(3);
    takes_its_time(600, 100, async {
        let single = client
            .publish("orders", vec![7; 400 << 10])
            .timeout(timeout);
        let (single, ()) = tokio::join!(single, send_all(&client, 200, timeout));
        single.unwrap();
    })
    .await;
    let stored = limited
        .admin
        .read("orders")
        .from(Start::Last(1))
        .await
        .unwrap();
    assert_eq!(stored.records[0].offset.get(), 200);
}

#[quorate_tests::test]
async fn changed_quota_applies_to_a_batch_that_waits() {
    let limited = Limited::start(1).await;
    let admin = limited.admin.admin();
    let client = limited.client("team-a/one").await;
    let producer = client.producer("orders").await.unwrap();
    client.publish("orders", "opens the stream").await.unwrap();
    admin.set_quota("client/*").publish(KIB).await.unwrap();
    let mut events = client.events();
    // Each would wait for minutes.
    let delivery = producer.send(vec![7; 200 << 10]).await.unwrap();
    assert_eq!(reached(&mut events).await.0, "client/*");
    admin.set_quota(TEAM).publish(2 * KIB).await.unwrap();
    assert_eq!(reached(&mut events).await.0, TEAM);
    limited
        .admin
        .publish("orders", vec![7; 200 << 10])
        .await
        .unwrap();
    assert!(delivery.try_receipt().is_none());
    admin.set_quota(TEAM).publish(None).await.unwrap();
    delivery.await.unwrap();
}

#[quorate_tests::test]
async fn broker_drains_while_batches_and_pages_wait() {
    let limited = Limited::start(1).await;
    limited.fill(1, 200 << 10).await;
    let quota = limited
        .admin
        .admin()
        .set_quota(TEAM)
        .publish(KIB)
        .deliver(KIB);
    quota.await.unwrap();
    let client = limited.client("team-a/one").await;
    let mut events = client.events();
    let producer = client.producer("orders").await.unwrap();
    let _delivery = producer.send(vec![7; 200 << 10]).await.unwrap();
    reached(&mut events).await;
    let _subscription = client
        .subscribe("orders")
        .from(Start::Earliest)
        .await
        .unwrap();
    reached(&mut events).await;
    limited.broker.drain(DAY).await;
}

#[quorate_tests::test]
async fn subscriptions_and_reads_share_the_rate_of_a_quota() {
    let limited = Limited::start(1).await;
    limited.fill(10, 10 << 10).await;
    limited
        .admin
        .admin()
        .set_quota(TEAM)
        .deliver(100 * KIB)
        .await
        .unwrap();
    let client = limited.client("team-a/one").await;
    let mut events = client.events();
    let subscribing = async {
        let subscription = client
            .subscribe("orders")
            .from(Start::Earliest)
            .until(End::Tail);
        let (mut subscription, mut offsets) = (subscription.await.unwrap(), Vec::new());
        while let Some(record) = subscription.next().await {
            offsets.push(record.unwrap().offset.get());
        }
        assert_eq!(offsets, Vec::from_iter(0..10));
    };
    let reading = async {
        let page = client.read("orders").from(Start::Earliest).await.unwrap();
        assert_eq!(page.records.len(), 10);
    };
    takes_its_time(200, 100, async {
        tokio::join!(subscribing, reading);
    })
    .await;
    assert_eq!(reached(&mut events).await.1, QuotaLimit::Deliver);
}

#[quorate_tests::test]
async fn throttled_lookup_outlasts_the_request_timeout() {
    let limited = Limited::start(1).await;
    let admin = limited.admin.admin();
    admin
        .create_topic("users")
        .set("topic.storage", "compacted")
        .await
        .unwrap();
    limited
        .admin
        .publish("users", vec![7; 40 << 10])
        .key("ann")
        .await
        .unwrap();
    admin.set_quota(TEAM).deliver(10 * KIB).await.unwrap();
    let client = limited
        .builder("team-a/one")
        .request_timeout(Duration::from_secs(3));
    let client = client.await.unwrap();
    takes_its_time(40, 10, async {
        assert!(client.get("users", "ann").await.unwrap().is_some());
        assert!(client.get("users", "bob").await.unwrap().is_none());
    })
    .await;
}

#[quorate_tests::test]
async fn throttled_members_keep_their_sessions() {
    let limited = Limited::start(1).await;
    limited.fill(2, 40 << 10).await;
    limited
        .admin
        .admin()
        .set_quota(TEAM)
        .deliver(20 * KIB)
        .await
        .unwrap();
    let client = limited.client("team-a/one").await;
    let consume = async |order: &str| {
        let joining = client
            .group(order)
            .topics(["orders"])
            .set("group.order", order);
        let mut group = joining
            .session_timeout(Duration::from_secs(3))
            .await
            .unwrap();
        for offset in 0..2 {
            let record = group.next().await.unwrap().unwrap();
            assert_eq!((record.offset.get(), record.attempt()), (offset, 1));
            record.ack_wait().await.unwrap();
        }
    };
    takes_its_time(160, 20, async {
        tokio::join!(consume("none"), consume("partition"));
    })
    .await;
}

#[quorate_tests::test]
async fn connection_beyond_a_quota_is_refused_with_its_name() {
    let limited = Limited::start(1).await;
    let admin = limited.admin.admin();
    let _earlier = limited.client("team-a/one").await;
    admin.set_quota("*").connections(1).await.unwrap();
    admin.set_quota(TEAM).connections(2).await.unwrap();
    let second = limited.client("team-a/two").await;
    let third = limited.builder("team-a/three");
    let refused = third.clone().await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::TOO_MANY_CONNECTIONS, "{refused}");
    assert!(
        refused
            .to_string()
            .contains("quota `client/team-a/*` allows 2 connections"),
        "{refused}"
    );
    connect(&limited.site, limited.broker.client_address()).await;
    second.close(DAY).await.unwrap();
    eventually("a closed connection", async || {
        let report = admin.quotas().await.unwrap();
        (report.quotas[1].used[0].connections <= 1).then_some(())
    })
    .await;
    third.await.unwrap();
}

#[quorate_tests::test]
async fn administrators_change_quotas_and_a_restart_keeps_them() {
    let limited = Limited::start(1).await;
    let admin = limited.admin.admin();
    admin
        .set_quota(TEAM)
        .publish(KIB)
        .connections(1)
        .await
        .unwrap();
    let changed = admin.set_quota(TEAM).deliver(2 * KIB).await.unwrap();
    assert_eq!(
        (changed.publish, changed.deliver, changed.connections),
        (Some(KIB), Some(2 * KIB), Some(1))
    );
    let client = limited.client("team-a/one").await;
    let denied = client.admin().remove_quota(TEAM).await.unwrap_err();
    assert_eq!(denied.code(), ErrorCode::AUTHORIZATION_FAILED);
    for (wrong, problem) in [
        (admin.set_quota("team-a").publish(KIB), "is no principal"),
        (
            admin.set_quota(TEAM).publish(KIB - 1),
            "below the lowest rate",
        ),
        (admin.set_quota(TEAM).connections(0), "cannot be 0"),
        (
            admin.set_quota(&format!("client/{}", "a".repeat(154))),
            "at most 160",
        ),
    ] {
        let refused = wrong.await.unwrap_err();
        assert!(refused.to_string().contains(problem), "{refused}");
    }
    drop((admin, client, limited.admin));
    limited.broker.drain(Duration::from_secs(5)).await;
    let broker = limited.site.try_start(InitMode::Open).await.unwrap();
    let admin = connect(&limited.site, broker.client_address())
        .await
        .admin();
    assert_eq!(admin.remove_quota(TEAM).await.unwrap(), changed);
    let missing = admin.remove_quota(TEAM).await.unwrap_err();
    assert!(
        missing.to_string().contains("there is no quota"),
        "{missing}"
    );
    let history = admin.history(TEAM).await.unwrap();
    let actions: Vec<_> = history.iter().map(|entry| entry.action.as_str()).collect();
    assert_eq!(actions, ["quota.set", "quota.set", "quota.remove"]);
}

#[quorate_tests::test]
async fn producers_that_wait_for_a_quota_stall_no_request() {
    let limited = Limited::start(4).await;
    limited
        .admin
        .admin()
        .set_quota(TEAM)
        .publish(KIB)
        .await
        .unwrap();
    let builder = limited
        .builder("team-a/loader")
        .set("producer.batch_bytes_max", "256KiB");
    let client = builder.await.unwrap();
    let producer = client.producer("orders").await.unwrap();
    // Nearly all credit of four streams, and more than the window of a connection without
    // producers.
    let mut deliveries = Vec::new();
    for number in 0..60 {
        let message = Message::new(vec![7; 256 << 10]).partition(number % 4);
        deliveries.push(producer.send(message).await.unwrap());
    }
    eventually("all batches are sent", async || {
        client.ping().await.unwrap();
        (client.stats().batches_sent >= 60).then_some(())
    })
    .await;
    client.ping().await.unwrap();
    assert!(client.stats().messages_acked < 8);
}
