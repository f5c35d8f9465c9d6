//! A cluster of `quorate dev` whose brokers can be killed and can advertise other addresses.

use std::net::SocketAddr;
use std::path::PathBuf;

use quorate::{Client, ClientBuilder};
use quorate_tests::{eventually, with_long_timeouts};
use rustix::process::Signal;
use serde_json::Value;

use crate::https::HttpsCaller;
use crate::process::{Home, JsonProcess, kill, read};

pub(super) struct TunnelCluster {
    dev: JsonProcess,
    /// As the event `ready` has them, with their current process ids.
    brokers: Vec<Value>,
    pub(super) home: Home,
}

impl TunnelCluster {
    pub(super) fn start(nodes: usize, settings: &[&str]) -> Self {
        let home = Home::new();
        let line = format!("dev --json --data dev --base-port 0 --respawn 100ms --nodes {nodes}");
        let mut command = home.command(&line.split(' ').collect::<Vec<_>>());
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
        let mut dev = JsonProcess::start(&mut command);
        let brokers = dev.event("ready")["brokers"].as_array().unwrap().clone();
        Self { dev, brokers, home }
    }

    /// The address `client` or `gateway` of a broker.
    pub(super) fn address(&self, id: usize, port: &str) -> SocketAddr {
        self.brokers[id - 1][port]
            .as_str()
            .unwrap()
            .parse()
            .unwrap()
    }

    pub(super) fn gateways(&self) -> Vec<SocketAddr> {
        let ids = 1..=self.brokers.len();
        ids.map(|id| self.address(id, "gateway")).collect()
    }

    pub(super) fn pid(&self, id: usize) -> i32 {
        i32::try_from(self.brokers[id - 1]["pid"].as_i64().unwrap()).unwrap()
    }

    pub(super) fn authority(&self) -> PathBuf {
        self.admin().ancestors().nth(2).unwrap().to_owned()
    }

    /// The directory with the administrator's certificate.
    pub(super) fn admin(&self) -> PathBuf {
        let settings = &self.home.json(&["ctx", "show"])["settings"];
        let file = PathBuf::from(settings["client.ca_file"].as_str().unwrap());
        file.parent().unwrap().to_owned()
    }

    /// The administrator's client, with a tunnel and no servers.
    pub(super) fn client(&self, tunnel: SocketAddr) -> ClientBuilder {
        let admin = self.admin();
        with_long_timeouts(Client::builder())
            .set("client.tunnel", &tunnel.to_string())
            .ca_file(admin.join("ca.pem"))
            .cert_file(admin.join("cert.pem"))
            .key_file(admin.join("key.pem"))
    }

    /// Kills a broker with its gateway, and waits until both run again.
    pub(super) async fn kill(&mut self, id: usize) {
        kill(self.pid(id), Signal::KILL);
        let started = loop {
            let event = self.dev.next();
            if event["event"] == "broker_start" && event["id"] == id {
                break event;
            }
        };
        self.brokers[id - 1]["pid"] = started["pid"].clone();
        let gateway = self.address(id, "gateway");
        let listens = async || tokio::net::TcpStream::connect(gateway).await.ok();
        eventually("the gateway listens", listens).await;
    }

    /// The broker advertises this address from its next start.
    pub(super) fn advertise(&self, id: usize, address: &str) {
        let path = self.home.path(&format!("dev/broker-{id}/quorate.toml"));
        let section = format!("[listeners]\nadvertise_client = '{address}'\n");
        std::fs::write(&path, read(&path).replace("[listeners]\n", &section)).unwrap();
    }

    pub(super) fn log(&self, id: usize) -> String {
        read(&self.home.path(&format!("dev/broker-{id}/broker.log")))
    }

    /// Waits until the metrics of the first broker have a line that begins like this.
    pub(super) async fn await_metric(&self, line: &str) {
        let caller = HttpsCaller::new(self.address(1, "gateway"), &self.admin());
        eventually(line, async || {
            let (_, metrics) = caller.request("GET /metrics", "").await;
            metrics.contains(&format!("\n{line}")).then_some(())
        })
        .await;
    }
}
