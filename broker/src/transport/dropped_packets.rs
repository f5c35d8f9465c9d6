//! Reads from the kernel how many packets it dropped because a UDP socket's buffer was full.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Where the kernel lists the UDP sockets of this network namespace.
const SOCKETS: [&str; 2] = ["/proc/self/net/udp", "/proc/self/net/udp6"];
/// The column with the local address.
const LOCAL_ADDRESS: usize = 1;

/// How many packets the kernel dropped for the socket bound to this address; `None` if the kernel
/// does not list such a socket.
#[must_use]
pub fn dropped_packets(address: SocketAddr) -> Option<u64> {
    SOCKETS
        .iter()
        .filter_map(|path| crate::platform::read_proc(path))
        .find_map(|list| list.lines().skip(1).find_map(|line| drops(line, address)))
}

/// The last column of a socket's line; `None` if the line is about another address.
fn drops(line: &str, address: SocketAddr) -> Option<u64> {
    let local = line.split_whitespace().nth(LOCAL_ADDRESS)?;
    if parse(local)? != address {
        return None;
    }
    line.split_whitespace().next_back()?.parse().ok()
}

/// Parses an address such as `0100007F:128B`: 32-bit words in the byte order of the machine, then
/// the port.
fn parse(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let word = |at: usize| {
        let digits = host.get(at * 8..(at + 1) * 8)?;
        u32::from_str_radix(digits, 16).ok().map(u32::to_ne_bytes)
    };
    let ip = if host.len() == 8 {
        IpAddr::V4(Ipv4Addr::from(word(0)?))
    } else {
        let mut bytes = [0; 16];
        for (at, place) in bytes.as_chunks_mut().0.iter_mut().enumerate() {
            *place = word(at)?;
        }
        IpAddr::V6(Ipv6Addr::from(bytes))
    };
    Some(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    #[cfg(target_endian = "little")]
    #[test]
    fn kernel_form_of_addresses_is_parsed() {
        let four = "127.0.0.1:4747".parse().ok();
        assert_eq!(parse("0100007F:128B"), four);
        let six = "[::1]:4747".parse().ok();
        assert_eq!(parse("00000000000000000000000001000000:128B"), six);
        for text in ["", ":", "0100007F", "01:1", "0100007F:", "0100007F:1FFFF"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn unread_socket_drops_packets() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        assert_eq!(dropped_packets(address), Some(0));
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        for _ in 0..2_000 {
            sender.send_to(&[0; 8_192], address).unwrap();
        }
        assert!(dropped_packets(address) > Some(0));
    }
}
