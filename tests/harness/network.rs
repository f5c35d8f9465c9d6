//! A network of namespaces for brokers and client, whose links can be cut or narrowed.
//!
//! The machine's own network is not changed: the bridge is in the client's namespace.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::platform::enter_network;

/// The host number of the client.
pub const CLIENT: u16 = 254;
const SUBNET: &str = "10.77.0";
const SUBNET_V6: &str = "fd77:";
const UDP_HEADER_BYTES: u16 = 8;

static NETWORKS: AtomicU32 = AtomicU32::new(0);
static COUNTERS: AtomicU32 = AtomicU32::new(0);

/// The client and hosts numbered from 1. Dropping this removes the namespaces.
#[derive(Debug)]
pub struct Network {
    prefix: String,
    hosts: u16,
    is_ipv6: bool,
}

/// Counts datagrams that arrive at a host, until [`Network::heal`].
#[derive(Debug)]
pub struct DatagramCounter {
    space: String,
    name: String,
}

impl DatagramCounter {
    /// Their number so far.
    #[must_use]
    pub fn datagrams(&self) -> u64 {
        let listed = nft(&self.space, &format!("list counter inet cut {}", self.name));
        let mut words = listed.split_whitespace();
        words.find(|word| *word == "packets");
        words.next().unwrap().parse().unwrap()
    }
}

impl Network {
    /// Builds the network and moves the calling thread into the client's namespace, so that its new
    /// sockets belong to the client.
    ///
    /// # Errors
    /// This machine lacks a tool or privilege; the text says which.
    pub fn build(hosts: u16) -> Result<Self, String> {
        let number = NETWORKS.fetch_add(1, Ordering::Relaxed);
        let network = Self {
            prefix: format!("qrt{}-{number}", std::process::id()),
            hosts,
            is_ipv6: false,
        };
        run("nft", &["--version"])?;
        network.add_client()?;
        for host in 1..=hosts {
            network.add_broker(host)?;
        }
        network.enter(CLIENT)?;
        Ok(network)
    }

    /// Gives every link this MTU. The interfaces split GSO batches, as a network card does, so that
    /// filters see single datagrams.
    ///
    /// # Errors
    /// As for [`Self::build`].
    pub fn with_mtu(self, mtu: u16) -> Result<Self, String> {
        for host in 1..=self.hosts {
            self.ip(CLIENT, &format!("link set to{host} mtu {mtu}"))?;
        }
        for (host, link) in self.interfaces() {
            self.ip(host, &format!("link set {link} mtu {mtu} gso_max_segs 1"))?;
        }
        Ok(self)
    }

    /// Gives every host an IPv6 address, on which its broker then listens.
    ///
    /// # Errors
    /// As for [`Self::build`].
    pub fn with_ipv6(mut self) -> Result<Self, String> {
        self.is_ipv6 = true;
        for (host, link) in self.interfaces() {
            let address = self.address_of(host);
            self.ip(host, &format!("addr add {address}/64 dev {link} nodad"))?;
        }
        Ok(self)
    }

    /// The address on which a host's broker listens.
    pub(crate) fn address_of(&self, host: u16) -> String {
        if self.is_ipv6 {
            format!("{SUBNET_V6}:{host}")
        } else {
            Self::address(host)
        }
    }

    /// A host's IPv4 address.
    #[must_use]
    pub fn address(host: u16) -> String {
        format!("{SUBNET}.{host}")
    }

    /// Drops all packets from one host to another; the other direction still works.
    pub fn cut(&self, from: u16, to: u16) {
        let rule = format!("add rule inet cut in {} drop", self.sent_by(from));
        nft(&self.space(to), &rule);
    }

    /// Silently drops all datagrams with a larger payload. Needs [`Self::with_mtu`].
    pub fn drop_larger_than(&self, payload: u16) {
        let length = payload + UDP_HEADER_BYTES;
        let rule = format!("insert rule inet cut in udp length > {length} drop");
        for (host, _) in self.interfaces() {
            nft(&self.space(host), &rule);
        }
    }

    /// Counts the datagrams with such a payload from one host to another. Needs
    /// [`Self::with_mtu`].
    #[must_use]
    pub fn count(&self, from: u16, to: u16, payloads: &RangeInclusive<u16>) -> DatagramCounter {
        let name = format!("seen{}", COUNTERS.fetch_add(1, Ordering::Relaxed));
        let [least, most] = [payloads.start(), payloads.end()].map(|end| end + UDP_HEADER_BYTES);
        let (space, source) = (self.space(to), self.sent_by(from));
        let rule = format!(
            "add counter inet cut {name}; add rule inet cut in {source} \
             udp length >= {least} udp length <= {most} counter name {name}"
        );
        nft(&space, &rule);
        DatagramCounter { space, name }
    }

