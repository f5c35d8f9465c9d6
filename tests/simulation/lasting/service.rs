//! Probes that publish, read, look up keys and join groups while the faults last.
//!
//! L3: each operation succeeds within [`SERVED`]. L4: none gets a final error or a wrong result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Client, Start, Subscription};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::lasting::findings::Findings;
use crate::lasting::ledger::{Ledger, Receipts, tick_off};
use crate::workload::PAUSE;
use crate::world::Connecting;
use crate::{clock, trace};

/// The time of one request that a faulty broker does not answer, and the ten seconds that a cluster
/// has after any fault.
pub(super) const SERVED: Duration = Duration::from_secs(15);
/// The length of the values that probes publish.
pub(super) const SMALL: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A way to get stored records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    Subscription,
    Range,
    Group,
    Lookup,
}

impl Reader {
    pub(super) const ALL: [Self; 4] = [Self::Subscription, Self::Range, Self::Group, Self::Lookup];
}

/// What one client does, all at the same time.
#[derive(Clone, Debug)]
pub(super) struct Round {
    /// The name of the client, its group and its records.
    pub(super) name: String,
    pub(super) readers: Vec<Reader>,
    pub(super) publishes: bool,
    /// Whether it also uses a topic that is created now.
    pub(super) creates: bool,
}

/// The state that the probes of a history share.
#[derive(Clone)]
pub(super) struct Probes {
    /// An administrator that was connected before the faults.
    pub(super) veteran: Client,
    pub(super) archive: Ledger,
    /// A compacted topic.
    pub(super) table: Ledger,
    /// The positions that a subscription from before the faults has received.
    pub(super) followed: Arc<Mutex<BTreeSet<(u32, u64)>>>,
    pub(super) findings: Findings,
}

impl Probes {
    /// Repeats an operation after errors that invite it.
    pub(super) async fn served<T, F>(&self, what: &str, attempt: impl Fn() -> F) -> Option<T>
    where
        F: Future<Output = quorate::Result<T>>,
    {
        let began = clock::now();
        let mut last = "no error".to_owned();
        let attempts = async {
            loop {
                match attempt().await {
                    Err(error) if error.is_retryable() => last = error.to_string(),
                    ended => return ended,
                }
                trace::log("probe", &format!("{what}: {last}"));
                sleep(PAUSE).await;
            }
        };
        let violation = match timeout(SERVED, attempts).await {
            Ok(Ok(done)) => {
                trace::log("probe", &format!("{what} took {:?}", clock::now() - began));
                return Some(done);
            }
            Ok(Err(error)) => format!("L4 {what} gets a final error: {error}"),
            Err(_) => format!("L3 {what} is not served within {SERVED:?}: {last}"),
        };
        self.findings.report(violation);
        None
    }

    /// Follows the archive until the process ends.
    pub(super) async fn follow(self, mut subscription: Subscription) {
        while let Some(record) = subscription.next().await {
            let record = match record {
                Ok(record) => record,
                Err(error) => {
                    let what = format!("L4 a subscription from before the faults fails: {error}");
                    return self.findings.report(what);
                }
            };
            let position = (record.partition.get(), record.offset.get());
            self.followed.lock().insert(position);
        }
    }

    /// Runs a round with a new client, or else with the veteran.
    pub(super) async fn run(self, round: Round, newcomer: Option<Connecting>) {
        let name = &round.name;
        let what = format!("the connection of {name}");
        let client = match &newcomer {
            Some(connecting) => self.served(&what, || connecting.attempt()).await,
            None => Some(self.veteran.clone()),
        };
        let Some(client) = client else { return };
        let probe = Probe {
            all: self,
            client,
            name: round.name,
        };
        let mut tasks = JoinSet::new();
        for reader in round.readers {
            let probe = probe.clone();
            tasks.spawn(async move {
                let ledger = match reader {
                    Reader::Lookup => &probe.all.table,
                    _ => &probe.all.archive,
                };
                probe.read(reader, ledger).await;
            });
        }
        if round.publishes {
            for partition in 0..probe.all.archive.partitions {
                tasks.spawn(probe.clone().publish_and_follow(partition));
            }
            let probe = probe.clone();
            tasks.spawn(async move { _ = probe.publish(&probe.all.table, 0).await });
        }
        if round.creates {
            tasks.spawn(probe.use_new_topic());
        }
        tasks.join_all().await;
    }
}

