//! `quorate cluster rejoin`: lets the broker of this machine join its cluster again with an empty data directory.

use std::path::PathBuf;

use quorate_broker::InitMode;
use serde::Serialize;

use crate::commands::serve;
use crate::failure::Exit;
use crate::failure::Failure;
use crate::first_start;
use crate::invocation::Invocation;
use crate::new_broker;
use crate::service::InstalledService;

/// Arguments of `cluster rejoin`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Configuration file of the broker [default: /etc/quorate/quorate.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

#[derive(Serialize)]
struct RejoinOutput<'a> {
    id: u16,
    name: &'a str,
    /// Whether the installed service runs the broker.
    started: bool,
}

/// Permits one start on the empty directory. Starts the broker if its service is installed.
pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let file = arguments
        .config
        .clone()
        .unwrap_or_else(new_broker::service_config);
    let config = serve::load(Some(&file), invocation)?;
    let (id, name, data) = (config.node.id, &config.node.name, &config.node.data_dir);
    // A broker writes this file when its cluster has admitted it.
    if quorate_broker::metadata::ClusterOrigin::path(data).exists() {
        let message = format!(
            "{} has the data of a broker; nothing was changed",
            data.display()
        );
        return Err(Failure::usage(message).with_help(
            "start the broker with it; or, if the data is given up, stop the broker and empty the directory first",
        ));
    }
    let knows_peers = config.peers.iter().any(|peer| peer.id != id);
    if !knows_peers && !quorate_broker::membership_file(&config).exists() {
        let message = format!("{name} knows no other broker of its cluster");
        return Err(Failure::usage(message)
            .with_help(format!("list them as [[peers]] in {}", file.display())));
    }
    new_broker::private_folder(data).map_err(|error| Failure::file("create", data, &error))?;
    first_start::mark(data, InitMode::Replace)?;
    let service = InstalledService::find().filter(|_| file == new_broker::service_config());
    if let Some(service) = &service {
        service.start()?;
    }
    let (output, started) = (&invocation.output, service.is_some());
    if output.is_json() {
        let id = id.get();
        output.object(&RejoinOutput { id, name, started })?;
        return Ok(Exit::Done);
    }
    output.line(format_args!(
        "{name} joins with an empty data directory once `quorate cluster replace {id}` has been run"
    ))?;
    output.flush()?;
    match started {
        true => output.note(
            "it runs as the service quorate; `quorate cluster status` shows when it is refilled",
        ),
        false => output.note(format_args!(
            "start it with: quorate serve --config {}",
            file.display()
        )),
    }
    Ok(Exit::Done)
}
