//! `quorate cert init`: creates the CAs and first certificates of a cluster.

use std::path::PathBuf;

use quorate_certs::{BrokerRequest, InitRequest};
use serde::Serialize;

use crate::commands::cert::issued;
use crate::commands::cert::issued::IssuedOutput;
use crate::failure::Failure;
use crate::input::values;
use crate::invocation::Invocation;
use crate::process::clock;

/// Arguments of `cert init`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the cluster; it is part of every identity
    #[arg(long, value_name = "NAME")]
    cluster: String,
    /// Directory for the CAs and certificates
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Broker name and the hosts at which it is reached, such as
    /// `broker-1=b1.example.com,192.0.2.10`; may be repeated
    #[arg(long = "broker", value_name = "NAME=HOST,IP..", value_parser = values::pair)]
    brokers: Vec<(String, String)>,
    /// Succeed and change nothing if a run for this cluster has finished
    #[arg(long, conflicts_with = "brokers")]
    if_not_exists: bool,
}

#[derive(Serialize)]
struct ExistingOutput<'a> {
    cluster: &'a str,
    dir: &'a str,
}

#[derive(Serialize)]
struct InitOutput {
    cluster: String,
    dir: String,
    peer_ca: String,
    client_ca: String,
    brokers: Vec<IssuedOutput>,
    admin: IssuedOutput,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let cluster = arguments.cluster.as_str();
    // Whatever else the directory has, `init` refuses to overwrite it.
    if arguments.if_not_exists
        && let Some(found) = quorate_certs::initialised_cluster(&arguments.out)
    {
        let dir = &issued::text(&arguments.out);
        if found != cluster {
            return Err(Failure::usage(format!(
                "{dir} has the CAs of cluster `{found}`, not `{cluster}`; correct --cluster or --out"
            )));
        }
        return if output.is_json() {
            output.object(&ExistingOutput { cluster, dir })
        } else {
            output.line(format_args!(
                "CAs of cluster `{cluster}` exist already in {dir}"
            ))
        };
    }
    let broker = |(name, hosts): (String, String)| BrokerRequest {
        name,
        hosts: hosts.split(',').map(str::to_owned).collect(),
    };
    let made = quorate_certs::init(&InitRequest {
        cluster: arguments.cluster,
        out: arguments.out,
        brokers: arguments.brokers.into_iter().map(broker).collect(),
        development: false,
        now: clock::wall(),
    })
    .map_err(|error| Failure::usage(error.to_string()))?;
    if output.is_json() {
        return output.object(&InitOutput {
            dir: issued::text(&made.dir),
            peer_ca: issued::text(&made.peer_ca),
            client_ca: issued::text(&made.client_ca),
            brokers: made.brokers.iter().map(IssuedOutput::from).collect(),
            admin: IssuedOutput::from(&made.admin),
            cluster: made.cluster,
        });
    }
    output.line(format_args!(
        "CAs of cluster `{}` in {}",
        made.cluster,
        made.dir.display()
    ))?;
    for issued in made.brokers.iter().chain([&made.admin]) {
        output.line(format_args!("  {}", issued::summary(issued)))?;
    }
    output.note("store peer-ca.key and client-ca.key offline, or name the directory in `authority.dir` of each broker: then \
         certificates are renewed automatically");
    Ok(())
}
