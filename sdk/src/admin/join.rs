//! Join tokens: a process uses one to get its first certificate from a broker, so that no files
//! need to be copied.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use quorate_protocol::{
    BrokerId, BrokerJoined, ClusterJoined, CreateJoinToken as Question, JoinAsBroker, JoinCluster,
    JoinTokenCreated, JoinTokenInfo, JoinTokenList, JoinTokenWithdrawn, ListJoinTokens, Text,
    WithdrawJoinToken, rpc,
};

use crate::admin::{Admin, LostAnswer, Repeat};
use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::clock::time_of;
use crate::runtime::random::random;

const VALID: Duration = Duration::from_secs(600);

/// A new join token.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewJoinToken {
    /// Identifies the token.
    pub id: u64,
    /// Until when it is valid.
    pub expires: SystemTime,
    /// The certificate (PEM) for the key of the signing request. It can only join the cluster.
    pub certificate: String,
    /// The CA (PEM) that issues the certificates of brokers.
    pub ca: String,
}

/// A join token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinTokenSummary {
    /// Identifies the token.
    pub id: u64,
    /// What the holder becomes, such as `client/billing`.
    pub principal: String,
    /// Until when the token is valid.
    pub expires: SystemTime,
    /// How many applications may use it.
    pub uses: u16,
    /// How many have used it.
    pub used: u16,
}

impl From<&JoinTokenInfo> for JoinTokenSummary {
    fn from(token: &JoinTokenInfo) -> Self {
        Self {
            id: token.id,
            principal: token.principal.to_string(),
            expires: time_of(token.expires_us),
            uses: token.uses,
            used: token.used,
        }
    }
}

/// The first certificate of an application.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinedCluster {
    /// What the application is, such as `client/billing`.
    pub principal: String,
    /// Its certificate (PEM).
    pub certificate: String,
    /// The CA (PEM) that issues the certificates of brokers.
    pub ca: String,
}

/// A new member of the cluster, with what it needs to start.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinedBroker {
    /// Its number.
    pub id: BrokerId,
    /// Its name.
    pub name: String,
    /// All brokers of the cluster, the new one included.
    pub members: Vec<ClusterMember>,
    /// Names and contents of the files for `authority.dir`. Two of them are private keys.
    pub authority_files: Vec<(String, String)>,
}

impl fmt::Debug for JoinedBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("JoinedBroker");
        shown.field("id", &self.id).field("name", &self.name);
        shown.finish_non_exhaustive()
    }
}

/// A broker, as others find it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterMember {
    /// Its number.
    pub id: BrokerId,
    /// Its name.
    pub name: String,
    /// The address at which other brokers reach it.
    pub peer_address: String,
}

impl Admin {
    /// Creates a token with which an application becomes `principal`, such as `client/billing`.
    /// `signing_request` (PKCS#10, PEM) has the public key of the token. Await the returned
    /// builder.
    pub fn create_join_token(&self, principal: &str, signing_request: &str) -> CreateJoinToken {
        CreateJoinToken {
            admin: self.clone(),
            principal: principal.to_owned(),
            signing_request: signing_request.to_owned(),
            valid: VALID,
            uses: 1,
            lifetime: Duration::ZERO,
        }
    }

    /// Returns the join tokens of the last day.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not an
    /// administrator.
    pub async fn join_tokens(&self) -> Result<Vec<JoinTokenSummary>> {
        let question = ListJoinTokens { id: 0 };
        let list: JoinTokenList = self.ask(rpc::LIST_JOIN_TOKENS, &question).await?;
        Ok(list.tokens.iter().map(JoinTokenSummary::from).collect())
    }

    /// Makes a join token invalid. Returns how many applications had used it.
    ///
    /// If this future is dropped, the token may or may not be withdrawn.
    ///
    /// # Errors
    /// There is no such token, no broker answers within `client.request_timeout_ms`, or this client
    /// is not an administrator.
    pub async fn withdraw_join_token(&self, id: u64) -> Result<u16> {
        let lost_answer = LostAnswer {
            maybe_done: "the join token may be withdrawn".to_owned(),
            check_with: "quorate cert token --list".to_owned(),
        };
        let question = WithdrawJoinToken { id };
        let op = rpc::WITHDRAW_JOIN_TOKEN;
        let repeat = Repeat::Forbidden;
        let withdrawn: JoinTokenWithdrawn =
            self.change(op, &question, repeat, &lost_answer).await?;
        Ok(withdrawn.used)
    }

