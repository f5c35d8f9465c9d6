//! `quorate ctx`: lists, adds, selects, shows and removes contexts.

mod add;

use std::collections::BTreeMap;

use serde::Serialize;

use crate::client::contexts::Contexts;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;

/// The subcommands of `ctx`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List all contexts; `*` marks the selected one
    List,
    /// Add a context for an existing cluster
    Add(add::Arguments),
    /// Select the context that commands use
    Use {
        /// Name of the context
        name: String,
    },
    /// Show the settings of a context
    Show {
        /// Name of the context [default: the selected one]
        name: Option<String>,
    },
    /// Clear a context's cached cluster id and brokers, after its cluster was recreated
    Forget {
        /// Name of the context [default: the selected one]
        name: Option<String>,
    },
    /// Remove a context
    Rm {
        /// Name of the context
        name: String,
    },
}

#[derive(Serialize)]
struct List<'a> {
    current: Option<&'a str>,
    contexts: Vec<ContextOutput<'a>>,
}

#[derive(Serialize)]
struct ContextOutput<'a> {
    name: &'a str,
    current: bool,
    servers: Option<String>,
}

#[derive(Serialize)]
struct Shown<'a> {
    name: &'a str,
    current: bool,
    settings: BTreeMap<String, String>,
    /// The cached cluster id and brokers.
    cluster_id: Option<String>,
    brokers: Vec<String>,
}

#[derive(Serialize)]
struct Forgotten<'a> {
    name: &'a str,
    forgotten: bool,
}

#[derive(Serialize)]
struct Used<'a> {
    name: &'a str,
    changed: bool,
}

#[derive(Serialize)]
struct Removed<'a> {
    name: &'a str,
    removed: bool,
}

/// Runs a subcommand of `ctx`.
pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    let contexts = Contexts::load()?;
    match command {
        Command::Add(arguments) => return add::run(&arguments, contexts, invocation),
        Command::List => list(&contexts, invocation)?,
        Command::Use { name } => select(contexts, &name, invocation)?,
        Command::Show { name } => show(&contexts, name, invocation)?,
        Command::Forget { name } => forget(&contexts, name, invocation)?,
        Command::Rm { name } => remove(contexts, &name, invocation)?,
    }
    Ok(Exit::Done)
}

fn list(contexts: &Contexts, invocation: &Invocation) -> Result<(), Failure> {
    let current = contexts.current();
    let mut lines = Vec::new();
    for name in contexts.names() {
        let settings = contexts.settings(name)?;
        let servers = settings
            .into_iter()
            .find(|(key, _)| key == "client.servers");
        let servers = servers.map(|(_, servers)| servers);
        lines.push(ContextOutput {
            name,
            current: current == Some(name),
            servers,
        });
    }
    if invocation.output.is_json() {
        return invocation.output.object(&List {
            current,
            contexts: lines,
        });
    }
    if lines.is_empty() {
        invocation
            .output
            .note("there are no contexts; `quorate dev` and `quorate ctx add` create one");
        return Ok(());
    }
    let row = |line: ContextOutput<'_>| {
        let mark = if line.current { "*" } else { "" };
        vec![
            mark.to_owned(),
            line.name.to_owned(),
            line.servers.unwrap_or_default(),
        ]
    };
    invocation.output.table(
        &["", "NAME", "SERVERS"],
        lines.into_iter().map(row).collect(),
    )
}

fn select(mut contexts: Contexts, name: &str, invocation: &Invocation) -> Result<(), Failure> {
    let changed = contexts.select(name)?;
    if changed {
        contexts.save()?;
    }
    if invocation.output.is_json() {
        return invocation.output.object(&Used { name, changed });
    }
    invocation
        .output
        .line(format_args!("selected context `{name}`"))
}

/// The named context, or the one in use.
fn chosen(contexts: &Contexts, name: Option<&str>) -> Result<String, Failure> {
    let none = || Failure::usage("no context is selected").with_help("quorate ctx use NAME");
    contexts.chosen(name).ok_or_else(none)
}

fn forget(
    contexts: &Contexts,
    name: Option<String>,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let name = &chosen(
        contexts,
        name.as_deref().or(invocation.connection.context.as_deref()),
    )?;
    contexts.settings(name)?;
    let forgotten = contexts.forget(name)?;
    if invocation.output.is_json() {
        return invocation.output.object(&Forgotten { name, forgotten });
    }
    invocation.output.line(format_args!(
        "context `{name}` will learn its cluster from the next broker that it reaches"
    ))
}

fn show(contexts: &Contexts, name: Option<String>, invocation: &Invocation) -> Result<(), Failure> {
    let name = chosen(contexts, name.as_deref())?;
    let known = contexts.known_cluster(&name).content;
    let mut settings: BTreeMap<_, _> = contexts.settings(&name)?.into_iter().collect();
    for (key, value) in &mut settings {
        let is_plain_proxy = key == "client.proxy" && !value.contains('@');
        if quorate::is_secret_option(key) && !is_plain_proxy || value.contains("-----BEGIN ") {
            "(not shown)".clone_into(value);
        }
    }
    let current = contexts.current() == Some(name.as_str());
    if invocation.output.is_json() {
        return invocation.output.object(&Shown {
            name: &name,
            current,
            settings,
            cluster_id: known.id.map(|id| id.to_string()),
            brokers: known.brokers,
        });
    }
    for (key, value) in settings {
        invocation.output.line(format_args!("{key} = {value}"))?;
    }
    if let Some(id) = known.id {
        let brokers = known.brokers.join(", ");
        invocation.output.flush()?;
        invocation.output.note(format_args!(
            "its cluster has the id {id} and the brokers {brokers}"
        ));
    }
    Ok(())
}

fn remove(mut contexts: Contexts, name: &str, invocation: &Invocation) -> Result<(), Failure> {
    contexts.remove(name)?;
    contexts.save()?;
    if invocation.output.is_json() {
        return invocation.output.object(&Removed {
            name,
            removed: true,
        });
    }
    invocation
        .output
        .line(format_args!("removed context `{name}`"))
}
