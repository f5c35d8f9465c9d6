//! The gateway's address and files in the context. `quorate dev` sets them.

use std::collections::BTreeMap;

use crate::client::contexts::Contexts;
use crate::failure::Failure;
use crate::host::local_admin::{AdminOptions, has_context_directory};
use crate::invocation::Invocation;

/// The settings of the chosen context, by key; empty without a context, or if other settings
/// replace its cluster.
pub(super) fn of_context(
    options: &AdminOptions,
    invocation: &Invocation,
) -> Result<BTreeMap<String, String>, Failure> {
    if options.names_broker() || !has_context_directory() {
        return Ok(BTreeMap::new());
    }
    let contexts = Contexts::load()?;
    let Some(name) = contexts.chosen(options.context(invocation)) else {
        return Ok(BTreeMap::new());
    };
    let mut stored: BTreeMap<_, _> = contexts.settings(&name)?.into_iter().collect();
    let used = options.settings(invocation)?;
    // `quorate dev` repeats the servers of its context in the environment.
    if let Some((key, _)) = used.overriding_target()
        && used.get(key) != stored.get(key).map(String::as_str)
    {
        stored.clear();
    }
    Ok(stored)
}
