//! `quorate cluster create NAME`: prepares the first broker of a new cluster on this machine.

use std::path::{Path, PathBuf};

use quorate_certs::{Authority, InitRequest, IssueRequest, LoadError, Role};
use serde::Serialize;

use crate::client::contexts::Contexts;
use crate::client::settings;
use crate::failure::{Exit, Failure};
use crate::host::admin_context::{AdminContext, SudoUser};
use crate::host::initial_access::InitialAccess;
use crate::host::new_broker;
use crate::host::new_broker::{Machine, NewBroker};
use crate::invocation::Invocation;
use crate::process::clock;

/// Arguments of `cluster create`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the cluster; it is part of every identity
    name: String,
    /// Directory for configuration, certificates and CAs [default: /etc/quorate]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    access: InitialAccess,
    /// Copy the CAs from this directory, the `authority.dir` of a lost cluster of the same name, so
    /// that the certificates of its clients stay valid [default: create new CAs]
    #[arg(long, value_name = "DIR")]
    ca: Option<PathBuf>,
    #[command(flatten)]
    machine: Machine,
}

#[derive(Serialize)]
struct CreateOutput<'a> {
    cluster: &'a str,
    config: String,
    context: &'a str,
    servers: String,
    /// Whether the installed service runs the broker.
    started: bool,
    /// The URL of its gateway.
    gateway: Option<String>,
}

fn create_authority(name: &str, authority: &Path) -> Result<(), Failure> {
    let made = quorate_certs::init(&InitRequest {
        cluster: name.to_owned(),
        out: authority.into(),
        brokers: Vec::new(),
        development: false,
        now: clock::wall(),
    });
    made.map(drop)
        .map_err(|error| Failure::usage(error.to_string()))
}

/// Copies both CAs, and issues a certificate for the first administrator. Writes nothing unless
/// they can sign.
fn copy_authority(name: &str, from: &Path, to: &Path) -> Result<(), Failure> {
    let unusable = |error: &dyn std::fmt::Display| {
        Failure::identity(format!("--ca: {error}")).with_help(
            "name a directory with peer-ca.pem, client-ca.pem and their keys; without --ca, every client needs a new certificate",
        )
    };
    let old = Authority::load(from).map_err(|error| match error {
        LoadError::Missing(file) => unusable(&format_args!("{} does not exist", file.display())),
        other => unusable(&other),
    })?;
    if old.cluster() != name {
        let cluster = old.cluster();
        let message = format!(
            "the CAs in {} are those of cluster `{cluster}`",
            from.display()
        );
        return Err(Failure::usage(message).with_help(format!(
            "the name is part of every certificate, so keep it: quorate cluster create {cluster}"
        )));
    }
    let files = old.files().map_err(|error| unusable(&error))?;
    let admin = IssueRequest {
        role: Role::Admin,
        name: "admin".to_owned(),
        sans: Vec::new(),
        ttl: None,
        csr: None,
        out: Some(to.join("admins").join("admin")),
        now: clock::wall(),
    };
    old.issue(&admin).map_err(|error| unusable(&error))?;
    files
        .write(to)
        .map_err(|error| Failure::local(error.to_string()))
}

/// Creates CAs, configuration and a context. Starts the broker if its service is installed.
pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let (name, machine) = (arguments.name.as_str(), &arguments.machine);
    let directories = machine.directories(arguments.dir.as_deref())?;
    let servers = machine.client_address()?;
    let gateway = machine.gateway_url()?;
    let authority = new_broker::authority_dir(&directories.config);
    let admin = authority.join("admins").join("admin");
    let mut contexts = Contexts::load()?;
    let settings = settings::of_context(&servers, &admin);
    contexts.add(name, &settings)?;
    match &arguments.ca {
        Some(old) => copy_authority(name, old, &authority)?,
        None => create_authority(name, &authority)?,
    }
    let broker = NewBroker {
        cluster: name,
        id: 1,
        name: "broker-1",
        members: Vec::new(),
        initial_access: Some(arguments.access.setting()),
    };
    let config = machine.write_config(&directories, broker)?;
    let config = config.display().to_string();
    if !SudoUser::find().is_some_and(|user| user.owns(&contexts)) {
        contexts.save()?;
    }
    let context = AdminContext {
        name,
        authority: &authority,
        servers: &servers,
    };
    context.add_for_sudo_user(&invocation.output);
    let started = directories.start_service()?;
    let output = &invocation.output;
    if output.is_json() {
        output.object(&CreateOutput {
            cluster: name,
            config,
            context: name,
            servers,
            started,
            gateway,
        })?;
        return Ok(Exit::Done);
    }
    output.line(format_args!(
        "created cluster `{name}`: {config}, context `{name}`"
    ))?;
    output.flush()?;
    output.note(format_args!(
        "{}\n\
         then, for two more brokers: quorate cert token --role broker --uses 2 --ttl 1h",
        new_broker::next_step(&config, started, gateway.as_deref())
    ));
    Ok(Exit::Done)
}
