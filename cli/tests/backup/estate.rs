//! Clusters of one broker that have the same name and CAs, as a cluster and its replacement do. The
//! brokers run in this process.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, End, ErrorCode, Message, Record, Start};
use quorate_broker::Broker;
use quorate_broker::clock::Clock;
use quorate_certs::{Issued, Role};
use quorate_tests::{
    DiskGate, InProcess, PATIENCE, client_builder, eventually_every, long_timeout_variables,
};
use tokio::process::Command;

use crate::site::Ran;

/// The key of the records that fill segments, so that they are compacted.
pub(crate) const FILLER: &str = "filler";

pub(crate) struct Estate {
    template: InProcess,
    clusters: Cell<u32>,
}

pub(crate) struct Cluster {
    /// The name of the context of its administrator.
    pub(crate) name: String,
    pub(crate) client: Client,
    broker: Broker,
    settings: InProcess,
}

/// A clock that is this many microseconds ahead.
#[derive(Debug)]
pub(crate) struct Ahead(pub(crate) Arc<dyn Clock>, pub(crate) u64);

impl Clock for Ahead {
    fn now_micros(&self) -> u64 {
        self.0.now_micros() + self.1
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

impl Estate {
    pub(crate) fn new() -> Self {
        let template = InProcess::single("prod");
        Self {
            template: template.with_setting("storage.segment_bytes", "1MiB"),
            clusters: Cell::new(0),
        }
    }

    /// A file in the directory in which commands run.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.template.files.dir.path().join(name)
    }

    pub(crate) async fn cluster(&self) -> Cluster {
        self.cluster_with(&[]).await
    }

    /// A new cluster. Its data directory has the name of its context.
    pub(crate) async fn cluster_with(&self, more: &[(&str, &str)]) -> Cluster {
        self.clusters.set(self.clusters.get() + 1);
        let name = format!("cluster-{}", self.clusters.get());
        let data = self.path(&name).display().to_string();
        let state = format!("{data}-state");
        std::fs::create_dir(&state).unwrap();
        let settings = self.template.with_setting("node.data_dir", &data);
        let mut settings = settings.with_setting("node.state_dir", &state);
        for (key, value) in more {
            settings = settings.with_setting(key, value);
        }
        let broker = settings.start().await;
        let cluster = Cluster {
            name,
            client: settings.builder(broker.client_address()).await.unwrap(),
            broker,
            settings,
        };
        let admin = &self.template.files.certificates.admin;
        self.add_context(&cluster.name, &cluster, admin).await;
        cluster
    }

    /// Starts a cluster again, with a clock that is ahead and with this gate for its flushes.
    pub(crate) async fn restart(
        &self,
        cluster: Cluster,
        ahead_us: u64,
        gate: &Arc<DiskGate>,
    ) -> Cluster {
        let settings = cluster.settings.clone();
        let name = cluster.stop().await;
        let mut environment = settings.environment();
        environment.clock = Arc::new(Ahead(environment.clock, ahead_us));
        environment.storage = gate.wrap(environment.storage);
        let broker = settings.start_in(environment).await;
        let cluster = Cluster {
            name,
            client: settings.builder(broker.client_address()).await.unwrap(),
            broker,
            settings,
        };
        self.run(&format!("ctx rm {}", cluster.name))
            .await
            .says(0, "");
        let admin = &self.template.files.certificates.admin;
        self.add_context(&cluster.name, &cluster, admin).await;
        cluster
    }

    pub(crate) fn issue(&self, role: Role, name: &str) -> Issued {
        self.template.files.issue(role, name, |_| ()).unwrap()
    }

    pub(crate) async fn add_context(&self, name: &str, cluster: &Cluster, identity: &Issued) {
        let line = format!(
            "ctx add {name} --no-check --servers {} --ca-file {} --cert-file {} --key-file {}",
            cluster.broker.client_address(),
            identity.ca_file.display(),
            identity.cert_file.display(),
            identity.key_file.as_ref().unwrap().display()
        );
        self.run(&line).await.says(0, "");
    }

    /// `quorate` with the words of `line`, and with nothing from the environment of the test.
    pub(crate) async fn run(&self, line: &str) -> Ran {
        self.run_with(line, &[]).await
    }

    pub(crate) async fn run_with(&self, line: &str, variables: &[(&str, String)]) -> Ran {
        let mut command = Command::new(quorate_tests::program());
        let home = self.path("");
        command.env_clear().env("HOME", &home).current_dir(&home);
        command.envs(long_timeout_variables());
        command.envs(variables.iter().cloned());
        command.args(line.split_whitespace()).kill_on_drop(true);
        Ran::of(command.stdin(Stdio::null())).await
    }

    pub(crate) async fn on(&self, cluster: &Cluster, line: &str) -> Ran {
        let context = &cluster.name;
        self.run(&format!("--context {context} {line}")).await
    }

    /// Runs commands that must succeed.
    pub(crate) async fn must(&self, cluster: &Cluster, lines: &[&str]) {
        for line in lines {
            self.on(cluster, line).await.says(0, "");
        }
    }
}

impl Cluster {
    /// Stops the broker, and returns the name of its data directory.
    pub(crate) async fn stop(self) -> String {
        self.client.close(Duration::ZERO).await.unwrap();
        self.broker.shut_down(PATIENCE).await.unwrap();
        self.settings.wait_for_files();
        self.name
    }

