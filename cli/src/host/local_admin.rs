//! Connects as an administrator: with a context, or on a broker's host with the broker's CAs.
//!
//! A container has no context and no writable directory. A user that can read the CA keys can issue
//! any certificate, so a short-lived one in memory grants no additional privilege.

use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, io};

use quorate::{Client, ClientBuilder};
use quorate_certs::{Authority, Role, SigningRequest};

use crate::client::settings::{ConnectionOptions, NO_SERVERS_HELP, Settings, TARGET_KEYS};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::process::clock;
use crate::server::config::{DEFAULT_FILE, local_addresses, read_config};

/// The audit log names the user `admin/local`.
const NAME: &str = "local";
const LIFETIME: Duration = Duration::from_secs(600);

/// The connection options of a command that also works on a broker's machine without a context.
#[derive(Debug, clap::Args)]
pub(crate) struct AdminOptions {
    /// Connect to the broker of this configuration, with its `authority.dir` [default without a
    /// context: /etc/quorate/quorate.toml]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["context", "servers"])]
    config: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

impl AdminOptions {
    /// The name of the context that the options name; `None`: the selected one.
    pub(crate) fn context<'a>(&'a self, invocation: &'a Invocation) -> Option<&'a str> {
        let named = self.connection.context.as_ref();
        named
            .or(invocation.connection.context.as_ref())
            .map(String::as_str)
    }

    /// Whether the options name a broker, so that the gateway settings of a context do not apply.
    pub(crate) const fn names_broker(&self) -> bool {
        self.config.is_some() || self.connection.servers.is_some()
    }

    /// The client settings of these options.
    pub(crate) fn settings(&self, invocation: &Invocation) -> Result<Settings, Failure> {
        invocation.settings(&self.connection)
    }

    /// Connects with `builder`, which carries the options that cannot be given as settings.
    pub(crate) async fn connect(
        &self,
        invocation: &Invocation,
        builder: ClientBuilder,
    ) -> Result<Client, Failure> {
        if let Some(file) = &self.config {
            // The parser finds only conflicts among the options after the command.
            let mut overrides = invocation.overrides.iter();
            if invocation.connection.servers.is_some()
                || invocation.connection.context.is_some()
                || overrides.any(|(key, _)| TARGET_KEYS.contains(&key.as_str()))
            {
                let message = "--config and another option both name a cluster";
                let help = "leave out --config, or the context, the servers and the tunnel";
                return Err(Failure::usage(message).with_help(help));
            }
            return connect_locally(file, builder).await;
        }
        let settings = self.settings(invocation);
        let has_target = match &settings {
            Ok(settings) => settings.context().is_some() || settings.has_target(),
            // Without a directory for contexts, the settings cannot be read.
            Err(_) => {
                let target = self.connection.clone().or(&invocation.connection);
                let is_named = target.context.is_some() || target.servers.is_some();
                is_named
                    || has_context_directory()
                    || is_set("QUORATE_CONTEXT")
                    || is_set("QUORATE_CLIENT__SERVERS")
                    || is_set("QUORATE_CLIENT__TUNNEL")
            }
        };
        if has_target {
            return settings?.connect_with(builder).await;
        }
        if Path::new(DEFAULT_FILE).exists() {
            return connect_locally(Path::new(DEFAULT_FILE), builder).await;
        }
        let help = format!("{NO_SERVERS_HELP}; on a broker's host, use --config FILE");
        let with_help = |failure: Failure| failure.with_help(&help);
        settings
            .map_err(with_help)?
            .connect_with(builder)
            .await
            .map_err(with_help)
    }
}

/// Whether the user can have contexts. A process in a container may have no home directory.
pub(crate) fn has_context_directory() -> bool {
    is_set("XDG_CONFIG_HOME") || is_set("HOME")
}

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| !value.is_empty())
}

async fn connect_locally(file: &Path, builder: ClientBuilder) -> Result<Client, Failure> {
    let refused = |reason: String| {
        Failure::usage(format!(
            "cannot act as an administrator of the broker in {}",
            file.display()
        ))
        .with_cause(reason)
        .with_help(
            "run this as root, name another file with --config FILE, or select an administrator's \
             context: quorate ctx use NAME",
        )
    };
    let config = read_config(Some(file), &[]).map_err(refused)?;
    let dir = config
        .authority_dir
        .as_deref()
        .ok_or_else(|| refused("it has no authority.dir".to_owned()))?;
    let authority = Authority::load(dir).map_err(|error| refused(error.to_string()))?;
    let request = SigningRequest::create().map_err(|error| refused(error.to_string()))?;
    let issued = authority
        .certify_request(
            (Role::Admin, NAME),
            &request.request,
            Some(LIFETIME),
            clock::wall(),
        )
        .map_err(|error| refused(error.to_string()))?;
    let cas = config.tls.read_authorities();
    let (peer_cas, _) = cas.map_err(|error| refused(error.to_string()))?;
    let listener = config.listeners.client;
    let own = config.listeners.advertise_client.clone();
    let own = own.unwrap_or_else(|| listener.to_string());
    let mut builder = builder.identity_pem(peer_cas, issued.certificate, request.key);
    // Another container with the same files has only the advertised address.
    if UdpSocket::bind(listener).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
        builder = builder.resolve(&own, local_addresses(listener));
    }
    let mut settings = Settings::default();
    settings.flag("client.servers", own);
    settings.connect_with(builder).await
}
