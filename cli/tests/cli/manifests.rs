//! `quorate manifests kubernetes`: brokers found a cluster with the printed configuration, as pods do.

use std::fs;
use std::path::Path;

use crate::ports::free_port;
use crate::process::Home;
use crate::process::JsonProcess;

/// The file in the printed ConfigMap, with these folders instead of those of a pod.
fn configuration(manifests: &str, root: &Path) -> String {
    let (_, rest) = manifests.split_once("  quorate.toml: |\n").unwrap();
    let (file, _) = rest.split_once("\n---").unwrap();
    let lines = file
        .lines()
        .map(|line| line.strip_prefix("    ").unwrap_or(line));
    let text = lines.collect::<Vec<_>>().join("\n");
    text.replace(
        "/etc/quorate/authority",
        root.join("authority").to_str().unwrap(),
    )
    .replace("/var/lib/quorate", root.join("volume").to_str().unwrap())
    .replace("0.0.0.0:4750", "127.0.0.1:0")
}

/// What a pod is started with behind `args:`, without the path of its configuration.
fn found_until(manifests: &str) -> &str {
    let (_, rest) = manifests.split_once("--found-until, \"").unwrap();
    rest.split_once('"').unwrap().0
}

/// Asks the broker at the port `client` for its access rules.
fn assert_closed(home: &Home, authority: &Path, client: u16) {
    let servers = format!("localhost:{client}");
    let mut list = home.command(&["acl", "list", "--json", "--servers", &servers]);
    for (flag, file) in [
        ("--ca-file", "ca.pem"),
        ("--cert-file", "cert.pem"),
        ("--key-file", "key.pem"),
    ] {
        list.arg(flag)
            .arg(authority.join("admins/admin").join(file));
    }
    let listed = crate::process::CommandOutput::of(&mut list).objects();
    assert_eq!(listed, [serde_json::json!({ "rules": [] })]);
}

#[test]
fn pods_found_a_cluster_until_its_time_is_over() {
    let home = Home::new();
    let root = home.path("pod");
    let printed = [
        "manifests",
        "kubernetes",
        "--name",
        "prod",
        "--brokers",
        "1",
        "--storage",
        "10Gi",
        "--closed",
    ];
    let printed = home.run(&printed).stdout;
    let authority = root.join("authority");
    let made = [
        "cert",
        "init",
        "--cluster",
        "prod",
        "--out",
        authority.to_str().unwrap(),
    ];
    let made = home.run(&made);
    assert_eq!(made.code, 0, "{}", made.stderr);
    let [client, peer] = [free_port(), free_port()];
    let file = home.path("quorate.toml");
    let text = configuration(&printed, &root)
        .replace("prod-1.prod.default.svc:4748", &format!("127.0.0.1:{peer}"));
    fs::write(&file, text).unwrap();
    fs::create_dir(root.join("volume")).unwrap();
    let serve = |until: &str| {
        let mut command = home.command(&["serve", "--json", "--config", file.to_str().unwrap()]);
        command.args(["--found-until", until]);
        let variables = [
            ("NODE__ID", "1".to_owned()),
            ("NODE__NAME", "prod-1".to_owned()),
            ("LISTENERS__CLIENT", format!("127.0.0.1:{client}")),
            ("LISTENERS__PEER", format!("127.0.0.1:{peer}")),
            ("LISTENERS__ADVERTISE_CLIENT", format!("localhost:{client}")),
            ("LISTENERS__ADVERTISE_PEER", format!("localhost:{peer}")),
        ];
        command.envs(variables.map(|(name, value)| (format!("QUORATE_{name}"), value)));
        command
    };
    let mut broker = JsonProcess::start(&mut serve(found_until(&printed)));
    broker.event("ready");
    assert_closed(&home, &authority, client);
    drop(broker);
    // The volume is still there, so the time does not matter.
    let over = "2026-01-01T00:00:00Z";
    let mut broker = JsonProcess::start(&mut serve(over));
    broker.event("ready");
    drop(broker);
    // An empty volume founds no second cluster: the broker looks for the members of the first.
    fs::remove_dir_all(root.join("volume/data")).unwrap();
    let refused = crate::process::CommandOutput::of(&mut serve(over));
    assert_eq!(refused.code, 1, "{}", refused.stderr);
    assert!(
        refused.stderr.contains("none of its brokers"),
        "{}",
        refused.stderr
    );
}
