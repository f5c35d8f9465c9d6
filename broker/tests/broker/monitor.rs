//! Metrics and health as a monitoring system reads them.

use std::time::Duration;

use quorate_broker::Monitor;
use quorate_protocol::{AckLevel, ErrorCode, Op, Start, Until};
use quorate_tests::eventually;

use crate::client::create;
use crate::world::{Site, broker_and_client, connect};

/// The value of a metric, whose name includes its labels; 0 if it is not exported.
pub(crate) fn value(monitor: &Monitor, name: &str) -> f64 {
    let text = monitor.metrics();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(&format!("quorate_{name} ")));
    line.map_or(0.0, |value| value.parse().unwrap())
}

/// Waits until a metric has a value. A metric may change only after the reply was received.
pub(crate) async fn until(monitor: &Monitor, name: &str, wanted: f64) {
    let has_value = async || ((value(monitor, name) - wanted).abs() <= f64::EPSILON).then_some(());
    eventually(&format!("{name} is {wanted}"), has_value).await;
}

/// The brokers whose metrics this one can export.
async fn reporting_brokers(monitor: &Monitor) -> Vec<u16> {
    let figures = monitor.figures().await;
    figures.iter().map(|(broker, _)| broker.get()).collect()
}

#[quorate_tests::test]
async fn metrics_count_published_read_and_refused_records() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    let monitor = broker.monitor();
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    let batch = producer.batch(0, &["a", "b", "c"]);
    for _ in 0..2 {
        producer.send_batch(&batch, AckLevel::QUORUM).await;
        producer.acks().await;
    }
    until(&monitor, "produce_records_total{topic=\"orders\"}", 3.0).await;
    until(&monitor, "produce_requests_total{result=\"ok\"}", 1.0).await;
    let duplicates = "produce_requests_total{result=\"duplicate\"}";
    until(&monitor, duplicates, 1.0).await;
    until(&monitor, "produce_dedup_hits_total", 3.0).await;
    until(&monitor, "produce_latency_seconds_count", 2.0).await;

    let mut subscriber = client.subscribe(topic, Start::Earliest, 1 << 20).await;
    subscriber.take(3).await;
    until(&monitor, "deliver_records_total{topic=\"orders\"}", 3.0).await;
    until(&monitor, "subscriptions{topic=\"orders\"}", 1.0).await;
    let mut range = client.read(topic, Start::Earliest, Until::Never, 10).await;
    range.skip_to::<quorate_protocol::ReadEnd>().await;
    until(&monitor, "deliver_records_total{topic=\"orders\"}", 6.0).await;
    until(&monitor, "history_reads_total", 1.0).await;
    let figures = monitor.figures().await;
    let [(_, own)] = &figures[..] else {
        panic!("a lone broker tells its own figures: {figures:?}");
    };
    assert_eq!((own.delivered, own.ack.last()), (6, Some(&(u64::MAX, 2))));

    // A frame that this type of stream does not have.
    producer
        .pipe
        .send(&quorate_protocol::Ping { nonce: 1 })
        .await;
    producer.pipe.expect_reset().await;
    let code = ErrorCode::PROTOCOL_VIOLATION;
    until(
        &monitor,
        &format!("frame_errors_total{{code=\"{code}\"}}"),
        1.0,
    )
    .await;
    broker.drain(Duration::from_secs(5)).await;
}

#[quorate_tests::test]
async fn metrics_include_the_machine_and_the_network() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    let monitor = broker.monitor();
    let wanted = create("orders", 3, quorate_protocol::TopicSettings::default());
    client
        .ask::<quorate_protocol::TopicCreated>(Op::CREATE_TOPIC, &wanted)
        .await;
    until(&monitor, "raft_groups_led", 3.0).await;
    until(&monitor, "connections{plane=\"client\"}", 1.0).await;
    let accepted = "handshakes_total{plane=\"client\",result=\"accepted\"}";
    until(&monitor, accepted, 1.0).await;
    until(&monitor, "offline_partitions", 0.0).await;
    for name in [
        "fsync_latency_seconds_count",
        "group_commit_records_count",
        "log_size_bytes{topic=\"orders\"}",
        "segments",
        "recovery_seconds",
        "metadata_applied_index",
        "tls_not_before_seconds{role=\"broker\"}",
        "tls_not_after_seconds{role=\"broker\"}",
        "udp_rcvbuf_bytes{plane=\"client\"}",
    ] {
        assert!(value(&monitor, name) > 0.0, "{name}: {}", monitor.metrics());
    }
    drop(client);
    until(&monitor, "connections{plane=\"client\"}", 0.0).await;
    broker.drain(Duration::from_secs(5)).await;
}

