//! Traces of batches: from the trace context of the producer to ack and delivery.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Message, Start};
use quorate_broker::Environment;
use quorate_broker::metrics::{Span, SpanSink};
use quorate_tests::eventually;

use crate::world::{Site, connect};

const TRACE: u128 = 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736;
const PARENT: u64 = 0x00f0_67aa_0ba9_02b7;

/// Collects spans.
#[derive(Debug, Default)]
struct SpanCollector(Mutex<Vec<Span>>);

impl SpanSink for SpanCollector {
    fn record(&self, span: Span) {
        self.0.lock().push(span);
    }
}

impl SpanCollector {
    /// The span of this name in the sender's trace.
    async fn find(&self, name: &str) -> Span {
        let found = |span: &&Span| span.trace == TRACE && span.name == name;
        eventually(name, async || self.0.lock().iter().find(found).cloned()).await
    }
}

#[quorate_tests::test]
async fn sampled_message_has_publish_and_deliver_spans() {
    let site = Site::new();
    let spans = Arc::new(SpanCollector::default());
    let environment = Environment {
        spans: Some(spans.clone()),
        ..site.environment()
    };
    let broker = site.start_in(environment).await;
    let client = connect(&site, broker.client_address()).await;
    client
        .admin()
        .create_topic("orders")
        .partitions(1)
        .await
        .unwrap();
    let mut live = client
        .subscribe("orders")
        .from(Start::Earliest)
        .await
        .unwrap();
    // Deliveries are traced once the subscriber has caught up.
    client.publish("orders", "first").await.unwrap();
    live.next().await.unwrap().unwrap();
    let context = format!("00-{TRACE:032x}-{PARENT:016x}-01");
    let message = Message::new("second").header("traceparent", context.clone());
    client.publish("orders", message).await.unwrap();
    let record = live.next().await.unwrap().unwrap();
    let carried = record.headers.get("traceparent");
    assert_eq!(carried, Some(context.as_bytes()));
    let published = spans.find("publish").await;
    assert_eq!(published.parent, Some(PARENT));
    assert!(!published.failed && published.began_us <= published.ended_us);
    let about = |name: &str| {
        let mut attributes = published.attributes.iter();
        attributes.find_map(|(key, value)| (*key == name).then(|| value.clone()))
    };
    assert_eq!(
        about("messaging.destination.name").as_deref(),
        Some("orders")
    );
    assert_eq!(about("quorate.offset").as_deref(), Some("1"));
    for (name, value) in [
        ("messaging.quorate.offset", "1"),
        ("messaging.batch.message_count", "1"),
        ("messaging.operation.name", "publish"),
        ("server.address", "127.0.0.1"),
    ] {
        assert_eq!(about(name).as_deref(), Some(value), "{name}");
    }
    let delivered = spans.find("deliver").await;
    assert_eq!(delivered.parent, Some(published.id));
    // The first message had no trace context, so it began a new trace.
    assert!(
        spans
            .0
            .lock()
            .iter()
            .any(|span| span.trace != TRACE && span.parent.is_none())
    );
    broker.drain(Duration::from_secs(5)).await;
}
