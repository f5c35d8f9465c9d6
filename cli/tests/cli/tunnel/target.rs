//! Which cluster a command uses if several sources name one.

use std::net::{TcpListener, UdpSocket};
use std::process::Command;

use crate::process::{CommandOutput, Home};
use crate::tunnel::cluster::TunnelCluster;

fn command(home: &Home, line: &str) -> Command {
    home.command(&line.split(' ').collect::<Vec<_>>())
}

/// The contexts are named after the option that they have.
fn name_target(command: &mut Command, source: &str, (key, address): &(&str, String)) {
    match (source, *key) {
        ("context", _) => command.env("QUORATE_CONTEXT", key),
        ("variable", _) => command.env(format!("QUORATE_CLIENT__{}", key.to_uppercase()), address),
        (_, "servers") => command.arg(format!("--servers=quorate://{address}")),
        _ => command.arg(format!("--set=client.{key}={address}")),
    };
}

#[quorate_tests::test]
fn command_never_reaches_an_overridden_cluster() {
    let cluster = TunnelCluster::start(1, &[]);
    let (home, admin) = (&cluster.home, cluster.admin().display().to_string());
    let run = |line: &str| CommandOutput::of(&mut command(home, line));
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let live = [
        ("servers", cluster.address(1, "client").to_string()),
        ("tunnel", cluster.address(1, "gateway").to_string()),
    ];
    let silent = [
        ("tunnel", tcp.local_addr().unwrap().to_string()),
        ("servers", udp.local_addr().unwrap().to_string()),
    ];
    let files = ["ca", "cert", "key"].map(|part| format!("--{part}-file={admin}/{part}.pem"));
    let files = files.join(" ");
    for (old, new) in live.iter().zip(&silent) {
        let (key, address) = old;
        let added = run(&format!(
            "ctx add {key} --set client.{key}={address} {files}"
        ));
        assert_eq!(added.code, 0, "{added:?}");
        for (weak, strong) in [
            ("context", "variable"),
            ("context", "flag"),
            ("variable", "flag"),
        ] {
            for line in ["topic list", "backup create backup"] {
                let mut command = command(home, line);
                command.arg("--set=client.connect_timeout_ms=50");
                name_target(&mut command, weak, old);
                name_target(&mut command, strong, new);
                let ran = CommandOutput::of(&mut command);
                let dialled = [address, &new.1].map(|address| ran.stderr.contains(address));
                assert!(
                    ran.code != 0 && dialled == [false, true],
                    "{command:?}: {ran:?}"
                );
            }
        }
    }
    let other = format!("--set client.servers={}", silent[1].1);
    for (line, expected) in [
        (
            "pub t x --spool spool --drain-timeout 1ms --context tunnel",
            None,
        ),
        (
            "spool drain spool --to-this-cluster --timeout 1s --context tunnel",
            Some("QRT-"),
        ),
        (
            "topic list --context tunnel --set client.transport=tcp",
            Some("drops the tunnel"),
        ),
        (
            "mirror --from servers --to tunnel",
            Some("its two contexts"),
        ),
        (
            "gateway token a --config none.toml",
            Some("both name a cluster"),
        ),
    ] {
        let ran = run(&format!("{line} {other}"));
        assert_eq!(ran.code == 0, expected.is_none(), "{line}: {ran:?}");
        assert!(
            expected.is_none_or(|text| ran.stderr.contains(text)),
            "{line}: {ran:?}"
        );
    }
}
