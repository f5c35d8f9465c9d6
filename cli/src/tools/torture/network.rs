//! A network between the brokers of a local cluster, relayed by this process so that faults can be
//! injected.
//!
//! Every broker advertises a proxy address of this process. Packets to it are relayed to the
//! address at which the broker listens, through one socket per sender, so that answers take the
//! same way back. Each direction of each link can drop, duplicate and delay packets, and the
//! links to one broker can share a rate. This needs no privileges.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_net::platform::enlarge_buffers;
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::local::free_ports::{FreePorts, PortUse};
use crate::local::ports::ClusterPorts;
use crate::local::{BrokerProcess, Layout};
use crate::process::clock;
use crate::process::clock::Instant;
use crate::tools::random::Random;
use crate::tools::torture::slow_link::{Bottleneck, LinkTraffic, SlowLink};

/// The largest UDP packet.
const PACKET_BYTES_MAX: usize = 65_536;
/// The relay shares its thread with the clients of the test. What arrives while that thread is busy
/// must fit, or the kernel would add losses that no fault has asked for.
const SOCKET_BUFFER_BYTES: u64 = 8 << 20;
/// The most delayed packets per socket; further ones are dropped.
const LATE_MAX: usize = 4096;
/// The most packets in front of a slow link; further ones are dropped. Below 200 MB/s, its limit of
/// time is reached first.
const QUEUED_MAX: usize = 16_384;
/// The longest delay of a packet; many other packets overtake it.
const LATE_BY: Duration = Duration::from_millis(60);
/// The largest datagram that brokers use, as on ordinary networks. The relay receives single
/// datagrams.
const DATAGRAM_BYTES: &str = "1452";

/// Probabilities of packet faults on all links, in percent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PacketFaults {
    pub(crate) lost: u8,
    pub(crate) doubled: u8,
    pub(crate) late: u8,
}

/// The injected faults.
#[derive(Clone, Debug, Default)]
struct NetworkFaults {
    /// Blocked directions of links: from, to.
    cut: BTreeSet<(u16, u16)>,
    packet_faults: PacketFaults,
    /// Shared by all relays.
    bottleneck: Option<Arc<Mutex<Bottleneck>>>,
}

/// What the relay does with a packet.
#[derive(Debug, PartialEq, Eq)]
enum PacketAction {
    Lost,
    Passed,
    Doubled,
    Late(Duration),
    /// It waits in front of a slow link until then.
    Queued(Instant),
}

/// A packet in front of a slow link.
#[derive(Debug)]
struct QueuedPacket {
    due: Instant,
    route: Route,
    bytes: Vec<u8>,
}

/// The relayed network. It stops when this is dropped.
#[derive(Debug)]
pub(crate) struct Network {
    /// The address at which each broker listens.
    listener: BTreeMap<u16, SocketAddr>,
    _listener_ports: FreePorts,
    /// The address that each broker advertises.
    proxies: BTreeMap<u16, SocketAddr>,
    faults: watch::Sender<NetworkFaults>,
    queue: mpsc::Sender<QueuedPacket>,
    relays: JoinSet<io::Error>,
}

impl Network {
    /// Opens the proxy addresses that the brokers advertise.
    pub(crate) fn open(ports: &ClusterPorts, seed: u64) -> Result<Self, Failure> {
        let failed = |error| Failure::system("cannot relay packets between brokers", &error);
        let mut free = FreePorts::default();
        let listener = |id| Ok((id, (Ipv4Addr::LOCALHOST, free.take(PortUse::Udp)?).into()));
        let (queue, queued) = mpsc::channel(QUEUED_MAX);
        let mut network = Self {
            listener: ports.ids().map(listener).collect::<Result<_, Failure>>()?,
            _listener_ports: free,
            proxies: BTreeMap::new(),
            faults: watch::Sender::new(NetworkFaults::default()),
            queue,
            relays: JoinSet::new(),
        };
        for (id, listener) in network.listener.clone() {
            let proxy = ports.peer_address(id);
            let proxy = bind(&proxy).map_err(failed)?;
            network
                .proxies
                .insert(id, proxy.local_addr().map_err(failed)?);
            let opened = network.serve(id, listener, Arc::new(proxy), seed);
            opened.map_err(failed)?;
        }
        network.relays.spawn(pass_when_due(queued));
        Ok(network)
    }

