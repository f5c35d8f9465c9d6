//! Runs `quorate` as an administrator with contexts of its own, and compares copies of topics with
//! their source.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use quorate::{Client, Message, MessageId, Receipt, Record};
use quorate_tests::{Brokers, FIXED_SPACE, eventually, long_timeout_variables, program};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::task::JoinSet;

/// A home directory, in which the commands run.
pub(crate) struct Operator(TempDir);

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// How often an acceptance check runs: once, or as `QUORATE_RECOVERY_ROUNDS` says.
pub(crate) fn rounds() -> usize {
    std::env::var("QUORATE_RECOVERY_ROUNDS").map_or(1, |count| count.parse().unwrap())
}

impl Operator {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) async fn add_context(&self, name: &str, brokers: &Brokers) {
        let [servers, ca, cert, key] = brokers.options().map(|(_, value)| value);
        let files = format!("--ca-file {ca} --cert-file {cert} --key-file {key}");
        self.ok(&format!(
            "ctx add {name} --servers {servers} {files} --no-check"
        ))
        .await;
    }

    /// A command whose arguments are separated by spaces.
    pub(crate) fn command(&self, line: &str) -> Command {
        self.command_of(program(), line)
    }

    pub(crate) fn command_of(&self, program: PathBuf, line: &str) -> Command {
        let mut command = Command::new(program);
        command.args(line.split_whitespace()).env_clear();
        command
            .envs([FIXED_SPACE])
            .envs(std::env::vars_os().filter(|(name, _)| name == "QRT_CORES"))
            .envs(long_timeout_variables())
            .env("HOME", self.0.path())
            .current_dir(self.0.path());
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub(crate) async fn run(&self, line: &str) -> Finished {
        let output = self.command(line).output().await.unwrap();
        Finished {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// The output of a command that must succeed.
    pub(crate) async fn ok(&self, line: &str) -> String {
        let finished = self.run(line).await;
        assert_eq!(finished.code, Some(0), "{line}: {finished:?}");
        finished.stdout
    }

    pub(crate) async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json")).await).unwrap()
    }

    /// Runs a command that must end with this status, and print all these texts.
    pub(crate) async fn expect(&self, line: &str, code: i32, texts: &[&str]) {
        let finished = self.run(line).await;
        assert_eq!(finished.code, Some(code), "{line}: {finished:?}");
        for text in texts {
            let is_shown = finished.stdout.contains(text) || finished.stderr.contains(text);
            assert!(is_shown, "{line}: no `{text}` in {finished:?}");
        }
    }
}

/// All records of a topic, by partition and offset.
pub(crate) async fn stored(client: &Client, topic: &str) -> BTreeMap<(u32, u64), Record> {
    let described = client.admin().topic(topic).await.unwrap();
    let mut stored = BTreeMap::new();
    for partition in described.partitions.iter().map(|one| one.partition.get()) {
        let mut records = client.read(topic).partition(partition).limit(1000).stream();
        while let Some(record) = records.next().await {
            let record = record.unwrap();
            stored.insert((partition, record.offset.get()), record);
        }
    }
    stored
}

/// What a copy keeps of each record of a topic.
pub(crate) async fn contents(client: &Client, topic: &str) -> Vec<String> {
    let text = |(place, record): (_, Record)| {
        let Record {
            hlc,
            id,
            key,
            value,
            headers,
            ..
        } = record;
        format!("{place:?} {hlc:?} {id:?} {key:?} {value:?} {headers:?}")
    };
    stored(client, topic).await.into_iter().map(text).collect()
}

/// Publishers of the topic `orders`, which end when they are dropped. The value of a message is
/// unique.
pub(crate) struct Publishers {
    /// The value of each acknowledged message, its receipt, and when that arrived.
    receipts: Arc<Mutex<Vec<(String, Receipt, SystemTime)>>>,
    tasks: JoinSet<()>,
}

impl Publishers {
    pub(crate) async fn start(client: &Client, partitions: u32) -> Self {
        let receipts = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = JoinSet::new();
        for number in 0..partitions * 2 {
            let producer = client.producer("orders").await.unwrap();
            let receipts = Arc::clone(&receipts);
            tasks.spawn(async move {
                for count in 0_u64.. {
                    let value = format!("{number}-{count}");
                    let message = Message::new(value.clone()).id(MessageId::hash(&value));
                    let delivery = producer.send(message.partition(number % partitions)).await;
                    let Ok(delivery) = delivery else { return };
                    let Ok(receipt) = delivery.await else { return };
                    receipts.lock().push((value, receipt, quorate_tests::now()));
                }
            });
        }
        Self { receipts, tasks }
    }

    /// Waits for this many more receipts.
    pub(crate) async fn progress(&self, receipts: usize) {
        let goal = self.receipts.lock().len() + receipts;
        eventually("receipts", async || {
            (self.receipts.lock().len() >= goal).then_some(())
        })
        .await;
    }

    pub(crate) async fn stop(mut self) -> Vec<(String, Receipt, SystemTime)> {
        self.tasks.shutdown().await;
        std::mem::take(&mut *self.receipts.lock())
    }
}

/// Checks that the topic `orders` has each of these messages at the offset of its receipt, and no
/// message twice.
pub(crate) async fn assert_stored_once(
    client: &Client,
    expected: &[(String, Receipt, SystemTime)],
) {
    let stored = stored(client, "orders").await;
    for (value, receipt, _) in expected {
        let record = stored.get(&(receipt.partition.get(), receipt.offset.unwrap().get()));
        assert_eq!(
            record.and_then(Record::text),
            Some(value.as_str()),
            "{receipt:?}"
        );
        assert_eq!(record.map(|record| record.timestamp), receipt.timestamp);
    }
    let values: std::collections::BTreeSet<_> = stored.values().map(Record::text).collect();
    assert_eq!(values.len(), stored.len());
}
