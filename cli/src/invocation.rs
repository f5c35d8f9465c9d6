//! The global options, which every command receives.

use quorate_protocol::internal::shell_word;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::Failure;
use crate::output::Output;

/// The global options of a command line.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) output: Output,
    pub(crate) verbose: u8,
    pub(crate) overrides: Vec<(String, String)>,
    pub(crate) connection: ConnectionOptions,
}

impl Invocation {
    /// The given options that choose the cluster and the identity, each after a space, for a
    /// command that a message suggests.
    pub(crate) fn connection_options(&self, own: &ConnectionOptions) -> String {
        let ConnectionOptions {
            context,
            servers,
            ca,
            cert,
            key_file,
        } = own.clone().or(&self.connection);
        let [ca, cert, key] = [ca, cert, key_file].map(|path| Some(path?.display().to_string()));
        // Other settings may hold secrets.
        let set = |key: &str| {
            let (_, value) = self.overrides.iter().rfind(|(name, _)| name == key)?;
            Some(format!("{key}={value}"))
        };
        let options = [
            ("--context", context),
            ("--servers", servers),
            ("--set", set("client.servers")),
            ("--set", set("client.tunnel")),
            ("--set", set("client.transport")),
            ("--ca-file", ca),
            ("--cert-file", cert),
            ("--key-file", key),
        ];
        let given = options
            .into_iter()
            .filter_map(|(name, value)| Some(format!(" {name} {}", shell_word(value?))));
        given.collect()
    }

    /// The client settings for a command with its own connection options.
    pub(crate) fn settings(&self, own: &ConnectionOptions) -> Result<Settings, Failure> {
        Settings::resolve(&own.clone().or(&self.connection), &self.overrides)
    }
}
