//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! The HTTP gateway: REST, live streams, health, metrics and a dashboard, over HTTPS.
//!
//! The gateway is an ordinary client of the cluster: it publishes and reads through
//! `quorate::Client`, so any broker answers for any partition. It acts on behalf of the caller, and
//! the brokers authorize that caller. Identities, permissions and the broker's health come from its
//! [`Host`].
//!
//! # Memory
//!
//! A request body above 16 KiB takes all its memory at once, so that bodies which have arrived in
//! part never wait for each other. The permit stays with the messages until their outcome. A body
//! that has arrived and needs more memory is granted it even if its sender is slow, because the
//! sender does not decide when that memory returns.
//!
//! A page of records reserves an eighth of what is free in `http_pages`, so pages become shorter
//! before a reader has to wait. Pages are encoded and sent in pieces, and take turns at that, so a
//! large page delays other requests by only one piece. Subscribers that read history share half of
//! `http_pages`, in turns of 0.5 s.
//!
//! Subscriptions and group members take a permit of `connections` when the header of a page arrives
//! from a broker, and the permit stays with the page's bytes. A principal is granted no further
//! page while its pages take more memory than the pool still has free. If 100 MiB are free, one
//! principal can thus fill about 50 MiB, and a second one about 25 MiB. The shared subscriptions
//! (*feeds*) and the readers of history count as one principal. All pages together leave a
//! sixteenth of the pool to new connections.
//!
//! If a page is refused a permit, a subscription drops its stream, and reads the page again after a
//! backoff. An ordered subscription fails, because it needs a page of every partition. A member of
//! a work queue leaves its group. While there are such refusals, the gateway closes the connections
//! that have read nothing for 3 s.

#![forbid(unsafe_code)]

mod access;
mod app;
mod client_activity;
mod clients;
mod clock;
mod config;
mod dashboard;
mod feeds;
mod host;
mod json_text;
mod listener;
mod live;
mod memory;
mod problem;
mod request;
mod response;
mod rest;
mod router;
mod routes;
mod tasks;
mod tunnel_host;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate::Client;
use quorate_net::RevocationLists;
use quorate_net::memory::MemoryAccount;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::access::{
    AllowedOrigins, JwtVerifier, LoginCookies, LoginLinks, Logouts, RateLimiter, Tokens,
};
use crate::app::{App, AppState};
use crate::clients::caller_clients::CallerClients;
use crate::clients::producer_cache::ProducerCache;
use crate::clients::publish_backlog::PublishBacklog;
use crate::clients::queue_members::QueueMembers;
use crate::clients::totals_cache::TotalsCache;
use crate::clock::GatewayClock;
use crate::feeds::topic_feeds::TopicFeeds;
use crate::listener::{Acceptor, ConnectionHandler, GatewayTls, TunnelRelay};
use crate::memory::{CallerMemory, OWN_ACCOUNT_BYTES, keep_reviewing};
use crate::response::page::PageEncoder;
use crate::tasks::GatewayTasks;

#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub use crate::access::fuzzing::{cookies as fuzz_cookies, tokens as fuzz_tokens};
pub use crate::access::{
    FILE_CHECK_INTERVAL, JwtKeysError, TokensError, add_token, check_jwt_keys, check_tokens,
    make_link, new_token,
};
pub use crate::config::{Config, Limits};
pub use crate::host::{
    AccessChange, BrokerCounters, Caller, ClientsFuture, CountersFuture, Health, Host, JwtClaims,
    JwtSettings, OverQuota, QuotaConnection, QuotaTurns, StoreFuture,
};
pub use crate::listener::{GatewayCertificate, TlsConfigError};
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub use crate::live::fuzzing::websocket as fuzz_websocket;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub use crate::rest::fuzzing::{http as fuzz_http, ingest as fuzz_ingest};
pub use crate::tunnel_host::{
    DistrustFuture, TunnelHost, TunnelLimits, TunnelRefusal, TunnelTarget,
};
pub use quorate_protocol::{Access, Permission};

