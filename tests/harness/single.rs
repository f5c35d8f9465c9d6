//! A cluster of one broker in the process of the test, which has the [`Broker`] itself.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use quorate::ClientBuilder;
use quorate_broker::config::Config;
use quorate_broker::{Broker, Environment, InitMode, StartError};
use quorate_storage::DiskStorage;
use quorate_test::parts::{BrokerSettings, ClusterFiles};

use crate::clients::client_builder;
use crate::ports::ReservedPorts;
use crate::short_intervals::ShortIntervals;

/// The files and settings of a broker. They outlive each run of it; clones share the files.
#[derive(Clone, Debug)]
pub struct SingleBroker {
    /// Its certificates and directories.
    pub files: Arc<ClusterFiles>,
    settings: BrokerSettings,
    disk: Arc<DiskStorage>,
    ports: Option<Arc<ReservedPorts>>,
}

impl SingleBroker {
    /// A broker of a new cluster with this name. Each run gets another port.
    #[must_use]
    pub fn of_cluster(name: &str) -> Self {
        Self {
            files: Arc::new(ClusterFiles::single(name).unwrap()),
            settings: BrokerSettings::new(),
            disk: Arc::new(DiskStorage::with_fixed_space()),
            ports: None,
        }
    }

    /// The same broker with one more setting.
    #[must_use]
    pub fn with_setting(&self, key: &str, value: &str) -> Self {
        let mut broker = self.clone();
        broker.settings.insert(key.to_owned(), value.to_owned());
        broker
    }

    /// The same broker with one address for all runs, so that its clients find it after a restart.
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

    /// Its configuration.
    #[must_use]
    pub fn config(&self) -> Config {
        self.files.config(1, &[], &self.settings).unwrap()
    }

    /// The environment of the machine, with a disk whose free space is fixed, and short intervals.
    #[must_use]
    pub fn environment(&self) -> Environment {
        Environment {
            storage: Arc::clone(&self.disk) as _,
            clock: Arc::new(ShortIntervals::default()),
            ..Environment::machine()
        }
    }

    /// Starts the broker on the runtime of the caller.
    ///
    /// # Errors
    /// As for [`Broker::start`].
    pub async fn try_start(&self, mode: InitMode) -> Result<Broker, StartError> {
        Box::pin(Broker::start(self.config(), mode, self.environment())).await
    }

    /// Starts the broker in an empty or existing data directory.
    pub async fn start(&self) -> Broker {
        self.try_start(InitMode::Init).await.unwrap()
    }

    /// Waits until a broker whose runtime was dropped has no more work on its files.
    pub fn wait_for_files(&self) {
        self.disk.wait_idle();
    }

    /// A client with the administrator's identity.
    pub fn builder(&self, address: SocketAddr) -> ClientBuilder {
        client_builder(&self.files.certificates.admin, &address.to_string())
    }
}
