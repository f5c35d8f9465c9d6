//! Brokers that advertise another address than their listener's, as behind a NAT or a balancer.
//! `tests/kubernetes/run` plays the page on networks, with IPv6 and the tunnel.

use std::fs;
use std::net::UdpSocket;

use quorate_tests::{ReservedPorts, eventually};
use serde_json::Value;

use crate::https::HttpsCaller;
use crate::process::{Home, JsonProcess, read};

const CONFIG: &str = "etc/quorate.toml";
const CREATE: [&str; 5] = ["cluster", "create", "prod", "--dir", "etc"];

struct OuterHost {
    home: Home,
    ports: ReservedPorts,
}

impl OuterHost {
    /// Runs `cluster create` or `join`.
    fn set_up(command: &[&str]) -> Self {
        let (home, ports) = (Home::new(), ReservedPorts::take());
        let address = ["--advertise", "127.0.0.1", "--port", &ports.to_string()];
        home.json(&[command, &address].concat());
        Self { home, ports }
    }

    fn listener(&self) -> String {
        format!("127.0.0.1:{}", self.ports)
    }

    fn serve(&self, advertised: &str) -> JsonProcess {
        let set = format!("listeners.advertise_client={advertised}");
        let serve = [
            "serve", "--json", "--init", "--config", CONFIG, "--set", &set,
        ];
        let mut broker = JsonProcess::start(&mut self.home.command(&serve));
        broker.event("ready");
        broker
    }

    /// Waits until `doctor` has a check that is named after this broker and address.
    async fn doctor(&self, servers: &str, name: &str) -> (i32, Value) {
        let timeout = "client.connect_timeout_ms=2000";
        let doctor = ["doctor", "--json", "--servers", servers, "--set", timeout];
        eventually(name, async || {
            let ran = self.home.run(&doctor);
            let report = ran.objects().remove(0);
            let mut checks = report["checks"].as_array().unwrap().iter();
            let check = checks.find(|check| check["name"] == name)?;
            Some((ran.code, check.clone()))
        })
        .await
    }
}

#[quorate_tests::test]
async fn own_host_needs_no_outer_address() {
    let host = OuterHost::set_up(&CREATE);
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let outer = silent.local_addr().unwrap().to_string();
    let config = host.home.path(CONFIG);
    let advertise = |address: &str| format!("advertise_client = \"{address}\"");
    let text = read(&config).replace(&advertise(&host.listener()), &advertise(&outer));
    assert!(text.contains(&outer), "{text}");
    fs::write(&config, text).unwrap();
    let _broker = host.serve(&outer);

    let gateway = ([127, 0, 0, 1], host.ports.first() + 3).into();
    let caller = HttpsCaller::new(gateway, &host.home.path("etc/authority/admins/admin"));
    host.home.json(&["topic", "create", "t"]);
    for (request, body) in [
        ("GET /livez", ""),
        ("GET /metrics", ""),
        ("POST /v1/topics/t/records", r#"{"records":[{"value":1}]}"#),
    ] {
        let (status, body) = caller.request(request, body).await;
        assert_eq!(status, 200, "{request}: {body}");
    }
    let token = ["gateway", "token", "shop", "--config", CONFIG];
    host.home.json(&token);
    // The first contact is enough for a single broker.
    let name = format!("broker-1 {outer}");
    let (code, check) = host.doctor(&host.listener(), &name).await;
    assert_eq!((code, &check["status"]), (0, &"warn".into()), "{check}");
}

#[quorate_tests::test]
async fn doctor_dials_advertised_addresses_of_listed_brokers() {
    let first = OuterHost::set_up(&CREATE);
    let _first = first.serve(&first.listener());
    let token = first.home.json(&["cert", "token", "--role", "broker"]);
    let second = OuterHost::set_up(&["join", token["token"].as_str().unwrap(), "--out", "etc"]);
    let servers = format!("{},{}", first.listener(), second.listener());
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    for (advertised, cause) in [
        (silent.local_addr().unwrap().to_string(), "no answer"),
        (first.listener(), "broker 1"),
    ] {
        let _second = second.serve(&advertised);
        let name = format!("broker-2 {advertised}");
        let (code, check) = first.doctor(&servers, &name).await;
        assert_eq!((code, &check["status"]), (1, &"fail".into()), "{check}");
        assert!(check["detail"].as_str().unwrap().contains(cause), "{check}");
    }
}

#[quorate_tests::test]
fn further_names_are_issued_added_and_kept() {
    let host = OuterHost::set_up(&[&CREATE[..], &["--san", "a.test", "--san", "::1"]].concat());
    let (config, file) = (host.home.path(CONFIG), host.home.path("etc/cert.pem"));
    let has_names = |names: &[&str]| {
        drop(host.serve(&host.listener()));
        let report = quorate_certs::inspect(&file).unwrap();
        assert!(
            names.iter().all(|name| report.names_host(name)),
            "{report:?}"
        );
    };
    has_names(&["127.0.0.1", "a.test", "::1"]);
    // The start renews the certificate, to add a name.
    fs::write(&config, read(&config).replace("a.test", "b.test")).unwrap();
    has_names(&["127.0.0.1", "a.test", "b.test", "::1"]);

    let many: Vec<_> = (0..33).map(|number| format!("--san=h{number}")).collect();
    let many: Vec<_> = many.iter().map(String::as_str).collect();
    let create = [&CREATE[..], &["--advertise", "host1"]].concat();
    let manifests = ["manifests", "kubernetes", "--name", "a", "--storage", "1Gi"];
    for command in [&create[..], &manifests] {
        let home = Home::new();
        for wrong in [&["--san=a.test:443"][..], &many] {
            assert_eq!(home.run(&[command, wrong].concat()).code, 2, "{wrong:?}");
        }
        assert_eq!(home.run(&[command, &many[1..]].concat()).code, 0);
    }
}
