//! The simulated world: runs brokers, clients and the network, tick by tick.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate::{BrokerId, Client, ClientBuilder};
use quorate_broker::InitMode;
use tempfile::TempDir;

use crate::broker::{BrokerHost, CLIENT_PORT, End, Files, Phase, client_environment};
use crate::certificates::{Authority, Identity};
use crate::clock::CLIENT_WALLS;
use crate::clock::TICK;
use crate::host::{Host, Slot};
use crate::machines::{Machines, Order};
use crate::network::Network;
use crate::zones::zone_of;
use crate::{clock, trace};

/// The pause before a broker that exited by itself is started again.
const RESTART: Duration = Duration::from_secs(1);
/// The last byte of the first client's address.
const CLIENTS_FROM: u8 = 100;

/// A directory for the files of a world. The simulated entropy would give each process the same
/// name, and one that ends could then delete the files of one that begins.
pub(crate) fn world_directory() -> TempDir {
    let prefix = format!("quorate-simulation-{:010}-", std::process::id());
    TempDir::with_prefix(prefix).unwrap()
}

pub(crate) fn id_of(at: usize) -> BrokerId {
    BrokerId::new(u16::try_from(at + 1).unwrap())
}

fn servers<'a>(brokers: impl Iterator<Item = &'a BrokerHost>) -> String {
    let server = |broker: &BrokerHost| format!("{}:{CLIENT_PORT}", broker.host.address);
    brokers.map(server).collect::<Vec<_>>().join(",")
}

/// All machines and the network.
pub(crate) struct World {
    pub(crate) network: Arc<Network>,
    pub(crate) brokers: Vec<BrokerHost>,
    pub(crate) clients: Vec<ClientHost>,
    pub(crate) machines: Machines,
    /// When the brokers that are down will be started again, by index.
    restarts: Vec<Option<Duration>>,
    duties: Vec<Duty>,
    /// Brokers that are about to be removed from the cluster, by index.
    leaving: BTreeSet<usize>,
    authority: Authority,
    dir: PathBuf,
}

/// The use of a broker's machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Duty {
    /// It runs a broker, which is started again whenever it exits.
    Runs,
    /// Its broker has lost its disk and is stopped until the operator replaces it.
    Lost,
    /// It is a spare machine.
    Spare,
}

/// A machine with a client on it.
pub(crate) struct ClientHost {
    pub(crate) host: Host,
    identity: Identity,
    authority: PathBuf,
    servers: String,
    zone: &'static str,
    wall: fn() -> u64,
}

impl ClientHost {
    /// Starts a process, which can then connect.
    pub(crate) fn start(&mut self, network: &Arc<Network>) -> Connecting {
        let power = self.host.start();
        Connecting {
            environment: client_environment(network, &power, self.host.address, self.wall),
            identity: self.identity.clone(),
            authority: self.authority.clone(),
            servers: self.servers.clone(),
            name: self.host.name.clone(),
            zone: self.zone,
        }
    }
}

/// The parameters of a client's connection.
#[derive(Clone)]
pub(crate) struct Connecting {
    environment: quorate::Environment,
    identity: Identity,
    authority: PathBuf,
    servers: String,
    name: String,
    zone: &'static str,
}

impl Connecting {
    /// The same client with another certificate.
    pub(crate) fn with_identity(self, identity: Identity) -> Self {
        Self { identity, ..self }
    }

    /// The same client in another zone.
    pub(crate) fn with_zone(self, zone: &'static str) -> Self {
        Self { zone, ..self }
    }

    /// The same client, which at first knows only these brokers.
    pub(crate) fn with_servers(self, brokers: &[&BrokerHost]) -> Self {
        let servers = servers(brokers.iter().copied());
        Self { servers, ..self }
    }

    /// The same client with another wall clock.
    pub(crate) fn with_wall(mut self, wall: fn() -> u64) -> Self {
        self.environment.wall = Some(wall);
        self
    }

    /// Makes one attempt to connect.
    pub(crate) async fn attempt(&self) -> quorate::Result<Client> {
        self.builder().await
    }

    pub(crate) fn builder(&self) -> ClientBuilder {
        Client::builder()
            .servers(&self.servers)
            .ca_file(&self.authority)
            .cert_file(&self.identity.certificate)
            .key_file(&self.identity.key)
            .client_id(&self.name)
            .set("client.zone", self.zone)
            .environment(self.environment.clone())
    }

    /// Retries until the client is connected.
    pub(crate) async fn connect(self) -> Client {
        loop {
            match self.attempt().await {
                Ok(client) => return client,
                Err(error) => trace::log(&self.name, &format!("cannot connect: {error}")),
            }
            tokio::time::sleep(RESTART).await;
        }
    }
}

