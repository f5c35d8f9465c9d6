//! The bearer tokens and login links that every HTTP gateway of the cluster accepts.

use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use quorate_protocol::internal::{LOGIN_ID_PREFIX, millis};
use quorate_protocol::{
    CreateGatewayToken, FindGateway, GatewayTokenInfo, ListGatewayTokens, Text,
    WithdrawGatewayToken, rpc,
};

use crate::admin::{Admin, LostAnswer, Repeat};
use crate::error::{Error, Result};
use crate::runtime::clock::time_of;

/// What the secret of a gateway token is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum GatewayTokenKind {
    /// An application sends it in the header `Authorization: Bearer TOKEN`.
    Bearer,
    /// A browser logs in once with the link `https://GATEWAY/login?token=TOKEN`.
    Login,
    /// A browser has used such a link, and is logged in. Only a gateway creates this kind.
    Browser,
}

/// A bearer token, a login link or a login, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GatewayTokenSummary {
    /// Identifies it: the first 16 digits of its SHA-256; for a login, `login-` and 10 digits.
    pub id: String,
    /// What it is used for.
    pub kind: GatewayTokenKind,
    /// The role and name of its holder, such as `client/billing`.
    pub principal: String,
    /// The administrator that created it.
    pub author: String,
    /// When it was created.
    pub created: SystemTime,
    /// When it expires; `None`: never.
    pub expires: Option<SystemTime>,
}

impl From<&GatewayTokenInfo> for GatewayTokenSummary {
    fn from(info: &GatewayTokenInfo) -> Self {
        Self {
            id: info.id.to_string(),
            kind: if info.id.as_str().starts_with(LOGIN_ID_PREFIX) {
                GatewayTokenKind::Browser
            } else if info.login {
                GatewayTokenKind::Login
            } else {
                GatewayTokenKind::Bearer
            },
            principal: info.principal.to_string(),
            author: info.author.to_string(),
            created: time_of(info.created_us),
            expires: info.expires_us.map(time_of),
        }
    }
}

/// A token that the cluster has stored.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewGatewayToken {
    /// The token.
    pub token: GatewayTokenSummary,
    /// The URLs of the gateways that have confirmed that they accept it, such as
    /// `https://host1:4750`. That of the broker which this client is connected to comes first.
    /// Other gateways accept it when their brokers have caught up.
    pub gateways: Vec<String>,
}

impl Admin {
    /// Stores a token for a principal such as `client/billing`. The caller creates the secret, from
    /// at least 128 random bits; `hash` is its SHA-256 in lower-case hexadecimal digits. Without
    /// `valid_for` the token is valid until it is withdrawn.
    ///
    /// If this future is dropped, the token may or may not be stored.
    ///
    /// # Errors
    /// An argument is not valid, the cluster has 1,000 tokens of this kind or a feature level below
    /// 3, or this client is not an administrator. If no answer comes within
    /// `client.request_timeout_ms`, the outcome of the error is `Unknown`.
    pub async fn create_gateway_token(
        &self,
        kind: GatewayTokenKind,
        principal: &str,
        hash: &str,
        valid_for: Option<Duration>,
    ) -> Result<NewGatewayToken> {
        if kind == GatewayTokenKind::Browser {
            let detail = "a browser logs in with a link: use `GatewayTokenKind::Login`";
            return Err(Error::invalid(detail));
        }

        let request = CreateGatewayToken {
            hash: text("the hash of a token", hash)?,
            principal: text("the principal of a token", principal)?,
            login: kind == GatewayTokenKind::Login,
            valid_ms: valid_for.map(millis),
        };
        let mut cluster = self.cluster().await?;
        let lost_answer = lost_answer("stored");
        let created = self
            .change(
                rpc::CREATE_GATEWAY_TOKEN,
                &request,
                Repeat::Forbidden,
                &lost_answer,
            )
            .await?;

        let request = FindGateway {
            epoch: created.epoch,
        };
        cluster
            .brokers
            .sort_by_key(|broker| (broker.id != cluster.broker, broker.id));
        let gateways = cluster.brokers.iter().map(|broker| async {
            let found = self.ask_broker(broker.id, rpc::FIND_GATEWAY, &request);
            let port = found.await.ok()?.port?;
            let (host, _) = broker.client_address.rsplit_once(':')?;
            Some(format!("https://{host}:{port}"))
        });
        Ok(NewGatewayToken {
            token: GatewayTokenSummary::from(&created.token),
            gateways: join_all(gateways).await.into_iter().flatten().collect(),
        })
    }

    /// Returns the valid bearer tokens, login links and logins of a principal, the oldest first;
    /// all for an empty text.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not an
    /// administrator.
    pub async fn gateway_tokens(&self, principal: &str) -> Result<Vec<GatewayTokenSummary>> {
        let principal = text("the principal of a token", principal)?;
        let request = ListGatewayTokens { principal };
        let list = self.ask(rpc::LIST_GATEWAY_TOKENS, &request).await?;
        Ok(list.tokens.iter().map(GatewayTokenSummary::from).collect())
    }

    /// Makes a bearer token, a login link or a login invalid at every gateway, and returns it.
    /// Streams that were opened with it end.
    ///
    /// If this future is dropped, the token may or may not be withdrawn.
    ///
    /// # Errors
    /// There is no such token, or this client is not an administrator. If no answer comes within
    /// `client.request_timeout_ms`, the outcome of the error is `Unknown`.
    pub async fn withdraw_gateway_token(&self, id: &str) -> Result<GatewayTokenSummary> {
        let request = WithdrawGatewayToken {
            id: text("the id of a token", id)?,
        };
        let lost_answer = lost_answer("withdrawn");
        let withdrawn = self.change(
            rpc::WITHDRAW_GATEWAY_TOKEN,
            &request,
            Repeat::Forbidden,
            &lost_answer,
        );
        Ok(GatewayTokenSummary::from(&withdrawn.await?))
    }
}

/// The error does not show the value, which may be the secret by mistake.
fn text<const N: usize>(what: &str, value: &str) -> Result<Text<N>> {
    Text::try_from(value.to_owned())
        .map_err(|_| Error::invalid(format!("{what} has at most {N} characters")))
}

fn lost_answer(done: &str) -> LostAnswer {
    LostAnswer {
        maybe_done: format!("the token may have been {done}"),
        check_with: "quorate gateway token --list".to_owned(),
    }
}
