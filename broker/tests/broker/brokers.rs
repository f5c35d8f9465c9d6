//! Several brokers in one process. Each has its own runtime and thread, so that a test can kill one
//! of them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_broker::clock::Clock;
use quorate_broker::config::Config;
use quorate_broker::{Environment, InitMode, Monitor};
use quorate_certs::{Issued, Role};
use quorate_protocol::{ClusterStatus, ClusterStatusRequest, Op};
use quorate_tests::{
    BrokerSettings, BrokerSockets, ClusterFiles, DiskGate, ShortIntervals, broker_name,
    client_builder, eventually,
};
use tempfile::TempDir;

use crate::client::Client;
use crate::world::tls_of;

/// The certificates, directories and sockets of all brokers. They outlive each run of a broker.
pub(crate) struct Brokers {
    files: ClusterFiles,
    sockets: Vec<BrokerSockets>,
    /// The clocks of brokers that do not use the machine's clock.
    clocks: BTreeMap<u16, Arc<dyn Clock>>,
    /// The newest feature levels of brokers that run an earlier version.
    levels: BTreeMap<u16, u16>,
    /// The addresses for other brokers that are not those of the listeners.
    advertised: BTreeMap<u16, SocketAddr>,
    /// The brokers whose disks are behind a gate.
    gates: BTreeMap<u16, Arc<DiskGate>>,
    /// Settings of every broker besides its identity.
    settings: BrokerSettings,
}

/// One run of a broker.
pub(crate) struct BrokerRun {
    pub(crate) client: SocketAddr,
    /// `None` until the broker is ready.
    pub(crate) monitor: Option<Monitor>,
    run: quorate_tests::BrokerRun,
}

impl Brokers {
    /// Prepares `count` brokers and starts none.
    pub(crate) fn new(count: u16) -> Self {
        Self {
            files: ClusterFiles::of(count).unwrap(),
            sockets: (0..count).map(|_| BrokerSockets::bind().unwrap()).collect(),
            clocks: BTreeMap::new(),
            levels: BTreeMap::new(),
            advertised: BTreeMap::new(),
            gates: BTreeMap::new(),
            settings: BrokerSettings::new(),
        }
    }

