//! `quorate cert revoke`: revokes certificates before they expire.

use quorate::admin::{Admin, ClientQuery, JoinTokenSummary, Revocation, RevocationReport};
use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::commands::cert::token;
use crate::commands::cert::token::ListedToken;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::runtime;

/// Arguments of `cert revoke`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Client, administrator or gateway, such as client/billing
    #[arg(value_name = "PRINCIPAL", required_unless_present = "list")]
    principal: Option<String>,
    /// Also reject certificates issued later, until --undo
    #[arg(long, conflicts_with = "undo")]
    ban: bool,
    /// Revoke only the certificate with this serial number; its renewals have other serial numbers
    #[arg(long, value_name = "HEX", default_value = "")]
    serial: String,
    /// Undo a revocation or ban
    #[arg(long)]
    undo: bool,
    /// Check the request, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// List revocations and bans
    #[arg(long, conflicts_with_all = ["principal", "ban", "serial", "undo", "dry_run"])]
    list: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Serialize)]
struct RevocationOutput {
    principal: String,
    serial: Option<String>,
    issued_until: String,
    banned: bool,
}

impl From<Revocation> for RevocationOutput {
    fn from(revocation: Revocation) -> Self {
        Self {
            principal: revocation.principal,
            serial: revocation.serial,
            issued_until: quorate_json::timestamp(revocation.issued_until),
            banned: revocation.banned,
        }
    }
}

#[derive(Serialize)]
struct RevokedOutput {
    #[serde(flatten)]
    revocation: RevocationOutput,
    withdrawn_tokens: Vec<ListedToken>,
    /// `None` if the broker is too old to report them.
    open_tokens: Option<Vec<ListedToken>>,
}

#[derive(Serialize)]
struct ListOutput {
    revocations: Vec<RevocationOutput>,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        let admin = client.admin();
        let Some(principal) = &arguments.principal else {
            return list(admin.revocations().await?, output);
        };
        let change = if arguments.undo {
            admin.undo_revocation(principal)
        } else {
            admin.revoke(principal)
        };
        let change = change.serial(&arguments.serial);
        let change = if arguments.ban { change.ban() } else { change };
        let change = if arguments.dry_run {
            change.dry_run()
        } else {
            change
        };
        // The revocation ends the connections and tokens that would show the name.
        let is_unknown = !arguments.undo && matches!(is_known(&admin, principal).await, Ok(false));
        let report = change.report().await?;

        if is_unknown {
            let principal = &report.revocation.principal;
            let unknown = format!("no access rule, token or connection has the name {principal}");
            output.warning(
                &Failure::usage(unknown)
                    .with_help("check its spelling: quorate acl list, quorate cluster clients"),
            );
        }
        print(report, &arguments, output)
    }))
}

/// Whether the cluster has a trace of this principal. A pattern in a rule does not count, because
/// it covers a misspelt name too.
async fn is_known(admin: &Admin, principal: &str) -> quorate::Result<bool> {
    let rules = admin.access_rules().await?.rules;
    if rules.iter().any(|rule| rule.principals == principal) {
        return Ok(true);
    }
    let tokens = admin.join_tokens().await?;
    if tokens.iter().any(|token| token.principal == principal) {
        return Ok(true);
    }
    if !admin.gateway_tokens(principal).await?.is_empty() {
        return Ok(true);
    }
    let used = admin.used_access().await?.used;
    if used.iter().any(|access| access.principal == principal) {
        return Ok(true);
    }

    let query = ClientQuery {
        filter: principal.to_owned(),
        waiting: false,
        limit: ClientQuery::LIMIT_MAX,
    };
    let connected = admin.clients(&query).await?.clients;
    Ok(connected
        .iter()
        .any(|(_, client, _)| client.principal.as_str() == principal))
}

fn print(
    report: RevocationReport,
    arguments: &Arguments,
    output: &Output,
) -> Result<Exit, Failure> {
    if output.is_json() {
        let listed = |state, tokens: &[JoinTokenSummary]| {
            let listed = tokens.iter().map(|token| ListedToken::new(token, state));
            listed.collect::<Vec<_>>()
        };
        output.object(&RevokedOutput {
            revocation: RevocationOutput::from(report.revocation),
            withdrawn_tokens: listed("withdrawn", &report.withdrawn),
            open_tokens: report.left_open.map(|tokens| listed("open", &tokens)),
        })?;
        return Ok(Exit::Done);
    }
    let changed = &report.revocation;
    let principal = &changed.principal;
    output.line(match (arguments.undo, changed.banned, &changed.serial) {
        (true, _, None) => format!("{principal} is accepted again"),
        (true, _, Some(serial)) => {
            format!("the certificate {serial} of {principal} is accepted again")
        }
        (.., Some(serial)) => format!("the certificate {serial} of {principal} is refused"),
        (_, true, None) if arguments.ban => format!("{principal} is refused from now on"),
        (_, true, None) => {
            format!("{principal} stays banned, until: quorate cert revoke {principal} --undo")
        }
        (_, false, None) => {
            let until = quorate_json::timestamp(changed.issued_until);
            format!("all credentials issued to {principal} until {until} are refused")
        }
    })?;
    if !arguments.undo {
        print_tokens(&report, arguments.dry_run, output)?;
    }
    if arguments.dry_run {
        output.note("this was a dry run: nothing was changed");
    } else if !arguments.undo && !changed.banned && changed.serial.is_none() {
        output.note("the owner can join again with a new token: quorate cert token");
        output.note(
            "a certificate of your own CA is accepted if its validity begins after this time: if the CA backdates, wait that long",
        );
    }
    Ok(Exit::Done)
}

fn print_tokens(report: &RevocationReport, dry_run: bool, output: &Output) -> Result<(), Failure> {
    let principal = &report.revocation.principal;
    let verb = if dry_run {
        "would withdraw"
    } else {
        "withdrew"
    };
    for one in &report.withdrawn {
        let id = token::to_text(one.id);
        let holder = &one.principal;
        output.line(format_args!("{verb} the join token {id} for {holder}"))?;
    }
    for one in report.left_open.iter().flatten() {
        let id = token::to_text(one.id);
        let holder = &one.principal;
        output.line(format_args!(
            "the join token {id} for {holder} still works, and {principal} may have created it: \
             quorate cert token --withdraw {id}"
        ))?;
    }
    output.flush()?;
    if principal.starts_with("admin/") {
        output.note(format_args!(
            "programs that have joined with its tokens keep their certificates: quorate cluster history {principal}"
        ));
        output.note(
            "bearer tokens that it has created for others stay valid: quorate gateway token --list",
        );
    }
    Ok(())
}

fn list(revocations: Vec<Revocation>, output: &Output) -> Result<Exit, Failure> {
    let revocations: Vec<_> = revocations
        .into_iter()
        .map(RevocationOutput::from)
        .collect();
    if output.is_json() {
        output.object(&ListOutput { revocations })?;
        return Ok(Exit::Done);
    }
    if revocations.is_empty() {
        output.note("nothing is revoked");
        return Ok(Exit::Done);
    }
    let row = |revocation: RevocationOutput| {
        let refused = match (revocation.banned, revocation.serial) {
            (true, None) => "everything".to_owned(),
            (_, Some(serial)) => format!("certificate {serial}"),
            (false, None) => format!("issued until {}", revocation.issued_until),
        };
        vec![revocation.principal, refused]
    };
    let rows = revocations.into_iter().map(row).collect();
    output.table(&["PRINCIPAL", "REFUSED"], rows)?;
    Ok(Exit::Done)
}
