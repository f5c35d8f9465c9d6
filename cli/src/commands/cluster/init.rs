//! `quorate cluster init`: creates the data directory of an initial broker.

use std::path::PathBuf;

use quorate_broker::Environment;
use quorate_protocol::internal::shell_word;
use serde::Serialize;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::server::certificate::check_files;
use crate::server::config;
use crate::server::failures::start_failed;

/// Arguments of `cluster init`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Configuration file of the broker
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

#[derive(Serialize)]
struct Initialised<'a> {
    cluster: &'a str,
    id: u16,
    name: &'a str,
    data_dir: String,
    brokers: Vec<u16>,
}

/// Creates the data directory without starting the broker.
pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let config = config::load(Some(&arguments.config), invocation)?;
    check_files(&config)?;
    quorate_broker::format(&config, &Environment::machine())
        .map_err(|error| start_failed(&error))?;
    let node = &config.node;
    let output = &invocation.output;
    let peers = config.peers.iter().map(|peer| peer.id.get());
    let brokers = if config.peers.is_empty() {
        vec![node.id.get()]
    } else {
        peers.collect()
    };
    let name = node.name.as_str();
    let data_dir = node.data_dir.display().to_string();
    if output.is_json() {
        output.object(&Initialised {
            cluster: &node.cluster,
            id: node.id.get(),
            name,
            data_dir,
            brokers,
        })?;
        return Ok(Exit::Done);
    }
    let others: Vec<_> = config
        .peers
        .iter()
        .filter(|peer| peer.id != node.id)
        .map(|peer| peer.name.as_str())
        .collect();
    output.line(format_args!(
        "created the data directory of {name}: {data_dir}"
    ))?;
    let file = shell_word(arguments.config.display());
    output.note(format_args!("start it with: quorate serve --config {file}"));
    if !others.is_empty() {
        let others = others.join(", ");
        output.note(format_args!("run the same two commands on {others}"));
    }
    Ok(Exit::Done)
}
