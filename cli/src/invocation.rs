//! The global options, which every command receives.

use crate::client::settings::{PrivateKey, Settings, Target};
use crate::failure::Failure;
use crate::output::Output;

/// The global options of a command line.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) output: Output,
    pub(crate) verbose: u8,
    pub(crate) overrides: Vec<(String, String)>,
    pub(crate) target: Target,
    pub(crate) private_key: PrivateKey,
}

impl Invocation {
    /// The client settings for a command with its own connection options.
    pub(crate) fn settings(
        &self,
        target: Target,
        private_key: Option<PrivateKey>,
    ) -> Result<Settings, Failure> {
        let target = target.or(&self.target);
        let key = private_key
            .and_then(|inner| inner.key)
            .or_else(|| self.private_key.key.clone());
        Settings::resolve(&target, key.as_ref(), &self.overrides)
    }
}
