//! A cluster that `cluster create` and `join` have set up, with a home for each broker.

use std::process::Command;

use quorate_tests::ReservedPorts;
use rustix::process::Signal;
use serde_json::Value;

use crate::https::HttpsCaller;
use crate::process::{Home, JsonProcess};

pub(crate) struct BrokerMachine {
    pub(crate) broker: JsonProcess,
    pub(crate) home: Home,
    /// What `cluster create` or `join` has printed.
    pub(crate) made: Value,
    _ports: ReservedPorts,
}

impl BrokerMachine {
    /// The first broker of a closed cluster. `settings` are lines for the end of its configuration.
    pub(crate) fn create(settings: &str) -> Self {
        Self::create_with(settings, |_| {})
    }

    /// The same with a change to the command that starts the broker.
    pub(crate) fn create_with(settings: &str, change: impl FnOnce(&mut Command)) -> Self {
        Self::start(
            &["cluster", "create", "prod", "--dir", "etc"],
            settings,
            change,
        )
    }

    /// Another broker of this one's cluster.
    pub(crate) fn add(&self, settings: &str) -> Self {
        let token = self.home.json(&["cert", "token", "--role", "broker"]);
        Self::start(
            &["join", token["token"].as_str().unwrap(), "--out", "etc"],
            settings,
            |_| {},
        )
    }

    /// Sets up a broker with this command, and starts it.
    pub(crate) fn start(
        command: &[&str],
        settings: &str,
        change: impl FnOnce(&mut Command),
    ) -> Self {
        let (home, ports) = (Home::new(), ReservedPorts::take());
        let port = ports.to_string();
        let made = home.json(&[command, &["--advertise", "127.0.0.1", "--port", &port]].concat());
        let config = made["config"].as_str().unwrap();
        let text = std::fs::read_to_string(config)
            .unwrap()
            .replace("0.0.0.0", "127.0.0.1");
        std::fs::write(config, format!("{text}\n{settings}")).unwrap();
        let mut serve = home.command(&["serve", "--json", "--config", config, "--init"]);
        change(&mut serve);
        let log = std::fs::File::create(home.path("log")).unwrap();
        let mut broker = JsonProcess::start(serve.stderr(log));
        broker.event("ready");
        Self {
            broker,
            home,
            made,
            _ports: ports,
        }
    }

    /// Adds lines to the end of the configuration, checks it, and restarts the broker.
    pub(crate) fn restart_with(&mut self, settings: &str) {
        let config = self.made["config"].as_str().unwrap();
        let text = std::fs::read_to_string(config).unwrap();
        std::fs::write(config, format!("{text}\n{settings}")).unwrap();
        let check = self.home.run(&["serve", "--check", "--config", config]);
        assert_eq!(check.code, 0, "{check:?}");
        assert_eq!(self.broker.end(Signal::TERM), Some(0));
        let mut serve = self.home.command(&["serve", "--json", "--config", config]);
        let log = std::fs::File::create(self.home.path("log")).unwrap();
        self.broker = JsonProcess::start(serve.stderr(log));
        self.broker.event("ready");
    }

    /// A caller of the gateway of `machine`, with the certificate of this machine's administrator.
    pub(crate) fn caller_of(&self, machine: &Self) -> HttpsCaller {
        let url = machine.made["gateway"].as_str().unwrap();
        let address = url.strip_prefix("https://").unwrap().parse().unwrap();
        HttpsCaller::new(address, &self.home.path("etc/authority/admins/admin"))
    }
}
