//! `quorate gateway token`: creates, lists and withdraws access tokens.

use std::path::PathBuf;
use std::time::Duration;

use quorate::admin::{GatewayTokenKind, GatewayTokenSummary};
use serde::Serialize;

use crate::commands::gateway::{credential, settings, stored};
use crate::failure::Failure;
use crate::host::local_admin::AdminOptions;
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;

/// Arguments of `gateway token`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Principal of the token: NAME, client/NAME or admin/NAME
    #[arg(value_name = "PRINCIPAL", value_parser = credential::principal)]
    #[arg(required_unless_present_any = ["list", "withdraw"])]
    principal: Option<String>,
    /// Add the token to this file, a broker's `gateway.tokens_file` [default: the context's, or
    /// else the cluster stores it]
    #[arg(long, value_name = "FILE")]
    tokens_file: Option<PathBuf>,
    /// Time until the token expires, such as 30d [default: never]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    ttl: Option<Duration>,
    /// List the tokens, unused links and logins that the cluster stores, of all principals or of
    /// one
    #[arg(long, conflicts_with_all = ["withdraw", "tokens_file", "ttl"])]
    list: bool,
    /// Withdraw a token, link or login that the cluster stores
    #[arg(long, value_name = "ID", conflicts_with_all = ["principal", "tokens_file", "ttl"])]
    withdraw: Option<String>,
    #[command(flatten)]
    admin: AdminOptions,
}

#[derive(Serialize)]
struct TokenOutput {
    token: String,
    expires: Option<String>,
    /// Only if the cluster stores the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
}

#[derive(Serialize)]
struct StoredTokens {
    tokens: Vec<StoredToken>,
}

#[derive(Serialize)]
struct StoredToken {
    id: String,
    kind: &'static str,
    principal: String,
    author: String,
    created: String,
    expires: Option<String>,
}

impl From<GatewayTokenSummary> for StoredToken {
    fn from(token: GatewayTokenSummary) -> Self {
        Self {
            id: token.id,
            kind: match token.kind {
                GatewayTokenKind::Login => "link",
                GatewayTokenKind::Browser => "login",
                _ => "token",
            },
            principal: token.principal,
            author: token.author,
            created: quorate_json::seconds(token.created),
            expires: token.expires.map(quorate_json::seconds),
        }
    }
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let options = &arguments.admin;
    let principal = arguments.principal.as_deref().unwrap_or_default();
    if let Some(id) = &arguments.withdraw {
        return stored::with_admin(options, invocation, async |admin| {
            let token = StoredToken::from(admin.withdraw_gateway_token(id).await?);
            if output.is_json() {
                output.object(&token)
            } else {
                output.line(format_args!(
                    "withdrew {} {id} of {}",
                    token.kind, token.principal
                ))
            }
        });
    }
    if arguments.list {
        return stored::with_admin(options, invocation, async |admin| {
            list(admin.gateway_tokens(principal).await?, output)
        });
    }
    let file = match &arguments.tokens_file {
        Some(file) => Some(file.clone()),
        None => settings::of_context(options, invocation)?
            .remove("gateway.tokens_file")
            .map(PathBuf::from),
    };
    if let Some(file) = file {
        let end = arguments.ttl.map(credential::expiry);
        let token = quorate_gateway::add_token(&file, principal, end.map(|(_, until)| until))
            .map_err(|error| Failure::file("write", &file, &error))?;
        let expires = end.map(|(time, _)| quorate_json::seconds(time));
        return print(
            &TokenOutput {
                token,
                expires,
                id: None,
            },
            principal,
            output,
        );
    }
    stored::with_admin(options, invocation, async |admin| {
        let (token, created) =
            stored::create(admin, GatewayTokenKind::Bearer, principal, arguments.ttl).await?;
        if created.gateways.is_empty() {
            output.remark(
                "no reachable broker runs a gateway",
                "set gateway.listen in their configurations",
            );
        }
        let expires = created.token.expires.map(quorate_json::seconds);
        let id = Some(created.token.id);
        print(&TokenOutput { token, expires, id }, principal, output)
    })
}

fn print(created: &TokenOutput, principal: &str, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(created);
    }
    output.note(format_args!(
        "token of {principal}, for the header `Authorization: Bearer TOKEN`; it is not shown again"
    ));
    if let Some(id) = &created.id {
        output.note(format_args!(
            "every broker's gateway accepts it, until: quorate gateway token --withdraw {id}"
        ));
    }
    output.line(&created.token)
}

fn list(tokens: Vec<GatewayTokenSummary>, output: &Output) -> Result<(), Failure> {
    let tokens: Vec<_> = tokens.into_iter().map(StoredToken::from).collect();
    if output.is_json() {
        return output.object(&StoredTokens { tokens });
    }
    let row = |token: StoredToken| {
        let expires = token.expires.unwrap_or_else(|| "never".to_owned());
        vec![
            token.id,
            token.kind.to_owned(),
            token.principal,
            token.author,
            token.created,
            expires,
        ]
    };
    let head = ["ID", "KIND", "PRINCIPAL", "AUTHOR", "CREATED", "EXPIRES"];
    output.table(&head, tokens.into_iter().map(row).collect())
}
