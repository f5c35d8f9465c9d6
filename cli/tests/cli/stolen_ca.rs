//! Types the commands of the manual's page on a stolen CA key.

use std::fs;
use std::path::Path;

use quorate_tests::eventually_blocking;
use rustix::process::Signal;

use crate::https::HttpsCaller;
use crate::machines::BrokerMachine;
use crate::process::{CommandOutput, Home, JsonProcess, binary, read};

fn shell(home: &Home, line: &str) -> CommandOutput {
    let line = line.replace("quorate ", &format!("'{}' ", binary()));
    CommandOutput::of(home.program("bash").args(["-o", "pipefail", "-c", &line]))
}

/// Runs a line that must succeed, and returns its output.
fn must(home: &Home, line: &str) -> String {
    let ran = shell(home, line);
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout.trim().to_owned()
}

fn wait_for_health(home: &Home, brokers: usize) {
    eventually_blocking("a healthy cluster", || {
        let status = shell(home, "quorate cluster status --json")
            .objects()
            .pop()?;
        (status["health"] == "ok" && status["brokers"].as_array()?.len() == brokers).then_some(())
    });
}

/// The hosts that the page names.
struct OwnHosts {
    brokers: [BrokerMachine; 2],
    /// The client address of the first broker.
    server: String,
    admin: Home,
    app: Home,
    /// The broker that replaces the stolen one.
    replacement: Option<BrokerMachine>,
}

impl OwnHosts {
    /// A cluster with an application. The administrator has its rules in `reviewed.toml`.
    fn start() -> Self {
        let first = BrokerMachine::create("");
        let second = first.add("");
        let (admin, app) = (Home::new(), Home::new());
        let token = must(
            &first.home,
            "quorate cert token --name billing --publish orders",
        );
        app.json(&["join", &token]);
        let rules = must(&first.home, "quorate acl list --toml");
        fs::write(admin.path("reviewed.toml"), rules).unwrap();
        Self {
            server: must(
                &first.home,
                "grep advertise_client etc/quorate.toml | cut -d'\"' -f2",
            ),
            brokers: [first, second],
            admin,
            app,
            replacement: None,
        }
    }

    fn type_page(&mut self) {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let page = read(&root.join("docs/operations/stolen-ca.md"));
        let mut printed = String::new();
        for (host, line) in page.lines().filter_map(|line| line.split_once("$ ")) {
            let line = line
                .replace("~/new", &self.admin.text_path("new"))
                .replace("~/.config", "config")
                .replace("/etc/quorate", "etc")
                .replace("/var/lib/quorate-tls", "etc")
                .replace("host1.example.com:4747", &self.server)
                .replace("vi rules", "cp reviewed.toml rules")
                .replace("TOKEN", &printed);
            match host {
                "broker" => self.type_on_brokers(&line),
                // It fails until the partitions have elected their leaders.
                "admin" if line == "quorate cluster status" => {
                    let has_leaders = || (shell(&self.admin, &line).code == 0).then_some(());
                    eventually_blocking("the leaders", has_leaders);
                }
                "admin" => printed = must(&self.admin, &line),
                "app" => drop(must(&self.app, &line)),
                "host4" => {
                    let words: Vec<_> = line.split(' ').collect();
                    assert_eq!(words[3..], ["--advertise", "host4.example.com"]);
                    let join = [words[1], words[2], "--out", "etc"];
                    self.replacement = Some(BrokerMachine::start(&join, "", |_| {}));
                }
                _ => unreachable!("the page names the host {host}"),
            }
        }
    }

    fn type_on_brokers(&mut self, line: &str) {
        const START: &str = "systemctl start quorate";
        for machine in &mut self.brokers {
            match line {
                "systemctl stop quorate" => assert_eq!(machine.broker.end(Signal::TERM), Some(0)),
                START => {
                    let config = machine.made["config"].as_str().unwrap();
                    let mut serve = machine
                        .home
                        .command(&["serve", "--json", "--config", config]);
                    let log = fs::File::create(machine.home.path("log")).unwrap();
                    machine.broker = JsonProcess::start(serve.stderr(log));
                }
                _ => drop(must(&machine.home, line)),
            }
        }
        if line == START {
            for machine in &mut self.brokers {
                machine.broker.event("ready");
            }
        }
    }