    /// All brokers of a layout, not started, that reach each other through this network.
    pub(crate) fn brokers(
        &self,
        layout: &Layout,
        overrides: &[(String, String)],
    ) -> Vec<BrokerProcess> {
        let broker = |id| BrokerProcess::new(layout, id, &[&self.settings(id), overrides].concat());
        layout.ports().ids().map(broker).collect()
    }

    /// The settings with which a broker uses this network.
    fn settings(&self, id: u16) -> Vec<(String, String)> {
        let text =
            |address: Option<&SocketAddr>| address.map_or_else(String::new, ToString::to_string);
        let settings = [
            ("listeners.peer", text(self.listener.get(&id))),
            ("listeners.advertise_peer", text(self.proxies.get(&id))),
            ("limits.datagram_bytes_max", DATAGRAM_BYTES.to_owned()),
        ];
        settings
            .map(|(key, value)| (key.to_owned(), value))
            .to_vec()
    }

    /// Drops all packets from one broker to another; the other direction does not change.
    pub(crate) fn cut(&self, from: u16, to: u16) {
        self.faults.send_modify(|faults| {
            faults.cut.insert((from, to));
        });
    }

    /// Sets the packet faults on all links.
    pub(crate) fn packet_faults(&self, packet_faults: PacketFaults) {
        self.faults
            .send_modify(|faults| faults.packet_faults = packet_faults);
    }

    /// Undoes every [`cut`](Self::cut).
    pub(crate) fn reconnect(&self) {
        self.faults.send_modify(|faults| faults.cut.clear());
    }

    /// Limits the rate of the packets to one broker.
    pub(super) fn slow_down(&self, link: SlowLink) {
        let bottleneck = Arc::new(Mutex::new(Bottleneck::new(link, clock::now())));
        self.faults
            .send_modify(|faults| faults.bottleneck = Some(bottleneck));
    }

    /// Removes that limit, and returns what has arrived at it.
    pub(super) fn speed_up(&self) -> LinkTraffic {
        let mut removed = None;
        self.faults
            .send_modify(|faults| removed = faults.bottleneck.take());
        removed.map_or_else(LinkTraffic::default, |bottleneck| bottleneck.lock().traffic)
    }

    /// The error of a relay that has ended. The results of the test are invalid then.
    pub(crate) fn broken(&mut self) -> Option<Failure> {
        let ended = self.relays.try_join_next()?;
        let error = ended.unwrap_or_else(io::Error::other);
        Some(Failure::system(
            "cannot relay packets between brokers",
            &error,
        ))
    }

    /// Relays packets from the other brokers to this one, and its answers.
    fn serve(
        &mut self,
        id: u16,
        listener: SocketAddr,
        proxy: Arc<UdpSocket>,
        seed: u64,
    ) -> io::Result<()> {
        let mut routes = BTreeMap::new();
        for (other, address) in self.listener.clone() {
            if other == id {
                continue;
            }
            let side = Arc::new(bind((Ipv4Addr::LOCALHOST, 0))?);
            let there = Route::new((other, id), &side, listener);
            let back = Route::new((id, other), &proxy, address);
            routes.insert(address, there);
            self.relay(side, BTreeMap::from([(listener, back)]), seed);
        }
        self.relay(proxy, routes, seed);
        Ok(())
    }

    fn relay(&mut self, socket: Arc<UdpSocket>, routes: BTreeMap<SocketAddr, Route>, seed: u64) {
        let number = self.relays.len() as u64;
        let relay = Relay {
            socket,
            routes,
            faults: self.faults.subscribe(),
            queue: self.queue.clone(),
            random: Random::new(seed ^ (number << 48)),
        };
        self.relays.spawn(relay.run());
    }
}

