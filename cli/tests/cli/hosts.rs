//! Hosts that `cluster create` and `join` have set up: lost disks, new addresses, removed brokers
//! and expired administrators.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use quorate_tests::{ReservedPorts, eventually_blocking};
use rustix::process::Signal;
use serde_json::Value;

use crate::process::{Home, JsonProcess, read};

const SERVE: [&str; 4] = ["serve", "--json", "--config", "etc/quorate.toml"];

struct Host {
    broker: Option<JsonProcess>,
    home: Home,
    port: ReservedPorts,
}

impl Host {
    /// Runs `cluster create` or `join`, and starts the broker.
    fn set_up(command: &[&str]) -> Self {
        let (home, port) = (Home::new(), ReservedPorts::take());
        let address = ["--advertise", "127.0.0.1", "--port", &port.to_string()];
        home.json(&[command, &address].concat());
        let broker = None;
        let mut host = Self { broker, home, port };
        host.start(&["--init"]);
        host
    }

    fn start(&mut self, options: &[&str]) {
        let mut broker = JsonProcess::start(&mut self.home.command(&[&SERVE, options].concat()));
        broker.event("ready");
        self.broker = Some(broker);
    }

    fn lose_disk(&mut self) {
        self.broker.take().unwrap().end(Signal::KILL);
        fs::remove_dir_all(self.home.path("etc/data")).unwrap();
    }

    /// Repeats a command until it succeeds and its result is as wanted.
    fn until(&self, arguments: &[&str], wanted: impl Fn(&Value) -> bool) {
        let done = || {
            let ran = self.home.run(&[arguments, &["--json"]].concat());
            ran.code == 0 && ran.objects().first().is_some_and(&wanted)
        };
        eventually_blocking(&arguments.join(" "), || done().then_some(()));
    }
}

fn cluster(brokers: usize) -> Vec<Host> {
    let mut hosts = vec![Host::set_up(&["cluster", "create", "prod", "--dir", "etc"])];
    for _ in 1..brokers {
        let token = hosts[0].home.json(&["cert", "token", "--role", "broker"]);
        hosts.push(Host::set_up(&[
            "join",
            token["token"].as_str().unwrap(),
            "--out",
            "etc",
        ]));
    }
    hosts
}

