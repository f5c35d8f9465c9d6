//! A simulated machine that runs a broker.

use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use quinn::AsyncUdpSocket;
use quorate_broker::config::{Config, StorageConfig};
use quorate_broker::transport::Crypto;
use quorate_broker::{Broker, Environment, Exit, InitMode};
use quorate_net::memory::MemoryAccount;
use quorate_protocol::ByteSize;
use tokio::sync::Notify;

use crate::balancer;
use crate::certificates::{CLUSTER, Identity};
use crate::clock::HostClock;
use crate::disk::{Disk, Mounted, Power};
use crate::host::Host;
use crate::network::Network;
use crate::random::Random;
use crate::socket::Socket;
use crate::{memory, trace};

pub(crate) const CLIENT_PORT: u16 = 4747;
const PEER_PORT: u16 = 4748;
pub(crate) const DATA: &str = "/data";
const MEMORY: u64 = 1 << 30;
/// The time limit for a drain.
const DRAIN: Duration = Duration::from_secs(10);

/// The state of a broker's process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    Starting,
    /// It serves clients.
    Ready,
    /// It has exited, by itself or after a drain.
    Ended(End),
}

/// Why a broker exited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The start failed.
    Refused(String),
    /// The broker failed while it was running.
    Failed(Exit),
    /// The broker was drained.
    Drained,
}

/// The state that a broker's process shares with the simulator.
#[derive(Debug, Default)]
struct Control {
    phase: Mutex<Phase>,
    drain: Notify,
    account: Mutex<Option<MemoryAccount>>,
    scrape: Notify,
    metrics: Mutex<Option<String>>,
}

impl Control {
    async fn serve_metrics(&self, broker: &Broker) -> std::convert::Infallible {
        loop {
            self.scrape.notified().await;
            *self.metrics.lock() = Some(broker.monitor().metrics());
        }
    }
}

/// A machine with a broker.
pub(crate) struct BrokerHost {
    pub(crate) has_lost_power: bool,
    pub(crate) host: Host,
    pub(crate) disk: Arc<Disk>,
    pub(crate) clock: HostClock,
    /// The bytes of memory for the next start.
    pub(crate) memory: u64,
    /// Why the broker first exited by itself.
    pub(crate) first_end: Option<End>,
    config: Config,
    /// The configuration for joining a cluster that was created without this broker.
    joining: Config,
    default_storage: StorageConfig,
    network: Arc<Network>,
    control: Arc<Control>,
    /// How the next start treats the data directory.
    mode: InitMode,
    random: Random,
}

/// Real files, for the certificates.
pub(crate) struct Files<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) authority: PathBuf,
}

impl BrokerHost {
    pub(crate) fn new(
        id: u16,
        seed: u64,
        network: &Arc<Network>,
        identity: &Identity,
        files: &Files<'_>,
        initial: u16,
        zone: &str,
    ) -> Self {
        let host = Host::new(&name(id), u8::try_from(id).unwrap(), network);
        let initial: Vec<_> = (1..=initial).collect();
        let others: Vec<_> = initial.iter().copied().filter(|one| *one != id).collect();
        let founding = config(id, &host, identity, files, &initial, zone);
        Self {
            has_lost_power: false,
            disk: Disk::new(seed, id),
            clock: HostClock::default(),
            memory: MEMORY,
            first_end: None,
            default_storage: founding.storage.clone(),
            config: with_small_files(founding),
            joining: with_small_files(config(id, &host, identity, files, &others, zone)),
            host,
            network: Arc::clone(network),
            control: Arc::default(),
            mode: InitMode::Init,
            random: Random::new(seed, &format!("broker {id}")),
        }
    }

    pub(crate) fn phase(&self) -> Phase {
        self.control.phase.lock().clone()
    }

    /// Asks for the text of the metrics, which [`Self::metrics`] has after the broker's next step.
    pub(crate) fn request_metrics(&self) {
        *self.control.metrics.lock() = None;
        self.control.scrape.notify_one();
    }

