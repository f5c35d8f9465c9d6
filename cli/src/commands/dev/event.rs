//! The output of `quorate dev`: text, or JSON events.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;
use std::{env, fmt};

use quorate_protocol::internal::millis;
use serde::Serialize;

use crate::commands::dev::leaders::LeaderChange;
use crate::commands::gateway;
use crate::failure::{Exit, Failure};
use crate::local;
use crate::local::{BrokerProcess, CLUSTER, Layout};
use crate::output::Output;

/// The login link of the dashboard expires after this time.
const LINK_TIME: Duration = Duration::from_secs(24 * 3600);

/// Commands that are suggested to a new user. Each terminates on its own and can be repeated.
const FIRST_COMMANDS: [&str; 3] = [
    "topic create hello --if-not-exists",
    "pub hello world",
    "sub hello --from earliest --count 1",
];

/// A credential in the output. `Debug` redacts it, to keep it out of logs.
#[derive(Clone, Copy, Serialize)]
#[serde(transparent)]
pub(super) struct Secret<'a>(&'a str);

impl fmt::Debug for Secret<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(not shown)")
    }
}

/// An event of the cluster.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum DevEvent<'a> {
    Ready {
        context: &'a str,
        cluster: &'a str,
        brokers: Vec<BrokerLine>,
        ca_file: String,
        cert_file: String,
        key_file: String,
        gateway_token: Option<Secret<'a>>,
        dashboard_url: Option<Secret<'a>>,
        ready_ms: u64,
    },
    BrokerExit {
        id: u16,
        name: String,
        code: Option<i32>,
        signal: Option<i32>,
    },
    BrokerStart {
        id: u16,
        name: String,
        pid: u32,
    },
    LeaderChange {
        topic: String,
        partition: u32,
        leader: u16,
        term: u64,
    },
    Stopping,
}

/// A broker in the ready event.
#[derive(Debug, Serialize)]
pub(super) struct BrokerLine {
    id: u16,
    name: String,
    zone: Option<String>,
    pid: u32,
    client: String,
    peer: String,
    gateway: Option<String>,
    data_dir: String,
}

impl DevEvent<'_> {
    /// A broker exited unexpectedly.
    pub(super) fn exit(id: u16, status: ExitStatus) -> Self {
        Self::BrokerExit {
            id,
            name: local::name(id),
            code: status.code(),
            signal: status.signal(),
        }
    }

    /// A broker was restarted.
    pub(super) fn start(id: u16, pid: u32) -> Self {
        let name = local::name(id);
        Self::BrokerStart { id, name, pid }
    }

    /// A partition has a new leader.
    pub(super) fn leader(change: LeaderChange) -> Self {
        let LeaderChange {
            topic,
            partition,
            leader,
            term,
        } = change;
        Self::LeaderChange {
            topic,
            partition,
            leader,
            term,
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Ready { .. } => String::new(),
            Self::BrokerExit { name, code, .. } if *code == Some(Exit::Removed.code().into()) => {
                format!("{name} was removed from the cluster, and is not restarted")
            }
            Self::BrokerExit {
                name,
                code: Some(code),
                ..
            } => {
                format!("{name} exited with status {code}")
            }
            Self::BrokerExit { name, signal, .. } => {
                format!("{name} was killed by signal {}", signal.unwrap_or_default())
            }
            Self::BrokerStart { name, pid, .. } => format!("{name} was restarted, process {pid}"),
            Self::LeaderChange {
                topic,
                partition,
                leader,
                term,
            } => {
                let name = local::name(*leader);
                format!("{name} leads {topic}/{partition} in term {term}")
            }
            Self::Stopping => "stopping".to_owned(),
        }
    }
}

/// Credentials for the HTTP gateway.
#[derive(Default)]
struct GatewayAccess {
    token: Option<String>,
    /// A login link that works once.
    dashboard: Option<String>,
}

impl GatewayAccess {
    fn open(layout: &Layout) -> Result<Self, Failure> {
        let Some(address) = layout.ports().gateway_address(1) else {
            return Ok(Self::default());
        };
        let file = layout.token_file();
        let token = quorate_pem::read_text_file(&file)
            .map_err(|error| Failure::file("read", &file, &error))?;
        let url = format!("https://{address}");
        let link = gateway::login_link(&url, &layout.login_dir(), local::ADMIN, LINK_TIME)?;
        Ok(Self {
            token: Some(token),
            dashboard: Some(link),
        })
    }
}

/// Prints events.
#[derive(Debug)]
pub(super) struct EventPrinter<'a> {
    output: &'a Output,
    /// Text goes to standard error, because standard output belongs to the command of `dev -- CMD`.
    to_stderr: bool,
}

