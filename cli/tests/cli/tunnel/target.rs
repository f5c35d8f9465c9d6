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
                let dropped = format!("drops the tunnel {address}");
                assert_eq!(ran.stderr.contains(&dropped), *key == "tunnel", "{ran:?}");
                let rest = ran.stderr.replace(&dropped, "");
                let dialled = [address, &new.1].map(|address| rest.contains(address));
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
            "--context servers topic list --context tunnel",
            Some("--context is given twice"),
        ),
        (
            "--servers 127.0.0.1:1 topic list --servers 127.0.0.1:2",
            Some("--servers is given twice"),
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

#[quorate_tests::test]
fn named_context_never_uses_the_cluster_of_a_variable() {
    let [named, other] = [(); 2].map(|()| TunnelCluster::start(1, &[]));
    let list = |variables: &[(&str, String)]| {
        let mut command = command(&named.home, "topic list --context dev");
        for (key, value) in variables {
            command.env(format!("QUORATE_CLIENT__{key}"), value);
        }
        CommandOutput::of(&mut command)
    };
    let all_of = |cluster: &TunnelCluster, key, port| {
        let file = |name| cluster.admin().join(name).display().to_string();
        [
            (key, cluster.address(1, port).to_string()),
            ("CA_FILE", file("ca.pem")),
            ("CERT_FILE", file("cert.pem")),
            ("KEY_FILE", file("key.pem")),
        ]
    };
    for (key, port) in [("SERVERS", "client"), ("TUNNEL", "gateway")] {
        let ran = list(&all_of(&other, key, port));
        let expected = format!("unset QUORATE_CLIENT__{key}");
        assert!(ran.code != 0 && ran.stderr.contains(&expected), "{ran:?}");
    }
    // The first call lets the context learn the id of its cluster, which the last one needs.
    let tunnel = [("TUNNEL", named.address(1, "gateway").to_string())];
    for variables in [&[][..], &all_of(&named, "SERVERS", "client"), &tunnel] {
        let ran = list(variables);
        assert_eq!(ran.code, 0, "{ran:?}");
    }
}