impl World {
    /// Creates the machines, without running processes.
    pub(crate) fn new(
        seed: u64,
        dir: &Path,
        brokers: u16,
        spares: u16,
        zones: usize,
        clients: u8,
    ) -> Self {
        fs::create_dir_all(dir).unwrap();
        let network = Network::new(seed);
        let mut authority = Authority::new(dir);
        let files = Files {
            dir,
            authority: authority.file(),
        };
        let broker = |id: u16| {
            let address = [10, 0, 0, u8::try_from(id).unwrap()];
            let identity = authority.issue("broker", &format!("broker-{id}"), address.into());
            BrokerHost::new(
                id,
                seed,
                &network,
                &identity,
                &files,
                brokers,
                zone_of(usize::from(id) - 1, zones),
            )
        };
        let initial = usize::from(brokers);
        let brokers: Vec<_> = (1..=brokers + spares).map(broker).collect();
        let servers = servers(brokers.iter());
        let client = |number: u8| {
            let name = format!("client-{}", number + 1);
            let host = Host::new(&name, CLIENTS_FROM + number, &network);
            ClientHost {
                identity: authority.issue("admin", &name, host.address),
                authority: authority.file(),
                servers: servers.clone(),
                // The probe and the operator read from leaders, so that the final checks compare
                // followers with them.
                zone: if number < 2 {
                    zone_of(number.into(), zones)
                } else {
                    ""
                },
                wall: CLIENT_WALLS[usize::from(number) % CLIENT_WALLS.len()],
                host,
            }
        };
        let clients = (0..clients).map(client).collect();
        let duty = |at| {
            if at < initial {
                Duty::Runs
            } else {
                Duty::Spare
            }
        };
        let duties: Vec<_> = (0..brokers.len()).map(duty).collect();
        let restart = |duty: &Duty| (*duty == Duty::Runs).then_some(Duration::ZERO);
        Self {
            restarts: duties.iter().map(restart).collect(),
            duties,
            leaving: BTreeSet::new(),
            machines: Machines::default(),
            network,
            brokers,
            clients,
            authority,
            dir: dir.to_owned(),
        }
    }

    /// Issues a certificate for the new principal `client/NAME` on a client's machine.
    pub(crate) fn new_principal(&mut self, at: usize, name: &str) -> Identity {
        self.new_identity(at, "client", name)
    }

    /// Issues a certificate for the new principal `ROLE/NAME` on a client's machine.
    pub(crate) fn new_identity(&mut self, at: usize, role: &str, name: &str) -> Identity {
        let address = self.clients[at].host.address;
        self.authority.issue(role, name, address)
    }

    /// Runs every process that has something to do now. Then advances the time to the next event,
    /// at most to `end`.
    pub(crate) fn tick(&mut self, end: Duration) {
        let reached = self.network.deliver();
        for host in self.hosts().filter(|host| reached.contains(&host.address)) {
            host.wake();
        }
        for at in 0..self.brokers.len() {
            self.supervise(at);
        }
        for client in &mut self.clients {
            client.host.step();
        }
        while let Some(order) = self.machines.next() {
            self.carry_out(order);
        }
        let next = self.next_event().map_or(end, |next| next.min(end));
        clock::set(next.max(clock::now() + TICK));
    }

    /// Runs a broker, and schedules its restart when it exits.
    fn supervise(&mut self, at: usize) {
        if self.duties[at] != Duty::Runs {
            return;
        }
        let broker = &mut self.brokers[at];
        let restart = &mut self.restarts[at];
        if restart.is_some_and(|at| at <= clock::now()) {
            *restart = None;
            broker.start();
        }
        broker.step();
        if broker.host.is_up() || restart.is_some() {
            return;
        }
        *restart = Some(clock::now() + RESTART);
        let Phase::Ended(end) = broker.phase() else {
            return;
        };
        trace::log(&broker.host.name, &format!("ended: {end:?}"));
        match end {
            End::Drained => *restart = Some(Duration::MAX),
            // The error message asks for a replacement.
            End::Refused(why) if broker.disk.is_damaged() && why.contains("replace") => {
                self.lose_disk(at);
            }
            End::Refused(_) | End::Failed(_) => {}
        }
    }

    /// Kills a broker and empties its disk. The broker stays down until the operator replaces it.
    pub(crate) fn lose_disk(&mut self, at: usize) {
        if self.duties[at] != Duty::Runs {
            return;
        }
        self.brokers[at].kill(false);
        self.brokers[at].renew(InitMode::Replace);
        self.duties[at] = Duty::Lost;
        self.restarts[at] = None;
        self.machines.report(id_of(at));
    }

    fn carry_out(&mut self, order: Order) {
        let at = |id: BrokerId| usize::from(id.get()) - 1;
        match order {
            Order::Install(id, mode) => {
                self.brokers[at(id)].renew(mode);
                self.duties[at(id)] = Duty::Runs;
                self.restarts[at(id)] = Some(clock::now());
            }
            Order::Release(id) => drop(self.leaving.insert(at(id))),
            Order::Clear(id) => {
                self.brokers[at(id)].kill(false);
                self.duties[at(id)] = Duty::Spare;
                self.restarts[at(id)] = None;
                self.leaving.remove(&at(id));
            }
        }
    }

