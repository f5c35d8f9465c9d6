//! Brokers in the process of the test, each on a [`Machine`].

use std::collections::BTreeMap;
use std::fs;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate::Client;
use quorate_broker::InitMode;
use quorate_tests::{ClusterFiles, InProcess, RunningBroker};

use crate::alarms::machine::{Condition, Machine};

pub(super) struct Lab {
    /// Dropped first, so that the brokers end before their files are deleted.
    runs: BTreeMap<u16, RunningBroker>,
    conditions: BTreeMap<u16, Arc<Mutex<Condition>>>,
    /// The `[[peers]]` of the brokers that start.
    pub(super) peers: Vec<u16>,
    brokers: InProcess,
}

impl Deref for Lab {
    type Target = InProcess;

    fn deref(&self) -> &InProcess {
        &self.brokers
    }
}

impl DerefMut for Lab {
    fn deref_mut(&mut self) -> &mut InProcess {
        &mut self.brokers
    }
}

impl Lab {
    pub(super) fn of(count: u16) -> Self {
        Self {
            runs: BTreeMap::new(),
            conditions: (1..=count).map(|id| (id, Arc::default())).collect(),
            peers: (1..=count).collect(),
            brokers: InProcess::of(count),
        }
    }

    pub(super) fn machine(&self, id: u16) -> MutexGuard<'_, Condition> {
        self.conditions[&id].lock()
    }

    /// Lets time pass on all machines.
    pub(super) fn skip(&self, time: Duration) {
        for condition in self.conditions.values() {
            condition.lock().skipped += time;
        }
    }

    /// Starts a broker without waiting until it is ready.
    pub(super) fn begin(&mut self, id: u16) {
        let machine = |real| Machine::install(&self.conditions[&id], real);
        let run = self.begin_with(id, InitMode::Init, &self.peers, machine);
        self.runs.insert(id, run);
    }

    pub(super) async fn start(&mut self, ids: &[u16]) {
        for id in ids {
            self.begin(*id);
        }
        for id in ids {
            self.runs.get_mut(id).unwrap().ready().await.unwrap();
        }
    }

    pub(super) async fn kill(&mut self, id: u16) {
        self.runs.remove(&id).unwrap().end(None).await;
    }

    pub(super) async fn stop(&mut self, id: u16) {
        let run = self.runs.remove(&id).unwrap();
        run.end(Some(Duration::from_secs(5))).await;
    }

    pub(super) async fn restart(&mut self, id: u16) {
        self.stop(id).await;
        self.start(&[id]).await;
    }

    /// An administrator at broker 1.
    pub(super) async fn client(&self) -> Client {
        self.builder(self.sockets_of(1).client).await.unwrap()
    }

    /// An administrator for a read that is refused until it times out. Brokers need some of that
    /// time to hand over the partition and to raise their alarms.
    pub(super) async fn impatient_client(&self) -> Client {
        let builder = self.builder(self.sockets_of(1).client);
        let builder = builder.set("client.request_timeout_ms", "5000");
        builder.await.unwrap()
    }
}

/// An identity rule that accepts what a broker without rules accepts.
pub(super) fn usual_names(files: &ClusterFiles) -> String {
    let broker = &files.certificates.brokers[0];
    let authorities = [&broker.ca_file, broker.client_ca_file.as_ref().unwrap()];
    let file = files.dir.path().join("authorities.pem");
    fs::write(
        &file,
        authorities.map(|file| fs::read(file).unwrap()).concat(),
    )
    .unwrap();
    format!(
        "\n[[identity]]\nfrom = \"quorate\"\nca_file = \"{}\"\n",
        file.display()
    )
}
