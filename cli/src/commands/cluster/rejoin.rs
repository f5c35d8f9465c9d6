//! `quorate cluster rejoin`: lets the broker of this machine join its cluster again with an empty
//! data directory.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use quorate_broker::config::Config;
use quorate_broker::{Environment, InitMode};
use quorate_protocol::internal::shell_word;
use serde::Serialize;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::host::new_broker;
use crate::host::new_broker::KnownBroker;
use crate::host::service::InstalledService;
use crate::invocation::Invocation;
use crate::process::runtime;
use crate::server::config::DEFAULT_FILE;
use crate::server::failures::start_failed;
use crate::server::{config, first_start};

/// Arguments of `cluster rejoin`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Configuration file of the broker [default: /etc/quorate/quorate.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Serialize)]
struct PeerEntries {
    peers: Vec<KnownBroker>,
}

#[derive(Serialize)]
struct RejoinOutput<'a> {
    id: u16,
    name: &'a str,
    /// Whether the installed service runs the broker.
    started: bool,
}

/// Allows one start on the empty data directory. Starts the broker if its service is installed.
pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let file = arguments
        .config
        .clone()
        .unwrap_or_else(|| DEFAULT_FILE.into());
    let config = config::load(Some(&file), invocation)?;
    let id = config.node.id;
    let name = &config.node.name;
    let data = &config.node.data_dir;
    // A broker writes this file when its cluster has admitted it.
    if quorate_broker::metadata::ClusterOrigin::path(data).exists() {
        let message = format!(
            "{} has the data of a broker; nothing was changed",
            data.display()
        );
        return Err(Failure::usage(message).with_help(
            "start the broker with it; or, to discard the data, stop the broker and empty the directory first",
        ));
    }
    if !quorate_broker::knows_peers(&config, &Environment::machine())
        .map_err(|error| start_failed(&error))?
    {
        let settings = invocation.settings(&arguments.connection)?;
        runtime::run(add_peers(&settings, &config, &file))?;
    }
    new_broker::create_private_dir(data).map_err(|error| Failure::file("create", data, &error))?;
    first_start::mark(data, InitMode::Replace)?;
    let service = InstalledService::find().filter(|_| file == Path::new(DEFAULT_FILE));
    if let Some(service) = &service {
        service.start()?;
    }
    let output = &invocation.output;
    let started = service.is_some();
    if output.is_json() {
        let id = id.get();
        output.object(&RejoinOutput { id, name, started })?;
        return Ok(Exit::Done);
    }
    output.line(format_args!(
        "{name} joins with an empty data directory once `quorate cluster replace {id}` has been run"
    ))?;
    output.flush()?;
    if started {
        output.note(
            "it runs as the service quorate; `quorate cluster status` shows when it is refilled",
        );
    } else {
        output.note(format_args!(
            "start it with: quorate serve --config {}",
            shell_word(file.display())
        ));
    }
    Ok(Exit::Done)
}

/// Fetches the other brokers from the cluster and appends them to the configuration, for a broker
/// that has also lost its membership file.
async fn add_peers(settings: &Settings, config: &Config, file: &Path) -> Result<Exit, Failure> {
    let node = &config.node;
    let shown = file.display();
    let unknown = |cause: &str| {
        Failure::usage(format!(
            "{} knows no other broker of its cluster",
            node.name
        ))
        .with_cause(cause)
        .with_help(format!(
            "name one with --servers, as an administrator; or list them as [[peers]] in {shown}"
        ))
    };
    let status = settings
        .with_client(async |client| Ok(client.admin().cluster_status().await?))
        .await
        .map_err(|failure| unknown(failure.message()))?;
    let others = status
        .brokers
        .into_iter()
        .filter(|broker| broker.id != node.id);
    let peers = others.map(|broker| KnownBroker {
        id: broker.id.get(),
        name: broker.name,
        addr: broker.peer_address,
    });
    let entries = PeerEntries {
        peers: peers.collect(),
    };
    if status.cluster != node.cluster || entries.peers.is_empty() {
        return Err(unknown(&format!(
            "the context points to cluster `{}`, which lists no peer of this broker",
            status.cluster
        )));
    }
    let text = toml::to_string(&entries).map_err(|error| Failure::local(error.to_string()))?;
    File::options()
        .append(true)
        .open(file)
        .and_then(|mut opened| write!(opened, "\n{text}"))
        .map_err(|error| Failure::file("add [[peers]] to", file, &error))?;
    Ok(Exit::Done)
}
