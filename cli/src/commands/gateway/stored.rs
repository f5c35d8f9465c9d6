//! Tokens and login links that the cluster stores.

use std::time::Duration;

use quorate::Client;
use quorate::admin::{Admin, GatewayTokenKind, NewGatewayToken};

use crate::client::settings;
use crate::failure::{Exit, Failure};
use crate::host::local_admin::AdminOptions;
use crate::invocation::Invocation;
use crate::logging;
use crate::process::runtime;

/// Connects as an administrator and runs `work`.
pub(super) fn with_admin(
    options: &AdminOptions,
    invocation: &Invocation,
    work: impl AsyncFnOnce(&Admin) -> Result<(), Failure>,
) -> Result<(), Failure> {
    logging::start_client(invocation.verbose);
    let ran = runtime::run(async {
        let client = options.connect(invocation, Client::builder()).await?;
        let result = work(&client.admin()).await;
        settings::disconnect(&client).await;
        result.map(|()| Exit::Done)
    });
    ran.map(drop)
}

/// Creates a secret and stores its hash. Returns the secret too.
pub(super) async fn create(
    admin: &Admin,
    kind: GatewayTokenKind,
    principal: &str,
    ttl: Option<Duration>,
) -> Result<(String, NewGatewayToken), Failure> {
    let made = quorate_gateway::new_token();
    let (secret, hash) = made.map_err(|error| Failure::system("cannot create a token", &error))?;
    let created = admin
        .create_gateway_token(kind, principal, &hash, ttl)
        .await?;
    Ok((secret, created))
}
