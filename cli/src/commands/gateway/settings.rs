//! The gateway's address and files in the context. `quorate dev` sets them.

use std::collections::BTreeMap;

use crate::client::contexts::Contexts;
use crate::failure::Failure;
use crate::host::local_admin::{AdminOptions, has_context_directory};
use crate::invocation::Invocation;

/// The settings of the chosen context, by key; empty without a context.
pub(super) fn of_context(
    options: &AdminOptions,
    invocation: &Invocation,
) -> Result<BTreeMap<String, String>, Failure> {
    if options.names_broker() || !has_context_directory() {
        return Ok(BTreeMap::new());
    }
    let contexts = Contexts::load()?;
    match contexts.chosen(options.context(invocation)) {
        Some(name) => Ok(contexts.settings(&name)?.into_iter().collect()),
        None => Ok(BTreeMap::new()),
    }
}
