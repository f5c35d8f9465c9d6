//! What `quorate serve` tells systemd, and what it does at the first start of a service.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;

use crate::process::{Home, JsonProcess};

/// A broker that reports to a socket like that of systemd.
struct ServiceOfTest {
    home: Home,
    socket: UnixDatagram,
    created: Value,
}

impl ServiceOfTest {
    fn new() -> Self {
        let home = Home::new();
        let socket = UnixDatagram::bind(home.path("notify")).unwrap();
        let machine = ["--advertise", "127.0.0.1", "--dir", "etc", "--no-gateway"];
        let created = home.json(&[&["cluster", "create", "prod"], &machine[..]].concat());
        Self {
            home,
            socket,
            created,
        }
    }

    fn config(&self) -> &str {
        self.created["config"].as_str().unwrap()
    }

    fn start(&self, options: &[&str]) -> JsonProcess {
        JsonProcess::start(&mut self.command(options))
    }

    fn command(&self, options: &[&str]) -> Command {
        let serve = ["serve", "--json", "--config", self.config()];
        let ports = [
            "--set=listeners.client=127.0.0.1:0",
            "--set=listeners.peer=127.0.0.1:0",
        ];
        let mut command = self.home.command(&[&serve[..], &ports, options].concat());
        command.env("NOTIFY_SOCKET", self.home.path("notify"));
        command
    }

    fn message(&self) -> String {
        let mut buffer = [0; 1024];
        let length = self.socket.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..length].to_vec()).unwrap()
    }
}

#[quorate_tests::test]
fn systemd_hears_of_the_start_and_the_stop() {
    let service = ServiceOfTest::new();
    assert_eq!(service.created["started"], false);
    let mut broker = service.start(&["--init"]);
    assert_eq!(service.message(), "READY=1\nSTATUS=broker-1 is ready");
    broker.event("ready");
    assert_eq!(broker.end(Signal::TERM), Some(0));
    assert!(service.message().starts_with("STOPPING=1\n"));
}

#[quorate_tests::test]
fn working_broker_gives_signs_of_life() {
    let service = ServiceOfTest::new();
    let mut command = service.command(&["--init"]);
    let mut broker = JsonProcess::start(command.env("WATCHDOG_USEC", "300000"));
    assert!(service.message().ends_with("\nWATCHDOG_USEC=300000"));
    broker.event("ready");
    for _ in 0..2 {
        assert_eq!(service.message(), "WATCHDOG=1");
    }
    assert_eq!(broker.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
fn service_has_started_while_other_brokers_are_off() {
    let service = ServiceOfTest::new();
    let mut config = fs::read_to_string(service.config()).unwrap();
    for id in 1..=3 {
        let address = format!("127.0.0.1:{id}");
        config += &format!("[[peers]]\nid = {id}\nname = 'broker-{id}'\naddr = '{address}'\n");
    }
    fs::write(service.config(), config).unwrap();
    let mut broker = service.start(&["--init"]);
    let message = service.message();
    assert!(
        message.starts_with("READY=1\nSTATUS=not ready"),
        "{message}"
    );
    assert_eq!(broker.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
fn marked_data_dir_needs_no_init_until_the_broker_is_ready() {
    let service = ServiceOfTest::new();
    let mut refused = service.start(&[]);
    assert_eq!(refused.wait(), Some(2), "the disk may not be mounted");
    let marker = service.home.path("etc/data/first-start");
    fs::create_dir_all(marker.parent().unwrap()).unwrap();
    fs::write(&marker, "").unwrap();
    let mut broker = service.start(&[]);
    broker.event("ready");
    assert!(!marker.exists());
}