    /// A caller of the first broker's gateway, with the files in this directory.
    fn caller(&self, identity: &Path) -> HttpsCaller {
        let url = self.brokers[0].made["gateway"].as_str().unwrap();
        HttpsCaller::new(
            url.strip_prefix("https://").unwrap().parse().unwrap(),
            identity,
        )
    }
}

#[quorate_tests::test]
async fn nothing_of_a_stolen_key_works_after_the_runbook() {
    let mut own = OwnHosts::start();
    // A host that has joined has the keys of the CAs.
    let mut added = own.brokers[0].add("");
    let stranger = &added.home;
    must(stranger, "quorate topic create orders --partitions 1");
    wait_for_health(stranger, 3);
    must(
        stranger,
        "quorate cert issue admin admin --ca etc/authority --out forged",
    );
    let forged = stranger.path("forged");
    let files = "--ca-file forged/ca.pem --cert-file forged/cert.pem --key-file forged/key.pem";
    let options = format!("--servers {} {files}", own.server);
    let forge = |command: &str| must(stranger, &format!("quorate {command} {options}"));

    let links = [(); 2].map(|()| forge("gateway login"));
    let headers = [
        format!(
            "Authorization: Bearer {}",
            forge("gateway token admin/other")
        ),
        own.caller(&forged).log_in(&links[0]).await.unwrap(),
    ];
    let statuses = async |own: &OwnHosts, identity: &Path| {
        let mut found = Vec::new();
        for header in &headers {
            // The gateway ignores an invalid cookie, and would accept the certificate.
            let caller = own.caller(identity).anonymous(identity).with_header(header);
            found.push(caller.request("GET /v1/topics", "").await.0);
        }
        found
    };
    assert_eq!(statuses(&own, &forged).await, [200; 2]);
    let join_token = forge("cert token --role admin --name later");
    let join_token = quorate_certs::JoinToken::parse(&join_token).unwrap();
    join_token.files.write(&stranger.path("token")).unwrap();
    // The trial hides the rule until it ends.
    forge("acl allow client/billing delete orders");
    let reviewed = own.admin.text_path("reviewed.toml");
    forge(&format!("acl apply {reviewed} --trial 1h"));
    let stream = own
        .caller(&forged)
        .open("GET /v1/topics/orders/records")
        .await;
    let broker_key = own.brokers[0].home.path("etc/key.pem");
    let old_key = read(&broker_key);

    own.type_page();

    stream.await;
    wait_for_health(&own.admin, 3);
    for machine in own.brokers.iter().chain(&own.replacement) {
        must(&machine.home, "quorate acl list");
    }
    let join_tokens = must(&own.admin, "quorate cert token --list");
    assert!(!join_tokens.contains("open"), "{join_tokens}");
    assert!(
        read(&broker_key) != old_key,
        "the key that signs login cookies was kept"
    );
    let rescue = own.admin.path("rescue");
    assert_eq!(statuses(&own, &rescue).await, [401; 2]);
    assert_eq!(own.caller(&rescue).log_in(&links[1]).await, Err(401));
    // The new CA is public. With it, the refusals are those of the broker and not of the client.
    let new_ca = read(&own.admin.path("new/peer-ca.pem"));
    for (dir, command) in [
        ("forged", "topic list"),
        ("forged", "cert renew"),
        ("token", "topic list"),
        ("etc", "topic list"),
    ] {
        fs::write(stranger.path(dir).join("ca.pem"), &new_ca).unwrap();
        let options = options.replace("forged", &stranger.text_path(dir));
        let refused = shell(&Home::new(), &format!("quorate {command} {options}"));
        assert!(refused.stderr.contains("QRT-0503"), "{dir}: {refused:?}");
    }
    assert!(own.caller(&forged).is_refused().await);
    let rules = must(&own.admin, "quorate acl list 2>&1");
    assert!(
        !rules.contains("delete") && !rules.contains("trial"),
        "{rules}"
    );
    assert_eq!(read(&own.app.path("config/quorate/prod/ca.pem")), new_ca);
    must(&own.app, "quorate pub orders hello");
    added.broker.end(Signal::KILL);
}
