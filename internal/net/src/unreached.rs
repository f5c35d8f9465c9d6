//! Why nothing answers at a name.
//!
//! A QUIC socket serves many addresses, so it drops the errors of its sends and receives no ICMP
//! messages. A probe is a connected socket, to which the kernel reports both.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use std::{fmt, io};

use quinn::udp::UdpSocketState;

use crate::platform::is_too_large;

/// As large as the first datagram of QUIC. A broker discards it.
const PROBE: [u8; 1_200] = [0; 1_200];
/// Hosts send about one ICMP message per second, and a handshake competes for them.
const PROBES: u32 = 4;

/// Why an address does not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Datagrams leave this machine, and nothing comes back.
    Silence,
    /// This machine has no route.
    NoRoute,
    /// This machine refuses to send.
    LocalFirewall,
    /// ICMP says that the port is closed.
    ClosedPort,
    /// ICMP says that the host cannot or may not be reached.
    Rejected,
    /// The path does not carry the smallest datagrams that QUIC needs.
    SmallMtu,
    /// Another error of a socket.
    Socket(String),
}

/// Why no address of a name has answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreached {
    /// The addresses that were tried; none if no lookup has succeeded.
    pub addresses: Vec<(SocketAddr, Cause)>,
    /// Why the last lookup has failed.
    pub lookup_failure: Option<String>,
}

impl fmt::Display for Unreached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |(address, cause): &(SocketAddr, Cause)| match cause {
            Cause::Silence => format!("{address} is silent"),
            Cause::NoRoute => format!("this machine has no route to {}", address.ip()),
            Cause::LocalFirewall => format!("a firewall on this machine blocks UDP to {address}"),
            Cause::ClosedPort => {
                format!("nothing listens at {address}, or a firewall rejects UDP to it (ICMP)")
            }
            Cause::Rejected => format!("a router or firewall rejects UDP to {address} (ICMP)"),
            Cause::SmallMtu => format!("the MTU of the path to {} is too small", address.ip()),
            Cause::Socket(error) => format!("cannot send to {address}: {error}"),
        };
        let mut parts: Vec<_> = self.addresses.iter().map(describe).collect();
        match &self.lookup_failure {
            Some(why) if parts.is_empty() => parts.push(why.clone()),
            Some(why) => parts.push(format!(
                "the name may have other addresses now, but its lookup failed: {why}"
            )),
            None => {}
        }
        f.write_str(&parts.join("; "))
    }
}

/// The address that lets the system choose the source of datagrams to `to`.
#[must_use]
pub fn any_source(to: IpAddr) -> SocketAddr {
    match to {
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

/// Sends datagrams to a silent address for at most `time`, until the kernel reports an error.
pub(crate) async fn probe(to: SocketAddr, time: Duration) -> Cause {
    let probing = async {
        let socket = UdpSocket::bind(any_source(to.ip()))?;
        // Forbids fragments, as on a QUIC socket.
        UdpSocketState::new((&socket).into())?;
        socket.connect(to)?;
        for _ in 0..PROBES {
            socket.send(&PROBE)?;
            tokio::time::sleep(time / PROBES).await;
            if let Some(error) = socket.take_error()? {
                return Ok(reported(&error));
            }
        }
        Ok(Cause::Silence)
    };
    probing.await.unwrap_or_else(|error| refused(&error))
}

/// The cause of a send that the kernel has refused.
fn refused(error: &io::Error) -> Cause {
    use io::ErrorKind::{AddrNotAvailable, HostUnreachable, NetworkUnreachable, PermissionDenied};
    match error.kind() {
        NetworkUnreachable | HostUnreachable | AddrNotAvailable => Cause::NoRoute,
        PermissionDenied => Cause::LocalFirewall,
        _ if is_too_large(error) => Cause::SmallMtu,
        _ => Cause::Socket(error.to_string()),
    }
}

/// The cause of an ICMP message.
fn reported(error: &io::Error) -> Cause {
    match error.kind() {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => Cause::ClosedPort,
        _ if is_too_large(error) => Cause::SmallMtu,
        _ => Cause::Rejected,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn probe_tells_a_closed_port_from_a_silent_one() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        assert_eq!(probe(address, Duration::ZERO).await, Cause::Silence);
        for _ in 0..PROBES {
            assert_eq!(socket.recv(&mut [0; 2_000]).unwrap(), PROBE.len());
        }
        if cfg!(target_os = "linux") {
            // The port stays taken, but is closed for every other sender.
            socket.connect(address).unwrap();
            let cause = probe(address, Duration::from_secs(4)).await;
            assert_eq!(cause, Cause::ClosedPort);
        }
    }

    #[test]
    fn errors_of_the_kernel_name_their_cause() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let to = socket.local_addr().unwrap();
        let too_large = socket.send_to(&vec![0; 65_535], to).unwrap_err();
        assert_eq!(refused(&too_large), Cause::SmallMtu);
        assert_eq!(reported(&too_large), Cause::SmallMtu);
        let denied = io::ErrorKind::PermissionDenied.into();
        assert_eq!(refused(&denied), Cause::LocalFirewall);
        assert_eq!(reported(&denied), Cause::Rejected);
        let unreachable = io::ErrorKind::HostUnreachable.into();
        assert_eq!(refused(&unreachable), Cause::NoRoute);
        assert_eq!(reported(&unreachable), Cause::Rejected);
    }
}
