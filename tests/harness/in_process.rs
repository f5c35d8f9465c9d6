//! Brokers in the process of the test, made of the same parts as `quorate_test::Cluster`.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, ClientBuilder};
use quorate_broker::clock::Clock;
use quorate_broker::config::Config;
use quorate_broker::{Broker, Environment, InitMode, Monitor, StartError};
use quorate_certs::Issued;
use quorate_protocol::{FEATURE_LEVELS, LEVEL_MIN};
use quorate_storage::DiskStorage;
use quorate_test::parts::{BrokerRun, BrokerSettings, BrokerSockets, ClusterFiles};

use crate::clients::client_builder;
use crate::disk_gate::DiskGate;
use crate::ports::ReservedPorts;
use crate::short_intervals::ShortIntervals;

/// The files, addresses and options of brokers with the ids from 1. They outlive each run of a
/// broker; clones share the files.
///
/// [`Self::start`] runs broker 1 on the runtime of the test, which then has the [`Broker`] itself.
/// [`Self::begin`] gives a broker its own thread, so that the test can kill it.
#[derive(Clone, Debug)]
pub struct InProcess {
    /// The certificates and directories.
    pub files: Arc<ClusterFiles>,
    /// Empty for a [single](Self::single) broker, which binds its own.
    pub sockets: Vec<BrokerSockets>,
    options: Vec<BrokerOptions>,
    ports: Option<Arc<ReservedPorts>>,
    /// The disk of a broker on the runtime of the test.
    disk: Arc<DiskStorage>,
}

/// How one broker differs from the usual, from its next start on.
#[derive(Clone, Debug, Default)]
pub struct BrokerOptions {
    /// `None`: the machine's time, with short intervals.
    pub clock: Option<Arc<dyn Clock>>,
    /// Its disk is behind this gate.
    pub gate: Option<Arc<DiskGate>>,
    /// The oldest feature level at which it runs.
    pub oldest_level: u16,
    /// The newest feature level that it supports.
    pub newest_level: u16,
    /// The end of its configuration file, for tables that no setting can add.
    pub config_end: String,
    settings: BrokerSettings,
}

impl InProcess {
    /// One broker of a new cluster with this name. Each run gets other ports.
    #[must_use]
    pub fn single(cluster: &str) -> Self {
        Self::new(ClusterFiles::single(cluster).unwrap(), Vec::new())
    }

    /// This many brokers, whose sockets stay bound between their runs.
    #[must_use]
    pub fn of(count: u16) -> Self {
        let sockets = (0..count).map(|_| BrokerSockets::bind().unwrap());
        Self::new(ClusterFiles::of(count).unwrap(), sockets.collect())
    }

    fn new(files: ClusterFiles, sockets: Vec<BrokerSockets>) -> Self {
        let usual = BrokerOptions {
            oldest_level: LEVEL_MIN,
            newest_level: *FEATURE_LEVELS.end(),
            ..BrokerOptions::default()
        };
        Self {
            options: vec![usual; files.certificates.brokers.len()],
            files: Arc::new(files),
            sockets,
            ports: None,
            disk: Arc::new(DiskStorage::with_fixed_space()),
        }
    }

    /// The options of one broker.
    pub fn options(&mut self, id: u16) -> &mut BrokerOptions {
        &mut self.options[index(id)]
    }

    /// The files, to replace a certificate. No clone may exist.
    pub fn files_mut(&mut self) -> &mut ClusterFiles {
        Arc::get_mut(&mut self.files).expect("no clone shares the files")
    }

    /// Changes a setting of one broker from its next start on.
    pub fn set(&mut self, id: u16, key: &str, value: &str) {
        let settings = &mut self.options(id).settings;
        settings.insert(key.to_owned(), value.to_owned());
    }

    /// Changes a setting of every broker from its next start on.
    pub fn set_all(&mut self, key: &str, value: &str) {
        for options in &mut self.options {
            options.settings.insert(key.to_owned(), value.to_owned());
        }
    }

