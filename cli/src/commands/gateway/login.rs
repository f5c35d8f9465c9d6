//! `quorate gateway login`: creates a login link for the dashboard.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate::admin::GatewayTokenKind;
use serde::Serialize;

use crate::commands::gateway::{credential, settings, stored};
use crate::failure::Failure;
use crate::host::local_admin::AdminOptions;
use crate::input::values;
use crate::invocation::Invocation;
use crate::local;
use crate::output::Output;

/// Arguments of `gateway login`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Principal to log in: NAME, client/NAME or admin/NAME [default: your own]
    #[arg(value_name = "PRINCIPAL", value_parser = credential::principal)]
    principal: Option<String>,
    /// URL of the gateway [default: the context's, or else that of a broker]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Put the link into this directory, a broker's `gateway.login_dir` [default: the context's, or
    /// else the cluster stores it]
    #[arg(long, value_name = "DIR")]
    login_dir: Option<PathBuf>,
    /// Time until the link expires, such as 10m or 1h
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "10m")]
    ttl: Duration,
    #[command(flatten)]
    admin: AdminOptions,
}

#[derive(Serialize)]
struct LoginOutput {
    url: String,
    expires: String,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let named = arguments.principal.clone();
    let ttl = arguments.ttl;
    let mut context = settings::of_context(&arguments.admin, invocation)?;
    let url = arguments
        .url
        .clone()
        .or_else(|| context.remove("gateway.url"));
    let dir = arguments.login_dir.clone();
    let (expires, _) = credential::expiry(ttl);
    if let Some(dir) = dir.or_else(|| context.remove("gateway.login_dir").map(PathBuf::from)) {
        let url = url.ok_or_else(|| {
            Failure::usage("the selected context has no `gateway.url`")
                .with_help("set --url to the address of the gateway")
        })?;
        // A link in a file needs no connection, so no broker names the principal.
        let own = || {
            let report = quorate_certs::inspect(Path::new(context.get("client.cert_file")?));
            short_name(&report.ok()?.identity?.to_string())
        };
        let principal = named
            .or_else(own)
            .unwrap_or_else(|| local::ADMIN.to_owned());
        return print(login_link(&url, &dir, &principal, ttl)?, expires, output);
    }
    stored::with_admin(&arguments.admin, invocation, async |admin| {
        let principal = if let Some(named) = named {
            named
        } else {
            let own = admin.cluster().await?.principal;
            short_name(&own).unwrap_or(own)
        };
        let (token, created) =
            stored::create(admin, GatewayTokenKind::Login, &principal, Some(ttl)).await?;
        let Some(url) = url.as_ref().or_else(|| created.gateways.first()) else {
            admin.withdraw_gateway_token(&created.token.id).await?;
            return Err(Failure::usage("no reachable broker runs a gateway")
                .with_help("set gateway.listen in their configurations, such as \"0.0.0.0:4750\", and restart them"));
        };
        print(
            link(url, &token),
            created.token.expires.unwrap_or(expires),
            output,
        )
    })
}

/// `ROLE/NAME` of `spiffe://CLUSTER/ROLE/NAME`.
fn short_name(uri: &str) -> Option<String> {
    let (_, name) = uri.strip_prefix("spiffe://")?.split_once('/')?;
    Some(name.to_owned())
}

fn print(url: String, expires: SystemTime, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        let expires = quorate_json::seconds(expires);
        return output.object(&LoginOutput { url, expires });
    }
    output.note("this link works once");
    output.line(url)
}

/// Creates a link that logs a browser in once, before `ttl` ends.
pub(crate) fn login_link(
    url: &str,
    dir: &Path,
    principal: &str,
    ttl: Duration,
) -> Result<String, Failure> {
    let (_, until) = credential::expiry(ttl);
    let token = quorate_gateway::make_link(dir, principal, until)
        .map_err(|error| Failure::file("write", dir, &error))?;
    Ok(link(url, &token))
}

fn link(url: &str, token: &str) -> String {
    format!("{}/login?token={token}", url.trim_end_matches('/'))
}
