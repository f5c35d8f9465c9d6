//! `serve`: configuration errors, and a single broker.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;

use quorate_tests::eventually;
use rustix::process::Signal;
use serde_json::Value;

use crate::process::{Home, JsonProcess, assert_keys, kill};

/// A home directory with certificates and a configuration; the listeners use free ports.
pub(crate) fn home() -> Home {
    let home = Home::new();
    let arguments = [
        "cert",
        "init",
        "--cluster",
        "try",
        "--out",
        "ca",
        "--broker",
        "broker-7=127.0.0.1",
    ];
    home.json(&arguments);
    let leaf = home.text_path("ca/brokers/broker-7");
    let config = format!(
        "[node]\nid = 7\ncluster = 'try'\ninitial_access = 'open'\ndata_dir = '{}'\n\
         [listeners]\nclient = '127.0.0.1:0'\npeer = '127.0.0.1:0'\n\
         [tls]\npeer_ca_file = '{leaf}/ca.pem'\nclient_ca_file = '{leaf}/client-ca.pem'\n\
         cert_file = '{leaf}/cert.pem'\nkey_file = '{leaf}/key.pem'\n",
        home.text_path("data")
    );
    std::fs::write(home.path("quorate.toml"), config).unwrap();
    home
}

/// The options of a command that connects to this broker as its administrator.
pub(crate) fn administrator(home: &Home, ready: &Value) -> Vec<String> {
    let file = |name: &str| home.text_path(&format!("ca/admins/admin/{name}.pem"));
    let servers = ready["client"].as_str().unwrap().to_owned();
    let options = [
        ("--servers", servers),
        ("--ca-file", file("ca")),
        ("--cert-file", file("cert")),
        ("--key-file", file("key")),
    ];
    let options = options.map(|(option, value)| [option.to_owned(), value]);
    options.concat()
}

#[quorate_tests::test]
fn valid_configuration_is_printed_with_sources() {
    let home = home();
    assert_eq!(
        home.json(&["serve", "--config", "quorate.toml", "--check"])["ok"],
        true
    );
    let printed = home.run(&["serve", "--config", "quorate.toml", "--print-config"]);
    assert_eq!(printed.code, 0);
    assert!(
        printed.stdout.contains("tick_ms = 50 # default"),
        "{}",
        printed.stdout
    );
    assert!(
        printed.stdout.contains("quorate.toml:2"),
        "{}",
        printed.stdout
    );
    let set = [
        "serve",
        "--config",
        "quorate.toml",
        "--print-config",
        "--set",
        "raft.tick_ms=25",
    ];
    let printed = home.json(&set);
    assert_eq!(
        printed["raft.tick_ms"],
        serde_json::json!({"value": 25, "source": "flag"})
    );
}

