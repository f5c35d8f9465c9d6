//! Several brokers in one process. Each has its own runtime and thread, so that a test can kill one
//! of them.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use quorate_broker::clock::Clock;
use quorate_broker::config::Config;
use quorate_broker::{Broker, Environment, InitMode, Monitor};
use quorate_certs::{Authority, BrokerRequest, InitRequest, Initialised, IssueRequest, Role};
use quorate_protocol::{ClusterStatus, ClusterStatusRequest, Op};
use quorate_storage::DiskStorage;
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::client::Client;
use crate::world::{runtime, tls_of, within};

/// Time between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The certificates, directories and sockets of all brokers. They outlive each run of a broker.
pub(crate) struct Brokers {
    dir: TempDir,
    certificates: Initialised,
    sites: Vec<Site>,
    /// The clocks of brokers that do not use the machine's clock.
    clocks: BTreeMap<u16, Arc<dyn Clock>>,
    /// The newest feature levels of brokers that run an earlier version.
    levels: BTreeMap<u16, u16>,
    /// Settings of every broker besides its identity.
    settings: Vec<(String, String)>,
}

struct Site {
    client: UdpSocket,
    peer: UdpSocket,
}

impl Site {
    fn new() -> Self {
        let socket = || UdpSocket::bind("127.0.0.1:0").unwrap();
        Self {
            client: socket(),
            peer: socket(),
        }
    }
}

/// One run of a broker.
pub(crate) struct BrokerRun {
    pub(crate) client: SocketAddr,
    end: oneshot::Sender<End>,
    pub(crate) ready: Option<oneshot::Receiver<Result<Monitor, String>>>,
    /// The client address, once the broker is ready.
    pub(crate) monitor: Option<Monitor>,
    thread: JoinHandle<()>,
}

enum End {
    Kill,
    Drain,
}

impl Brokers {
    /// Prepares `count` brokers and starts none.
    pub(crate) fn new(count: u16) -> Self {
        let dir = TempDir::new().unwrap();
        let brokers = (1..=count).map(|id| BrokerRequest {
            name: name(id),
            hosts: hosts(),
        });
        let request = InitRequest {
            cluster: "test".to_owned(),
            out: dir.path().join("pki"),
            brokers: brokers.collect(),
            development: true,
            now: now(),
        };
        let certificates = quorate_certs::init(&request).unwrap();
        Self {
            dir,
            certificates,
            sites: (1..=count).map(|_| Site::new()).collect(),
            clocks: BTreeMap::new(),
            levels: BTreeMap::new(),
            settings: Vec::new(),
        }
    }

