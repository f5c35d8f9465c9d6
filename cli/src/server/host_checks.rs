//! Checks the machine of a broker: its configuration, certificates, names, disk and UDP sockets.

use std::fs::File;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use quorate_broker::InitMode;
use quorate_broker::config::Config;
use quorate_broker::transport::dropped_packets;

use crate::invocation::Invocation;
use crate::output::check::Check;
use crate::process::{clock, platform};
use crate::server::config::{DEFAULT_FILE, read_config};
use crate::server::verification::{CERTIFICATE, Finding};
use crate::server::{first_start, verification};

/// Brokers ask for socket buffers of this size.
const BUFFER_BYTES: u64 = 8 << 20;
const BUFFERS: [&str; 2] = ["rmem_max", "wmem_max"];
const FLUSHES: usize = 20;
/// Above this median flush time, the disk check warns: every acknowledgement waits for a flush.
const FLUSH_TIME_MAX: Duration = Duration::from_millis(20);

/// Checks the host of the broker with this configuration file. Without `file`, uses the default
/// file if it exists.
pub(crate) fn examine(file: Option<&Path>, invocation: &Invocation) -> Vec<Check> {
    let path = file.unwrap_or_else(|| Path::new(DEFAULT_FILE));
    let name = "configuration";
    match File::open(path) {
        Err(_) if file.is_none() && !path.exists() => return Vec::new(),
        Err(error) if file.is_none() && error.kind() == io::ErrorKind::PermissionDenied => {
            let detail = format!("{} can be read by root only", path.display());
            let help = "run this as root, or name another file with --config FILE";
            return vec![Check::skip(name, detail).with_help(help)];
        }
        _ => {}
    }
    let config = match read_config(Some(path), &invocation.overrides) {
        Ok(config) => config,
        Err(problems) => return vec![Check::fail(name, problems)],
    };
    let found = format!("{} of broker {}", path.display(), config.node.name);
    let mut checks = vec![Check::ok(name, found)];
    checks.extend(of_broker(&config));
    checks.push(flushes(&config.node.data_dir));
    checks
}

/// The checks that do not disturb a running broker.
pub(crate) fn of_broker(config: &Config) -> Vec<Check> {
    let findings = verification::findings(config, first_start::mode(config, InitMode::Open));
    let mut checks: Vec<_> = findings.into_iter().map(of_start).collect();
    checks.push(membership(config));
    let listeners = &config.listeners;
    for (plane, bound, advertised) in [
        ("client", listeners.client, &listeners.advertise_client),
        ("peer", listeners.peer, &listeners.advertise_peer),
    ] {
        checks.extend(
            advertised
                .iter()
                .map(|address| advertised_address(plane, bound, address)),
        );
        // The configuration does not say which port the system has chosen.
        if bound.port() != 0 {
            checks.push(listener(plane, bound));
        }
    }
    checks.push(socket_buffers());
    checks
}

fn of_start((name, found): Finding) -> Check {
    match found {
        Err(failure) => Check::from_failure(name, &failure),
        // The broker starts, but its clients refuse it.
        Ok(Some((problem, help))) if name == CERTIFICATE => {
            Check::fail(name, problem).with_help(help)
        }
        Ok(Some((problem, help))) => Check::warn(name, problem).with_help(help),
        Ok(None) if name == CERTIFICATE => Check::ok(name, "valid, and belongs to this broker"),
        Ok(None) => Check::ok(name, "valid for the next start"),
    }
}

/// Without the file, the broker cannot distinguish a lost disk from its first start.
fn membership(config: &Config) -> Check {
    let name = "membership";
    let file = quorate_broker::membership_file(config);
    let shown = file.display();
    if file.starts_with(&config.node.data_dir) {
        return Check::warn(
            name,
            format!("{shown} would be lost together with the data"),
        )
        .with_help("set node.state_dir to a directory on another disk");
    }
    if file.exists() {
        Check::ok(name, format!("recorded in {shown}"))
    } else {
        Check::warn(name, format!("{shown} does not exist"))
            .with_help("a running broker writes it; it must be able to write node.state_dir")
    }
}

/// Other machines connect to this address, so it must resolve to the listener.
fn advertised_address(plane: &str, bound: SocketAddr, advertised: &str) -> Check {
    let name = format!("{plane} address");
    let found: Vec<_> = match advertised.to_socket_addrs() {
        Ok(found) => found.map(|address| address.ip()).collect(),
        Err(error) => {
            return Check::fail(
                name,
                format!("{advertised} cannot be resolved on this machine: {error}"),
            )
            .with_help("correct the name in the DNS or in /etc/hosts");
        }
    };
    let shown: Vec<_> = found.iter().map(ToString::to_string).collect();
    let detail = format!("{advertised} is {}", shown.join(", "));
    if bound.is_ipv4() && !found.iter().any(|address| address.is_ipv4()) {
        let port = bound.port();
        return Check::fail(
            name,
            format!("{detail}, but the broker listens on IPv4 only"),
        )
        .with_help(format!("set listeners.{plane} = \"[::]:{port}\""));
    }
    if !bound.ip().is_loopback() && found.iter().all(|address| address.is_loopback()) {
        return Check::warn(name, detail)
            .with_help("on other machines, the name must resolve to this machine's address");
    }
    Check::ok(name, detail)
}

