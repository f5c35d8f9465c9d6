//! Ports for programs that bind them later, or bind them again after a restart.

use std::fmt;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::platform::{are_unbound, try_lock};

/// The kernel chooses ports from 32,768 and `quorate dev` from 12,000, so only a test can take
/// these.
const FIRST_PORT: u16 = 10_000;
/// A broker that is given one port also uses the next for its peers, and the fourth for its
/// gateway.
const BLOCK_PORTS: u16 = 4;
const BLOCKS: u16 = 500;

/// Blocks are tried in turn, so that packets for the brokers of a finished test do not reach those
/// of the next.
static BLOCKS_TRIED: AtomicU32 = AtomicU32::new(0);

/// Four consecutive ports that no other test gets while this exists, in whichever process it runs.
/// Displayed as the first one.
#[derive(Debug)]
pub struct ReservedPorts {
    first: u16,
    _lock: OwnedFd,
}

impl ReservedPorts {
    /// Reserves a block.
    #[must_use]
    pub fn take() -> Self {
        let mut blocks = (0..BLOCKS).map(|_| {
            let turn = std::process::id() + BLOCKS_TRIED.fetch_add(1, Ordering::Relaxed);
            u16::try_from(turn % u32::from(BLOCKS)).unwrap()
        });
        let reserved = blocks.find_map(|block| Self::at(FIRST_PORT + block * BLOCK_PORTS));
        reserved.expect("a block of ports is free")
    }

    fn at(first: u16) -> Option<Self> {
        let lock = try_lock(&format!("quorate-test-ports-{first}"))?;
        // A service of the machine may have one of these ports, or a process of a finished test
        // that is still exiting.
        are_unbound(first..first + BLOCK_PORTS).then_some(Self { first, _lock: lock })
    }

    /// The first port.
    #[must_use]
    pub const fn first(&self) -> u16 {
        self.first
    }
}

impl fmt::Display for ReservedPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.first.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, UdpSocket};
    use std::process::Command;

    use super::*;

    #[test]
    fn reserved_ports_can_be_bound_but_not_reserved_again() {
        let ports = ReservedPorts::take();
        assert!(ReservedPorts::at(ports.first()).is_none());
        UdpSocket::bind((Ipv4Addr::LOCALHOST, ports.first())).unwrap();
    }

    #[test]
    fn block_with_a_bound_port_is_not_free() {
        let ports = [(); 2].map(|()| ReservedPorts::take());
        let blocks = ports
            .each_ref()
            .map(|one| one.first..one.first + BLOCK_PORTS);
        let _udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, blocks[0].start + 1)).unwrap();
        let _tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, blocks[1].end - 1)).unwrap();
        assert_eq!(blocks.map(are_unbound), [false, false]);
    }

    #[test]
    fn reserved_ports_can_be_bound_while_other_threads_start_programs() {
        let start_programs = || (0..200).all(|_| Command::new("true").status().unwrap().success());
        let starting = std::thread::spawn(start_programs);

        // A program could also inherit a socket that this test has closed.
        let mut bound = Vec::new();
        while !starting.is_finished() && bound.len() < 50 {
            let ports = ReservedPorts::take();
            let last = (Ipv4Addr::LOCALHOST, ports.first() + BLOCK_PORTS - 1);
            bound.push(UdpSocket::bind(last).unwrap());
        }

        assert!(starting.join().unwrap());
    }
}
