//! `quorate cert token`: creates, lists and withdraws join tokens.

use std::time::Duration;

use quorate::Client;
use quorate::admin::{JoinTokenSummary, NewJoinToken};
use quorate_certs::{ClientFiles, JoinToken, Role, SigningRequest};
use serde::Serialize;

use crate::client::settings::ConnectionOptions;
use crate::commands::acl::{ChangeMode, OpenCluster, WantedRule, add_missing};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::{clock, runtime};

/// The most broker addresses in a token.
const SERVERS_MAX: usize = 3;

/// Arguments of `cert token`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Role that the token grants: client, admin, gateway or broker
    #[arg(long, value_name = "ROLE", default_value = "client")]
    role: Role,
    /// Name of the client, administrator or gateway, in lower case; the cluster assigns broker names
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// How long the token is valid, up to 7d
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "10m")]
    ttl: Duration,
    /// How many times the token can be used, up to 100; every use gets the same name
    #[arg(long, value_name = "N", default_value_t = 1)]
    uses: u16,
    /// Lifetime of the issued certificates [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    life: Option<Duration>,
    /// Also allow the holder to publish to these topics, such as 'orders.*'
    #[arg(long, value_name = "TOPIC")]
    publish: Vec<String>,
    /// Also allow the holder to subscribe to and read these topics
    #[arg(long, value_name = "TOPIC")]
    consume: Vec<String>,
    /// List the tokens of the last day
    #[arg(long, conflicts_with_all = ["name", "withdraw"])]
    list: bool,
    /// Withdraw the token with this id
    #[arg(long, value_name = "ID", conflicts_with = "name")]
    withdraw: Option<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

impl Arguments {
    /// The access rules that the holder gets.
    fn rules(&self, principal: &str) -> Vec<WantedRule> {
        let topics = [(&self.publish, "publish"), (&self.consume, "consume")];
        let rules = topics.into_iter().flat_map(|(topics, action)| {
            topics
                .iter()
                .map(move |topic| WantedRule::allow(principal, action, topic))
        });
        rules.collect()
    }

    /// The principal that the token grants.
    fn principal(&self) -> Result<String, Failure> {
        Ok(match (self.role, &self.name) {
            (Role::Broker, None) => "broker".to_owned(),
            (Role::Broker, Some(_)) => {
                return Err(
                    Failure::usage("the cluster chooses the names of its brokers")
                        .with_help("leave out --name"),
                );
            }
            (_, Some(name)) if name.contains(|letter: char| letter.is_ascii_uppercase()) => {
                let help = format!("use --name {}", name.to_ascii_lowercase().escape_debug());
                return Err(Failure::usage("names are in lower case").with_help(help));
            }
            (role, Some(name)) => format!("{role}/{name}"),
            (_, None) => {
                return Err(Failure::usage(
                    "--name is missing: it becomes part of the identity",
                ));
            }
        })
    }
}

#[derive(Serialize)]
struct TokenOutput {
    token: String,
    expires: String,
    id: String,
}

#[derive(Serialize)]
struct ListOutput {
    tokens: Vec<ListedToken>,
}

#[derive(Serialize)]
pub(super) struct ListedToken {
    id: String,
    principal: String,
    state: &'static str,
    uses: u16,
    used: u16,
    expires: String,
}

impl ListedToken {
    pub(super) fn new(token: &JoinTokenSummary, state: &'static str) -> Self {
        Self {
            id: to_text(token.id),
            principal: token.principal.clone(),
            state,
            uses: token.uses,
            used: token.used,
            expires: quorate_json::timestamp(token.expires),
        }
    }
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let settings = invocation.settings(&arguments.connection)?;
    let withdrawn = arguments.withdraw.as_deref().map(parse_id).transpose()?;
    let output = &invocation.output;
    runtime::run(settings.with_client(async |client| {
        if let Some(id) = withdrawn {
            let used = client.admin().withdraw_join_token(id).await?;
            return withdrawn_output(id, used, output);
        }
        if arguments.list {
            return list(&client.admin().join_tokens().await?, output);
        }
        create(client, &arguments, output).await
    }))
}