/// Whether a process listens on the address, and whether its socket drops packets.
fn listener(plane: &str, bound: SocketAddr) -> Check {
    let name = format!("{plane} listener");
    let is_taken =
        || UdpSocket::bind(bound).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    match dropped_packets(bound) {
        None if !platform::is_linux() => {
            if is_taken() {
                Check::ok(name, format!("UDP {bound}; only Linux counts lost packets"))
            } else {
                Check::warn(name, format!("no process listens on UDP {bound}"))
                    .with_help("start the broker: quorate serve")
            }
        }
        None => Check::warn(name, format!("no process listens on UDP {bound}"))
            .with_help("start the broker: systemctl start quorate; its log: journalctl -u quorate"),
        Some(0) => Check::ok(name, format!("UDP {bound}, no packet lost in its buffer")),
        Some(lost) => Check::warn(name, format!("UDP {bound}, {lost} packets lost"))
            .with_help("the socket buffer was full: see the check of UDP buffers"),
    }
}

fn socket_buffers() -> Check {
    let name = "UDP buffers";
    if !platform::is_linux() {
        return granted_buffers(name);
    }
    let small = |setting: &&str| {
        let text = fs::read_to_string(format!("/proc/sys/net/core/{setting}"));
        let size = text.ok().and_then(|text| text.trim().parse().ok());
        size.is_some_and(|size: u64| size < BUFFER_BYTES)
    };
    let small: Vec<_> = BUFFERS
        .into_iter()
        .filter(|setting| small(setting))
        .collect();
    if small.is_empty() {
        return Check::ok(name, "large enough");
    }
    let settings: Vec<_> = small
        .iter()
        .map(|setting| format!("net.core.{setting}"))
        .collect();
    let commands: Vec<_> = settings
        .iter()
        .map(|name| format!("{name}={BUFFER_BYTES}"))
        .collect();
    Check::warn(name, format!("less than 8 MiB: {}", settings.join(", ")))
        .with_help(format!("sysctl -w {}", commands.join(" ")))
}

/// Asks for the buffers of a broker, on a system that does not list its limits in `/proc`.
fn granted_buffers(name: &'static str) -> Check {
    let granted = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
        .and_then(|socket| quorate_net::platform::enlarge_buffers(&socket, BUFFER_BYTES));
    match granted.map(|[receive, send]| receive.min(send)) {
        Ok(BUFFER_BYTES..) => Check::ok(name, "large enough"),
        Ok(bytes) => Check::warn(name, format!("less than 8 MiB: {bytes} bytes")).with_help(
            format!("sysctl -w kern.ipc.maxsockbuf={}", 2 * BUFFER_BYTES),
        ),
        Err(error) => Check::fail(name, format!("cannot set up a UDP socket: {error}")),
    }
}

/// Measures how long the disk takes to flush: every acknowledgement waits for that.
fn flushes(data: &Path) -> Check {
    let name = "disk";
    let measured = measure(data);
    let (half, longest) = match measured {
        Ok(times) => times,
        Err(error) => {
            return Check::fail(name, format!("cannot write to {}: {error}", data.display()))
                .with_help("check that it exists, belongs to the broker's user and has space");
        }
    };
    let millis = |time: Duration| time.as_secs_f64() * 1000.0;
    let detail = format!(
        "flush time: median {:.1} ms, maximum {:.1} ms",
        millis(half),
        millis(longest)
    );
    if half <= FLUSH_TIME_MAX {
        return Check::ok(name, detail);
    }
    Check::warn(name, detail)
        .with_help("every acknowledgement waits for a flush: use a faster disk")
}

fn measure(data: &Path) -> io::Result<(Duration, Duration)> {
    let path = data.join(format!("doctor-{}.tmp", std::process::id()));
    let mut file = File::create_new(&path)?;
    let flush = |file: &mut File| {
        let began = clock::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        Ok(clock::since(began))
    };
    let times: io::Result<Vec<_>> = (0..FLUSHES).map(|_| flush(&mut file)).collect();
    fs::remove_file(&path)?;
    let mut times = times?;
    times.sort_unstable();
    let at = |index: usize| times.get(index).copied().unwrap_or_default();
    Ok((at(FLUSHES / 2), at(FLUSHES - 1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::check::Status;

    #[test]
    fn advertised_address_must_lead_to_the_listener() {
        let check = |bound: &str, advertised| {
            advertised_address("peer", bound.parse().unwrap(), advertised).status
        };
        assert_eq!(check("0.0.0.0:1", "192.0.2.1:1"), Status::Ok);
        assert_eq!(check("0.0.0.0:1", "127.0.0.1:1"), Status::Warn);
        assert_eq!(check("127.0.0.1:1", "127.0.0.1:1"), Status::Ok);
        assert_eq!(check("0.0.0.0:1", "[2001:db8::1]:1"), Status::Fail);
        assert_eq!(check("[::]:1", "[2001:db8::1]:1"), Status::Ok);
        assert_eq!(check("0.0.0.0:1", "no such host:1"), Status::Fail);
    }

    #[test]
    fn dir_that_cannot_be_written_fails() {
        let directory = tempfile::tempdir().unwrap();
        let writable = flushes(directory.path()).status;
        assert!(matches!(writable, Status::Ok | Status::Warn));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert_eq!(
            flushes(&directory.path().join("absent")).status,
            Status::Fail
        );
    }
}
