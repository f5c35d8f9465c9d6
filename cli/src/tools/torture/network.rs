//! A network between the brokers of a local cluster, relayed by this process so that faults can be
//! injected.
//!
//! Every broker advertises a proxy address, from which a [`Relay`] passes packets to the address at
//! which the broker listens. Each direction of each link can drop, duplicate and delay packets, and
//! the links to one broker can share a rate.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::failure::Failure;
use crate::local::free_ports::{FreePorts, PortUse};
use crate::local::links::NETWORK_DATAGRAM_BYTES;
use crate::local::ports::ClusterPorts;
use crate::local::relay::{Direction, PacketAction, Relay};
use crate::local::{BrokerProcess, Layout};
use crate::process::clock;
use crate::tools::random::Random;
use crate::tools::torture::slow_link::{Bottleneck, LinkTraffic, SlowLink};

/// The longest delay of a packet; many other packets overtake it.
const LATE_BY: Duration = Duration::from_millis(60);

/// Probabilities of packet faults on all links, in percent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PacketFaults {
    pub(crate) lost: u8,
    pub(crate) doubled: u8,
    pub(crate) late: u8,
}

/// The injected faults.
#[derive(Debug, Default)]
struct NetworkFaults {
    /// Blocked directions of links: from, to.
    cut: BTreeSet<(u16, u16)>,
    packet_faults: PacketFaults,
    bottleneck: Option<Bottleneck>,
}

/// The relayed network. It stops when this is dropped.
#[derive(Debug)]
pub(crate) struct Network {
    /// The address at which each broker listens.
    listener: BTreeMap<u16, SocketAddr>,
    _listener_ports: FreePorts,
    /// The address that each broker advertises.
    proxies: BTreeMap<u16, SocketAddr>,
    faults: Arc<Mutex<NetworkFaults>>,
    relay: Relay,
}

fn relay_failure(error: io::Error) -> Failure {
    Failure::system("cannot relay packets between brokers", &error)
}

impl Network {
    /// Opens the proxy addresses that the brokers advertise.
    pub(crate) fn open(ports: &ClusterPorts, seed: u64) -> Result<Self, Failure> {
        let mut free = FreePorts::default();
        let mut listener = BTreeMap::new();
        let mut proxies = BTreeMap::new();
        let mut routes = Vec::new();
        for id in ports.ids() {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free.take(PortUse::Udp)?));
            let proxy = UdpSocket::bind(ports.peer_address(id)).map_err(relay_failure)?;
            listener.insert(id, address);
            proxies.insert(id, proxy.local_addr().map_err(relay_failure)?);
            routes.push((proxy, address));
        }

        let faults = Arc::<Mutex<NetworkFaults>>::default();
        let injected = Arc::clone(&faults);
        let ids: BTreeMap<_, _> = listener.iter().map(|(id, at)| (*at, *id)).collect();
        let random = Mutex::new(Random::new(seed));
        let rule = move |(from, to): Direction, bytes| match (ids.get(&from), ids.get(&to)) {
            (Some(from), Some(to)) if from != to => {
                injected
                    .lock()
                    .action((*from, *to), bytes, &mut random.lock())
            }
            _ => PacketAction::Lost,
        };

        Ok(Self {
            listener,
            _listener_ports: free,
            proxies,
            faults,
            relay: Relay::start(rule, routes).map_err(relay_failure)?,
        })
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
            (
                "limits.datagram_bytes_max",
                NETWORK_DATAGRAM_BYTES.to_string(),
            ),
        ];
        settings
            .map(|(key, value)| (key.to_owned(), value))
            .to_vec()
    }

    /// Drops all packets from one broker to another; the other direction does not change.
    pub(crate) fn cut(&self, from: u16, to: u16) {
        self.faults.lock().cut.insert((from, to));
    }

    /// Sets the packet faults on all links.
    pub(crate) fn packet_faults(&self, packet_faults: PacketFaults) {
        self.faults.lock().packet_faults = packet_faults;
    }

    /// Undoes every [`cut`](Self::cut).
    pub(crate) fn reconnect(&self) {
        self.faults.lock().cut.clear();
    }

    /// Limits the rate of the packets to one broker.
    pub(super) fn slow_down(&self, link: SlowLink) {
        self.faults.lock().bottleneck = Some(Bottleneck::new(link, clock::now()));
    }

    /// Removes that limit, and returns what has arrived at it.
    pub(super) fn speed_up(&self) -> LinkTraffic {
        let removed = self.faults.lock().bottleneck.take();
        removed.map_or_else(LinkTraffic::default, |bottleneck| bottleneck.traffic)
    }

    /// The error of a relay that has ended. The results of the test are invalid then.
    pub(crate) fn broken(&self) -> Option<Failure> {
        let ended = || relay_failure(io::Error::other("a thread of the relay has ended"));
        self.relay.has_ended().then(ended)
    }
}

impl NetworkFaults {
    fn action(&mut self, link: (u16, u16), bytes: usize, random: &mut Random) -> PacketAction {
        let PacketFaults {
            lost,
            doubled,
            late,
        } = self.packet_faults;
        let bottleneck = self.bottleneck.as_mut();
        if self.cut.contains(&link) || random.percent(lost) {
            PacketAction::Lost
        } else if let Some(slow) = bottleneck.filter(|slow| slow.link.broker == link.1) {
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
    use tokio::net::UdpSocket;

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
        let two = std::net::UdpSocket::bind(network.listener[&2]).unwrap();
        quorate_net::platform::enlarge_buffers(&two, 8 << 20).unwrap();
        two.set_nonblocking(true).unwrap();
        let two = UdpSocket::from_std(two).unwrap();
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
        let action = |link| network.faults.lock().action(link, 1, &mut Random::new(1));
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
