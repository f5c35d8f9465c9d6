//! Ports for programs that bind them later, or bind them again after a restart.

use std::io::Read;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{fmt, io};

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
        let lock = crate::platform::try_lock(&format!("quorate-test-ports-{first}"))?;
        are_free(first..first + BLOCK_PORTS).then_some(Self { first, _lock: lock })
    }

    /// The first port.
    #[must_use]
    pub const fn first(&self) -> u16 {
        self.first
    }
}

/// A service of the machine may have one of these ports, or a process of a finished test that is
/// still exiting.
fn are_free(mut ports: Range<u16>) -> bool {
    let (mut reader, writer) = io::pipe().unwrap();

    let all_free = ports.all(|port| {
        let address = (Ipv4Addr::LOCALHOST, port);
        UdpSocket::bind(address).is_ok() && TcpListener::bind(address).is_ok()
    });

    // A process that another thread has started meanwhile keeps these sockets bound until its
    // `exec`. It keeps the pipe open for as long.
    drop(writer);
    reader.read_to_end(&mut Vec::new()).unwrap();
    all_free
}

impl fmt::Display for ReservedPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.first.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn reserved_ports_can_be_bound_but_not_reserved_again() {
        let ports = ReservedPorts::take();
        assert!(ReservedPorts::at(ports.first()).is_none());
        UdpSocket::bind((Ipv4Addr::LOCALHOST, ports.first())).unwrap();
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
