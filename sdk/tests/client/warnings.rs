//! A program that loses or repeats work gets a warning, and any other program gets none.

use std::fmt::Debug;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{BatchReport, Commit, MessageRef, ReportSink};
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
fn exit_warns_once_of_messages_that_stay_unconfirmed() {
    let (warnings, _guard) = WarningLines::collect();
    let runtime = new_runtime();
    let fakes = runtime.block_on(FakeCluster::start(1));
    fakes.set_behavior(1, LeaderBehavior::Drop);

    runtime.block_on(async {
        let producer = fakes.client().await.producer("orders").await.unwrap();
        for _ in 0..3 {
            producer.send("lost").await.unwrap().detach();
        }
    });
    warnings.assert_new(&[]);

    drop(runtime);
    warnings.assert_new(&["messages=3"]);
}

#[quorate_tests::test]
fn exit_waits_for_accepted_messages_and_closes_nothing() {
    let (warnings, _guard) = WarningLines::collect();
    let cluster = new_runtime().block_on(Cluster::start(1)).unwrap();
    let main = async || {
        let client = cluster.client().await.unwrap();
        let opening = client.producer("orders").linger(Duration::from_secs(20));
        let producer = opening.await.unwrap();
        let delivery = producer.send("3 apples").await.unwrap();
        (producer, delivery)
    };

    let (kept, before_end_of_runtime) = new_runtime().block_on(main());
    before_end_of_runtime.try_receipt().unwrap().unwrap();

    let before_drop = block_on(kept.send("4 pears")).unwrap();
    drop(kept);
    before_drop.try_receipt().unwrap().unwrap();
    warnings.assert_new(&[]);
}

#[quorate_tests::test]
fn exit_waits_for_answers_except_those_of_a_manual_commit() {
    let cluster = new_runtime().block_on(Cluster::start(1)).unwrap();
    let observer = block_on(cluster.client()).unwrap();
    block_on(observer.publish("orders", "3 apples")).unwrap();

    for (name, commit, lag) in [("on-ack", Commit::OnAck, 0), ("manual", Commit::Manual, 1)] {
        let _group = new_runtime().block_on(async {
            let client = cluster.client().await.unwrap();
            let joining = client.group(name).topics(["orders"]).commit(commit);
            let mut group = joining.set("group.commit_interval_ms", "2s").await.unwrap();
            group.next().await.unwrap().unwrap().ack();
            group
        });

        let described = block_on(observer.admin().group(name)).unwrap();
        assert_eq!(described.partitions[0].lag, lag);
    }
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
