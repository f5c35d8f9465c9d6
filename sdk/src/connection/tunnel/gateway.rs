//! Opens one stream to the gateway: TCP, the proxy, TLS, and the request for a broker.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::standby::StandbyTcpStream;
use quorate_net::tunnel::{ALPN, TunnelAnswer, TunnelRequest, limit_delay};
use quorate_net::{Congestion, DialFailure, NameDialer, SourcePort};
use quorate_protocol::{BrokerId, ErrorCode};
use rustls::AlertDescription;
use rustls_pki_types::ServerName;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::config::{ClientOptions, HttpProxy};
use crate::connection::endpoint::{host_of, tls_config, unusable};
use crate::connection::environment::Environment;
use crate::connection::failure::{printable, refused_by_alert, unaccepted_certificate};
use crate::connection::identity::Identity;
use crate::connection::tunnel::proxy;
use crate::connection::verifier::NameCheck;
use crate::error::{Error, Result};
use crate::timers::timeout;

/// Encrypted bytes that may wait for the kernel. A small message waits behind them.
const TLS_BUFFER_BYTES: usize = 32 << 10;

/// How many gateways that accept no tunnels are asked in a row. A load balancer may have some among
/// its targets, above all during an upgrade.
const ASKED_GATEWAYS_MAX: usize = 8;

const HELP: &str = "client.tunnel must lead to the TCP port of a gateway, by default 4750, and nothing on the way may end TLS; \
                    the gateway's log says if it has refused the connection";

/// The way to the gateway in `client.tunnel`.
#[derive(Debug)]
pub(super) struct TunnelGateway {
    pub(super) address: String,
    proxy: Option<HttpProxy>,
    routes: NameDialer,
    limit: Duration,
    congestion: Congestion,
}

/// A stream whose frames the relay passes to a broker.
pub(in crate::connection) struct OpenTunnel {
    pub(super) stream: TlsStream<StandbyTcpStream>,
    pub(super) tls: TlsConnector,
    /// The other end of the TCP connection.
    pub(super) peer: SocketAddr,
    pub(in crate::connection) broker: BrokerId,
    /// The broker's address for clients.
    pub(in crate::connection) advertised: String,
}

impl TunnelGateway {
    pub(super) fn new(options: &ClientOptions) -> Option<Self> {
        Some(Self {
            address: options.tunnel.clone()?,
            proxy: options.proxy.clone(),
            routes: NameDialer::new(false),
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

    pub(super) async fn open(
        &self,
        tls: TlsConnector,
        request: TunnelRequest,
    ) -> Result<OpenTunnel> {
        let mut asked = 0;
        loop {
            let mut stream = self.connect().await?;
            let opening = async {
                if let Some(proxy) = &self.proxy {
                    proxy::connect(&mut stream, proxy, &self.address).await?;
                }
                Ok::<_, Error>(self.ask(stream, tls.clone(), request).await)
            };
            let late = |_| self.error(&format!("no answer within {:?}", self.limit));
            let opened = timeout(self.limit, opening).await;
            asked += 1;
            match opened.map_err(late)?? {
                Ok(answer) => return answer,
                Err(error) if accepts_no_tunnels(&error) && asked < ASKED_GATEWAYS_MAX => {}
                Err(error) => return Err(self.stream_error(&error)),
            }
        }
    }

    /// A TCP connection to the proxy, or else to the gateway.
    async fn connect(&self) -> Result<TcpStream> {
        let proxy = self.proxy.as_ref().map(|proxy| &proxy.address);
        let name = proxy.unwrap_or(&self.address);
        let connect = |address, port| match port {
            SourcePort::Usual => Ok(TcpStream::connect(address)),
            SourcePort::New => Err(io::Error::other("every TCP connection has a new port")),
        };
        let why = match self.routes.dial(name, self.limit, connect).await {
            Ok(stream) => return Ok(stream),
            Err(DialFailure::Attempt(error)) => error.to_string(),
            Err(DialFailure::Unreached(why)) => why.to_string(),
        };
        Err(match proxy {
            Some(proxy) => self
                .error(&format!("cannot connect to the proxy {proxy}: {why}"))
                .with_help("check client.proxy"),
            None => self
                .error(&format!("cannot connect over TCP: {why}"))
                .with_help(
                    "check client.tunnel, and that the gateway or the forwarding of its port runs; \
                 if this network requires a proxy, set client.proxy",
                ),
        })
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
        let stream = StandbyTcpStream(stream);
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
            _ if accepts_no_tunnels(error) => self.error("the gateway accepts no tunnels").with_help(
                "set gateway.tunnel = true on its broker, which needs version 0.5; a load balancer \
                 or proxy on the way must not end TLS",
            ),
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

fn accepts_no_tunnels(error: &io::Error) -> bool {
    let refusal = rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol);
    error.get_ref().and_then(|inner| inner.downcast_ref()) == Some(&refusal)
}