/// The client of a round.
#[derive(Clone)]
struct Probe {
    all: Probes,
    client: Client,
    name: String,
}

impl Probe {
    async fn publish(&self, ledger: &Ledger, partition: u32) -> Option<u64> {
        let what = format!("a publish of {} to {}/{partition}", self.name, ledger.topic);
        let publish = || ledger.publish(&self.client, partition, &self.name, SMALL);
        self.all.served(&what, publish).await
    }

    async fn publish_and_follow(self, partition: u32) {
        let Some(offset) = self.publish(&self.all.archive, partition).await else {
            return;
        };
        let arrives = || async {
            while !self.all.followed.lock().contains(&(partition, offset)) {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let what = format!("the subscription from before the faults at {partition}@{offset}");
        self.all.served(&what, arrives).await;
    }

    /// A broker that does not know the topic yet must not deny that it exists.
    async fn use_new_topic(self) {
        let ledger = Ledger::new(&self.name, self.all.archive.partitions, 0);
        let create = || {
            let topic = self.all.veteran.admin().create_topic(&ledger.topic);
            let topic = topic.partitions(ledger.partitions).replicas(3);
            topic.if_not_exists().into_future()
        };
        let what = format!("the creation of the topic {}", ledger.topic);
        if self.all.served(&what, create).await.is_none() {
            return;
        }
        for partition in 0..ledger.partitions {
            if self.publish(&ledger, partition).await.is_none() {
                return;
            }
        }
        self.read(Reader::Range, &ledger).await;
    }

    /// Gets every record that has a receipt.
    async fn read(&self, reader: Reader, ledger: &Ledger) {
        let what = format!("the {reader:?} of {} on {}", self.name, ledger.topic);
        // A group gets no record again that an earlier attempt has acknowledged.
        let missing = Mutex::new(ledger.receipts());
        let attempt = || async {
            match reader {
                Reader::Subscription => self.subscribe(ledger, &missing).await,
                Reader::Range => read_ranges(&self.client, ledger, &missing).await,
                Reader::Group => self.work(ledger, &missing).await,
                Reader::Lookup => self.look_up(ledger, &missing).await,
            }
        };
        if self.all.served(&what, attempt).await.is_some()
            && let Some((position, _)) = missing.lock().first_key_value()
        {
            let what = format!("L4 {what} ends without the record at {position:?}");
            self.all.findings.report(what);
        }
    }

    async fn subscribe(&self, ledger: &Ledger, missing: &Mutex<Receipts>) -> quorate::Result<()> {
        let subscribe = self.client.subscribe(&ledger.topic);
        let mut subscription = subscribe.from(Start::Earliest).await?;
        while !missing.lock().is_empty() {
            let Some(record) = subscription.next().await else {
                break;
            };
            tick_off(&mut missing.lock(), &record?);
        }
        Ok(())
    }

    async fn work(&self, ledger: &Ledger, missing: &Mutex<Receipts>) -> quorate::Result<()> {
        let joining = self.client.group(&self.name).topics([&ledger.topic]);
        let mut group = joining.from(Start::Earliest).await?;
        while !missing.lock().is_empty() {
            let Some(record) = group.next().await else {
                break;
            };
            let record = record?;
            tick_off(&mut missing.lock(), &record);
            record.ack();
        }
        // It fails if a partition has changed its leader, which a healthy cluster may do too.
        if let Err(error) = group.commit().await {
            trace::log("probe", &format!("{} does not commit: {error}", self.name));
        }
        Ok(())
    }

    async fn look_up(&self, ledger: &Ledger, missing: &Mutex<Receipts>) -> quorate::Result<()> {
        let keys: Vec<_> = missing
            .lock()
            .values()
            .map(|(key, _)| key.clone())
            .collect();
        for key in keys {
            if let Some(record) = self.client.get(&ledger.topic, key).await? {
                tick_off(&mut missing.lock(), &record);
            }
        }
        Ok(())
    }
}

/// Reads each partition to its end.
pub(super) async fn read_ranges(
    client: &Client,
    ledger: &Ledger,
    missing: &Mutex<Receipts>,
) -> quorate::Result<()> {
    for partition in 0..ledger.partitions {
        let mut records = client.read(&ledger.topic).partition(partition).stream();
        while let Some(record) = records.next().await {
            tick_off(&mut missing.lock(), &record?);
        }
    }
    Ok(())
}
