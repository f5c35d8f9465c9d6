//! Checks that a running broker could restart: compares its settings, and runs `quorate serve
//! --check`.
//!
//! The executable is resolved from `argv[0]`, so after an upgrade the check is run by the new
//! version, which is the one that will start.

use std::env;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Output, Stdio};

use quorate_broker::config::Config;
use quorate_broker::{Environment, InitMode, StartError, check_data_dir, knows_peers};
use serde_json::Value;
use tokio::process::Command;

/// Finds changed settings that are valid but would prevent a restart. Only the running broker knows
/// which addresses it has bound, and has the privileges of its service.
pub(crate) fn compare(running: &Config, next: &Config) -> Result<(), String> {
    let node = &next.node;
    let data = next.node.data_dir.display();
    if (node.id, &node.cluster) != (running.node.id, &running.node.cluster) {
        return Err("node.id and node.cluster cannot change".to_owned());
    }
    // A copy of the directory of a running broker would be refused.
    if node.data_dir.canonicalize().ok() != running.node.data_dir.canonicalize().ok() {
        return Err(format!(
            "`node.data_dir` {data} is not the directory in use: stop the broker to move its data"
        ));
    }
    let own = [running.listeners.client, running.listeners.peer];
    for (key, wanted) in [
        ("client", next.listeners.client),
        ("peer", next.listeners.peer),
    ] {
        UdpSocket::bind(probe_address(wanted, &own))
            .map_err(|error| format!("`listeners.{key}` {wanted}: {error}"))?;
    }
    if let Some(wanted) = next.gateway.as_ref().map(|gateway| gateway.listen) {
        let own = Vec::from_iter(running.gateway.as_ref().map(|gateway| gateway.listen));
        TcpListener::bind(probe_address(wanted, &own))
            .map_err(|error| format!("`gateway.listen` {wanted}: {error}"))?;
    }
    Ok(())
}

/// Finds what only a member of a cluster has to fail for, so that `serve --check` accepts it.
pub(crate) fn check_member(running: &Config, next: &Config) -> Result<(), String> {
    let environment = Environment::machine();
    if next.node.name != running.node.name
        && knows_peers(running, &environment).map_err(|error| error.to_string())?
    {
        return Err(
            "node.name cannot change: the other brokers know this one by its name".to_owned(),
        );
    }
    match check_data_dir(next, InitMode::Open, &environment) {
        Err(StartError::NotInitialised(dir)) => Err(format!(
            "`node.data_dir` {} has lost its data",
            dir.display()
        )),
        // `serve --check` reports every other problem, with the version that will start.
        _ => Ok(()),
    }
}

/// The address to test-bind: `wanted`, or port 0 on its host if one of the broker's `own` sockets
/// has bound that port.
fn probe_address(wanted: SocketAddr, own: &[SocketAddr]) -> SocketAddr {
    let overlaps = |own: &SocketAddr| {
        let same_host =
            own.ip() == wanted.ip() || own.ip().is_unspecified() || wanted.ip().is_unspecified();
        same_host && own.port() == wanted.port()
    };
    if own.iter().any(overlaps) {
        SocketAddr::new(wanted.ip(), 0)
    } else {
        wanted
    }
}

/// Runs the check with a broker's configuration file and `--set` flags. The error has the problems
/// as one text.
pub(crate) fn run(
    file: Option<&Path>,
    flags: &[(String, String)],
) -> impl Future<Output = Result<(), String>> + use<> {
    let program = env::args_os().next().unwrap_or_default();
    let mut command = Command::new(&program);
    command.args(["serve", "--check", "--json"]);
    if let Some(file) = file {
        command.arg("--config").arg(file);
    }
    command.args(
        flags
            .iter()
            .map(|(key, value)| format!("--set={key}={value}")),
    );
    command.stdin(Stdio::null()).kill_on_drop(true);
    async move {
        match command.output().await {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => Err(problems(&output)),
            Err(error) => Err(format!("cannot run {}: {error}", program.display())),
        }
    }
}

fn problems(output: &Output) -> String {
    let printed = String::from_utf8_lossy(&output.stderr);
    let problems = printed.lines().filter_map(|line| {
        let Ok(object) = serde_json::from_str::<Value>(line) else {
            return Some(line.to_owned());
        };
        let message = object.pointer("/error/message")?.as_str()?;
        Some(message.to_owned())
    });
    let problems: Vec<_> = problems.collect();
    if problems.is_empty() {
        format!("`quorate serve --check` ended with {}", output.status)
    } else {
        problems.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_would_fail_at_the_start_are_found() {
        let data = tempfile::tempdir().unwrap();
        let gateway = TcpListener::bind("127.0.0.1:0").unwrap();
        let gateway_address = gateway.local_addr().unwrap().to_string();
        let [own, taken] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let [own_address, taken_address] =
            [&own, &taken].map(|socket| socket.local_addr().unwrap().to_string());
        let config = |changed: (&str, &str)| {
            let flags = [
                ("node.id", "1"),
                ("node.cluster", "prod"),
                ("node.data_dir", data.path().to_str().unwrap()),
                ("listeners.client", &own_address),
                ("listeners.peer", "127.0.0.1:0"),
                ("tls.peer_ca_file", "ca.pem"),
                ("tls.client_ca_file", "ca.pem"),
                ("tls.cert_file", "cert.pem"),
                ("tls.key_file", "key.pem"),
            ];
            let flags = flags
                .into_iter()
                .filter(|(key, _)| *key != changed.0)
                .chain([changed]);
            let flags: Vec<_> = flags
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect();
            Config::load(None, [], &flags).unwrap()
        };
        let running = config(("node.id", "1"));
        assert_eq!(compare(&running, &running), Ok(()));
        for changed in [
            ("node.id", "2"),
            ("node.data_dir", "/"),
            ("gateway.listen", &gateway_address),
            ("listeners.client", &taken_address),
        ] {
            let problem = compare(&running, &config(changed)).unwrap_err();
            assert!(problem.contains(changed.0), "{problem}");
        }
        let emptied = check_member(&running, &running).unwrap_err();
        assert!(emptied.contains("has lost its data"), "{emptied}");
        let mut member = running;
        member.peers.push(quorate_broker::config::PeerSeed {
            id: quorate::BrokerId::new(2),
            name: "broker-2".to_owned(),
            address: taken_address,
        });
        let renamed = check_member(&member, &config(("node.name", "other"))).unwrap_err();
        assert!(renamed.contains("node.name"), "{renamed}");
    }
}
