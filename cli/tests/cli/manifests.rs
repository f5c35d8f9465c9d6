//! `quorate manifests kubernetes`: the printed configuration starts brokers. `tests/kubernetes/run`
//! runs whole pods.

use std::fs;
use std::path::Path;

use quorate_tests::ReservedPorts;

use crate::process::{CommandOutput, Home, JsonProcess};

/// The file in the printed ConfigMap, with these directories instead of those of a pod.
fn configuration(manifests: &str, authority: &Path, volume: &Path) -> String {
    let (_, rest) = manifests.split_once("  quorate.toml: |\n").unwrap();
    let (file, _) = rest.split_once("\n---").unwrap();
    let lines = file
        .lines()
        .map(|line| line.strip_prefix("    ").unwrap_or(line));
    let text = lines.collect::<Vec<_>>().join("\n");
    text.replace("/etc/quorate/authority", authority.to_str().unwrap())
        .replace("/var/lib/quorate", volume.to_str().unwrap())
        .replace("[::]:4750", "127.0.0.1:0")
}

fn print(home: &Home, options: &[&str]) -> CommandOutput {
    home.run(&[&["manifests", "kubernetes", "--storage", "10Gi"], options].concat())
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
    let listed = CommandOutput::of(&mut list).objects();
    assert_eq!(listed, [serde_json::json!({ "rules": [] })]);
}

#[quorate_tests::test]
fn pods_start_twice_with_the_same_arguments() {
    let home = Home::new();
    let root = home.path("pod");
    let printed = print(&home, &["--name", "prod"]).stdout;
    assert!(printed.contains("args: [serve, --config, /etc/quorate/quorate.toml, --init]"));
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
    let ports = [1, 2, 3].map(|id| (id, ReservedPorts::take()));
    let pods = ports
        .each_ref()
        .map(|(id, ports)| (*id, ports.first(), ports.first() + 1));
    let serve = |(id, client, peer): (u16, u16, u16)| {
        let mut text = configuration(&printed, &authority, &root.join(format!("volume-{id}")));
        for (id, _, peer) in pods {
            let address = format!("prod-{id}.prod.default.svc:4748");
            text = text.replace(&address, &format!("localhost:{peer}"));
        }
        let file = home.path(&format!("prod-{id}.toml"));
        fs::write(&file, text).unwrap();
        let file = file.to_str().unwrap();
        let mut command = home.command(&["serve", "--json", "--init", "--config", file]);
        let variables = [
            ("NODE__ID", id.to_string()),
            ("NODE__NAME", format!("prod-{id}")),
            ("LISTENERS__CLIENT", format!("127.0.0.1:{client}")),
            ("LISTENERS__PEER", format!("127.0.0.1:{peer}")),
            ("LISTENERS__ADVERTISE_CLIENT", format!("localhost:{client}")),
            ("LISTENERS__ADVERTISE_PEER", format!("localhost:{peer}")),
        ];
        command.envs(variables.map(|(name, value)| (format!("QUORATE_{name}"), value)));
        JsonProcess::start(&mut command)
    };
    for _ in 0..2 {
        let mut brokers = pods.map(serve);
        for broker in &mut brokers {
            broker.event("ready");
        }
        assert_closed(&home, &authority, pods[0].1);
    }
}

#[quorate_tests::test]
fn set_goes_into_the_config_map() {
    let home = Home::new();
    let options = [
        ["--name", "prod"],
        ["--set", "limits.shutdown_ms_max=2m"],
        ["--set", "logging.audit_file=/logs/a \"b\" @NAME@"],
    ];
    let printed = print(&home, options.as_flattened());
    assert_eq!(printed.code, 0, "{}", printed.stderr);
    let file = configuration(&printed.stdout, &home.path("ca"), &home.path("volume"));
    let file: toml::Table = file.parse().unwrap();
    assert_eq!(file["limits"]["shutdown_ms_max"].as_str(), Some("2m"));
    let audit_file = file["logging"]["audit_file"].as_str();
    assert_eq!(audit_file, Some("/logs/a \"b\" @NAME@"));
    assert!(printed.stdout.contains("GracePeriodSeconds: 155\n"));
}

