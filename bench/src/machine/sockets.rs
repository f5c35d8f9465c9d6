//! UDP on this machine: the process that owns an address, and the datagrams sent.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use quorate_net::platform::is_linux;

use crate::machine::portable;

/// The processes with UDP sockets at these addresses; `None` for a process on another machine, or
/// one whose open files this user may not read.
pub(crate) fn owners(addresses: &[SocketAddr]) -> Vec<Option<u32>> {
    let holders = if is_linux() {
        holders_by_proc(addresses)
    } else {
        let sockets = portable::udp_sockets();
        let each = addresses.iter();
        each.map(|address| bound_to(&sockets, *address)).collect()
    };
    let owner = |(holder, address): (Option<u32>, &SocketAddr)| {
        holder.map(|pid| relayed_broker(pid, *address).unwrap_or(pid))
    };
    holders.into_iter().zip(addresses).map(owner).collect()
}

fn holders_by_proc(addresses: &[SocketAddr]) -> Vec<Option<u32>> {
    let tables = ["/proc/net/udp", "/proc/net/udp6"].map(std::fs::read_to_string);
    let sockets: Vec<_> = tables
        .iter()
        .flatten()
        .flat_map(|text| parse(text))
        .collect();
    let inodes: Vec<_> = addresses
        .iter()
        .map(|address| bound_to(&sockets, *address))
        .collect();
    let holders = if inodes.iter().any(Option::is_some) {
        holders()
    } else {
        BTreeMap::new()
    };
    let holder = |inode: Option<u64>| holders.get(&inode?).copied();
    inodes.into_iter().map(holder).collect()
}

/// The child of `relay` that advertises `address`. With `--client-rtt`, the socket at a broker's
/// address is its parent's.
fn relayed_broker(relay: u32, address: SocketAddr) -> Option<u32> {
    let setting = format!("listeners.advertise_client={address}");
    if !is_linux() {
        return portable::child_with(relay, &setting);
    }
    let setting = setting + "\0";
    let parent = format!("\nPPid:\t{relay}\n");
    std::fs::read_dir("/proc")
        .ok()?
        .flatten()
        .find_map(|process| {
            let has = |file, text: &str| {
                std::fs::read_to_string(process.path().join(file))
                    .is_ok_and(|all| all.contains(text))
            };
            let pid = process.file_name().to_str()?.parse().ok()?;
            (has("cmdline", &setting) && has("status", &parent)).then_some(pid)
        })
}

/// The UDP datagrams that this machine has sent. Those that the kernel cuts from one buffer count
/// as one.
pub(crate) fn datagrams_sent() -> Option<u64> {
    let table = is_linux().then(|| std::fs::read_to_string("/proc/net/snmp").ok())??;
    let mut rows = table.lines().filter(|line| line.starts_with("Udp: "));
    let mut columns = rows.next()?.split(' ').zip(rows.next()?.split(' '));
    columns
        .find(|(name, _)| *name == "OutDatagrams")?
        .1
        .parse()
        .ok()
}

/// Whether an address belongs to this machine: only then can a socket be bound to it.
fn is_here(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// What is listed for the socket that receives at an address of this machine.
fn bound_to<T: Copy>(sockets: &[(SocketAddr, T)], address: SocketAddr) -> Option<T> {
    let serves = |bound: &SocketAddr| {
        bound.port() == address.port()
            && (bound.ip().is_unspecified() || bound.ip().to_canonical() == address.ip())
    };
    let found = sockets.iter().find(|(bound, _)| serves(bound));
    found
        .filter(|_| is_here(address.ip()))
        .map(|(_, listed)| *listed)
}

/// The address and the inode of each line of `/proc/net/udp`.
fn parse(table: &str) -> impl Iterator<Item = (SocketAddr, u64)> + '_ {
    table.lines().skip(1).filter_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let (address, port) = fields.nth(1)?.split_once(':')?;
        let port = u16::from_str_radix(port, 16).ok()?;
        let inode = fields.nth(7)?.parse().ok()?;
        Some((SocketAddr::new(ip(address)?, port), inode))
    })
}

/// The kernel prints each 32-bit word in native byte order.
fn ip(text: &str) -> Option<IpAddr> {
    let words: Option<Vec<u32>> = (0..text.len())
        .step_by(8)
        .map(|at| u32::from_str_radix(text.get(at..at + 8)?, 16).ok())
        .collect();
    match *words?.as_slice() {
        [word] => Some(Ipv4Addr::from(u32::from_be(word)).into()),
        [a, b, c, d] => {
            let bits = [a, b, c, d].map(u32::from_be);
            let bits = bits
                .iter()
                .fold(0_u128, |bits, word| bits << 32 | u128::from(*word));
            Some(Ipv6Addr::from(bits).into())
        }
        _ => None,
    }
}

/// Process ids by socket inode.
fn holders() -> BTreeMap<u64, u32> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let sockets = processes.filter_map(|process| {
        let pid: u32 = process.file_name().to_str()?.parse().ok()?;
        let open = std::fs::read_dir(process.path().join("fd")).ok()?;
        let inodes = open.flatten().filter_map(|entry| {
            let target = std::fs::read_link(entry.path()).ok()?;
            let inode = target.to_str()?.strip_prefix("socket:[")?;
            inode.strip_suffix(']')?.parse().ok()
        });
        Some(
            inodes
                .map(move |inode: u64| (inode, pid))
                .collect::<Vec<_>>(),
        )
    });
    sockets.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_of_a_local_address_is_found() {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let free = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let here = socket.local_addr().unwrap();
        let unused = free.local_addr().unwrap();
        drop(free);
        let elsewhere = SocketAddr::new(Ipv4Addr::new(192, 0, 2, 1).into(), here.port());
        let found = owners(&[here, elsewhere]);
        assert_eq!(found, [Some(std::process::id()), None]);
        assert!(owners(&[unused])[0] != Some(std::process::id()));
    }

    #[test]
    fn socket_table_has_ipv4_and_ipv6_addresses() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
            12: 0100007F:128B 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 4242 2 0 0\n\
            13: 00000000000000000000000001000000:128C 00000000000000000000000000000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 4243 2 0 0\n";
        let read: Vec<_> = parse(table).collect();
        let expected = [("127.0.0.1:4747", 4242), ("[::1]:4748", 4243)];
        assert_eq!(
            read,
            expected.map(|(address, inode)| (address.parse().unwrap(), inode))
        );
    }
}