/// Why a gateway did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The certificates or the private key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsConfigError),
    /// The bearer token file cannot be used.
    #[error(transparent)]
    Tokens(#[from] TokensError),
    /// The file with the keys for JSON Web Tokens cannot be used.
    #[error(transparent)]
    JwtKeys(#[from] JwtKeysError),
    /// The gateway cannot listen on its address.
    #[error("the gateway cannot listen on {address}: {source}; check `gateway.listen`")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// Checks certificates and key as [`Gateway::start`] does.
///
/// # Errors
/// They cannot be used.
pub fn check_certificate(pem: GatewayCertificate<'_>) -> Result<(), TlsConfigError> {
    GatewayTls::load(pem, RevocationLists::default(), true).map(drop)
}

/// A running gateway. It runs until [`Gateway::close`] is called or its runtime ends; dropping this
/// value does not stop it.
#[derive(Debug)]
#[must_use = "a gateway runs until `close` is called"]
pub struct Gateway {
    address: SocketAddr,
    tls: GatewayTls,
    tasks: GatewayTasks,
    stop: CancellationToken,
    token_file_refused: watch::Receiver<bool>,
    jwt: Option<Arc<JwtVerifier>>,
}

impl Gateway {
    /// Listens for HTTPS and serves requests through `client`. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// The error names the step that failed and the setting it concerns.
    pub async fn start(
        config: Config,
        client: Client,
        host: Arc<dyn Host>,
    ) -> Result<Self, StartError> {
        let pem = GatewayCertificate {
            certificate: &config.certificate,
            key: &config.key,
            client_ca: &config.client_ca,
        };
        let tls = GatewayTls::load(pem, host.revocation_lists(), host.asks_for_certificates())?;
        let tokens = Tokens::open(config.tokens_file, host.as_ref())?;
        let jwt = host.jwt_settings().map(JwtVerifier::open).transpose()?;
        let jwt = jwt.map(Arc::new);
        let address = config.listen;
        let refused = |source| StartError::Listen { address, source };
        let socket = TcpListener::bind(address).await.map_err(refused)?;
        let address = socket.local_addr().map_err(refused)?;
        let tasks = GatewayTasks::of(&host);
        let stop = CancellationToken::new();
        let connections_max = config.limits.connections_max;
        let clock = GatewayClock::start();
        let memory = host.memory().unwrap_or_else(|| {
            let own = MemoryAccount::new(OWN_ACCOUNT_BYTES);
            tasks.start_background(
                "review of memory",
                stop.clone()
                    .run_until_cancelled_owned(keep_reviewing(own.clone())),
            );
            own
        });
        CallerMemory::count_pages(&client, memory.clone());
        let feeds = TopicFeeds::new(
            client.clone(),
            clock,
            &tasks,
            &stop,
            &config.limits,
            &memory,
        );
        let clients = Arc::new(CallerClients::new(client).await);
        let app = App::new(AppState {
            feeds,
            producers: ProducerCache::new(Arc::clone(&clients), Arc::clone(&host), clock),
            queue_members: QueueMembers::new(Arc::clone(&clients), clock),
            clients,
            host: Arc::clone(&host),
            rate_limiter: RateLimiter::new(config.limits.requests_per_second_max),
            cluster: config.cluster,
            limits: config.limits,
            topics_in_memory: config.topics_in_memory,
            tokens,
            jwt: jwt.clone(),
            logouts: Logouts::new(config.login_dir.clone()),
            login_links: LoginLinks::new(config.login_dir),
            login_cookies: LoginCookies::new(&config.key),
            clock,
            tasks: tasks.clone(),
            stop: stop.clone(),
            memory: memory.clone(),
            backlog: PublishBacklog::new(clock),
            totals: TotalsCache::default(),
            pages: PageEncoder::new(),
        });
        let token_file_refused = start_background_tasks(&app);
        let handler = ConnectionHandler {
            router: router::router(app, AllowedOrigins::new(config.cors_origins, tls.clone())),
            tls: tls.clone(),
            clients: host.client_registry(),
            relay: host.tunnels().map(|host| TunnelRelay::new(host, clock)),
            host,
            tasks: tasks.clone(),
            stop: stop.clone(),
        };
        tasks.start_background(
            "HTTP listener",
            Acceptor::new(socket, handler, connections_max, memory).run(),
        );
        Ok(Self {
            address,
            tls,
            tasks,
            stop,
            token_file_refused,
            jwt,
        })
    }

    /// The address the gateway listens on.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Uses another certificate, and other CAs for callers, for new connections.
    ///
    /// # Errors
    /// They cannot be used. The current ones stay in use.
    pub fn replace_certificate(&self, pem: GatewayCertificate<'_>) -> Result<(), TlsConfigError> {
        self.tls.replace(pem)
    }

    /// Calls `report` with `true` when the changed token file cannot be used, and with `false` when
    /// it can. Cancel-safe.
    pub async fn report_token_file(&self, report: impl Fn(bool)) -> Infallible {
        let mut refused = self.token_file_refused.clone();
        loop {
            report(*refused.borrow_and_update());
            if refused.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Reads the keys for JSON Web Tokens whenever their file changes, and calls `report` with
    /// whether it is unusable. Cancel-safe.
    pub async fn follow_jwt_keys(&self, report: impl Fn(bool)) -> Infallible {
        if let Some(jwt) = &self.jwt {
            jwt.keep_loaded(report).await;
        }
        std::future::pending().await
    }

    /// Accepts no more connections and requests, and waits for those in progress, at most
    /// `deadline`.
    pub async fn close(self, deadline: Duration) {
        self.stop.cancel();
        self.tasks.tracker.close();
        if tokio::time::timeout(deadline, self.tasks.tracker.wait())
            .await
            .is_err()
        {
            let connections = self.tasks.tracker.len();
            tracing::warn!(
                connections,
                "HTTP connections still open at the shutdown deadline; closing them"
            );
        }
    }
}

/// Starts to remove idle queue members and to reload the token file. The result is `true` while
/// that file cannot be used.
fn start_background_tasks(app: &App) -> watch::Receiver<bool> {
    let state = app.clone();
    app.tasks()
        .start_background("sweep of HTTP workers", async move {
            state.queue_members().sweep(state.stop().clone()).await
        });
    let (report, token_file_refused) = watch::channel(false);
    let state = app.clone();
    app.tasks().start_background("token file", async move {
        let reloading = state.tokens().keep_loaded(state.host(), report);
        state.stop().run_until_cancelled(reloading).await;
    });
    token_file_refused
}
