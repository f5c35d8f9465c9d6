//! `quorate ctx add NAME`: creates a context for a cluster that `quorate dev` did not start.

use std::path::{Path, PathBuf, absolute};

use quorate::Client;
use serde::Serialize;

use crate::client::contexts::Contexts;
use crate::client::settings;
use crate::client::settings::Settings;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `ctx add`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the new context
    name: String,
    /// Addresses of brokers, such as b1.example.com:4747,b2.example.com:4747; the client finds the
    /// others. Optional with --set client.tunnel=HOST:PORT
    #[arg(long, value_name = "A:P,B:P")]
    servers: Option<String>,
    /// CA certificate (PEM) that verifies the brokers
    #[arg(long, value_name = "FILE")]
    ca_file: PathBuf,
    /// Certificate (PEM) of this client
    #[arg(long, value_name = "FILE")]
    cert_file: PathBuf,
    /// Private key (PEM) of this client
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    /// Add the context without connecting to the cluster
    #[arg(long)]
    no_check: bool,
}

#[derive(Serialize)]
struct Added<'a> {
    name: &'a str,
    current: bool,
    /// Null if it was not checked.
    cluster: Option<String>,
}

/// Connects with the new settings, then saves them.
pub(super) fn run(
    arguments: &Arguments,
    mut contexts: Contexts,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let settings = arguments.settings(&invocation.overrides)?;
    let current = contexts.add(&arguments.name, &settings.pairs())?;
    runtime::run(async {
        let cluster = if arguments.no_check {
            None
        } else {
            Some(cluster(&settings).await?)
        };
        contexts.save()?;
        let name = arguments.name.as_str();
        let added = Added {
            name,
            current,
            cluster,
        };
        print(&added, &invocation.output)?;
        Ok(Exit::Done)
    })
}

impl Arguments {
    /// The settings of the context: these options and `--set`. The environment and other contexts
    /// must not affect the check.
    fn settings(&self, overrides: &[(String, String)]) -> Result<Settings, Failure> {
        let mut settings = Settings::default();
        for (key, value) in overrides {
            if !settings::is_client_setting(key) {
                let message =
                    format!("`{key}` is not a client setting, so a context cannot store it");
                return Err(Failure::usage(message));
            }
            if key.ends_with("_pem") {
                let message = format!("a context stores the paths of files, not `{key}`");
                let help = "use --ca-file, --cert-file and --key-file";
                return Err(Failure::usage(message).with_help(help));
            }
            settings.flag(key, value);
        }
        settings.flag_if("client.servers", self.servers.as_ref());
        if !settings.has_target() {
            let message = "a context needs --servers, or --set client.tunnel=HOST:PORT";
            return Err(Failure::usage(message));
        }
        let files = [
            ("client.ca_file", &self.ca_file),
            ("client.cert_file", &self.cert_file),
            ("client.key_file", &self.key_file),
        ];
        for (key, file) in files {
            settings.flag(key, absolute_path(file)?);
        }
        let mut client = Client::builder();
        for (key, value) in settings.pairs() {
            client.try_set(&key, &value)?;
        }
        Ok(settings)
    }
}

/// The absolute path, as UTF-8.
fn absolute_path(file: &Path) -> Result<String, Failure> {
    let path = absolute(file)
        .map_err(|error| Failure::file("find", file, &error))?
        .into_os_string()
        .into_string();
    path.map_err(|_| Failure::usage(format!("the path {} is not UTF-8", file.display())))
}

/// The name of the cluster that accepts a client with these settings.
async fn cluster(settings: &Settings) -> Result<String, Failure> {
    let found = settings.with_client(async |client| Ok(client.admin().cluster().await?));
    Ok(found.await?.name)
}

fn print(added: &Added<'_>, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(added);
    }
    let name = added.name;
    let what = if added.current {
        "added and selected"
    } else {
        "added"
    };
    let cluster = added.cluster.as_deref();
    let cluster = cluster.map_or_else(String::new, |name| format!(" for cluster `{name}`"));
    output.line(format_args!("{what} context `{name}`{cluster}"))?;
    if !added.current {
        output.note(format_args!("select it with: quorate ctx use {name}"));
    }
    Ok(())
}
