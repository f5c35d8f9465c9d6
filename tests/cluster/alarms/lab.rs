//! Brokers in the process of the test, each on a [`Machine`].

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate::Client;
use quorate_broker::config::Config;
use quorate_broker::{Environment, InitMode};
use quorate_protocol::{FEATURE_LEVELS, LEVEL_MIN};
use quorate_tests::{BrokerRun, BrokerSettings, BrokerSockets, ClusterFiles, client_builder};

use crate::alarms::machine::{Condition, Machine};

pub(super) struct Host {
    /// Dropped first, so that the broker ends before its files are deleted.
    run: Option<BrokerRun>,
    pub(super) sockets: BrokerSockets,
    pub(super) settings: BrokerSettings,
    /// The end of the configuration file.
    pub(super) more: String,
    pub(super) oldest_level: u16,
    pub(super) newest_level: u16,
    condition: Arc<Mutex<Condition>>,
}

pub(super) struct Lab {
    hosts: Vec<Host>,
    /// The `[[peers]]` of the brokers that start.
    pub(super) peers: Vec<(u16, String)>,
    pub(super) files: ClusterFiles,
}

impl Lab {
    pub(super) fn of(brokers: u16) -> Self {
        let host = |_| {
            let sockets = BrokerSockets::bind().unwrap();
            Host {
                run: None,
                settings: sockets.settings(),
                sockets,
                more: String::new(),
                oldest_level: LEVEL_MIN,
                newest_level: *FEATURE_LEVELS.end(),
                condition: Arc::default(),
            }
        };
        let hosts: Vec<_> = (0..brokers).map(host).collect();
        let addresses = hosts.iter().map(|host| host.sockets.peer.to_string());
        Self {
            peers: (1..).zip(addresses).collect(),
            hosts,
            files: ClusterFiles::of(brokers).unwrap(),
        }
    }

    pub(super) fn host(&mut self, id: u16) -> &mut Host {
        &mut self.hosts[usize::from(id) - 1]
    }

    pub(super) fn set(&mut self, id: u16, key: &str, value: &str) {
        self.host(id)
            .settings
            .insert(key.to_owned(), value.to_owned());
    }

    pub(super) fn machine(&self, id: u16) -> MutexGuard<'_, Condition> {
        self.hosts[usize::from(id) - 1].condition.lock()
    }

    /// Lets time pass on all machines.
    pub(super) fn skip(&self, time: Duration) {
        for host in &self.hosts {
            host.condition.lock().skipped += time;
        }
    }

    /// Starts a broker without waiting until it is ready.
    pub(super) fn begin(&mut self, id: u16) {
        let file = write_config(
            &self.files,
            id,
            &self.peers,
            &self.hosts[usize::from(id) - 1].more,
        );
        let host = self.host(id);
        let flags: Vec<_> = host.settings.clone().into_iter().collect();
        let config = Config::load(Some(&file), [], &flags).unwrap();
        let run = BrokerRun::begin(config, InitMode::Init, |real| Environment {
            oldest_level: host.oldest_level,
            newest_level: host.newest_level,
            ..Machine::install(&host.condition, host.sockets.install(real))
        });
        host.run = Some(run.unwrap());
    }

    pub(super) async fn start(&mut self, ids: &[u16]) {
        for id in ids {
            self.begin(*id);
        }
        for id in ids {
            let run = self.host(*id).run.as_mut().unwrap();
            run.ready().await.unwrap().unwrap();
        }
    }

    pub(super) async fn kill(&mut self, id: u16) {
        self.host(id).run.take().unwrap().end().await;
    }

    pub(super) async fn stop(&mut self, id: u16) {
        let run = self.host(id).run.as_mut().unwrap();
        run.begin_drain(Duration::from_secs(5));
        self.kill(id).await;
    }

    pub(super) async fn restart(&mut self, id: u16) {
        self.stop(id).await;
        self.start(&[id]).await;
    }

    /// An administrator at broker 1.
    pub(super) async fn client(&self) -> Client {
        self.builder().await.unwrap()
    }

    /// An administrator for a read that is refused until it times out. Brokers need some of that
    /// time to hand over the partition and to raise their alarms.
    pub(super) async fn impatient_client(&self) -> Client {
        let builder = self.builder().set("client.request_timeout_ms", "5000");
        builder.await.unwrap()
    }

    fn builder(&self) -> quorate::ClientBuilder {
        let address = self.hosts[0].sockets.client.to_string();
        client_builder(&self.files.certificates.admin, &address)
    }
}

/// Writes the configuration file of a broker, with `more` at its end.
pub(super) fn write_config(
    files: &ClusterFiles,
    id: u16,
    peers: &[(u16, String)],
    more: &str,
) -> PathBuf {
    let file = files.write_config(id, peers).unwrap();
    fs::write(&file, fs::read_to_string(&file).unwrap() + more).unwrap();
    file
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
