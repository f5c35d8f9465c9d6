//! A broker with a topic, and the steps that the tests of spools share.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use quorate::{
    Client, ClientBuilder, End, ErrorKind, Message, OpenSpool, Record, Spool, SpoolStatus, Start,
};
use quorate_broker::Broker;
use quorate_tests::{PATIENCE, with_long_timeouts};

use crate::world::{Site, connect};

pub(crate) const TOPIC: &str = "readings";

/// A broker with the topic, and a directory for a spool.
pub(crate) struct Station {
    pub(crate) site: Site,
    pub(crate) broker: Broker,
    pub(crate) admin: Client,
    pub(crate) dir: PathBuf,
}

impl Station {
    pub(crate) async fn new(partitions: u32) -> Self {
        Self::at(Site::new(), partitions).await
    }

    pub(crate) async fn at(site: Site, partitions: u32) -> Self {
        let broker = site.start().await;
        let admin = connect(&site, broker.client_address()).await;
        let dir = site.data_dir().with_file_name("spool");
        let station = Self {
            site,
            broker,
            admin,
            dir,
        };
        station.create_topic(partitions).await;
        station
    }

    pub(crate) async fn create_topic(&self, partitions: u32) {
        let create = self
            .admin
            .admin()
            .create_topic(TOPIC)
            .partitions(partitions);
        create.await.unwrap();
    }

    /// A client with the certificate in a directory.
    pub(crate) fn client_of(&self, identity: &Path) -> ClientBuilder {
        with_long_timeouts(Client::builder())
            .servers(&self.broker.client_address().to_string())
            .ca_file(identity.join("ca.pem"))
            .cert_file(identity.join("cert.pem"))
            .key_file(identity.join("key.pem"))
    }

    /// The administrator's client.
    pub(crate) fn client(&self) -> ClientBuilder {
        self.client_of(self.site.admin_files().1.parent().unwrap())
    }

    pub(crate) fn online(&self) -> OpenSpool {
        self.client().spool(&self.dir, TOPIC)
    }

    pub(crate) fn offline(&self) -> OpenSpool {
        offline(&self.dir)
    }

    /// The records of the topic. Those of each partition are in order.
    pub(crate) async fn records(&self) -> Vec<Record> {
        records(&self.admin).await
    }

    /// The numbers in the topic, sorted. Checks that each partition has them in order.
    pub(crate) async fn numbers(&self) -> Vec<u64> {
        let mut last = BTreeMap::new();
        let records = self.records().await;
        for record in &records {
            let before = last.insert(record.partition, number(record));
            assert!(
                before < Some(number(record)),
                "{before:?} before {record:?}"
            );
        }
        sorted(&records)
    }

    /// Forwards these messages, and leaves the directory as a process does that is killed before it
    /// has saved its progress. Returns how many wait according to the directory.
    pub(crate) async fn forward_and_kill(&self, client: ClientBuilder, numbers: Range<u64>) -> u64 {
        accept(self.offline(), numbers).await;
        let spool = client.spool(&self.dir, TOPIC).await.unwrap();
        spool.drain(PATIENCE).await.unwrap();
        let killed = DirectoryCopy::of(&self.dir);
        spool.close().await.unwrap();
        killed.restore(&self.dir);
        Spool::inspect(&self.dir).unwrap().waiting
    }
}

/// The files of a directory at one time.
pub(crate) struct DirectoryCopy(pub(crate) BTreeMap<String, Vec<u8>>);

impl DirectoryCopy {
    pub(crate) fn of(dir: &Path) -> Self {
        let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
        let read = |entry: fs::DirEntry| {
            Some((
                entry.file_name().into_string().unwrap(),
                fs::read(entry.path()).ok()?,
            ))
        };
        Self(entries.filter_map(read).collect())
    }

    pub(crate) fn restore(&self, dir: &Path) {
        if dir.exists() {
            fs::remove_dir_all(dir).unwrap();
        }
        fs::create_dir(dir).unwrap();
        for (name, bytes) in &self.0 {
            fs::write(dir.join(name), bytes).unwrap();
        }
    }
}

/// A spool whose client knows no broker.
pub(crate) fn offline(dir: &Path) -> OpenSpool {
    Client::builder().spool(dir, TOPIC)
}

pub(crate) fn message(number: u64) -> Message {
    Message::new(format!("{number:08}")).key(format!("sensor-{}", number % 16))
}

pub(crate) fn number(record: &Record) -> u64 {
    record.text().unwrap().parse().unwrap()
}

pub(crate) fn sorted(records: &[Record]) -> Vec<u64> {
    let mut numbers: Vec<_> = records.iter().map(number).collect();
    numbers.sort_unstable();
    numbers
}

pub(crate) async fn records(client: &Client) -> Vec<Record> {
    let subscribe = client
        .subscribe(TOPIC)
        .from(Start::Earliest)
        .until(End::Tail);
    let mut subscription = subscribe.await.unwrap();
    let mut records = Vec::new();
    while let Some(record) = subscription.next().await {
        records.push(record.unwrap());
    }
    records
}

/// Opens a spool, sends these messages, and closes it.
pub(crate) async fn accept(opening: OpenSpool, numbers: Range<u64>) {
    let spool = opening.await.unwrap();
    spool.send_all(numbers.map(message)).await.unwrap();
    spool.close().await.unwrap();
}

/// The same, and forwards everything.
pub(crate) async fn forward(opening: OpenSpool, numbers: Range<u64>) -> SpoolStatus {
    let spool = opening.await.unwrap();
    let before = spool.status().await.unwrap().lost_by_cluster;
    spool.send_all(numbers.map(message)).await.unwrap();
    let drained = spool.drain(PATIENCE).await;
    spool.close().await.unwrap();
    let status = spool.status().await.unwrap();
    if status.lost_by_cluster > before {
        assert_eq!(drained.unwrap_err().kind(), ErrorKind::SpoolLost);
    } else {
        drained.unwrap();
    }
    status
}

/// Dropped, rejected, damaged, maybe repeated, and lost by the cluster.
pub(crate) fn exceptions(status: &SpoolStatus) -> [u64; 5] {
    [
        status.dropped,
        status.rejected,
        status.damaged,
        status.maybe_repeated,
        status.lost_by_cluster,
    ]
}

pub(crate) fn all(numbers: Range<u64>) -> Vec<u64> {
    numbers.collect()
}