    /// The same brokers with one more setting.
    #[must_use]
    pub fn with_setting(&self, key: &str, value: &str) -> Self {
        let mut brokers = self.clone();
        brokers.set_all(key, value);
        brokers
    }

    /// The same single broker with one address for all runs, so that its clients find it again.
    #[must_use]
    pub fn with_fixed_address(&self) -> Self {
        let mut broker = self.clone();
        broker.ports = Some(Arc::new(ReservedPorts::take()));
        broker.with_setting("listeners.client", &broker.fixed_address().to_string())
    }

    /// The address that [`Self::with_fixed_address`] has chosen.
    #[must_use]
    pub fn fixed_address(&self) -> SocketAddr {
        let ports = self.ports.as_ref().expect("the address is fixed");
        (Ipv4Addr::LOCALHOST, ports.first()).into()
    }

    /// The sockets of one of [several](Self::of) brokers.
    #[must_use]
    pub fn sockets_of(&self, id: u16) -> &BrokerSockets {
        &self.sockets[index(id)]
    }

    /// The certificate with which a broker starts, and which its gateway would use.
    #[must_use]
    pub fn certificate_of(&self, id: u16) -> Issued {
        self.files.certificates.brokers[index(id)].clone()
    }

    fn settings(&self, id: u16) -> BrokerSettings {
        let sockets = self.sockets.get(index(id));
        let mut settings = sockets.map(BrokerSockets::settings).unwrap_or_default();
        settings.extend(self.options[index(id)].settings.clone());
        settings
    }

    /// Writes the configuration file of a broker with these `[[peers]]`, and returns its path.
    #[must_use]
    pub fn write_config(&self, id: u16, peers: &[u16]) -> PathBuf {
        let entry = |peer: &u16| {
            let settings = self.settings(*peer);
            let advertised = settings.get("listeners.advertise_peer");
            let address = advertised.unwrap_or_else(|| &settings["listeners.peer"]);
            (*peer, address.clone())
        };
        let peers: Vec<_> = peers.iter().map(entry).collect();
        let file = self.files.write_config(id, &peers).unwrap();

        // Unlike the first write, this one is not atomic, and a clone may be reading the file.
        let end = &self.options[index(id)].config_end;
        if !end.is_empty() {
            fs::write(&file, fs::read_to_string(&file).unwrap() + end).unwrap();
        }
        file
    }

    /// The configuration of a broker with these `[[peers]]`.
    #[must_use]
    pub fn config_of(&self, id: u16, peers: &[u16]) -> Config {
        let flags: Vec<_> = self.settings(id).into_iter().collect();
        Config::load(Some(&self.write_config(id, peers)), [], &flags).unwrap()
    }

    /// The configuration of broker 1, without `[[peers]]`.
    #[must_use]
    pub fn config(&self) -> Config {
        self.config_of(1, &[])
    }

    fn environment_of(&self, id: u16, mut machine: Environment) -> Environment {
        let options = &self.options[index(id)];
        let usual_clock = || -> Arc<dyn Clock> { Arc::new(ShortIntervals::default()) };
        machine.clock = options.clock.clone().unwrap_or_else(usual_clock);
        machine.oldest_level = options.oldest_level;
        machine.newest_level = options.newest_level;
        if let Some(gate) = &options.gate {
            machine.storage = gate.wrap(machine.storage);
        }

        match self.sockets.get(index(id)) {
            Some(sockets) => sockets.install(machine),
            None => machine,
        }
    }

    /// The environment of broker 1 on the runtime of the test. Its disk has a fixed free space.
    #[must_use]
    pub fn environment(&self) -> Environment {
        let mut machine = Environment::machine();
        machine.storage = Arc::clone(&self.disk) as _;
        self.environment_of(1, machine)
    }

    /// Starts broker 1 on the runtime of the caller.
    ///
    /// # Errors
    /// As for [`Broker::start`].
    pub async fn try_start(&self, mode: InitMode) -> Result<Broker, StartError> {
        Box::pin(Broker::start(self.config(), mode, self.environment())).await
    }

