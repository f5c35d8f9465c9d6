//! `quorate join TOKEN`: gets an application's first certificate and creates a context for it, or
//! sets up a new broker on this machine.

use std::path::{Path, PathBuf, absolute};
use std::{fs, io};

use quorate::Client;
use quorate::admin::{Cluster, JoinedBroker, JoinedCluster};
use quorate_certs::{AuthorityFiles, ClientFiles, JoinToken, SigningRequest};
use serde::Serialize;

use crate::client::contexts::Contexts;
use crate::client::known_cluster::ClusterCache;
use crate::client::settings::Settings;
use crate::client::tunnel_file::{self, TUNNEL_KEYS};
use crate::client::{contexts, settings};
use crate::failure::{Exit, Failure, without_passwords};
use crate::host::admin_context::AdminContext;
use crate::host::new_broker::{KnownBroker, Machine, NewBroker};
use crate::host::{admin_context, new_broker};
use crate::input::{STDIN, file};
use crate::invocation::Invocation;
use crate::logging;
use crate::process::runtime;

/// Arguments of `join`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Token that `quorate cert token` has printed; `-` reads it from standard input
    token: String,
    /// Directory for the new files [default: a directory named after the cluster, beside the
    /// contexts; for a broker /etc/quorate]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Name of the new context [default: the name of the cluster, none with --out; for a broker
    /// CLUSTER-admin]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(flatten)]
    machine: Machine,
}

#[derive(Serialize)]
struct BrokerOutput<'a> {
    cluster: &'a str,
    id: u16,
    name: &'a str,
    config: String,
    /// Whether the installed service runs the broker.
    started: bool,
    /// The URL of its gateway.
    gateway: Option<&'a str>,
}

#[derive(Serialize)]
struct JoinOutput {
    identity: String,
    cluster: String,
    dir: String,
    servers: String,
    context: Option<String>,
}

/// Removes the files of the token when it is dropped.
struct TokenDirectory(PathBuf);

impl Drop for TokenDirectory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(folder = %self.0.display(), %error, "cannot remove the files of the join token");
        }
    }
}

/// Runs `join`.
pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let text = match arguments.token.as_str() {
        STDIN => file::read_text(Path::new(STDIN), quorate_pem::FILE_BYTES_MAX)?,
        token => token.to_owned(),
    };
    let token = JoinToken::parse(&text).map_err(|error| Failure::usage(error.to_string()))?;
    let cluster = token.cluster();
    let cluster =
        cluster.ok_or_else(|| Failure::usage("the join token has no CA of a Quorate cluster"))?;
    if token.holder == "broker" {
        return join_as_broker(&token, &cluster, arguments, invocation)
            .and_then(|joined| joined.print(&cluster, invocation));
    }
    join_as_program(&token, cluster, arguments, invocation)
}

fn refuse_options_of_brokers(arguments: &Arguments) -> Result<(), Failure> {
    if arguments.machine.zone.is_some() {
        return Err(
            Failure::usage("--zone is for brokers, and this token is for a program")
                .with_help("leave it out; a program names its zone with the option client.zone"),
        );
    }
    if !arguments.machine.extra_hosts.is_empty() {
        let message = "--san is for brokers, and this token is for a program";
        return Err(Failure::usage(message).with_help("leave it out"));
    }
    Ok(())
}

fn join_as_program(
    token: &JoinToken,
    cluster: String,
    arguments: &Arguments,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    refuse_options_of_brokers(arguments)?;
    let mut contexts = Contexts::load()?;
    let dir = match &arguments.out {
        Some(dir) => absolute(dir).map_err(|error| Failure::file("find", dir, &error))?,
        None => contexts.directory().join(&cluster),
    };
    let context = match (&arguments.context, &arguments.out) {
        (Some(name), _) => Some(name.clone()),
        (None, Some(_)) => None,
        (None, None) => Some(cluster.clone()),
    };
    // A token is used only once, so everything that can fail is checked first.
    if dir.join("key.pem").exists() {
        let message = format!("{} has a key.pem already", dir.display());
        let help = "choose another directory with --out; to join again, delete this one, and remove \
             its context with `quorate ctx rm NAME`";
        return Err(Failure::usage(message).with_help(help));
    }
    let servers = token.servers.clone();
    let mut settings = settings::of_context(&servers, &dir);
    settings.extend(of_tunnel(invocation.overrides.clone()));
    if let Some(name) = &context {
        contexts.add(name, &settings)?;
        // On a broker's host, the program would otherwise run as an administrator.
        if contexts.current() == Some(&admin_context::joined_name(&cluster)) {
            contexts.select(name)?;
        }
    }
    let request = SigningRequest::create().map_err(|error| Failure::local(error.to_string()))?;
    let (joined, found): (JoinedCluster, _) =
        with_token(token, &dir, invocation, async |client| {
            Ok(client.admin().join(&request.request).await?)
        })?;
    let files = ClientFiles {
        ca: joined.ca,
        certificate: joined.certificate,
        key: request.key,
    };
    let written = files.write(&dir);
    written.map_err(|error| Failure::local(error.to_string()))?;
    tunnel_file::write(&dir, of_tunnel(invocation.overrides.clone()))?;
    let mut known = vec![ClusterCache::in_directory(&dir)];
    if let Some(name) = &context {
        contexts.save()?;
        known.push(contexts.known_cluster(name));
    }
    for file in known {
        let learnt = file.update(&found);
        learnt.map_err(|error| Failure::file("write", &file.path, &error))?;
    }
    let output = &invocation.output;
    if output.is_json() {
        output.object(&JoinOutput {
            identity: joined.principal,
            cluster,
            dir: dir.display().to_string(),
            servers,
            context,
        })?;
        return Ok(Exit::Done);
    }
    let context = context.map_or_else(String::new, |name| format!(", context `{name}`"));
    output.line(format_args!(
        "joined cluster `{cluster}` as {}: {}{context}",
        joined.principal,
        dir.display()
    ))?;
    if arguments.out.is_some() {
        output.flush()?;
        output.note(format_args!(
            "a program connects with these variables:{}",
            as_variables(&settings)
        ));
    }
    Ok(Exit::Done)
}

