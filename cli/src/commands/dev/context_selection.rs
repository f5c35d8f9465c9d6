//! Writes the context of a development cluster, and restores what it replaced at the end.
//!
//! Invariant: a cluster for one command changes no context of another cluster and selects none, so
//! other programs of the user do not reach it.

use std::path::PathBuf;

use crate::client::contexts::{Contexts, Replaced};
use crate::failure::Failure;
use crate::local::Layout;

const CONTEXT_DEFAULT: &str = "dev";

/// Which programs a cluster is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    /// All programs of the user that name no other context.
    User,
    /// The command of `dev -- CMD`.
    Command,
}

/// The created context, and what it replaced.
pub(super) struct ContextSelection {
    pub(super) context: String,
    audience: Audience,
    replaced: Option<Replaced>,
    previous: Option<String>,
}

impl ContextSelection {
    /// Creates the context of a cluster, and selects it if the cluster is for the user.
    pub(super) fn make(
        named: Option<&str>,
        audience: Audience,
        layout: &Layout,
    ) -> Result<Self, Failure> {
        let mut contexts = Contexts::load()?;
        let previous = contexts.current().map(str::to_owned);
        let mut context = named.unwrap_or(CONTEXT_DEFAULT).to_owned();
        let is_used = contexts.contains(&context) || contexts.current() == Some(&context);
        if audience == Audience::Command && is_used && !is_of(&contexts, &context, layout)? {
            if named.is_some() {
                let message = format!("context `{context}` belongs to another cluster");
                return Err(Failure::usage(message).with_help(format!(
                    "leave out --context, or remove that context: quorate ctx rm {context}"
                )));
            }
            context = format!("{CONTEXT_DEFAULT}-{}", std::process::id());
        }

        let client = client(layout);
        let gateway = gateway(layout);
        let gateway = gateway.as_ref().map_or(&[][..], |gateway| gateway);
        let replaced = contexts.put(&context, &client, gateway)?;
        if audience == Audience::User {
            contexts.select(&context)?;
        }
        contexts.save()?;
        Ok(Self {
            context,
            audience,
            replaced,
            previous,
        })
    }

    /// Removes the context and restores what it replaced, unless the user's cluster keeps its data.
    /// Does nothing if the context belongs to another cluster now.
    pub(super) fn undo(self, layout: &Layout) -> Result<(), Failure> {
        if self.audience == Audience::User && !layout.is_temporary() {
            return Ok(());
        }
        let mut contexts = Contexts::load()?;
        if !is_of(&contexts, &self.context, layout)? {
            return Ok(());
        }

        let was_current = contexts.current() == Some(self.context.as_str());
        contexts.remove(&self.context)?;
        if let Some(replaced) = self.replaced {
            contexts.restore(&self.context, replaced)?;
        }
        let previous = self
            .previous
            .filter(|name| was_current && contexts.contains(name));
        if let Some(previous) = previous {
            contexts.select(&previous)?;
        }
        contexts.save()
    }
}

/// Whether a context exists and has the CA of this cluster.
fn is_of(contexts: &Contexts, context: &str, layout: &Layout) -> Result<bool, Failure> {
    let ca_file = (
        "client.ca_file".to_owned(),
        show(layout.admin().join("ca.pem")),
    );
    Ok(contexts.contains(context) && contexts.settings(context)?.contains(&ca_file))
}

/// The client settings of the context.
fn client(layout: &Layout) -> [(&'static str, String); 4] {
    let admin = layout.admin();
    [
        ("servers", layout.servers()),
        ("ca_file", show(admin.join("ca.pem"))),
        ("cert_file", show(admin.join("cert.pem"))),
        ("key_file", show(admin.join("key.pem"))),
    ]
}

/// The gateway settings of the context.
fn gateway(layout: &Layout) -> Option<[(&'static str, String); 4]> {
    let address = layout.ports().gateway_address(1)?;
    Some([
        ("url", format!("https://{address}")),
        ("token_file", show(layout.token_file())),
        ("tokens_file", show(layout.tokens_file())),
        ("login_dir", show(layout.login_dir())),
    ])
}

fn show(path: PathBuf) -> String {
    path.display().to_string()
}

/// Environment variables of the command of `dev -- CMD`: the context, and its settings for programs
/// that read no contexts. `QUORATE_DEV_CONTEXT` marks these settings, so that they do not apply if
/// the command selects another context.
pub(super) fn variables(context: &str, layout: &Layout) -> Vec<(String, String)> {
    let client = client(layout)
        .into_iter()
        .map(|(key, value)| (format!("CLIENT__{}", key.to_uppercase()), value));
    let gateway = gateway(layout)
        .into_iter()
        .flatten()
        .filter(|(key, _)| ["url", "token_file"].contains(key));
    // A single `_`, because names with two are settings of a broker.
    let gateway = gateway.map(|(key, value)| (format!("GATEWAY_{}", key.to_uppercase()), value));
    let names = ["CONTEXT", "DEV_CONTEXT"].map(|name| (name.to_owned(), context.to_owned()));
    let all = names.into_iter().chain(client).chain(gateway);
    all.map(|(name, value)| (format!("QUORATE_{name}"), value))
        .collect()
}
