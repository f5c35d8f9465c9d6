//! Keeps the environment from leading a caller that names a context to another cluster.

use quorate_protocol::ClusterId;

use crate::config::{Options, Variable, environment_options};
use crate::contexts::{self, Chosen};
use crate::error::{Error, Result};

/// Compares a context that an argument names with the environment. If that has other addresses,
/// returns the id of the context's cluster, which the client must require of them.
///
/// # Errors
/// The environment may lead to another cluster, or an option is invalid.
pub fn check_named_context(name: &str) -> Result<Option<ClusterId>> {
    let variables = environment_options(Some(name))?;
    contexts::chosen(Some(name))?.map_or(Ok(None), |context| check(name, context, &variables))
}

fn check(name: &str, context: Chosen, variables: &[Variable]) -> Result<Option<ClusterId>> {
    let mut stored = Options::default();
    let options = stored.set_context(context)?;
    let mut merged = stored.clone();
    let overrides = merged.set_variables(variables.to_vec())?;
    let (own, used) = (stored.client, merged.client);
    if own.servers.is_empty() && own.tunnel.is_none() {
        return Ok(None);
    }
    let is_foreign = |variable: &&Variable| match variable.option.as_str() {
        "client.servers" => !used.servers.iter().all(|one| own.servers.contains(one)),
        "client.tunnel" => used.tunnel.is_some() && used.tunnel != own.tunnel,
        _ => false,
    };
    let Some(Variable { name: variable, .. }) = variables.iter().find(is_foreign) else {
        return Ok(None);
    };
    let has_same_ca = ca_text(&overrides).is_none_or(|ca| Some(ca) == ca_text(&options));
    let learned = own.known_cluster_id.filter(|_| has_same_ca);
    match own.cluster_id.or(learned) {
        Some(id) if used.cluster_id.is_none_or(|used| used == id) => Ok(Some(id)),
        _ => {
            let message = format!("context `{name}` and {variable} both name a cluster");
            let help = format!("unset {variable} to use the context, or name no context");
            Err(Error::invalid(message).with_help(help))
        }
    }
}

/// The CA that these options set. Connecting reports a file that cannot be read.
fn ca_text(options: &[(String, String)]) -> Option<String> {
    let text = |(option, value): &(String, String)| match option.as_str() {
        "client.ca_file" => quorate_pem::read_text_file(value).ok(),
        "client.ca_pem" => Some(value.clone()),
        _ => None,
    };
    Some(options.iter().rev().find_map(text)?.trim().to_owned())
}
