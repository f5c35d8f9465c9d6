//! A cluster that a test starts, uses and drops.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use quorate::{Client, ClientBuilder};
use quorate_broker::InitMode;

use crate::broker_run::BrokerRun;
use crate::error::Error;
use crate::files::{BrokerSettings, ClusterFiles, client_builder, client_options};
use crate::sockets::BrokerSockets;

/// The maximum number of brokers of a cluster: more would only share the machine's CPUs.
const BROKERS_MAX: u16 = 9;
/// How long a broker waits for its clients when it stops gracefully.
const STOP_TIME_MAX: Duration = Duration::from_secs(5);

/// Running brokers, with a directory that is removed when this is dropped. Dropping it kills the
/// brokers; it waits for their threads, not for clients.
#[derive(Debug)]
pub struct Cluster {
    /// Dropped before the files.
    runs: BTreeMap<u16, BrokerRun>,
    files: ClusterFiles,
    sockets: BTreeMap<u16, BrokerSockets>,
    settings: BrokerSettings,
}

/// A cluster that is not started. Await it to start its brokers.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct ClusterBuilder {
    brokers: u16,
    settings: BrokerSettings,
}

impl Cluster {
    /// Starts brokers with the ids from 1, and waits until they accept clients.
    ///
    /// If this future is dropped, the brokers are killed.
    ///
    /// # Errors
    /// A broker does not start, or there is no disk space for its files.
    pub async fn start(brokers: u16) -> Result<Self, Error> {
        Self::builder(brokers).await
    }

    /// A cluster of this many brokers, whose settings can be changed before it starts.
    pub fn builder(brokers: u16) -> ClusterBuilder {
        let settings = BrokerSettings::new();
        ClusterBuilder { brokers, settings }.set("limits.auto_create_partitions", "1")
    }

    /// Connects a client with the identity of an administrator.
    ///
    /// If this future is dropped, the attempt is cancelled.
    ///
    /// # Errors
    /// No broker runs, or none answers in time.
    pub async fn client(&self) -> quorate::Result<Client> {
        self.client_builder().await
    }

    /// A client with the identity of an administrator, whose options can be changed before it
    /// connects.
    pub fn client_builder(&self) -> ClientBuilder {
        client_builder(&self.files.certificates.admin, &self.servers())
    }

    /// The options of a client with the identity of an administrator, for other programs: as
    /// `--set` of the `quorate` command, or in the environment, where `client.ca_file` is
    /// `QUORATE_CLIENT__CA_FILE`.
    #[must_use]
    pub fn options(&self) -> Vec<(&'static str, String)> {
        client_options(&self.files.certificates.admin, &self.servers()).into()
    }

    fn servers(&self) -> String {
        let addresses = self
            .sockets
            .values()
            .map(|sockets| sockets.client.to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// The ids of all brokers, running or not.
    pub fn ids(&self) -> impl Iterator<Item = u16> + use<> {
        self.sockets.keys().copied().collect::<Vec<_>>().into_iter()
    }

    /// Kills a broker like `kill -9`, and waits until it is gone. Has no effect on one that has
    /// been killed.
    ///
    /// If this future is dropped, the broker is still killed.
    ///
    /// # Errors
    /// There is no broker with this id.
    pub async fn kill(&mut self, id: u16) -> Result<(), Error> {
        if let Some(run) = self.take(id)? {
            run.end().await;
        }
        Ok(())
    }

    /// Stops a broker gracefully, as SIGTERM does: it transfers its leaderships and notifies its
    /// clients, for at most 5 s. Has no effect on one that does not run.
    ///
    /// If this future is dropped, the broker still stops.
    ///
    /// # Errors
    /// There is no broker with this id.
    pub async fn stop(&mut self, id: u16) -> Result<(), Error> {
        if let Some(mut run) = self.take(id)? {
            run.begin_drain(STOP_TIME_MAX);
            run.end().await;
        }
        Ok(())
    }

    fn take(&mut self, id: u16) -> Result<Option<BrokerRun>, Error> {
        if self.sockets.contains_key(&id) {
            Ok(self.runs.remove(&id))
        } else {
            Err(Error::UnknownBroker(id))
        }
    }

    /// Restarts a broker that was stopped or killed, with its data and on its ports, and waits
    /// until it accepts clients. A majority of the brokers must run for that.
    ///
    /// If this future is dropped, the broker continues starting.
    ///
    /// # Errors
    /// There is no broker with this id, it runs, or it does not start.
    pub async fn restart(&mut self, id: u16) -> Result<(), Error> {
        if self.runs.contains_key(&id) {
            return Err(Error::Running(id));
        }
        self.begin(id, InitMode::Open)?;
        self.ready(id).await
    }

    fn begin(&mut self, id: u16, mode: InitMode) -> Result<(), Error> {
        let sockets = self.sockets.get(&id).ok_or(Error::UnknownBroker(id))?;
        let peers = self.sockets.iter();
        let peers: Vec<_> = peers
            .map(|(id, sockets)| (*id, sockets.peer.to_string()))
            .collect();
        let mut settings = sockets.settings();
        settings.extend(self.settings.clone());
        let config = self.files.config(id, &peers, &settings)?;
        let run = BrokerRun::begin(config, mode, |machine| sockets.install(machine))?;
        self.runs.insert(id, run);
        Ok(())
    }

    async fn ready(&mut self, id: u16) -> Result<(), Error> {
        let run = self.runs.get_mut(&id).ok_or(Error::UnknownBroker(id))?;
        let result = run.ready().await;
        if !matches!(result, Some(Ok(_))) {
            self.runs.remove(&id);
        }
        let result = result.ok_or(Error::Ended(id))?;
        result.map(drop).map_err(|reason| Error::Start {
            id,
            reason: Box::new(reason),
        })
    }
}

impl ClusterBuilder {
    /// Changes a setting of all brokers, such as `limits.auto_create_partitions`.
    /// docs/reference/quorate.toml lists them.
    pub fn set(mut self, setting: &str, value: &str) -> Self {
        self.settings.insert(setting.to_owned(), value.to_owned());
        self
    }

    async fn start(self) -> Result<Cluster, Error> {
        if !(1..=BROKERS_MAX).contains(&self.brokers) {
            return Err(Error::Size(self.brokers));
        }
        let sockets = (1..=self.brokers).map(|id| Ok((id, BrokerSockets::bind()?)));
        let mut cluster = Cluster {
            runs: BTreeMap::new(),
            files: ClusterFiles::of(self.brokers)?,
            sockets: sockets.collect::<Result<_, Error>>()?,
            settings: self.settings,
        };
        // All start at the same time, because none is ready without a majority.
        for id in cluster.ids() {
            cluster.begin(id, InitMode::Init)?;
        }
        for id in cluster.ids() {
            cluster.ready(id).await?;
        }
        Ok(cluster)
    }
}

impl IntoFuture for ClusterBuilder {
    type Output = Result<Cluster, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}