#[quorate_tests::test]
async fn traffic_of_a_principal_is_counted_without_a_quota() {
    let site = Site::new();
    let broker = site.start().await;
    let monitor = broker.monitor();
    let client = connect(&site, broker.client_address()).await;
    client.admin().create_topic("orders").await.unwrap();
    client.publish("orders", "x".repeat(100)).await.unwrap();
    let mut group = client.group("billing").topics(["orders"]).await.unwrap();
    let order = group.next().await.unwrap().unwrap();
    order.ack_wait().await.unwrap();
    let clients = monitor.clients().await.pop_first().unwrap().1.unwrap();
    let [own] = &clients.principals[..] else {
        panic!("one principal is connected: {clients:?}");
    };
    assert!(own.connections > 0 && own.streams == 0, "{own:?}");
    assert!(own.published > 0 && own.delivered > 0, "{own:?}");
}

#[quorate_tests::test]
async fn metrics_show_what_a_consumer_group_has_left() {
    let site = Site::new();
    let broker = site.start().await;
    let monitor = broker.monitor();
    let client = connect(&site, broker.client_address()).await;
    client.admin().create_topic("orders").await.unwrap();
    for order in ["a", "b", "c", "d", "e"] {
        client.publish("orders", order).await.unwrap();
    }
    let joined = client.group("billing").topics(["orders"]).await;
    let mut group = joined.unwrap();
    for _ in 0..2 {
        let order = group.next().await.unwrap().unwrap();
        order.ack_wait().await.unwrap();
    }
    let order = group.next().await.unwrap().unwrap();
    order.reject("no such customer");
    group.commit().await.unwrap();
    let of = |name| format!("group_{name}{{group=\"billing\",topic=\"orders\"}}");
    until(&monitor, &of("members"), 1.0).await;
    group.close().await;
    until(&monitor, &of("members"), 0.0).await;
    for (name, wanted) in [
        ("lag_records", 2.0),
        ("aside", 1.0),
        ("settled_records_total", 3.0),
        ("aside_records_total", 1.0),
    ] {
        let found = value(&monitor, &of(name));
        assert!((found - wanted).abs() < f64::EPSILON, "{name}: {found}");
    }
    assert!(value(&monitor, &of("lag_seconds")) > 0.0);
    client.admin().delete_group("billing").await.unwrap();
    eventually("metrics without the group", async || {
        (!monitor.metrics().contains("billing")).then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn monitor_reports_that_its_broker_has_ended() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    let monitor = broker.monitor();
    let health = monitor.health();
    assert!(health.live && health.ready, "{health:?}");
    let topic = client.create_topic("orders").await;
    client.producer(topic).await.publish(&["a"]).await;
    broker.drain(Duration::from_secs(5)).await;
    let health = monitor.health();
    assert!(health.live && !health.ready, "{health:?}");
    assert_eq!(health.reasons, ["the broker has shut down"]);
    let text = monitor.metrics();
    assert!(text.contains("quorate_produce_requests_total{result=\"ok\"} 1\n"));
    assert!(text.ends_with("# EOF\n"));
}

#[quorate_tests::test]
async fn broker_without_a_majority_is_alive_but_not_ready() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let mut client = brokers.client(runs[0].client).await;
    let wanted = create("orders", 3, quorate_protocol::TopicSettings::default());
    client
        .ask::<quorate_protocol::TopicCreated>(Op::CREATE_TOPIC, &wanted)
        .await;
    let monitor = runs[0].monitor.clone().unwrap();
    until(&monitor, "under_replicated_partitions", 0.0).await;
    until(&monitor, "connections{plane=\"peer\"}", 4.0).await;
    for peer in ["2", "3"] {
        let trip = format!("raft_heartbeat_rtt_seconds{{peer=\"{peer}\"}}");
        assert!(value(&monitor, &trip) > 0.0, "{}", monitor.metrics());
    }
    assert!(monitor.health().ready);
    assert_eq!(reporting_brokers(&monitor).await, [1, 2, 3]);
    runs.pop().unwrap().kill();
    until(&monitor, "under_replicated_partitions", 3.0).await;
    assert_eq!(reporting_brokers(&monitor).await, [1, 2]);
    until(&monitor, "offline_partitions", 0.0).await;
    runs.pop().unwrap().kill();
    until(&monitor, "offline_partitions", 3.0).await;
    let health = monitor.health();
    assert!(health.live && !health.ready, "{health:?}");
}

#[quorate_tests::test]
async fn metrics_can_be_switched_off() {
    let site = Site::with(&[("metrics.enabled", "false")]);
    let broker = site.start().await;
    assert_eq!(broker.monitor().metrics(), "# EOF\n");
    assert!(broker.monitor().health().ready);
    broker.drain(Duration::from_secs(5)).await;
}