/// A line that a shell accepts for each setting, such as `export QUORATE_CLIENT__SERVERS='b1:4747'`.
fn as_variables(settings: &[(String, String)]) -> String {
    let lines = settings.iter().map(|(key, value)| {
        let name = key.replace('.', "__").to_ascii_uppercase();
        // A proxy's URL may have a password.
        let value = without_passwords(value).replace('\'', r"'\''");
        format!("\n  export QUORATE_{name}='{value}'")
    });
    lines.collect()
}

/// A broker that is part of the cluster, and can be started or was started.
struct PreparedBroker {
    joined: JoinedBroker,
    config: PathBuf,
    started: bool,
    gateway: Option<String>,
}

impl PreparedBroker {
    fn print(&self, cluster: &str, invocation: &Invocation) -> Result<Exit, Failure> {
        let output = &invocation.output;
        let config = self.config.display();
        let id = self.joined.id.get();
        let name = self.joined.name.as_str();
        if output.is_json() {
            output.object(&BrokerOutput {
                cluster,
                id,
                name,
                config: config.to_string(),
                started: self.started,
                gateway: self.gateway.as_deref(),
            })?;
            return Ok(Exit::Done);
        }
        output.line(format_args!(
            "joined cluster `{cluster}` as {name}: {config}"
        ))?;
        output.flush()?;
        output.note(new_broker::next_step(
            &config.to_string(),
            self.started,
            self.gateway.as_deref(),
        ));
        Ok(Exit::Done)
    }
}

fn join_as_broker(
    token: &JoinToken,
    cluster: &str,
    arguments: &Arguments,
    invocation: &Invocation,
) -> Result<PreparedBroker, Failure> {
    let output = &invocation.output;
    let machine = &arguments.machine;
    let directories = machine.directories(arguments.out.as_deref())?;
    let name = arguments
        .context
        .clone()
        .unwrap_or_else(|| admin_context::joined_name(cluster));
    contexts::check_name(&name)?;
    let peer_address = machine.peer_address()?;
    let (joined, _) = with_token(token, &directories.config, invocation, async |client| {
        Ok(client.admin().join_as_broker(&peer_address).await?)
    })?;
    let authority = AuthorityFiles {
        files: joined.authority_files.clone(),
    };
    let written = authority.write(&new_broker::authority_dir(&directories.config));
    written.map_err(|error| Failure::local(error.to_string()))?;
    // A broker that is not in its own list never bootstraps a cluster.
    let others = joined
        .members
        .iter()
        .filter(|member| member.id != joined.id);
    let members = others.map(|member| KnownBroker {
        id: member.id.get(),
        name: member.name.clone(),
        addr: member.peer_address.clone(),
    });
    let broker = NewBroker {
        cluster,
        id: joined.id.get(),
        name: &joined.name,
        members: members.collect(),
        initial_access: None,
    };
    let config = machine.write_config(&directories, broker)?;
    let context = AdminContext {
        name: &name,
        authority: &new_broker::authority_dir(&directories.config),
        servers: &format!("{},{}", token.servers, machine.client_address()?),
    };
    context.add_for_own_user(&format!("admin-{}", joined.name), output);
    context.add_for_sudo_user(output);
    let started = directories.start_service()?;
    Ok(PreparedBroker {
        joined,
        config,
        started,
        gateway: machine.gateway_url()?,
    })
}

/// The settings of a tunnel. The token has all others that a connection needs.
fn of_tunnel(
    settings: impl IntoIterator<Item = (String, String)>,
) -> impl Iterator<Item = (String, String)> {
    let settings = settings.into_iter();
    settings.filter(|(key, _)| TUNNEL_KEYS.contains(&key.as_str()))
}

/// Connects with the token and runs `work`. Also returns the cluster. The token's files are removed
/// afterwards.
fn with_token<T>(
    token: &JoinToken,
    dir: &Path,
    invocation: &Invocation,
    work: impl AsyncFnOnce(&Client) -> Result<T, Failure>,
) -> Result<(T, Cluster), Failure> {
    let directory = TokenDirectory(dir.join(format!(".join-{}", std::process::id())));
    let written = token.files.write(&directory.0);
    written.map_err(|error| Failure::local(error.to_string()))?;
    let mut settings = Settings::default();
    let variables = quorate::environment_options(None)?.into_iter();
    let variables = variables.map(|variable| (variable.option, variable.value));
    let tunnel = of_tunnel(variables.chain(invocation.overrides.clone()));
    for (key, value) in tunnel.chain(settings::of_context(&token.servers, &directory.0)) {
        settings.flag(&key, value);
    }
    let mut joined = None;
    runtime::run(async {
        let both = async |client: &Client| {
            let cluster = client.admin().cluster().await?;
            Ok((work(client).await?, cluster))
        };
        joined = Some(settings.with_client(both).await?);
        Ok(Exit::Done)
    })?;
    joined.ok_or_else(|| Failure::local("the broker sent no certificate"))
}