    pub(crate) fn metrics(&self) -> Option<String> {
        self.control.metrics.lock().clone()
    }

    /// Whether the broker serves clients.
    pub(crate) fn is_ready(&self) -> bool {
        self.host.is_up() && self.phase() == Phase::Ready
    }

    /// Starts the broker.
    pub(crate) fn start(&mut self) {
        let power = self.host.start();
        balancer::note_running(self.config.node.id.get(), true);
        let environment = self.environment(&power);
        self.control = Arc::default();
        let running = run_broker(
            self.config.clone(),
            self.mode,
            environment,
            Arc::clone(&self.control),
        );
        drop(self.host.spawn(running));
    }

    /// Sets `limits.metadata_silence_ms_max` for the next start.
    pub(crate) const fn limit_silence(&mut self, time: Duration) {
        self.config.limits.metadata_silence_max = Some(time);
    }

    /// Gives the first start the settings of production, and a cluster without rules if it is
    /// closed.
    pub(crate) fn use_default_settings(&mut self, is_closed: bool) {
        self.config.storage = self.default_storage.clone();
        self.config.node.bootstraps_closed = is_closed;
    }

    /// Sets `storage.segment_bytes` for the next start.
    pub(crate) const fn set_segment_bytes(&mut self, bytes: u64) {
        self.config.storage.segment_bytes = ByteSize::new(bytes);
    }

    /// Sets `limits.datagram_bytes_max`, from the next start on.
    pub(crate) const fn limit_datagrams(&mut self, bytes: u16) {
        self.config.limits.datagram_bytes_max = bytes;
    }

    /// Replaces the disk by an empty one; `mode` applies to the next start.
    pub(crate) fn renew(&mut self, mode: InitMode) {
        self.disk.replace();
        self.mode = mode;
        if mode == InitMode::Init {
            self.config = self.joining.clone();
        }
    }

    /// The name of a broker, and the address on which it accepts other brokers.
    pub(crate) fn name_and_address(id: u16) -> (String, String) {
        let address = SocketAddr::new(address(id), PEER_PORT);
        (name(id), address.to_string())
    }

    /// Kills the broker. After a power cut, only a random part of the unflushed data remains.
    pub(crate) fn kill(&mut self, power_cut: bool) {
        self.host.kill();
        balancer::note_running(self.config.node.id.get(), false);
        self.disk.crash(power_cut);
        self.has_lost_power |= power_cut;
    }

    /// Starts a drain, after which the broker exits.
    pub(crate) fn drain(&self) {
        self.control.drain.notify_one();
        self.host.wake();
    }

    /// Runs the broker until it waits.
    pub(crate) fn step(&mut self) {
        if self.host.step() {
            trace::log(&self.host.name, "power failed during a write");
            self.kill(true);
        }
        if self.memory < MEMORY
            && let Some(account) = &*self.control.account.lock()
        {
            memory::observe(account);
        }
        match self.phase() {
            Phase::Ready => self.mode = InitMode::Open,
            Phase::Ended(end) if self.host.is_up() => {
                self.first_end.get_or_insert(end);
                self.kill(false);
            }
            Phase::Starting | Phase::Ended(_) => {}
        }
    }

    fn environment(&mut self, power: &Arc<Power>) -> Environment {
        let network = Arc::clone(&self.network);
        let address = self.host.address;
        let bound = Arc::clone(power);
        let entropy = Mutex::new(Random::new(self.random.next(), "life"));
        Environment {
            sockets: Arc::new(move |wanted| {
                let socket = Socket::bind(&network, &bound, address, wanted.port());
                Ok(quorate_broker::transport::Socket::Other(socket))
            }),
            storage: Arc::new(Mounted::new(&self.disk, power)),
            crypto: Crypto::of(seeded_crypto()),
            clock: Arc::new(self.clock.clone()),
            entropy: Arc::new(move || {
                let mut random = entropy.lock();
                u128::from(random.next()) << 64 | u128::from(random.next())
            }),
            memory: ByteSize::new(self.memory),
            oldest_level: quorate_protocol::LEVEL_MIN,
            newest_level: *quorate_protocol::FEATURE_LEVELS.end(),
            spans: None,
            audit: None,
            configuration: None,
        }
    }
}

