//! The identity, settings and directory of one cell. Its clients and commands have the default
//! timeouts, and not the long ones of the harness.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use quorate::{Client, ClientBuilder};
use quorate_certs::Role;
use quorate_tests::links::{BROKERS, Cell, Route};
use quorate_tests::{ClusterPlan, Network, client_options, program};
use tokio::process::Command;

pub(crate) fn gateway_address(broker: u16) -> String {
    format!("{}:4750", Network::address(broker))
}

pub(crate) struct Site {
    pub(crate) cell: Cell,
    pub(crate) dir: PathBuf,
    /// Only the identity and the route.
    pub(crate) options: Vec<(&'static str, String)>,
}

impl Site {
    pub(crate) fn new(cell: &Cell, plan: &ClusterPlan) -> Self {
        let dir = plan.dir().join(&cell.name);
        fs::create_dir(&dir).unwrap();
        // Cells must not share the limits of a principal.
        let identity = plan.files().issue(Role::Admin, &cell.name, |_| ()).unwrap();
        let servers = plan.servers(&Vec::from_iter(1..=BROKERS));
        let mut options = client_options(&identity, &servers).to_vec();
        if cell.route == Route::Tunnel {
            options.push(("client.tunnel", gateway_address(1)));
            options.push(("client.transport", "tcp".to_owned()));
        }
        Self {
            cell: cell.clone(),
            dir,
            options,
        }
    }

    pub(crate) fn client(&self) -> ClientBuilder {
        let options = self.options.iter();
        options.fold(Client::builder(), |builder, (name, value)| {
            builder.set(name, value)
        })
    }

    /// `quorate` with the words of this line, in the cell's directory.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(program());
        command
            .args(line.split(' '))
            .current_dir(&self.dir)
            .env_clear()
            .env("HOME", &self.dir)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    pub(crate) async fn add_context(&self, name: &str, options: &[(&str, String)]) {
        let mut command = self.command(&format!("ctx add {name} --no-check"));
        for (option, value) in options {
            match option.strip_prefix("client.").unwrap() {
                "tunnel" | "transport" => command.arg(format!("--set={option}={value}")),
                flag => command.arg(format!("--{}={value}", flag.replace('_', "-"))),
            };
        }
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}