async fn create(client: &Client, arguments: &Arguments, output: &Output) -> Result<Exit, Failure> {
    let principal = arguments.principal()?;
    let local = |error: &dyn std::fmt::Display| Failure::local(error.to_string());
    let request = SigningRequest::create().map_err(|error| local(&error))?;
    let admin = client.admin();
    let rules = arguments.rules(&principal);
    // A rule that is not valid must not leave a token behind.
    if !rules.is_empty() {
        let check = ChangeMode {
            dry_run: true,
            trial: None,
        };
        add_missing(&admin, &principal, &rules, check, output).await?;
    }
    let wanted = admin
        .create_join_token(&principal, &request.request)
        .valid_for(arguments.ttl)
        .uses(arguments.uses);
    let wanted = match arguments.life {
        Some(life) => wanted.lifetime(life),
        None => wanted,
    };
    let created: NewJoinToken = wanted.await?;
    if !rules.is_empty() {
        add_missing(&admin, &principal, &rules, ChangeMode::default(), output).await?;
    }
    let brokers = admin.cluster().await?.brokers;
    let addresses = brokers.iter().map(|broker| broker.client_address.as_str());
    let servers: Vec<_> = addresses.take(SERVERS_MAX).collect();
    let token = JoinToken {
        holder: principal.clone(),
        servers: servers.join(","),
        files: ClientFiles {
            ca: created.ca,
            certificate: created.certificate,
            key: request.key,
        },
    };
    let token = token.to_text().map_err(|error| local(&error))?;
    // Access rules restrict only clients.
    if arguments.role == Role::Client {
        OpenCluster::warn(&admin, output).await;
    }
    if output.is_json() {
        output.object(&TokenOutput {
            token,
            expires: quorate_json::timestamp(created.expires),
            id: to_text(created.id),
        })?;
        return Ok(Exit::Done);
    }
    output.line(&token)?;
    let until = quorate_json::seconds(created.expires);
    let (holder, machine) = match arguments.role {
        Role::Broker => ("a broker", " --advertise HOST"),
        _ => (principal.as_str(), ""),
    };
    output.note(format_args!(
        "the holder becomes {holder} with: quorate join TOKEN{machine}\nkeep it secret; it is valid until {until}"
    ));
    Ok(Exit::Done)
}

fn list(tokens: &[JoinTokenSummary], output: &Output) -> Result<Exit, Failure> {
    let now = clock::wall();
    let tokens = tokens.iter().map(|token| {
        let state = match () {
            () if token.used >= token.uses => "used",
            () if token.expires <= now => "expired",
            () => "open",
        };
        ListedToken::new(token, state)
    });
    let tokens: Vec<_> = tokens.collect();
    if output.is_json() {
        output.object(&ListOutput { tokens })?;
        return Ok(Exit::Done);
    }
    let row = |token: ListedToken| {
        let used = format!("{} of {}", token.used, token.uses);
        vec![
            token.id,
            token.principal,
            token.state.to_owned(),
            used,
            token.expires,
        ]
    };
    let head = ["ID", "HOLDER", "STATE", "USED", "EXPIRES"];
    output.table(&head, tokens.into_iter().map(row).collect())?;
    Ok(Exit::Done)
}

fn withdrawn_output(id: u64, used: u16, output: &Output) -> Result<Exit, Failure> {
    if output.is_json() {
        output.object(&serde_json::json!({ "withdrawn": to_text(id), "used": used }))?;
        return Ok(Exit::Done);
    }
    output.line(format_args!("withdrew {}; used {used} times", to_text(id)))?;
    if used > 0 {
        output
            .note("programs that used it keep their certificates: deny them with quorate acl deny");
    }
    Ok(Exit::Done)
}

pub(super) fn to_text(id: u64) -> String {
    format!("{id:016x}")
}

fn parse_id(text: &str) -> Result<u64, Failure> {
    u64::from_str_radix(text, 16).map_err(|_| {
        let help = "see the column ID of: quorate cert token --list";
        Failure::usage("this is not a join token id").with_help(help)
    })
}
