//! Loads a broker's configuration from its file, the environment and `--set`.

use std::env;
use std::path::Path;

use quorate_broker::config::{Config, ConfigError, is_setting};

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;

/// The configuration file of the Debian package and the container image.
pub(crate) const DEFAULT_FILE: &str = "/etc/quorate/quorate.toml";
const UNREADABLE_HELP: &str =
    "check the path and its permissions, or name another file with --config FILE";

/// Loads the configuration. Prints every problem before it returns an error.
pub(crate) fn load(file: Option<&Path>, invocation: &Invocation) -> Result<Config, Failure> {
    Config::load(file, variables()?, &invocation.overrides).map_err(|errors| {
        for error in &errors {
            invocation.output.failure(&config_failure(error));
        }
        Failure::silent(Exit::Usage)
    })
}

/// Loads the configuration, or returns all problems as one text.
pub(crate) fn read_config(
    file: Option<&Path>,
    flags: &[(String, String)],
) -> Result<Config, String> {
    let variables = variables().map_err(|failure| failure.to_string())?;
    Config::load(file, variables, flags).map_err(|errors| {
        let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
        errors.join("; ")
    })
}

/// The environment variables that are settings of a broker. Other variables need not be UTF-8.
fn variables() -> Result<Vec<(String, String)>, Failure> {
    let mut found = Vec::new();
    for (name, value) in env::vars_os() {
        let Ok(name) = name.into_string() else {
            continue;
        };
        if !is_setting(&name) || quorate::option_of_variable(&name).is_some() {
            continue;
        }
        let value = value.into_string().map_err(|_| {
            Failure::usage(format!("the value of {name} is not UTF-8"))
                .with_help(format!("set {name} to UTF-8 text, or unset it"))
        })?;
        found.push((name, value));
    }
    Ok(found)
}

pub(crate) fn config_failure(error: &ConfigError) -> Failure {
    let failure = Failure::usage(error.to_string());
    let help = match error {
        ConfigError::Unreadable { .. } => Some(UNREADABLE_HELP.to_owned()),
        other => other.help(),
    };
    match help {
        Some(help) => failure.with_help(help),
        None => failure,
    }
}
