//! What the broker has stored, and what the clients have logged.

use std::fmt::Debug;
use std::sync::Once;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Client, End, Record, Start};
use quorate_test::Cluster;
use tracing::field::Field;
use tracing::span::{self, Attributes, Id};
use tracing::{Event, Level, Metadata, Subscriber};

/// Turns a wait that never ends into a finding. Only a failing test waits this long.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(90);

/// The warnings of the clients of all tests.
static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct WarningLog;

impl Subscriber for WarningLog {
    fn enabled(&self, about: &Metadata<'_>) -> bool {
        about.is_event() && *about.level() <= Level::WARN && about.target().starts_with("quorate::")
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Vec::new();
        event.record(&mut |_: &Field, value: &dyn Debug| fields.push(format!("{value:?}")));
        WARNINGS.lock().push(fields.join(" "));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Whether a warning names this topic or group. No name may be a part of another.
pub(crate) fn is_logged(name: &str) -> bool {
    WARNINGS.lock().iter().any(|line| line.contains(name))
}

pub(crate) async fn start_broker() -> Cluster {
    // Global, because the tasks of a client may run on any thread.
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| tracing::subscriber::set_global_default(WarningLog).unwrap());
    Cluster::start(1).await.unwrap()
}

pub(crate) async fn connect(cluster: &Cluster) -> Client {
    let builder = cluster.client_builder().connect_timeout(WAIT_MAX);
    let builder = builder.set("client.reconnect_ms_max", "1000");
    builder.request_timeout(WAIT_MAX).await.unwrap()
}

/// The value without its padding.
pub(crate) fn label(record: &Record) -> String {
    record.text().unwrap().trim_end().to_owned()
}

/// The labels of all records of a topic.
pub(crate) async fn stored(client: &Client, topic: &str) -> Vec<String> {
    let subscribe = client.subscribe(topic).from(Start::Earliest);
    let mut records = subscribe.until(End::Tail).await.unwrap();
    let mut labels = Vec::new();
    while let Some(record) = records.next().await {
        labels.push(label(&record.unwrap()));
    }
    labels
}

/// How many records have no stored acknowledgement, including parked ones.
pub(crate) async fn unacknowledged(client: &Client, group: &str) -> quorate::Result<u64> {
    let partitions = client.admin().group(group).await?.partitions;
    Ok(partitions.iter().map(|each| each.lag + each.aside).sum())
}

#[track_caller]
pub(crate) fn report(findings: &[String]) {
    let count = findings.len();
    assert!(count == 0, "{count} findings:\n{}", findings.join("\n"));
}
