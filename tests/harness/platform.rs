//! What differs between Linux and macOS.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;

/// Takes a lock that is released when its process dies. It is an abstract socket, which like a port
/// belongs to the network namespace.
#[cfg(target_os = "linux")]
pub(crate) fn try_lock(name: &str) -> Option<OwnedFd> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    let address = SocketAddr::from_abstract_name(name).unwrap();
    UnixDatagram::bind_addr(&address).ok().map(OwnedFd::from)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn try_lock(name: &str) -> Option<OwnedFd> {
    let file = File::create(std::env::temp_dir().join(name)).unwrap();
    file.try_lock().is_ok().then(|| file.into())
}

/// Whether no socket in the calling thread's network namespace has one of these ports.
///
/// It does not try to bind them: a program that another thread starts meanwhile would inherit the
/// socket, and keep the port for a moment after this returns.
#[cfg(target_os = "linux")]
pub(crate) fn are_unbound(ports: Range<u16>) -> bool {
    const TIME_WAIT: &str = "06";
    let has_port = |socket: &str| {
        let columns: Vec<_> = socket.split_whitespace().collect();
        let (_, port) = columns[1].split_once(':').unwrap();
        columns[3] != TIME_WAIT && ports.contains(&u16::from_str_radix(port, 16).unwrap())
    };
    ["udp", "udp6", "tcp", "tcp6"].iter().all(|table| {
        match std::fs::read_to_string(format!("/proc/thread-self/net/{table}")) {
            Ok(sockets) => !sockets.lines().skip(1).any(has_port),
            // A kernel without IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound && table.ends_with('6') => true,
            Err(error) => panic!("the kernel's table {table}: {error}"),
        }
    })
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn are_unbound(mut ports: Range<u16>) -> bool {
    use std::net::{Ipv4Addr, TcpListener, UdpSocket};
    ports.all(|port| {
        let address = (Ipv4Addr::LOCALHOST, port);
        UdpSocket::bind(address).is_ok() && TcpListener::bind(address).is_ok()
    })
}

/// Moves the calling thread into the network namespace with this file.
#[cfg(target_os = "linux")]
pub(crate) fn enter_network(path: &str) -> io::Result<()> {
    use std::os::fd::AsFd;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
    let space = File::open(path)?;
    Ok(move_into_link_name_space(
        space.as_fd(),
        Some(LinkNameSpaceType::Network),
    )?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn enter_network(_path: &str) -> io::Result<()> {
    Err(io::Error::other("only Linux has network namespaces"))
}