    /// As [`Self::try_start`], in an empty or existing data directory.
    pub async fn start(&self) -> Broker {
        self.start_in(self.environment()).await
    }

    /// As [`Self::start`], in another environment.
    pub async fn start_in(&self, environment: Environment) -> Broker {
        let start = Broker::start(self.config(), InitMode::Init, environment);
        Box::pin(start).await.unwrap()
    }

    /// Waits until a broker whose runtime was dropped has no more work on its files.
    pub fn wait_for_files(&self) {
        self.disk.wait_idle();
    }

    /// Starts a broker with these `[[peers]]` in its own thread, without waiting until it is ready.
    #[must_use]
    pub fn begin(&self, id: u16, mode: InitMode, peers: &[u16]) -> RunningBroker {
        self.begin_with(id, mode, peers, |usual| usual)
    }

    /// As [`Self::begin`], in the environment that `change` makes of the usual one.
    pub fn begin_with(
        &self,
        id: u16,
        mode: InitMode,
        peers: &[u16],
        change: impl FnOnce(Environment) -> Environment,
    ) -> RunningBroker {
        let config = self.config_of(id, peers);
        let environment = |machine| change(self.environment_of(id, machine));
        RunningBroker {
            client: config.listeners.client,
            monitor: None,
            run: BrokerRun::begin(config, mode, environment).unwrap(),
        }
    }

    /// Starts a new cluster of the brokers 1 to `count`, each in its own thread.
    pub async fn start_cluster(&self, count: u16) -> Vec<RunningBroker> {
        let ids: Vec<_> = (1..=count).collect();
        let begin = |id: &u16| self.begin(*id, InitMode::Init, &ids);
        let mut runs: Vec<_> = ids.iter().map(begin).collect();
        for run in &mut runs {
            run.ready().await.unwrap();
        }
        runs
    }

    /// A client with the administrator's identity.
    pub fn builder(&self, address: SocketAddr) -> ClientBuilder {
        client_builder(&self.files.certificates.admin, &address.to_string())
    }

    /// A connected administrator with the addresses of all these brokers.
    pub async fn application(&self, runs: &[RunningBroker]) -> Client {
        let admin = client_builder(&self.files.certificates.admin, &servers(runs));
        admin.await.unwrap()
    }
}

fn index(id: u16) -> usize {
    usize::from(id) - 1
}

/// The addresses of these brokers, as the option `client.servers` takes them.
#[must_use]
pub fn servers(runs: &[RunningBroker]) -> String {
    let addresses: Vec<_> = runs.iter().map(|run| run.client.to_string()).collect();
    addresses.join(",")
}

/// A broker in its own thread. Dropping it kills the broker.
#[derive(Debug)]
pub struct RunningBroker {
    /// The configured address for clients.
    pub client: SocketAddr,
    /// `None` until the broker is ready.
    pub monitor: Option<Monitor>,
    run: BrokerRun,
}

impl RunningBroker {
    /// Waits until the broker is ready. Cancel-safe.
    ///
    /// # Errors
    /// Why it did not start.
    pub async fn ready(&mut self) -> Result<(), String> {
        let ready = self.run.ready().await.unwrap();
        self.monitor = Some(ready.map_err(|error| error.to_string())?);
        Ok(())
    }

    /// Kills the broker like `kill -9`, without closing anything, and blocks until it is gone.
    pub fn kill(mut self) {
        self.run.join().unwrap();
    }

    /// Stops the broker as SIGTERM does, and blocks until it is gone.
    pub fn drain(self) {
        self.drain_within(Duration::from_secs(10));
    }

    /// As [`Self::drain`], with this time for its clients.
    pub fn drain_within(mut self, time_max: Duration) {
        self.run.begin_drain(time_max);
        self.run.join().unwrap();
    }

    /// Drains the broker if it gets time for that, and else kills it. The test's runtime goes on.
    pub async fn end(mut self, drain_time: Option<Duration>) {
        if let Some(time_max) = drain_time {
            self.run.begin_drain(time_max);
        }
        self.run.end().await;
    }
}