fn bind(address: impl ToSocketAddrs) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind(address)?;
    enlarge_buffers(&socket, SOCKET_BUFFER_BYTES)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// The destination for the packets of one sender.
#[derive(Clone, Debug)]
struct Route {
    link: (u16, u16),
    through: Arc<UdpSocket>,
    to: SocketAddr,
}

impl Route {
    fn new(link: (u16, u16), through: &Arc<UdpSocket>, to: SocketAddr) -> Self {
        let through = Arc::clone(through);
        Self { link, through, to }
    }

    /// Sends a packet. If this fails, the packet is lost, as on any network.
    async fn pass(&self, packet: &[u8]) {
        let _ = self.through.send_to(packet, self.to).await;
    }
}

/// One task sends all packets of a slow link, so that they keep their order.
async fn pass_when_due(mut queued: mpsc::Receiver<QueuedPacket>) -> io::Error {
    while let Some(packet) = queued.recv().await {
        // A timer would round each wait up to a millisecond.
        if packet.due > clock::now() {
            tokio::time::sleep_until(packet.due).await;
        }
        packet.route.pass(&packet.bytes).await;
    }
    io::Error::other("the queue of the slow links was closed")
}

/// Relays the packets that one socket receives.
struct Relay {
    socket: Arc<UdpSocket>,
    /// Routes by sender. Packets of other senders are ignored.
    routes: BTreeMap<SocketAddr, Route>,
    faults: watch::Receiver<NetworkFaults>,
    queue: mpsc::Sender<QueuedPacket>,
    random: Random,
}

impl Relay {
    async fn run(mut self) -> io::Error {
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        let mut late = JoinSet::new();
        loop {
            let received = tokio::select! {
                received = self.socket.recv_from(&mut buffer) => received,
                Some(_) = late.join_next() => continue,
            };
            let (length, sender) = match received {
                Ok(received) => received,
                Err(error) => return error,
            };
            let (Some(route), Some(packet)) = (self.routes.get(&sender), buffer.get(..length))
            else {
                continue;
            };
            let action = self
                .faults
                .borrow()
                .action(route.link, length, &mut self.random);
            match action {
                PacketAction::Lost => continue,
                PacketAction::Late(_) if late.len() >= LATE_MAX => continue,
                PacketAction::Late(by) => {
                    let (route, packet) = (route.clone(), packet.to_vec());
                    late.spawn(async move {
                        tokio::time::sleep(by).await;
                        route.pass(&packet).await;
                    });
                    continue;
                }
                PacketAction::Queued(due) => {
                    let (route, bytes) = (route.clone(), packet.to_vec());
                    let _ = self.queue.try_send(QueuedPacket { due, route, bytes });
                    continue;
                }
                PacketAction::Doubled => route.pass(packet).await,
                PacketAction::Passed => {}
            }
            route.pass(packet).await;
        }
    }
}