#[quorate_tests::test]
fn tunnel_is_on_unless_set_turns_it_off() {
    let (home, variable) = (Home::new(), "QUORATE_GATEWAY__TUNNEL, value: \"true\"");
    assert!(print(&home, &["--name", "a"]).stdout.contains(variable));
    let off = print(&home, &["--name", "a", "--set", "gateway.tunnel=false"]).stdout;
    assert!(
        !off.contains(variable) && off.contains("tunnel = \"false\""),
        "{off}"
    );
}

#[quorate_tests::test]
fn set_is_refused_when_pods_cannot_use_it() {
    let home = Home::new();
    for (setting, reason) in [
        ("limits.topic_max=5", "limits.topics_max"),
        ("producer.linger_us=5", "producer.linger_us"),
        ("raft.tick_ms=0", "raft.tick_ms"),
        ("raft.tick_ms=30", "multiple of raft.tick_ms"),
        ("tls.crl_file=/etc/quorate/crl.pem", "the manifests set it"),
        ("node.id=7", "the manifests set it"),
        ("listeners.client=0.0.0.0:1", "the manifests set it"),
        ("node.initial_access=open", "the manifests set it"),
        ("logging.audit_file=/dev/stdout", "name a regular file"),
        ("logging.audit_file=a\nb", "line break"),
    ] {
        let refused = print(&home, &["--name", "prod", "--set", setting]);
        assert_eq!(
            (refused.code, refused.stdout.as_str()),
            (2, ""),
            "{setting}"
        );
        assert!(refused.stderr.contains(reason), "{}", refused.stderr);
    }
}

#[quorate_tests::test]
fn tls_secret_mounts_certificates_and_no_authority() {
    let options = [
        ["--name", "prod"],
        ["--tls-secret", "company"],
        ["--set", "tls.crl_file=/etc/quorate/crl.pem"],
    ];
    let printed = print(&Home::new(), options.as_flattened());
    assert_eq!(printed.code, 0, "{}", printed.stderr);
    let text = printed.stdout;
    for absent in ["authority", "ca.key", "@", "company-4"] {
        assert!(!text.contains(absent), "{absent}: {text}");
    }
    for present in ["\"company-3\"", "tls/prod-3.key", "crl_file = "] {
        assert!(text.contains(present), "{present}: {text}");
    }
}

#[quorate_tests::test]
fn identity_file_is_refused_when_pods_cannot_use_it() {
    let home = Home::new();
    let good = "[gateway.jwt]\nissuer = 'https://a'\naudience = 'b'\nkeys_file = '/etc/quorate/keys'\n\
                [[identity]]\nfrom = 'quorate'\nca_file = '/etc/quorate/ca'\n\
                [[identity]]\nfrom = 'jwt:sub'\nmatch = '@NAME@{a}'\nprincipal = 'admin/{a}'\nrequire.a.b = 'c'\n";
    let print = |file: &str| {
        fs::write(home.path("rules.toml"), file).unwrap();
        print(&home, &["--name", "prod", "--identity", "rules.toml"])
    };
    let printed = print(good);
    assert!(printed.stdout.contains("\"prod-identity\""), "{printed:?}");
    let file = configuration(&printed.stdout, &home.path("ca"), &home.path("volume"));
    let [file, given] = [&file, good].map(|text| text.parse::<toml::Table>().unwrap());
    assert_eq!(file["identity"], given["identity"]);
    assert_eq!(file["gateway"]["jwt"], given["gateway"]["jwt"]);
    for (old, new, cause) in [
        ("/etc/quorate/keys", "keys", "the pods have no file keys"),
        ("/etc/quorate/ca", "ca", "the pods have no file ca"),
        ("[gateway.jwt]", "[node]", "no text of [gateway.jwt]"),
        ("'c'", "\"\\u2028\"", "line break"),
        ("'jwt:sub'", "'sub'", "rules.toml:9"),
        (good, "", "no [[identity]] rule"),
    ] {
        let refused = print(&good.replace(old, new));
        assert!(
            refused.code == 2 && refused.stderr.contains(cause),
            "{refused:?}"
        );
    }
}

#[quorate_tests::test]
fn names_are_quoted_so_that_yaml_reads_text() {
    let printed = print(&Home::new(), &["--name", "no", "--namespace", "2024"]).stdout;
    assert!(printed.contains("namespace: \"2024\""), "{printed}");
    for bare in [": no\n", ": no}", ": 2024\n"] {
        assert!(!printed.contains(bare), "{printed}");
    }
}
