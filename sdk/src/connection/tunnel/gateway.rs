//! Opens one stream to the gateway: TCP, the proxy, TLS, and the request for a broker.
//!
//! An address has worked only when its gateway has granted the tunnel: the kernel accepts TCP
//! connections for a process that hangs, and a gateway that is cut off answers with a refusal.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use parking_lot::Mutex;
use quorate_net::tunnel::{ALPN, TunnelAnswer, TunnelRequest, limit_delay};
use quorate_net::{Congestion, DialFailure, NameDialer};
use quorate_protocol::{BrokerId, ErrorCode};
use rustls::AlertDescription;
use rustls_pki_types::ServerName;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::config::ClientOptions;
use crate::connection::endpoint::{host_of, tls_config, unusable};
use crate::connection::environment::Environment;
use crate::connection::failure::{
    BUSY_LINK_HELP, printable, refused_by_alert, unaccepted_certificate,
};
use crate::connection::identity::Identity;
use crate::connection::tunnel::proxy::ProxyClient;
use crate::connection::verifier::NameCheck;
use crate::error::{Error, Result};

/// Encrypted bytes that may wait for the kernel. A small message waits behind them.
const TLS_BUFFER_BYTES: usize = 32 << 10;

/// How many gateways that accept no tunnels are asked in a row. A load balancer may have some among
/// its targets, above all during an upgrade.
const ASKED_GATEWAYS_MAX: usize = 8;

/// How long an address may take before the next one is tried too. An opening has three round trips.
const STAGGER: Duration = Duration::from_millis(250);
/// When further connections to a silent address begin. A load balancer may pass them to another
/// gateway. Both are within the default of `client.connect_timeout_ms`.
const HEDGE_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_millis(2_500)];

const CLOSED_HELP: &str = "a load balancer does that if no gateway passes its health check, and /readyz fails on all \
                           brokers without a majority: set client.tunnel to the gateway of one broker, by default at port 4750; \
                           nothing on the way may end TLS or send the PROXY protocol; the gateway's log says if it has refused the connection";
const NOT_TLS_HELP: &str = "turn off the PROXY protocol in the load balancer, because gateways do not accept it; \
                            client.tunnel must lead to the TCP port of a gateway, by default 4750";
const HELP: &str = "client.tunnel must lead to the TCP port of a gateway, by default 4750, and nothing on the way may end TLS; \
                    the gateway's log says if it has refused the connection";

/// The way to the gateway in `client.tunnel`.
#[derive(Debug)]
pub(super) struct TunnelGateway {
    pub(super) address: String,
    proxy: Option<ProxyClient>,
    routes: NameDialer,
    limit: Duration,
    congestion: Congestion,
}

/// A stream whose frames the relay passes to a broker.
pub(in crate::connection) struct OpenTunnel {
    pub(super) stream: TlsStream<TcpStream>,
    pub(super) tls: TlsConnector,
    /// The other end of the TCP connection.
    pub(in crate::connection) peer: SocketAddr,
    pub(in crate::connection) broker: BrokerId,
    /// The broker's address for clients.
    pub(in crate::connection) advertised: String,
}

/// How far a failed opening has come. The error of a later step says more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum OpeningStep {
    Tcp,
    Proxy,
    Alpn,
    Tls,
    Answer,
}

type OpeningResult = Result<OpenTunnel, (OpeningStep, Error)>;

impl TunnelGateway {
    pub(super) fn new(options: &ClientOptions) -> Option<Self> {
        Some(Self {
            address: options.tunnel.clone()?,
            proxy: options.proxy.clone().map(ProxyClient::new),
            routes: NameDialer::new(false)
                .with_one_port()
                .with_resolver(options.resolver())
                .with_stagger(STAGGER),
            limit: options.connect_timeout,
            congestion: options.congestion,
        })
    }

    pub(super) fn tls(identity: &Identity, environment: &Environment) -> Result<TlsConnector> {
        let tls = tls_config(identity, environment, NameCheck::UnlessBroker);
        let mut tls = tls.map_err(|error| unusable(&error))?;
        tls.alpn_protocols = vec![ALPN.to_vec()];
        Ok(Arc::new(tls).into())
    }