impl NetworkFaults {
    fn action(&self, link: (u16, u16), bytes: usize, random: &mut Random) -> PacketAction {
        let PacketFaults {
            lost,
            doubled,
            late,
        } = self.packet_faults;
        let bottleneck = self.bottleneck.as_ref().map(|shared| shared.lock());
        if self.cut.contains(&link) || random.percent(lost) {
            PacketAction::Lost
        } else if let Some(mut slow) = bottleneck.filter(|slow| slow.link.broker == link.1) {
            let due = slow.admit(bytes, clock::now());
            due.map_or(PacketAction::Lost, PacketAction::Queued)
        } else if random.percent(late) {
            PacketAction::Late(random.between(Duration::ZERO, LATE_BY))
        } else if random.percent(doubled) {
            PacketAction::Doubled
        } else {
            PacketAction::Passed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_link_has_one_direction_and_faults_hit_all_links() {
        let mut random = Random::new(1);
        let mut faults = NetworkFaults::default();
        assert_eq!(faults.action((1, 2), 1, &mut random), PacketAction::Passed);
        faults.cut.insert((1, 2));
        assert_eq!(faults.action((1, 2), 1, &mut random), PacketAction::Lost);
        assert_eq!(faults.action((2, 1), 1, &mut random), PacketAction::Passed);
        faults.packet_faults.doubled = 100;
        assert_eq!(faults.action((2, 1), 1, &mut random), PacketAction::Doubled);
        faults.packet_faults.late = 100;
        assert!(
            matches!(faults.action((2, 1), 1, &mut random), PacketAction::Late(by) if by <= LATE_BY)
        );
        faults.packet_faults.lost = 100;
        assert_eq!(faults.action((2, 1), 1, &mut random), PacketAction::Lost);
    }

    fn three_brokers() -> Network {
        let options = crate::local::ClusterOptions {
            nodes: Some(3),
            zones: None,
            base_port: Some(0),
            gateways: false,
        };
        let ports = ClusterPorts::new(options).unwrap();
        Network::open(&ports, 1).unwrap()
    }

    #[tokio::test]
    async fn burst_is_relayed_although_the_thread_was_busy() {
        // More than Linux buffers by default, and fewer than it grants with its default limit.
        const PACKETS: usize = 140;
        let network = three_brokers();
        let one = std::net::UdpSocket::bind(network.listener[&1]).unwrap();
        let two = bind(network.listener[&2]).unwrap();
        let mut packet = [0; 1452];
        for _ in 0..PACKETS {
            one.send_to(&packet, network.proxies[&2]).unwrap();
        }
        for number in 0..PACKETS {
            let received = tokio::time::timeout(quorate_tests::PATIENCE, two.recv(&mut packet));
            assert!(matches!(received.await, Ok(Ok(1452))), "packet {number}");
        }
    }

    #[tokio::test]
    async fn slow_link_keeps_its_rate_and_order_after_an_isolation() {
        let network = three_brokers();
        let one = UdpSocket::bind(network.listener[&1]).await.unwrap();
        let two = UdpSocket::bind(network.listener[&2]).await.unwrap();
        network.slow_down(SlowLink {
            broker: 2,
            bytes_per_second: 400_000,
        });
        network.cut(1, 2);
        network.reconnect();
        let action = |link| (network.faults.borrow()).action(link, 1, &mut Random::new(1));
        assert_eq!(action((2, 1)), PacketAction::Passed);
        let (begin, mut buffer) = (clock::now(), [0; 1000]);
        for number in 0..20 {
            let packet = [number; 1000];
            one.send_to(&packet, network.proxies[&2]).await.unwrap();
        }
        for number in 0..20 {
            two.recv_from(&mut buffer).await.unwrap();
            assert_eq!(buffer, [number; 1000]);
        }
        assert!(clock::since(begin) >= Duration::from_millis(50));
        assert!(matches!(action((3, 2)), PacketAction::Queued(_)));
        assert_ne!(network.speed_up(), LinkTraffic::default());
        assert_eq!(action((3, 2)), PacketAction::Passed);
    }

    #[tokio::test]
    async fn proxies_relay_packets_until_the_link_is_blocked() {
        let network = three_brokers();
        let one = UdpSocket::bind(network.listener[&1]).await.unwrap();
        let two = UdpSocket::bind(network.listener[&2]).await.unwrap();
        let mut buffer = [0; 16];
        one.send_to(b"question", network.proxies[&2]).await.unwrap();
        let (length, from) = two.recv_from(&mut buffer).await.unwrap();
        assert_eq!(&buffer[..length], b"question");
        two.send_to(b"answer", from).await.unwrap();
        let (length, from) = one.recv_from(&mut buffer).await.unwrap();
        assert_eq!(
            (&buffer[..length], from),
            (&b"answer"[..], network.proxies[&2])
        );
        // Both packets use the same proxy, so the second proves that the first was dropped.
        network.cut(1, 2);
        let three = UdpSocket::bind(network.listener[&3]).await.unwrap();
        one.send_to(b"lost", network.proxies[&2]).await.unwrap();
        three.send_to(b"heard", network.proxies[&2]).await.unwrap();
        let (length, _) = two.recv_from(&mut buffer).await.unwrap();
        assert_eq!(&buffer[..length], b"heard");
    }
}