    /// Changes a setting of every broker from its next start on.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.settings.push((key.to_owned(), value.to_owned()));
    }

    /// Sets the clock of a broker from its next start on.
    pub(crate) fn set_clock(&mut self, id: u16, clock: Arc<dyn Clock>) {
        self.clocks.insert(id, clock);
    }

    /// Sets the newest feature level that a broker supports, from its next start on.
    pub(crate) fn set_newest_level(&mut self, id: u16, level: u16) {
        self.levels.insert(id, level);
    }

    /// Gives every broker addresses that no broker had before. All of them must be stopped.
    pub(crate) fn move_to_new_addresses(&mut self) {
        self.sites = self.sites.iter().map(|_| Site::new()).collect();
    }

    /// Gives every broker the addresses of the next one. All of them must be stopped.
    pub(crate) fn exchange_addresses(&mut self) {
        self.sites.rotate_left(1);
    }

    /// Issues a certificate with another lifetime to a broker, which uses it from its next start on.
    pub(crate) fn issue_certificate(&mut self, id: u16, lifetime: Duration) {
        let request = IssueRequest {
            role: Role::Broker,
            name: name(id),
            sans: hosts(),
            ttl: Some(lifetime),
            csr: None,
            out: Some(self.dir.path().join(format!("certificate-{id}"))),
            now: now(),
        };
        let authority = Authority::load(&self.certificates.dir).unwrap();
        self.certificates.brokers[usize::from(id) - 1] = authority.issue(&request).unwrap();
    }

    fn site(&self, id: u16) -> &Site {
        &self.sites[usize::from(id) - 1]
    }

    pub(crate) fn peer_address(&self, id: u16) -> SocketAddr {
        self.site(id).peer.local_addr().unwrap()
    }

    /// The directory of the cluster's CAs.
    pub(crate) fn authorities(&self) -> PathBuf {
        self.dir.path().join("pki")
    }

    pub(crate) fn data_dir(&self, id: u16) -> PathBuf {
        self.dir.path().join(format!("data-{id}"))
    }

    pub(crate) fn config(&self, id: u16, seeds: &[u16]) -> Config {
        let mut text = String::new();
        for seed in seeds {
            let (name, address) = (name(*seed), self.peer_address(*seed));
            let entry = format!("[[peers]]\nid = {seed}\nname = '{name}'\naddr = '{address}'\n");
            text.write_str(&entry).unwrap();
        }
        let file = self.dir.path().join(format!("{id}.toml"));
        fs::write(&file, text).unwrap();
        let issued = &self.certificates.brokers[usize::from(id) - 1];
        let path = |path: &std::path::Path| path.to_str().unwrap().to_owned();
        let flags = [
            ("node.id", id.to_string()),
            ("node.name", name(id)),
            ("node.cluster", "test".to_owned()),
            ("node.data_dir", path(&self.data_dir(id))),
            (
                "listeners.client",
                self.site(id).client.local_addr().unwrap().to_string(),
            ),
            ("listeners.peer", self.peer_address(id).to_string()),
            ("tls.peer_ca_file", path(&issued.ca_file)),
            (
                "tls.client_ca_file",
                path(issued.client_ca_file.as_ref().unwrap()),
            ),
            ("tls.cert_file", path(&issued.cert_file)),
            ("tls.key_file", path(issued.key_file.as_ref().unwrap())),
        ];
        let flags = flags.map(|(key, value)| (key.to_owned(), value));
        let flags = [flags.to_vec(), self.settings.clone()].concat();
        Config::load(Some(&file), [], &flags).unwrap()
    }

    /// The environment of the machine, except that the sockets are already bound.
    fn environment(&self, id: u16) -> Environment {
        let bound = [&self.site(id).client, &self.site(id).peer];
        let bound = bound.map(|socket| (socket.local_addr().unwrap(), socket.try_clone().unwrap()));
        let machine = Environment::machine();
        Environment {
            clock: self.clocks.get(&id).unwrap_or(&machine.clock).clone(),
            sockets: Arc::new(move |address| {
                let socket = bound.iter().find(|(bound, _)| *bound == address);
                socket.unwrap().1.try_clone().map(Into::into)
            }),
            newest_level: *self.levels.get(&id).unwrap_or(&machine.newest_level),
            ..machine
        }
    }

    /// Starts a broker with these `[[peers]]`, without waiting until it is ready.
    pub(crate) fn begin(&self, id: u16, mode: InitMode, seeds: &[u16]) -> BrokerRun {
        let disk = Arc::new(DiskStorage::new());
        let (config, environment) = (self.config(id, seeds), self.environment(id));
        let environment = Environment {
            storage: Arc::clone(&disk) as _,
            ..environment
        };
        let (end, ended) = oneshot::channel();
        let (tell, ready) = oneshot::channel();
        let live = async move {
            let mut ended = ended;
            let started = tokio::select! {
                started = Box::pin(Broker::start(config, mode, environment)) => started,
                _ = &mut ended => return,
            };
            match started {
                Err(error) => tell.send(Err(error.to_string())).unwrap(),
                Ok(broker) => {
                    tell.send(Ok(broker.monitor())).unwrap();
                    if let Ok(End::Drain) = ended.await {
                        broker.drain(Duration::from_secs(10)).await;
                    }
                }
            }
        };
        let thread = std::thread::spawn(move || {
            runtime().block_on(live);
            disk.wait_idle();
        });
        BrokerRun {
            client: self.site(id).client.local_addr().unwrap(),
            end,
            ready: Some(ready),
            monitor: None,
            thread,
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
        connect(runs, &self.certificates.admin).await
    }

    /// The same with a new certificate for this role and name.
    pub(crate) async fn application_of(
        &self,
        runs: &[BrokerRun],
        role: Role,
        name: &str,
    ) -> quorate::Client {
        let request = IssueRequest {
            role,
            name: name.to_owned(),
            sans: if role == Role::Broker {
                hosts()
            } else {
                Vec::new()
            },
            ttl: None,
            csr: None,
            out: Some(TempDir::new_in(self.dir.path()).unwrap().keep()),
            now: now(),
        };
        let authority = Authority::load(&self.certificates.dir).unwrap();
        connect(runs, &authority.issue(&request).unwrap()).await
    }

    pub(crate) async fn client(&self, run: &BrokerRun) -> Client {
        within(Client::connect(tls_of(&self.certificates), run.client)).await
    }
}

async fn connect(runs: &[BrokerRun], identity: &quorate_certs::Issued) -> quorate::Client {
    let addresses: Vec<_> = runs.iter().map(|run| run.client.to_string()).collect();
    let builder = quorate::Client::builder()
        .servers(&addresses.join(","))
        .ca_file(&identity.ca_file)
        .cert_file(&identity.cert_file)
        .key_file(identity.key_file.as_ref().unwrap());
    within(builder).await.unwrap()
}

impl BrokerRun {
    /// Waits until the broker is ready, or returns why it did not start.
    pub(crate) async fn ready(&mut self) -> Result<(), String> {
        let ready = within(self.ready.take().unwrap()).await.unwrap();
        self.monitor = Some(ready?);
        Ok(())
    }

    /// Kills the broker like `kill -9`, without closing anything.
    pub(crate) fn kill(self) {
        self.finish(End::Kill);
    }

    /// Drains the broker.
    pub(crate) fn drain(self) {
        self.finish(End::Drain);
    }

    fn finish(self, end: End) {
        // Fails if the broker did not start.
        drop(self.end.send(end));
        self.thread.join().unwrap();
    }
}

fn name(id: u16) -> String {
    format!("broker-{id}")
}

fn hosts() -> Vec<String> {
    vec!["localhost".to_owned(), "127.0.0.1".to_owned()]
}

fn now() -> SystemTime {
    let micros = Environment::machine().clock.now_micros();
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros)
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
    within(async {
        loop {
            let status = status(client).await;
            if wanted(&status) {
                return status;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
    .await
}