    /// Returns the first tunnel that a gateway at any of the addresses grants.
    pub(super) async fn open(
        &self,
        tls: TlsConnector,
        request: TunnelRequest,
    ) -> Result<OpenTunnel> {
        if let Some(proxy) = &self.proxy {
            proxy.check_password()?;
        }
        let (tls, failures) = (&tls, &Mutex::new(Vec::new()));
        let attempt = |address, _| {
            Ok(async move {
                let opened = self.open_at(address, tls, request).await;
                opened.map_err(|failure| failures.lock().push(failure))
            })
        };
        match self
            .routes
            .dial(self.first_hop(), self.limit, attempt)
            .await
        {
            Ok(tunnel) => Ok(tunnel),
            Err(DialFailure::Attempt(())) => {
                let furthest = failures.lock().drain(..).max_by_key(|(step, _)| *step);
                let Some((_, error)) = furthest else {
                    unreachable!("an attempt that fails stores its error");
                };
                Err(error)
            }
            Err(DialFailure::Unreached(why)) if why.addresses.is_empty() => {
                Err(self.unconnected(&why.to_string()))
            }
            Err(DialFailure::Unreached(why)) => {
                let error = self.error(&format!("no answer within {:?}: {why}", self.limit));
                Err(error.with_help(format!(
                    "check client.tunnel, that the gateway's broker runs, and that no firewall drops \
                     TCP to it; if this network requires a proxy, check client.proxy; \
                     {BUSY_LINK_HELP}",
                )))
            }
        }
    }

    /// Lets the next opening begin at another address.
    pub(super) fn avoid(&self, peer: SocketAddr) {
        self.routes.avoid(self.first_hop(), peer);
    }

    /// The name of the proxy, or else of the gateway.
    fn first_hop(&self) -> &str {
        self.proxy
            .as_ref()
            .map_or(&self.address, ProxyClient::address)
    }

    /// Opens a tunnel at an address that may stand for several gateways.
    async fn open_at(
        &self,
        address: SocketAddr,
        tls: &TlsConnector,
        request: TunnelRequest,
    ) -> OpeningResult {
        let mut asked = 0;
        loop {
            asked += 1;
            match hedged(|| Box::pin(self.open_once(address, tls, request))).await {
                Err((OpeningStep::Alpn, _)) if asked < ASKED_GATEWAYS_MAX => {}
                ended => return ended,
            }
        }
    }

    async fn open_once(
        &self,
        address: SocketAddr,
        tls: &TlsConnector,
        request: TunnelRequest,
    ) -> OpeningResult {
        let stream = TcpStream::connect(address).await;
        let mut stream =
            stream.map_err(|error| (OpeningStep::Tcp, self.unconnected(&error.to_string())))?;
        if let Some(proxy) = &self.proxy {
            let connected = proxy.connect(&mut stream, &self.address).await;
            connected.map_err(|error| (OpeningStep::Proxy, error))?;
        }
        match self.ask(stream, tls.clone(), request).await {
            Ok(answer) => answer.map_err(|refusal| (OpeningStep::Answer, refusal)),
            Err(error) if accepts_no_tunnels(&error) => {
                Err((OpeningStep::Alpn, self.stream_error(&error)))
            }
            Err(error) if is_closed(&error) => Err((
                OpeningStep::Tcp,
                self.stream_error(&error).with_help(CLOSED_HELP),
            )),
            Err(error) => Err((OpeningStep::Tls, self.stream_error(&error))),
        }
    }

    /// The error for a TCP connection that could not be opened.
    fn unconnected(&self, why: &str) -> Error {
        match self.proxy.as_ref().map(ProxyClient::address) {
            Some(proxy) => self
                .error(&format!("cannot connect to the proxy {proxy}: {why}"))
                .with_help("check client.proxy; its default port is 80"),
            None => self
                .error(&format!("cannot connect over TCP: {why}"))
                .with_help(
                    "check client.tunnel, and that the gateway or the forwarding of its port runs; \
                     if this network requires a proxy, set client.proxy",
                ),
        }
    }

