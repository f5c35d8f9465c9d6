//! Ports for brokers that a test configures itself.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// Neither the kernel nor `quorate dev` chooses these, so they stay free until the broker binds them.
const FIRST: u32 = 30_000;
const COUNT: u32 = 2_000;

static TAKEN: AtomicU32 = AtomicU32::new(0);

/// A UDP port that is free, as are the next one and the TCP port of its gateway.
pub(crate) fn free_port() -> u16 {
    let is_free = |port| UdpSocket::bind(("127.0.0.1", port)).is_ok();
    let next = |_| {
        let number = std::process::id() % COUNT * 20 + TAKEN.fetch_add(2, Ordering::Relaxed);
        u16::try_from(FIRST + number % COUNT).unwrap()
    };
    let mut ports = (0..COUNT).map(next);
    let free = ports.find(|port| {
        is_free(*port) && is_free(port + 1) && TcpListener::bind(("127.0.0.1", port + 3)).is_ok()
    });
    free.expect("a free port")
}