    /// Another client of the administrator. A rule that denies what a client has used ends its
    /// session.
    pub(crate) async fn administrator(&self) -> Client {
        let builder = self.settings.builder(self.broker.client_address());
        builder.await.unwrap()
    }

    /// A client with this identity; `None` if that is revoked.
    pub(crate) async fn admit(&self, identity: &Issued) -> Option<Client> {
        let address = self.broker.client_address().to_string();
        match client_builder(identity, &address).await {
            Err(error) if error.code() == ErrorCode::REVOKED => None,
            connected => Some(connected.unwrap()),
        }
    }

    pub(crate) async fn records(&self, topic: &str) -> Vec<Record> {
        let all = self.client.subscribe(topic).from(Start::Earliest);
        let mut subscription = all.until(End::Tail).await.unwrap();
        let mut records = Vec::new();
        while let Some(record) = subscription.next().await {
            records.push(record.unwrap());
        }
        records
    }

    pub(crate) async fn values(&self, topic: &str) -> Vec<String> {
        let records = self.records(topic).await;
        let values = records.iter().map(|record| record.text().unwrap());
        values.map(str::to_owned).collect()
    }

    /// The keys of the topic `users` that have a value, without [`FILLER`].
    pub(crate) async fn users(&self) -> BTreeMap<String, String> {
        let records = self.records("users").await;
        table(records.iter().map(|record| {
            let key = std::str::from_utf8(record.key.as_deref().unwrap()).unwrap();
            (key, record.value.as_ref().and_then(|_| record.text()))
        }))
    }

    /// Sets or deletes a key of the topic `users`, and returns the offset of that change.
    pub(crate) async fn set_user(&self, key: &str, value: Option<&str>) -> u64 {
        let message = value.map_or_else(Message::empty, Message::value_from);
        let receipt = self.client.publish("users", message.key_from(key)).await;
        receipt.unwrap().offset.unwrap().get()
    }

    /// Publishes to the topic `users` until compaction has removed the record at this offset.
    /// Returns the end of the topic.
    pub(crate) async fn compact_away(&self, offset: u64) -> u64 {
        let filler = "x".repeat(550_000);
        let interval = Duration::from_millis(400);
        eventually_every(interval, "the record is removed", async || {
            let last = self.set_user(FILLER, Some(&filler)).await;
            let read = self.client.read("users").offsets(offset..offset + 1);
            read.await.unwrap().records.is_empty().then_some(last + 1)
        })
        .await
    }
}

/// The keys that have a value after these changes, without [`FILLER`].
pub(crate) fn table<'a>(
    changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> BTreeMap<String, String> {
    let newest: BTreeMap<_, _> = changes.filter(|(key, _)| *key != FILLER).collect();
    let newest = newest.into_iter();
    newest
        .filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())))
        .collect()
}