async fn run_broker(
    config: Config,
    mode: InitMode,
    environment: Environment,
    control: Arc<Control>,
) {
    let end = match Broker::start(config, mode, environment).await {
        Err(error) => End::Refused(error.to_string()),
        Ok(broker) => {
            broker.check_wake_ups();
            *control.account.lock() = Some(broker.memory());
            *control.phase.lock() = Phase::Ready;
            tokio::select! {
                exit = broker.failed() => End::Failed(exit),
                never = balancer::observe(broker.watch_topology()) => match never {},
                never = control.serve_metrics(&broker) => match never {},
                () = control.drain.notified() => {
                    broker.drain(DRAIN).await;
                    End::Drained
                }
            }
        }
    };
    *control.phase.lock() = Phase::Ended(end);
}

#[expect(deprecated, reason = "only the entropy of ring can be seeded")]
fn seeded_crypto() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn name(id: u16) -> String {
    format!("broker-{id}")
}

fn address(id: u16) -> IpAddr {
    IpAddr::from([10, 0, 0, u8::try_from(id).unwrap()])
}

fn config(
    id: u16,
    host: &Host,
    identity: &Identity,
    files: &Files<'_>,
    initial: &[u16],
    zone: &str,
) -> Config {
    let mut peers = String::new();
    for peer in initial {
        let (name, address) = BrokerHost::name_and_address(*peer);
        let entry = format!("[[peers]]\nid = {peer}\nname = '{name}'\naddr = '{address}'\n");
        peers.write_str(&entry).unwrap();
    }
    let file = files.dir.join(format!("{id}.toml"));
    fs::write(&file, peers).unwrap();
    let path = |path: &Path| path.to_str().unwrap().to_owned();
    let listen = |port| SocketAddr::new(host.address, port).to_string();
    let flags = [
        ("node.id", id.to_string()),
        ("node.name", host.name.clone()),
        ("node.cluster", CLUSTER.to_owned()),
        ("node.zone", zone.to_owned()),
        ("node.initial_access", "open".to_owned()),
        ("node.data_dir", DATA.to_owned()),
        // A lost disk takes this directory too, as on Kubernetes.
        ("node.state_dir", DATA.to_owned()),
        ("listeners.client", listen(CLIENT_PORT)),
        ("listeners.peer", listen(PEER_PORT)),
        ("tls.peer_ca_file", path(&files.authority)),
        ("tls.client_ca_file", path(&files.authority)),
        ("tls.cert_file", path(&identity.certificate)),
        ("tls.key_file", path(&identity.key)),
    ];
    let flags = flags.map(|(key, value)| (key.to_owned(), value));
    Config::load(Some(&file), [], &flags).unwrap()
}

const fn with_small_files(mut config: Config) -> Config {
    // Segments are closed within a simulation.
    config.storage.segment_bytes = ByteSize::new(1 << 20);
    // Nearly all message ids are in files, and those are merged.
    config.storage.dedup_table_ids = 16;
    config
}

/// The environment of a client on a host.
pub(crate) fn client_environment(
    network: &Arc<Network>,
    power: &Arc<Power>,
    address: IpAddr,
    wall: fn() -> u64,
) -> quorate::Environment {
    let network = Arc::clone(network);
    let power = Arc::clone(power);
    let bind = move |wanted: SocketAddr| -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(Socket::bind(&network, &power, address, wanted.port()))
    };
    quorate::Environment {
        sockets: Arc::new(bind),
        crypto: Arc::new(seeded_crypto()),
        wall: Some(wall),
    }
}