    /// Asks for the first certificate of this application. The client must have connected with the
    /// certificate of a join token. `signing_request` (PKCS#10, PEM) has the public key of the new
    /// certificate.
    ///
    /// If this future is dropped, the token may be used.
    ///
    /// # Errors
    /// The token was used, was withdrawn or has expired, or no broker answers within
    /// `client.request_timeout_ms`.
    pub async fn join(&self, signing_request: &str) -> Result<JoinedCluster> {
        let question = JoinCluster {
            signing_request: request_text(signing_request)?,
        };
        let lost_answer = LostAnswer {
            maybe_done: "the join token may be used".to_owned(),
            check_with: "quorate cert token --list".to_owned(),
        };
        // The same key may use a token again.
        let op = rpc::JOIN_CLUSTER;
        let repeat = Repeat::Allowed;
        let joined: ClusterJoined = self.change(op, &question, repeat, &lost_answer).await?;
        Ok(JoinedCluster {
            principal: joined.principal.into_string(),
            certificate: joined.certificate.into_string(),
            ca: joined.peer_ca.into_string(),
        })
    }

    /// Adds a broker to the cluster, which others will reach at `peer_address`. The client must
    /// have connected with the certificate of a broker's join token.
    ///
    /// If this future is dropped, the cluster may or may not have added the broker.
    ///
    /// # Errors
    /// The token was used, was withdrawn, has expired or is not for a broker, the address is not
    /// valid, or no broker answers within `client.request_timeout_ms`.
    pub async fn join_as_broker(&self, peer_address: &str) -> Result<JoinedBroker> {
        let address = Text::try_from(peer_address);
        let question = JoinAsBroker {
            key: (0..4).fold(0, |key, _| key << 32 | u128::from(random())),
            peer_address: address.map_err(|_| Error::invalid("the address is too long"))?,
        };
        let lost_answer = LostAnswer {
            maybe_done: "the broker may have been added".to_owned(),
            check_with: "quorate cluster status".to_owned(),
        };
        let op = rpc::JOIN_AS_BROKER;
        let repeat = Repeat::Allowed;
        let joined: BrokerJoined = self.change(op, &question, repeat, &lost_answer).await?;
        let members = joined.members.iter().map(|member| ClusterMember {
            id: member.id,
            name: member.name.to_string(),
            peer_address: member.peer_address.to_string(),
        });
        let files = joined
            .authority
            .iter()
            .map(|file| (file.name.to_string(), file.content.to_string()));
        Ok(JoinedBroker {
            id: joined.id,
            name: joined.name.to_string(),
            members: members.collect(),
            authority_files: files.collect(),
        })
    }
}

/// Creates a join token when awaited.
///
/// Fails if the principal is not valid, if this client is not an administrator, or if the broker
/// issues no certificates.
///
/// If the future is dropped, the token may be created; it expires.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct CreateJoinToken {
    admin: Admin,
    principal: String,
    signing_request: String,
    valid: Duration,
    uses: u16,
    lifetime: Duration,
}

impl CreateJoinToken {
    /// How long the token is valid, up to 7 days. Default: 10 minutes.
    pub const fn valid_for(mut self, time: Duration) -> Self {
        self.valid = time;
        self
    }

    /// How many applications may use it, up to 100. Default: 1.
    pub const fn uses(mut self, uses: u16) -> Self {
        self.uses = uses;
        self
    }

    /// The lifetime of their certificates. Default: 7 days.
    pub const fn lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = lifetime;
        self
    }

    async fn create(self) -> Result<NewJoinToken> {
        let seconds = |time: Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
        let principal = Text::try_from(self.principal.as_str());
        let question = Question {
            principal: principal.map_err(|_| Error::invalid("the principal is too long"))?,
            valid_s: seconds(self.valid),
            uses: self.uses,
            lifetime_s: seconds(self.lifetime),
            signing_request: request_text(&self.signing_request)?,
        };
        let lost_answer = LostAnswer {
            maybe_done: "a join token may have been created".to_owned(),
            check_with: "quorate cert token --list".to_owned(),
        };
        let op = rpc::CREATE_JOIN_TOKEN;
        let repeat = Repeat::Forbidden;
        let created: JoinTokenCreated = self
            .admin
            .change(op, &question, repeat, &lost_answer)
            .await?;
        Ok(NewJoinToken {
            id: created.id,
            expires: time_of(created.expires_us),
            certificate: created.certificate.into_string(),
            ca: created.peer_ca.into_string(),
        })
    }
}

impl IntoFuture for CreateJoinToken {
    type Output = Result<NewJoinToken>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.create()))
    }
}

fn request_text(request: &str) -> Result<Text<4096>> {
    let long = |_| Error::invalid("the signing request is longer than 4096 bytes");
    Text::try_from(request).map_err(long)
}