#[quorate_tests::test]
fn configuration_error_exits_with_2_and_names_the_key() {
    let home = home();
    let ran = home.run(&[
        "serve",
        "--config",
        "quorate.toml",
        "--check",
        "--set",
        "raft.tick_mss=5",
    ]);
    assert_eq!(ran.code, 2);
    assert!(
        ran.stderr
            .starts_with("error[QRT-0408]: unknown key `raft.tick_mss`"),
        "{}",
        ran.stderr
    );
    assert!(
        ran.stderr.contains("help: did you mean `raft.tick_ms`?"),
        "{}",
        ran.stderr
    );
    assert_eq!(home.run(&["serve", "--config", "missing.toml"]).code, 2);
    let set = ["--set", "tls.key_file=/nowhere/key.pem"];
    let ran = home.run(&[&["serve", "--config", "quorate.toml", "--check"][..], &set].concat());
    assert_eq!(ran.code, 2);
    assert!(ran.stderr.contains("/nowhere/key.pem"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn certificate_of_another_broker_is_refused_before_init() {
    let home = home();
    let (cluster, name) = ("node.cluster=other", "node.name=broker-8");
    let admin = home.path("ca/admins/admin");
    let (certificate, key) = (admin.join("cert.pem"), admin.join("key.pem"));
    let client = format!("tls.cert_file={}", certificate.display());
    let foreign_key = format!("tls.key_file={}", key.display());
    for set in [cluster, name, &client, &foreign_key] {
        for mode in ["--check", "--init"] {
            let ran = home.run(&[
                "serve",
                "--config",
                "quorate.toml",
                mode,
                "--set",
                set,
                "--json",
            ]);
            let error = ran.error();
            assert_eq!((ran.code, &error["code"]), (2, &"QRT-0803".into()), "{set}");
        }
    }
    assert!(!home.path("data").exists());
}

#[quorate_tests::test]
fn port_in_use_is_reported_with_its_setting() {
    let home = home();
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let set = format!("listeners.client={}", taken.local_addr().unwrap());
    let ran = home.run(&["serve", "--config", "quorate.toml", "--init", "--set", &set]);
    assert_eq!(ran.code, 1);
    assert!(ran.stderr.contains("listeners.client"), "{}", ran.stderr);
    assert!(!ran.stderr.contains("Report"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn empty_data_dir_needs_init() {
    let home = home();
    let ran = home.run(&["serve", "--config", "quorate.toml", "--json"]);
    assert_ne!(ran.code, 0);
    assert!(ran.stderr.contains("--init"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn broker_stops_on_sigterm_and_restarts_from_its_data() {
    let home = home();
    for arguments in [&["--init"][..], &[]] {
        let serve = [
            &["serve", "--config", "quorate.toml", "--json"][..],
            arguments,
        ]
        .concat();
        let mut broker = JsonProcess::start(&mut home.command(&serve));
        let ready = broker.event("ready");
        let expected = [
            "event", "id", "name", "client", "peer", "gateway", "version",
        ];
        assert_keys(&ready, &expected);
        assert_eq!(
            (&ready["id"], &ready["name"]),
            (&7.into(), &"broker-7".into())
        );
        let target = administrator(&home, &ready);
        let target: Vec<_> = target.iter().map(String::as_str).collect();
        let list = home.json(&[&["topic", "list"][..], &target].concat());
        assert_eq!(list["topics"], serde_json::json!([]));
        assert_eq!(broker.end(Signal::TERM), Some(0));
    }
}

/// A service manager starts the broker again after this exit status.
const RESTARTED: i32 = 1;

#[quorate_tests::test]
fn start_can_be_repeated_when_the_address_of_the_gateway_is_taken() {
    let home = home();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listen = format!("--set=gateway.listen={}", taken.local_addr().unwrap());

    let refused = home.run(&["serve", "--config", "quorate.toml", "--init", &listen]);

    assert_eq!(refused.code, RESTARTED, "{}", refused.stderr);
    assert!(refused.stderr.contains("the gateway cannot listen"));
}

#[quorate_tests::test]
async fn start_can_be_repeated_when_the_certificate_has_expired() {
    let home = home();
    let issue = ["cert", "issue", "broker", "broker-7", "--ca", "ca"];
    let options = ["--san", "127.0.0.1", "--out", "short", "--ttl", "1s"];
    home.json(&[&issue[..], &options].concat());
    let files = [
        "--set=tls.cert_file=short/cert.pem",
        "--set=tls.key_file=short/key.pem",
    ];
    let serve = [&["serve", "--config", "quorate.toml"][..], &files].concat();

    // Without `--init`, a start with a valid certificate ends too.
    let refused = eventually("the expiry", async || {
        Some(home.run(&serve)).filter(|refused| refused.stderr.contains("cert.pem expired"))
    });

    assert_eq!(refused.await.code, RESTARTED);
}

#[quorate_tests::test]
fn hangup_renews_certificates_also_with_a_wrong_configuration() {
    let home = home();
    let serve = ["serve", "--config", "quorate.toml", "--json", "--init"];
    let gateway = ["--set", "gateway.listen=127.0.0.1:0"];
    let mut command = home.command(&[&serve[..], &gateway].concat());
    let (log, writer) = std::io::pipe().unwrap();
    let mut broker = JsonProcess::start(command.stderr(writer));
    drop(command);
    broker.event("ready");
    let renew = ["cert", "issue", "broker", "broker-7", "--ca", "ca"];
    let files = ["--san", "127.0.0.1", "--out", "renewed"];
    home.json(&[&renew[..], &files].concat());
    for file in ["key.pem", "cert.pem"] {
        let (new, old) = (format!("renewed/{file}"), "ca/brokers/broker-7");
        std::fs::rename(home.path(&new), home.path(old).join(file)).unwrap();
    }
    let mut config = std::fs::read_to_string(home.path("quorate.toml")).unwrap();
    config.push_str("[limits]\ntopics_max = 0\n");
    std::fs::write(home.path("quorate.toml"), config).unwrap();
    kill(broker.pid(), Signal::HUP);
    let mut wanted = vec![
        "`limits.topics_max` cannot be 0",
        "\"reloaded the certificate files\"",
        "\"reloaded the certificate files of the gateway\"",
    ];
    let mut log = BufReader::new(log);
    while !wanted.is_empty() {
        let mut line = String::new();
        assert_ne!(log.read_line(&mut line).unwrap(), 0, "{wanted:?}");
        wanted.retain(|message| !line.contains(message));
    }
    assert_eq!(broker.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
fn changed_settings_apply_by_a_reload() {
    let home = home();
    let serve = ["serve", "--config", "quorate.toml", "--json", "--init"];
    let mut broker = JsonProcess::start(&mut home.command(&serve));
    let admin = administrator(&home, &broker.event("ready"));
    let config = std::fs::read_to_string(home.path("quorate.toml")).unwrap();
    let reload = |more: &str| {
        std::fs::write(home.path("quorate.toml"), format!("{config}{more}")).unwrap();
        let options = admin.iter().map(String::as_str);
        let command: Vec<_> = ["cluster", "reload"].into_iter().chain(options).collect();
        home.run(&command)
    };
    let changed = reload("[limits]\ntopics_max = 1\n[raft]\ntick_ms = 25\n");
    assert_eq!(
        changed.stdout, "broker 7: applied limits.topics_max; restart it for raft.tick_ms\n",
        "{}",
        changed.stderr
    );
    let create = |name| {
        let options = admin.iter().map(String::as_str);
        let command: Vec<_> = ["topic", "create", name]
            .into_iter()
            .chain(options)
            .collect();
        home.run(&command)
    };
    assert_eq!(create("one").code, 0);
    let refused = create("two");
    assert!(
        refused.stderr.contains("limits.topics_max"),
        "{}",
        refused.stderr
    );
    let wrong = reload("[limits]\ntopics_max = 0\n");
    assert_eq!(wrong.code, 1);
    assert!(
        wrong.stderr.contains("`limits.topics_max` cannot be 0"),
        "{}",
        wrong.stderr
    );
    assert_eq!(reload("").code, 0);
    assert_eq!(create("two").code, 0);
    assert_eq!(broker.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
fn development_ca_is_refused_beyond_loopback() {
    let home = Home::new();
    let dev = [
        "dev",
        "--nodes",
        "1",
        "--base-port",
        "0",
        "--json",
        "--data",
        "dev",
    ];
    let mut cluster = JsonProcess::start(&mut home.command(&dev));
    cluster.event("ready");
    assert_eq!(cluster.end(Signal::INT), Some(0));
    let config = home.text_path("dev/broker-1/quorate.toml");
    let set = [
        "--set",
        "listeners.client=0.0.0.0:0",
        "--set",
        "listeners.advertise_client=h:1",
    ];
    let ran = home.run(&[&["serve", "--config", &config, "--check"][..], &set].concat());
    assert_eq!(ran.code, 2);
    assert!(ran.stderr.contains("development CA"), "{}", ran.stderr);
}