    /// The indexes of machines that run a broker, or will start one.
    pub(crate) fn running(&self) -> Vec<usize> {
        let runs = |at: &usize| self.duties[*at] == Duty::Runs;
        (0..self.brokers.len()).filter(runs).collect()
    }

    /// The members of the cluster, except those that are about to be removed.
    pub(crate) fn members(&self) -> impl Iterator<Item = &BrokerHost> {
        let stays = |at: &usize| self.duties[*at] != Duty::Spare && !self.leaving.contains(at);
        let all = (0..self.brokers.len()).filter(stays);
        all.map(|at| &self.brokers[at])
    }

    /// All machines.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &Host> {
        let brokers = self.brokers.iter().map(|broker| &broker.host);
        brokers.chain(self.clients.iter().map(|client| &client.host))
    }

    fn next_event(&self) -> Option<Duration> {
        let timers = self.hosts().filter_map(Host::next_run);
        let restarts = self.restarts.iter().copied().flatten();
        let events = timers.chain(restarts);
        events.chain(self.network.next_arrival()).min()
    }

    /// Kills a broker; it is started again after `down`.
    pub(crate) fn kill(&mut self, at: usize, power_cut: bool, down: Duration) {
        if self.duties[at] != Duty::Runs {
            return;
        }
        self.brokers[at].kill(power_cut);
        self.restarts[at] = Some(clock::now() + down);
    }

    /// Whether every other running broker has persisted the newest start of this broker's data
    /// directory.
    pub(crate) fn all_know_start(&self, at: usize) -> bool {
        let dir = self.brokers[at].disk.text("storage.json");
        let dir: serde_json::Value = serde_json::from_str(&dir).unwrap_or_default();
        let newest = dir["start_ids"]
            .as_array()
            .and_then(|ids| ids.last()?.as_str());
        let knows = |other: &usize| {
            newest.is_some_and(|id| self.brokers[*other].disk.text("peers.json").contains(id))
        };
        self.running()
            .iter()
            .filter(|other| **other != at)
            .all(knows)
    }

    /// Cuts a broker off from the other brokers.
    pub(crate) fn isolate(&self, at: usize) {
        let here = self.brokers[at].host.address;
        for other in &self.brokers {
            self.network.cut(here, other.host.address);
            self.network.cut(other.host.address, here);
        }
    }

    /// Restores the links between brokers, but not those to clients.
    pub(crate) fn reunite(&self) {
        let brokers = self.brokers.iter().map(|broker| broker.host.address);
        self.network.reunite(&brokers.collect());
    }

    /// Starts a broker that is down.
    pub(crate) fn start(&mut self, at: usize) {
        if let Some(restart) = &mut self.restarts[at] {
            *restart = clock::now();
        }
    }

    /// Starts all brokers that are down.
    pub(crate) fn restart_all(&mut self) {
        for restart in self.restarts.iter_mut().flatten() {
            *restart = clock::now();
        }
    }

    /// Ends each history with a power cut: all brokers are stopped cleanly and started, and then
    /// killed and started. Returns whether they were ready within `limit` each time.
    pub(crate) fn restart_and_kill(&mut self, limit: Duration) -> bool {
        // The operator may still add a machine, which is then not among them.
        let stopped: Vec<_> = self
            .members()
            .map(|broker| broker.host.name.clone())
            .collect();
        let is_down = |world: &Self| {
            let mut running = world.members().filter(|broker| broker.host.is_up());
            running.all(|broker| !stopped.contains(&broker.host.name))
        };
        let is_ready = |world: &Self| world.members().all(BrokerHost::is_ready);

        self.members().for_each(BrokerHost::drain);
        if !self.wait_until(limit, is_down) {
            return false;
        }
        self.restart_all();
        if !self.wait_until(limit, is_ready) {
            return false;
        }

        for at in self.running() {
            self.kill(at, false, RESTART);
        }
        self.wait_until(limit, is_ready)
    }

    /// Runs the simulation for this time.
    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = clock::now() + time;
        while clock::now() < end {
            self.tick(end);
        }
    }

    /// Runs the simulation until the slot has a value; `None` if it has none within this time.
    pub(crate) fn wait<T>(&mut self, limit: Duration, slot: &Slot<T>) -> Option<T> {
        let end = clock::now() + limit;
        while clock::now() < end {
            self.tick(end);
            if let Some(found) = slot.lock().take() {
                return Some(found);
            }
        }
        None
    }

    /// Runs the simulation until a condition holds; returns whether it did within this time.
    pub(crate) fn wait_until(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let end = clock::now() + limit;
        while clock::now() < end {
            if holds(self) {
                return true;
            }
            self.tick(end);
        }
        holds(self)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for client in &mut self.clients {
            client.host.kill();
        }
        for broker in &mut self.brokers {
            broker.kill(false);
        }
        // Files that cannot be removed do no harm.
        drop(fs::remove_dir_all(&self.dir));
    }
}