#[quorate_tests::test]
fn first_broker_is_replaced_and_starts_no_second_cluster() {
    let mut hosts = cluster(3);
    hosts[0].home.json(&["topic", "create", "orders"]);
    hosts[0].home.json(&["pub", "orders", "hello"]);
    hosts[0].until(&["cluster", "status"], |status| {
        status["partitions"]["under_replicated"] == 0
    });
    let used = hosts[0]
        .home
        .run(&["cluster", "rejoin", "--config", "etc/quorate.toml"]);
    assert!(used.stderr.contains("nothing was changed"), "{used:?}");
    hosts[0].lose_disk();

    let refused = hosts[0].home.run(&SERVE);
    assert_eq!(refused.code, 2);
    assert!(
        refused.stderr.contains("cluster replace 1") && !refused.stderr.contains("--init"),
        "{refused:?}"
    );
    let mut init = hosts[0].home.command(&[&SERVE[..], &["--init"]].concat());
    let mut waiting = init.stderr(Stdio::piped()).spawn().unwrap();
    let mut log = BufReader::new(waiting.stderr.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(
        log.any(|line| line.contains("waiting for the list") && line.contains("cluster replace 1"))
    );
    waiting.kill().unwrap();
    waiting.wait().unwrap();

    // The context of the first host has learnt the other brokers.
    hosts[0].until(&["cluster", "replace", "1", "--yes"], |_| true);
    hosts[0]
        .home
        .json(&["cluster", "rejoin", "--config", "etc/quorate.toml"]);
    hosts[0].start(&[]);
    assert!(!hosts[0].home.path("etc/data/rejoin").exists());
    let first = ["sub", "orders", "--from", "earliest", "--count", "1"];
    assert_eq!(hosts[1].home.run(&first).stdout, "hello\n");
    let report = &hosts[2].home.run(&["doctor", "--json"]).objects()[0];
    let checks = report["checks"].as_array().unwrap();
    assert!(
        checks
            .iter()
            .any(|check| check["name"] == "cluster" && check["status"] == "ok"),
        "{report}"
    );
}

#[quorate_tests::test]
fn context_refuses_a_new_cluster_until_it_forgets() {
    let mut host = cluster(1).remove(0);
    host.home.json(&["topic", "list"]);
    let id = host.home.json(&["ctx", "show"])["cluster_id"].clone();
    host.lose_disk();
    let refused = host.home.run(&[&SERVE[..], &["--init"]].concat());
    assert!(
        refused.stderr.contains("prod-1.membership.toml"),
        "{refused:?}"
    );
    fs::remove_file(host.home.path("etc/prod-1.membership.toml")).unwrap();
    host.start(&["--init"]);

    let servers = format!("127.0.0.1:{}", host.port);
    for command in [
        &["topic", "list"][..],
        &["pub", "orders", "x", "--servers", &servers],
    ] {
        let refused = host.home.run(command);
        assert!(
            refused.stderr.contains(id.as_str().unwrap()) && refused.stderr.contains("ctx forget"),
            "{refused:?}"
        );
    }
    host.home.json(&["ctx", "forget"]);
    host.home.json(&["topic", "list"]);
    assert_ne!(host.home.json(&["ctx", "show"])["cluster_id"], id);
}

#[quorate_tests::test]
fn removed_broker_ends_with_its_own_code_each_time() {
    let mut hosts = cluster(2);
    hosts[0].until(&["cluster", "remove", "2", "--yes"], |_| true);
    assert_eq!(hosts[1].broker.take().unwrap().wait(), Some(69));
    let again = hosts[1].home.run(&SERVE);
    assert_eq!(again.code, 69, "{again:?}");

    // Its number is given to a new member, to which the old directory does not belong.
    let peer = format!("127.0.0.1:{}", hosts[1].port.first() + 1);
    hosts[0]
        .home
        .json(&["cluster", "add", "2", "--peer", &peer]);
    let again = hosts[1].home.run(&SERVE);
    assert_eq!(again.code, 69, "{again:?}");
}

#[quorate_tests::test]
fn broker_repairs_its_certificate_and_the_mode_of_its_key() {
    let mut host = cluster(1).remove(0);
    host.broker = None;
    let (config, key) = (
        host.home.path("etc/quorate.toml"),
        host.home.path("etc/key.pem"),
    );
    fs::write(&config, read(&config).replace("127.0.0.1", "127.0.0.2")).unwrap();
    let report = host.home.run(&["doctor", "--config", "etc/quorate.toml"]);
    assert!(
        report.stdout.contains("does not name 127.0.0.2"),
        "{report:?}"
    );
    fs::set_permissions(&key, fs::Permissions::from_mode(0o666)).unwrap();
    assert_eq!(host.home.run(&SERVE).code, 2);
    fs::set_permissions(&key, fs::Permissions::from_mode(0o660)).unwrap();
    let listen = format!("listeners.client=127.0.0.2:{}", host.port);
    host.start(&["--set", &listen]);
    host.home.json(&[
        "topic",
        "list",
        "--servers",
        &format!("127.0.0.2:{}", host.port),
    ]);
}

#[quorate_tests::test]
fn expired_administrator_is_told_a_command_that_works() {
    let host = cluster(1).remove(0);
    let files = host.home.path("etc/authority/admins/admin");
    fs::remove_dir_all(&files).unwrap();
    let authority = quorate_certs::Authority::load(&host.home.path("etc/authority")).unwrap();
    let issued = authority.issue(&quorate_certs::IssueRequest {
        role: quorate_certs::Role::Admin,
        name: "admin".to_owned(),
        sans: Vec::new(),
        ttl: None,
        csr: None,
        out: Some(files),
        now: std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_700_000_000),
    });
    issued.unwrap();
    let refused = host.home.run(&["topic", "list", "--json"]).error();
    let (_, command) = refused["help"]
        .as_str()
        .unwrap()
        .split_once("run: quorate ")
        .unwrap();
    host.home.json(&command.split(' ').collect::<Vec<_>>());
    host.home.json(&["topic", "list"]);
}

#[quorate_tests::test]
fn directory_of_a_program_knows_its_brokers() {
    let (hosts, container) = (cluster(1), Home::new());
    let token = hosts[0].home.json(&["cert", "token", "--name", "app"]);
    container.json(&["join", token["token"].as_str().unwrap(), "--out", "app"]);
    let before = read(&container.path("app/cert.pem"));
    container.json(&["cert", "renew", "app"]);
    assert_ne!(read(&container.path("app/cert.pem")), before);
}

#[quorate_tests::test]
fn first_broker_rejoins_without_its_membership_file() {
    let mut hosts = cluster(3);
    hosts[0].home.json(&["topic", "list"]);
    hosts[0].lose_disk();
    fs::remove_file(hosts[0].home.path("etc/prod-1.membership.toml")).unwrap();
    // As in the configuration of the service.
    let refused = hosts[0]
        .home
        .run(&[&SERVE[..], &["--init", "--set", "node.bootstrap=false"]].concat());
    assert!(refused.stderr.contains("cluster rejoin"), "{refused:?}");
    assert!(refused.stderr.contains("QRT-0408"), "{refused:?}");
    assert_eq!(refused.code, 2);
    hosts[0].until(&["cluster", "replace", "1", "--yes"], |replaced| {
        assert!(
            replaced["detail"]
                .as_str()
                .unwrap()
                .contains("cluster rejoin"),
            "{replaced}"
        );
        true
    });
    hosts[0]
        .home
        .json(&["cluster", "rejoin", "--config", "etc/quorate.toml"]);
    hosts[0].start(&[]);
    let servers = format!("127.0.0.1:{}", hosts[0].port);
    hosts[1]
        .home
        .json(&["topic", "list", "--servers", &servers]);
}