    /// Cuts both directions between two hosts.
    pub fn cut_both_ways(&self, one: u16, other: u16) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Cuts a broker off from the other brokers; clients still reach it.
    pub fn isolate(&self, host: u16) {
        for other in (1..=self.hosts).filter(|other| *other != host) {
            self.cut_both_ways(host, other);
        }
    }

    /// Restores all links.
    pub fn heal(&self) {
        for host in (1..=self.hosts).chain([CLIENT]) {
            let space = self.space(host);
            let flush = [
                "netns", "exec", &space, "nft", "flush", "chain", "inet", "cut", "in",
            ];
            run("ip", &flush).unwrap();
        }
    }

    /// Sends all packets of a host through a bottleneck in each direction, which drops those that
    /// would wait longer than `queue`. It lies one hop away, as in a modem: the host's own
    /// interface would tell TCP of each drop at once.
    ///
    /// The interface before each queue splits GSO batches, as a network card does. Otherwise `tbf`
    /// drops a batch as one packet, and with it both probes that QUIC sends after a timeout.
    ///
    /// # Errors
    /// As for [`Self::build`].
    pub fn limit_rate(
        &self,
        host: u16,
        bytes_per_second: u32,
        queue: Duration,
    ) -> Result<(), String> {
        let space = self.space(CLIENT);
        let apply = |program: &str, line: String| {
            let words = ["-n", &space].into_iter().chain(line.split(' '));
            run(program, &words.collect::<Vec<_>>())
        };
        for line in [
            // With ARP it would answer for the client's address, which is in the same namespace.
            format!("link add modem{host} arp off up type bridge"),
            format!("link add out{host} type veth peer name in{host}"),
            format!("link set to{host} master modem{host}"),
            format!("link set out{host} master modem{host} up"),
            format!("link set in{host} master bridge gso_max_segs 1 up"),
        ] {
            apply("ip", line)?;
        }
        self.ip(host, "link set uplink gso_max_segs 1")?;
        let millis = queue.as_millis();
        let bucket = format!("tbf rate {bytes_per_second}bps burst 8k latency {millis}ms");
        apply("tc", format!("qdisc add dev out{host} root {bucket}"))?;
        apply("tc", format!("qdisc add dev to{host} root {bucket}"))
    }

    /// The command prefix that runs a program on a host.
    pub(crate) fn command_prefix(&self, host: u16) -> Vec<OsString> {
        let space = self.space(host);
        ["ip", "netns", "exec", &space].map(OsString::from).to_vec()
    }

    /// The condition of a filter that matches the packets of a host.
    fn sent_by(&self, host: u16) -> String {
        let family = if self.is_ipv6 { "ip6" } else { "ip" };
        format!("{family} saddr {}", self.address_of(host))
    }

    /// Each host with the interface that has its address.
    fn interfaces(&self) -> impl Iterator<Item = (u16, &'static str)> {
        let brokers = (1..=self.hosts).map(|host| (host, "uplink"));
        brokers.chain([(CLIENT, "bridge")])
    }

    fn ip(&self, host: u16, line: &str) -> Result<(), String> {
        let line = format!("-n {} {line}", self.space(host));
        run("ip", &line.split(' ').collect::<Vec<_>>())
    }

    fn space(&self, host: u16) -> String {
        format!("{}-{host}", self.prefix)
    }

    fn add_client(&self) -> Result<(), String> {
        let space = self.space(CLIENT);
        run("ip", &["netns", "add", &space])?;
        let address = format!("{}/24", Self::address(CLIENT));
        run(
            "ip",
            &["-n", &space, "link", "add", "bridge", "type", "bridge"],
        )?;
        run(
            "ip",
            &["-n", &space, "addr", "add", &address, "dev", "bridge"],
        )?;
        run("ip", &["-n", &space, "link", "set", "bridge", "up"])?;
        run("ip", &["-n", &space, "link", "set", "lo", "up"])?;
        filter(&space)
    }