impl<'a> EventPrinter<'a> {
    pub(super) const fn new(output: &'a Output, to_stderr: bool) -> Self {
        Self { output, to_stderr }
    }

    /// Prints an event immediately.
    pub(super) fn emit(&self, event: &DevEvent<'_>) -> Result<(), Failure> {
        if self.output.is_json() {
            self.output.object(event)?;
        } else {
            self.print(&event.text())?;
        }
        self.output.flush()
    }

    /// Waits until the reader of the events has closed the pipe. Never returns if standard output
    /// belongs to a command or carries no events.
    pub(super) async fn closed(&self) {
        let has_events = self.output.is_json() || !self.output.is_quiet();
        if self.to_stderr || !has_events {
            std::future::pending::<()>().await;
        }
        self.output.closed().await;
    }

    /// Prints a failure that does not stop the cluster.
    pub(super) fn warn(&self, failure: &Failure) {
        self.output.warning(failure);
    }

    /// Prints that the cluster is ready, with its addresses and first commands.
    pub(super) fn ready(
        &self,
        context: &str,
        layout: &Layout,
        brokers: &[BrokerProcess],
        took: Duration,
    ) -> Result<(), Failure> {
        let ready_ms = millis(took);
        let access = GatewayAccess::open(layout)?;
        if self.output.is_json() {
            return self.emit(&ready(context, layout, &access, brokers, ready_ms));
        }
        let kept = if layout.is_temporary() {
            "removed when the cluster stops"
        } else {
            "kept"
        };
        self.print(&format!("cluster `{CLUSTER}` is ready after {ready_ms} ms"))?;
        for broker in brokers {
            let name = broker.name();
            let address = broker.client_address();
            let pid = broker.pid().unwrap_or_default();
            let zone = layout.ports().zone(broker.id());
            let zone = zone
                .map(|zone| format!("  zone {zone}"))
                .unwrap_or_default();
            self.print(&format!("  {name}  {address}  process {pid}{zone}"))?;
        }
        let scope = if self.to_stderr {
            "only for the command"
        } else {
            "selected"
        };
        self.print(&format!("  context   {context}, {scope}"))?;
        self.print(&format!("  data      {}, {kept}", layout.root().display()))?;
        if let Some(link) = &access.dashboard {
            self.print(&format!("  dashboard {link}"))?;
            self.print("            works once; `quorate gateway login` creates another link")?;
        }
        if !self.to_stderr {
            self.suggest(brokers)?;
        }
        self.output.flush()
    }

    /// Suggests commands, with the program name as it was typed.
    fn suggest(&self, brokers: &[BrokerProcess]) -> Result<(), Failure> {
        let program = env::args_os().next().unwrap_or_else(|| "quorate".into());
        let program = program.to_string_lossy();
        self.print("try in another terminal:")?;
        for command in FIRST_COMMANDS {
            self.print(&format!("  {program} {command}"))?;
        }
        let address = brokers
            .first()
            .map(BrokerProcess::client_address)
            .unwrap_or_default();
        self.print(&format!(
            "programs in Rust: Client::connect(\"quorate://{address}\"), with the context's certificates"
        ))
    }

    fn print(&self, text: &str) -> Result<(), Failure> {
        if self.to_stderr || self.output.is_quiet() {
            self.output.note(text);
            return Ok(());
        }
        self.output.line(text)
    }
}

fn ready<'a>(
    context: &'a str,
    layout: &Layout,
    access: &'a GatewayAccess,
    brokers: &[BrokerProcess],
    ready_ms: u64,
) -> DevEvent<'a> {
    let show = |path: &Path| path.display().to_string();
    let line = |broker: &BrokerProcess| BrokerLine {
        id: broker.id(),
        name: broker.name(),
        zone: layout.ports().zone(broker.id()),
        pid: broker.pid().unwrap_or_default(),
        client: broker.client_address(),
        peer: broker.peer_address(),
        gateway: broker.gateway_address(),
        data_dir: show(broker.data_dir()),
    };
    let admin = layout.admin();
    DevEvent::Ready {
        context,
        cluster: CLUSTER,
        brokers: brokers.iter().map(line).collect(),
        ca_file: show(&admin.join("ca.pem")),
        cert_file: show(&admin.join("cert.pem")),
        key_file: show(&admin.join("key.pem")),
        gateway_token: access.token.as_deref().map(Secret),
        dashboard_url: access.dashboard.as_deref().map(Secret),
        ready_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credential_is_in_json_and_not_in_debug_output() {
        let secret = Secret("c2VjcmV0");
        assert_eq!(serde_json::to_string(&secret).unwrap(), "\"c2VjcmV0\"");
        assert!(!format!("{secret:?}").contains("c2V"));
    }
}