    /// Changes a setting of every broker from its next start on.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.settings.insert(key.to_owned(), value.to_owned());
    }

    /// Sets the clock of a broker from its next start on.
    pub(crate) fn set_clock(&mut self, id: u16, clock: Arc<dyn Clock>) {
        self.clocks.insert(id, clock);
    }

    /// Puts a broker's disk behind this gate, from its next start on.
    pub(crate) fn set_disk_gate(&mut self, id: u16, gate: &Arc<DiskGate>) {
        self.gates.insert(id, Arc::clone(gate));
    }

    /// Puts a broker's partitions behind a new gate, from its next start on.
    pub(crate) fn new_disk_gate(&mut self, id: u16) -> Arc<DiskGate> {
        let gate = Arc::default();
        self.set_disk_gate(id, &gate);
        gate
    }

    /// Sets the newest feature level that a broker supports, from its next start on. Such a broker
    /// also runs at the level before this version's newest one.
    pub(crate) fn set_newest_level(&mut self, id: u16, level: u16) {
        self.levels.insert(id, level);
    }

    /// Sets the address at which the others dial a broker, from the next start on.
    pub(crate) fn advertise_peer(&mut self, id: u16, address: SocketAddr) {
        self.advertised.insert(id, address);
    }

    /// Gives every broker addresses that no broker had before. All of them must be stopped.
    pub(crate) fn move_to_new_addresses(&mut self) {
        let new = self.sockets.iter().map(|_| BrokerSockets::bind().unwrap());
        self.sockets = new.collect();
    }

    /// Gives every broker the addresses of the next one. All of them must be stopped.
    pub(crate) fn exchange_addresses(&mut self) {
        self.sockets.rotate_left(1);
    }

    /// Issues a certificate with another lifetime to a broker, which uses it from its next start
    /// on.
    pub(crate) fn issue_certificate(&mut self, id: u16, lifetime: Duration) {
        let issued = self.files.issue(Role::Broker, &broker_name(id), |request| {
            request.ttl = Some(lifetime);
            request.out = Some(self.files.dir.path().join(format!("certificate-{id}")));
        });
        self.files.certificates.brokers[usize::from(id) - 1] = issued.unwrap();
    }

    fn sockets(&self, id: u16) -> &BrokerSockets {
        &self.sockets[usize::from(id) - 1]
    }

    pub(crate) fn peer_address(&self, id: u16) -> SocketAddr {
        self.sockets(id).peer
    }

    /// The directory of the cluster's CAs.
    pub(crate) fn authorities(&self) -> PathBuf {
        self.files.certificates.dir.clone()
    }

    pub(crate) fn data_dir(&self, id: u16) -> PathBuf {
        self.files.data_dir(id)
    }

    pub(crate) fn config(&self, id: u16, seeds: &[u16]) -> Config {
        let peer = |seed: &u16| {
            let own = &self.sockets(*seed).peer;
            let address = self.advertised.get(seed).unwrap_or(own);
            (*seed, address.to_string())
        };
        let peers: Vec<_> = seeds.iter().map(peer).collect();
        let mut settings = self.sockets(id).settings();
        settings.extend(self.settings.clone());
        if let Some(address) = self.advertised.get(&id) {
            settings.insert("listeners.advertise_peer".to_owned(), address.to_string());
        }
        self.files.config(id, &peers, &settings).unwrap()
    }

    /// Starts a broker with these `[[peers]]`, without waiting until it is ready.
    pub(crate) fn begin(&self, id: u16, mode: InitMode, seeds: &[u16]) -> BrokerRun {
        let usual_clock: Arc<dyn Clock> = Arc::new(ShortIntervals::default());
        let environment = |machine: Environment| Environment {
            clock: self.clocks.get(&id).unwrap_or(&usual_clock).clone(),
            oldest_level: match self.levels.get(&id) {
                Some(_) => machine.newest_level - 1,
                None => machine.oldest_level,
            },
            newest_level: *self.levels.get(&id).unwrap_or(&machine.newest_level),
            storage: match self.gates.get(&id) {
                Some(gate) => gate.wrap(machine.storage.clone()),
                None => machine.storage.clone(),
            },
            ..self.sockets(id).install(machine)
        };
        let run = quorate_tests::BrokerRun::begin(self.config(id, seeds), mode, environment);
        BrokerRun {
            client: self.sockets(id).client,
            monitor: None,
            run: run.unwrap(),
        }
    }

    /// Starts a new cluster of the brokers 1 to `count`.
    pub(crate) async fn start_cluster(&self, count: u16) -> Vec<BrokerRun> {
        let seeds: Vec<_> = (1..=count).collect();
        let begin = |id: &u16| self.begin(*id, InitMode::Init, &seeds);
        let mut runs: Vec<_> = seeds.iter().map(begin).collect();
        for run in &mut runs {
            run.ready().await.unwrap();
        }
        runs
    }

    /// The Rust client, with the addresses of all these brokers.
    pub(crate) async fn application(&self, runs: &[BrokerRun]) -> quorate::Client {
        connect(runs, &self.files.certificates.admin).await
    }

    /// The same with a new certificate for this role and name.
    pub(crate) async fn application_of(
        &self,
        runs: &[BrokerRun],
        role: Role,
        name: &str,
    ) -> quorate::Client {
        let out = TempDir::new_in(&self.files.dir).unwrap().keep();
        let issued = self
            .files
            .issue(role, name, |request| request.out = Some(out));
        connect(runs, &issued.unwrap()).await
    }

    pub(crate) fn administrator(&self) -> &Issued {
        &self.files.certificates.admin
    }

    /// The files with which a broker starts, and which its gateway would use.
    pub(crate) fn certificate_of(&self, id: u16) -> Issued {
        self.files.certificates.brokers[usize::from(id) - 1].clone()
    }

    /// A connection with the certificate of broker `id`.
    pub(crate) async fn client_as(&self, id: u16, run: &BrokerRun) -> Client {
        let mut certificates = self.files.certificates.clone();
        certificates.admin = self.certificate_of(id);
        Client::connect(tls_of(&certificates), run.client).await
    }

    /// The files of a broker that is no member.
    pub(crate) fn certificate_of_stranger(&self) -> Issued {
        self.files.issue(Role::Broker, "stranger", |_| ()).unwrap()
    }

    pub(crate) async fn client(&self, run: &BrokerRun) -> Client {
        Client::connect(tls_of(&self.files.certificates), run.client).await
    }
}

pub(crate) async fn connect(runs: &[BrokerRun], identity: &Issued) -> quorate::Client {
    let addresses: Vec<_> = runs.iter().map(|run| run.client.to_string()).collect();
    client_builder(identity, &addresses.join(","))
        .await
        .unwrap()
}

impl BrokerRun {
    /// Waits until the broker is ready, or returns why it did not start. Cancel-safe.
    pub(crate) async fn ready(&mut self) -> Result<(), String> {
        let ready = self.run.ready().await.unwrap();
        self.monitor = Some(ready.map_err(|error| error.to_string())?);
        Ok(())
    }

    /// Kills the broker like `kill -9`, without closing anything.
    pub(crate) fn kill(mut self) {
        self.run.join().unwrap();
    }

    /// Drains the broker.
    pub(crate) fn drain(self) {
        self.drain_within(Duration::from_secs(10));
    }

    pub(crate) fn drain_within(mut self, deadline: Duration) {
        self.run.begin_drain(deadline);
        self.run.join().unwrap();
    }
}

pub(crate) async fn status(client: &mut Client) -> ClusterStatus {
    let request = ClusterStatusRequest {
        partitions: true,
        after: None,
    };
    client.ask(Op::CLUSTER_STATUS, &request).await
}

/// Waits until the status of the cluster meets a condition, and returns it.
pub(crate) async fn status_when(
    client: &mut Client,
    wanted: impl Fn(&ClusterStatus) -> bool,
) -> ClusterStatus {
    eventually("the wanted status", async || {
        Some(status(client).await).filter(&wanted)
    })
    .await
}