    /// The outer error is that of the stream, the inner one the relay's refusal.
    async fn ask(
        &self,
        stream: TcpStream,
        tls: TlsConnector,
        request: TunnelRequest,
    ) -> io::Result<Result<OpenTunnel>> {
        limit_delay(&stream, self.congestion)?;
        let peer = stream.peer_addr()?;
        let name = ServerName::try_from(host_of(&self.address).to_owned());
        let mut stream = tls.connect(name.map_err(io::Error::other)?, stream).await?;
        let session = stream.get_mut().1;
        if session.alpn_protocol() != Some(ALPN) {
            return Err(io::Error::other("this service knows no tunnels"));
        }
        session.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        let sent = async {
            stream.write_all(&request.to_bytes()).await?;
            stream.flush().await
        };
        // If the gateway has refused the certificate, only reading tells why.
        let sent = sent.await;
        let answer = TunnelAnswer::read(&mut stream).await?;
        sent?;
        let (code, text) = (
            ErrorCode::new(answer.code),
            printable(answer.text.as_bytes()),
        );
        if code != ErrorCode::OK {
            let message = format!("the gateway at {} refused the tunnel: {text}", self.address);
            return Ok(Err(Error::new(code, message)));
        }
        if answer.broker == 0 || ![0, answer.broker].contains(&request.broker) {
            return Err(io::Error::other(format!(
                "it leads to broker {}",
                answer.broker
            )));
        }
        Ok(Ok(OpenTunnel {
            stream,
            tls,
            peer,
            broker: BrokerId::new(answer.broker),
            advertised: text,
        }))
    }

    /// The error for a stream that has failed or ended.
    pub(super) fn stream_error(&self, error: &io::Error) -> Error {
        let gateway = format!("the gateway at {}", self.address);
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            _ if accepts_no_tunnels(error) => {
                self.error("the gateway accepts no tunnels").with_help(
                    "set gateway.tunnel = true on its broker; a load balancer \
                 or proxy on the way must not end TLS",
                )
            }
            // A gateway answers version 1 of the PROXY protocol in HTTP, and 2 with this alert.
            Some(
                rustls::Error::InvalidMessage(_)
                | rustls::Error::AlertReceived(AlertDescription::DecodeError),
            ) => self
                .error(&format!(
                    "one side has received bytes that are not TLS: {error}"
                ))
                .with_help(NOT_TLS_HELP),
            Some(rustls::Error::AlertReceived(alert)) => {
                refused_by_alert(&gateway, (*alert).into())
            }
            Some(why @ (rustls::Error::InvalidCertificate(_) | rustls::Error::General(_))) => {
                let error = unaccepted_certificate(&gateway, &why.to_string());
                let help = error.help().unwrap_or("check the gateway's certificate");
                let help = format!("{help}; a load balancer or proxy on the way must not end TLS");
                error.with_help(help)
            }
            _ if error.kind() == io::ErrorKind::UnexpectedEof => {
                self.error("the other side closed the connection")
            }
            _ => self.error(&error.to_string()),
        }
    }

    fn error(&self, what: &str) -> Error {
        let message = format!("tunnel through {}: {what}", self.address);
        Error::new(ErrorCode::CONNECT, message).with_help(HELP)
    }
}

/// The result of a first attempt, unless a later one succeeds before. Failures of later ones do not
/// count: a busy gateway delays the first, and refuses the others.
async fn hedged<T, E, Attempt: Future<Output = Result<T, E>>>(
    attempt: impl Fn() -> Attempt,
) -> Result<T, E> {
    let attempt = &attempt;
    let later = select_ok(HEDGE_DELAYS.map(|delay| {
        Box::pin(async move {
            sleep(delay).await;
            attempt().await
        })
    }));
    tokio::select! {
        biased;
        ended = attempt() => ended,
        Ok((opened, _)) = later => Ok(opened),
    }
}

fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{
        BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof,
    };
    matches!(
        error.kind(),
        BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | UnexpectedEof
    )
}

fn accepts_no_tunnels(error: &io::Error) -> bool {
    let refusal = rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol);
    error.get_ref().and_then(|inner| inner.downcast_ref()) == Some(&refusal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_attempt_is_hedged_twice() {
        // The milliseconds and the result of each attempt that begins.
        for (attempts, expected) in [
            (vec![(999, Ok(1))], Ok(1)),
            (vec![(1_002, Err(1)), (1, Ok(2))], Ok(2)),
            (vec![(2_000, Err(1)), (2_000, Ok(2))], Err(1)),
            (vec![(9_000, Ok(1)), (9_000, Ok(2)), (1, Ok(3))], Ok(3)),
            (vec![(9_000, Ok(1)), (1, Err(2)), (1, Err(3))], Ok(1)),
        ] {
            let attempts = Mutex::new(attempts.into_iter());
            let attempt = || async {
                let (millis, result) = attempts.lock().next().unwrap();
                sleep(Duration::from_millis(millis)).await;
                result
            };
            assert_eq!(hedged(attempt).await, expected);
            assert_eq!(attempts.lock().len(), 0);
        }
    }
}
