//! A program that loses or repeats work gets a warning, and any other program gets none.

use std::fmt::Debug;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate::{BatchReport, Commit, Message, MessageId, MessageRef, ReportSink};
use quorate_test::Cluster;
use tracing::field::Field;
use tracing::subscriber::DefaultGuard;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, span};

use crate::fake::{FakeCluster, LeaderBehavior};
use crate::setup::{block_on, new_runtime};

/// The warnings of this thread, and of the clients that it opens.
#[derive(Clone, Default)]
struct WarningLines(Arc<Mutex<Vec<String>>>);

impl WarningLines {
    fn collect() -> (Self, (DefaultGuard, Dispatch)) {
        let lines = Self::default();
        let guard = tracing::subscriber::set_default(lines.clone());
        // While there is only one subscriber, a test without one can disable a message for all.
        (lines, (guard, Dispatch::new(Self::default())))
    }

    /// Checks the warnings since the last call against a part of each.
    #[track_caller]
    fn assert_new(&self, parts: &[&str]) {
        let lines = std::mem::take(&mut *self.0.lock());
        assert_eq!(lines.len(), parts.len(), "{lines:?}");
        for (line, part) in lines.iter().zip(parts) {
            assert!(line.contains(part), "{line}");
        }
    }
}

impl Subscriber for WarningLines {
    fn enabled(&self, about: &Metadata<'_>) -> bool {
        about.is_event() && *about.level() <= Level::WARN && about.target().starts_with("quorate::")
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Vec::new();
        event.record(&mut |name: &Field, value: &dyn Debug| {
            fields.push(format!("{name}={value:?}"))
        });
        self.0.lock().push(fields.join(" "));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[quorate_tests::test]
fn exit_warns_of_undelivered_messages() {
    let (warnings, _guard) = WarningLines::collect();
    let runtime = new_runtime();
    let fakes = runtime.block_on(FakeCluster::start(1));
    fakes.set_behavior(1, LeaderBehavior::Drop);
    let main = async || {
        let producer = fakes.client().await.producer("orders").await.unwrap();
        for _ in 0..3 {
            producer.send("lost").await.unwrap().detach();
        }
    };

    runtime.block_on(main());
    warnings.assert_new(&[]);
    drop(runtime);
    warnings.assert_new(&["messages=3"]);

    block_on(main());
    warnings.assert_new(&["messages=3"]);
}

#[quorate_tests::test]
fn exit_warns_only_if_answers_are_not_stored() {
    let (warnings, _guard) = WarningLines::collect();
    let cluster = new_runtime().block_on(Cluster::start(1)).unwrap();
    let main = async |name: &str, commits: bool| {
        let client = cluster.client().await.unwrap();
        client.publish("orders", "3 apples").await.unwrap();
        let joining = client.group(name).topics(["orders"]);
        let mut group = joining.commit(Commit::Manual).await.unwrap();
        group.next().await.unwrap().unwrap().ack();
        if commits {
            group.commit().await.unwrap();
        }
        group
    };

    drop(new_runtime().block_on(main("careful", true)));
    warnings.assert_new(&[]);

    let _group = new_runtime().block_on(main("hasty", false));
    warnings.assert_new(&["answers are not stored yet"]);
}

#[derive(Debug, Default)]
struct UnreadReports(Mutex<Vec<BatchReport>>);

impl ReportSink for UnreadReports {
    fn batch_ended(&self, report: BatchReport) {
        self.0.lock().push(report);
    }
}

#[quorate_tests::test]
async fn failure_in_a_report_reaches_the_openers_log() {
    let (warnings, _guard) = WarningLines::collect();
    let fakes = FakeCluster::start(1).await;
    fakes.set_behavior(1, LeaderBehavior::Drop);
    let opening = fakes.client().await.producer("orders");
    let opening = opening.reports_to(Arc::new(UnreadReports::default()));
    let producer = opening
        .delivery_timeout(Duration::from_millis(50))
        .await
        .unwrap();

    producer
        .try_send_ref(&MessageRef::default(), Some(NonZeroU64::MIN))
        .unwrap();
    producer.flush().await.unwrap_err();

    warnings.assert_new(&["were not delivered"]);
}

#[quorate_tests::test]
async fn dropped_record_warns_while_its_group_is_open() {
    let (warnings, _guard) = WarningLines::collect();
    let cluster = Cluster::start(1).await.unwrap();
    let client = cluster.client().await.unwrap();
    client.publish("orders", "3 apples").await.unwrap();

    let mut closed = client.group("closed").topics(["orders"]).await.unwrap();
    closed
        .next()
        .await
        .unwrap()
        .unwrap()
        .nack(Some(Duration::ZERO));
    let record = closed.next().await.unwrap().unwrap();
    closed.close().await;
    drop(record);
    warnings.assert_new(&[]);

    let mut open = client.group("open").topics(["orders"]).await.unwrap();
    drop(open.next().await.unwrap().unwrap());
    warnings.assert_new(&["got no answer"]);
}

#[quorate_tests::test]
async fn doubtful_messages_warn_once_for_each_producer() {
    const DAY: Duration = Duration::from_secs(86_400);
    let (warnings, _guard) = WarningLines::collect();
    let cluster = Cluster::start(1).await.unwrap();
    let client = cluster.client().await.unwrap();
    for (topic, partitions) in [("one", 1), ("two", 2)] {
        client
            .admin()
            .create_topic(topic)
            .partitions(partitions)
            .await
            .unwrap();
    }
    let now: SystemTime = client
        .publish("one", "now")
        .await
        .unwrap()
        .timestamp
        .unwrap();
    let named = |name: &str| Message::empty().id(MessageId::hash(name));
    let delayed = |days: u32| Message::empty().deliver_at(now + DAY * days);

    for (topic, batch, warning) in [
        ("two", vec![named("a"), named("b")], Some("atomic batch")),
        ("one", vec![named("a"), named("b")], None),
        ("two", vec![named("c"), named("d").key("k")], None),
        ("two", vec![named("e"), named("f").partition(1)], None),
        ("two", vec![named("g")], None),
        ("two", vec![Message::empty(); 2], None),
        ("one", vec![named("")], Some("empty name")),
        ("one", vec![delayed(3_649)], None),
        ("one", vec![delayed(3_651)], Some("ten years")),
        ("one", vec![delayed(1).expires_at(now + DAY * 2)], None),
        (
            "one",
            vec![delayed(1).expires_at(now + DAY)],
            Some("expires before"),
        ),
    ] {
        let producer = client.producer(topic).await.unwrap();
        for _ in 0..2 {
            producer.publish_atomic(batch.clone()).await.unwrap();
        }
        warnings.assert_new(warning.as_slice());
    }
}