    fn add_broker(&self, host: u16) -> Result<(), String> {
        let space = self.space(host);
        let client = self.space(CLIENT);
        let link = format!("to{host}");
        let address = format!("{}/24", Self::address(host));
        run("ip", &["netns", "add", &space])?;
        run(
            "ip",
            &[
                "-n", &client, "link", "add", &link, "type", "veth", "peer", "name", "uplink",
                "netns", &space,
            ],
        )?;
        run(
            "ip",
            &["-n", &client, "link", "set", &link, "master", "bridge"],
        )?;
        run("ip", &["-n", &client, "link", "set", &link, "up"])?;
        run(
            "ip",
            &["-n", &space, "addr", "add", &address, "dev", "uplink"],
        )?;
        run("ip", &["-n", &space, "link", "set", "uplink", "up"])?;
        run("ip", &["-n", &space, "link", "set", "lo", "up"])?;
        filter(&space)
    }

    /// Moves the calling thread to a host, to which its new sockets and processes then belong.
    ///
    /// # Errors
    /// As for [`Self::build`].
    pub fn enter(&self, host: u16) -> Result<(), String> {
        let path = format!("/run/netns/{}", self.space(host));
        enter_network(&path).map_err(|error| format!("{path}: {error}"))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let hosts: BTreeSet<_> = (1..=self.hosts).chain([CLIENT]).collect();
        for host in hosts {
            let space = self.space(host);
            if let Err(why) = run("ip", &["netns", "del", &space]) {
                eprintln!("could not remove the namespace {space}: {why}");
            }
        }
    }
}

/// Adds a table whose only chain filters all incoming packets.
fn filter(space: &str) -> Result<(), String> {
    let chain = "add table inet cut; \
                 add chain inet cut in { type filter hook input priority 0; policy accept; }";
    run("ip", &["netns", "exec", space, "nft", chain])
}

/// Runs commands of `nft` in a namespace, and returns what they print.
fn nft(space: &str, commands: &str) -> String {
    output("ip", &["netns", "exec", space, "nft", commands]).unwrap()
}

fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    output(program, arguments).map(drop)
}

fn output(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(arguments).output();
    match output {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into()),
        Ok(output) => {
            let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            Err(format!("{program} {}: {said}", arguments.join(" ")))
        }
        Err(error) => Err(format!("{program}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::{SocketAddr, UdpSocket};
    use std::thread;

    use super::*;
    use crate::could_not_run;

    /// Starts a host that returns every packet to its sender.
    fn echo(network: &Network, host: u16) -> thread::JoinHandle<()> {
        let path = format!("/run/netns/{}", network.space(host));
        let bound = std::sync::Arc::new(std::sync::Barrier::new(2));
        let ready = std::sync::Arc::clone(&bound);
        let echo = thread::spawn(move || {
            enter_network(&path).unwrap();
            let socket = UdpSocket::bind("0.0.0.0:7").unwrap();
            ready.wait();
            let mut packet = [0; 8];
            loop {
                let (length, from) = socket.recv_from(&mut packet).unwrap();
                socket.send_to(&packet[..length], from).unwrap();
                if length == 0 {
                    break;
                }
            }
        });
        bound.wait();
        echo
    }

    fn answers(host: u16, timeout: Duration) -> bool {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.set_read_timeout(Some(timeout)).unwrap();
        let to: SocketAddr = format!("{}:7", Network::address(host)).parse().unwrap();
        socket.send_to(b"ping", to).unwrap();
        loop {
            match socket.recv_from(&mut [0; 8]).map_err(|error| error.kind()) {
                Ok(_) => return true,
                Err(ErrorKind::WouldBlock) => return false,
                // A read with a timeout is not restarted after a signal, and other tests' programs
                // send one when they end.
                Err(ErrorKind::Interrupted) => {}
                Err(other) => panic!("the answer of host {host}: {other}"),
            }
        }
    }

    #[test]
    fn link_drops_packets_in_the_cut_direction_until_healed() {
        let name = "link_drops_packets_in_the_cut_direction_until_healed";
        let network = match Network::build(2) {
            Ok(network) => network,
            Err(why) => return could_not_run(name, &why),
        };
        let long = Duration::from_secs(10);
        let short = Duration::from_millis(100);
        let echoes = [echo(&network, 1), echo(&network, 2)];
        assert!(answers(1, long) && answers(2, long));
        network.cut(CLIENT, 1);
        assert!(!answers(1, short) && answers(2, long));
        network.heal();
        network.cut(2, CLIENT);
        assert!(answers(1, long) && !answers(2, short));
        network.heal();
        assert!(answers(1, long) && answers(2, long));
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        for (host, echo) in (1..).zip(echoes) {
            let to = format!("{}:7", Network::address(host));
            socket.send_to(b"", to).unwrap();
            echo.join().unwrap();
        }
    }
}
