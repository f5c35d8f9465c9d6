//! The relay of tunnels: passes the QUIC datagrams in a TLS stream to the member that the client
//! names by its id, and the answers back.
//!
//! Invariant: no UDP socket is opened for a client before its certificate is admitted, and each
//! sends to one address from the cluster's metadata.

mod broker_socket;
mod limits;
mod pump;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::NameDialer;
use quorate_net::memory::Purpose;
use quorate_net::tunnel::{ALPN, TunnelAnswer, TunnelRequest, limit_delay};
use quorate_protocol::{BrokerId, ErrorCode};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::StartHandshake;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::clock::GatewayClock;
use crate::listener::tunnel::broker_socket::BrokerSocket;
use crate::listener::tunnel::limits::{TunnelLimiter, TunnelSlot};
use crate::listener::write_timeout::WriteTimeout;
use crate::memory::connection::{TUNNEL_BYTES, TcpMemory};
use crate::tunnel_host::{TunnelHost, TunnelRefusal};

/// How long a refused client may take to read why.
const LINGER: Duration = Duration::from_secs(1);

/// Serves the tunnels of one gateway.
pub(crate) struct TunnelRelay {
    host: Arc<dyn TunnelHost>,
    limiter: TunnelLimiter,
    routes: NameDialer,
    clock: GatewayClock,
}

/// A client that has completed the handshake and named a broker.
pub(super) struct RequestedTunnel {
    stream: TlsStream<TcpStream>,
    request: TunnelRequest,
    from: SocketAddr,
}

/// A request that is granted.
struct GrantedTunnel {
    slot: TunnelSlot,
    socket: BrokerSocket,
    answer: TunnelAnswer,
}

impl TunnelRelay {
    pub(crate) fn new(host: Arc<dyn TunnelHost>, clock: GatewayClock) -> Self {
        Self {
            limiter: TunnelLimiter::new(host.limits().handshakes_per_second),
            routes: broker_socket::routes(host.own_addresses()),
            host,
            clock,
        }
    }

    pub(super) fn is_asked_for(hello: &StartHandshake<TcpStream>) -> bool {
        let hello = hello.client_hello();
        hello.alpn().into_iter().flatten().any(|name| name == ALPN)
    }

    /// Completes the handshake and reads the request; `None`: the client was refused. The caller
    /// limits the time.
    pub(super) async fn accept(
        &self,
        hello: StartHandshake<TcpStream>,
        from: SocketAddr,
    ) -> io::Result<Option<RequestedTunnel>> {
        if let Err(refusal) = self.limiter.count_source(from.ip(), self.clock.monotonic()) {
            self.host.note_refused(from, &refusal);
            return Ok(None);
        }
        let mut stream = match hello.into_stream(self.host.tls()).into_fallible().await {
            Ok(stream) => stream,
            Err((error, stream)) => {
                let text = format!("the handshake failed: {error}");
                let refusal = TunnelRefusal::new("tls", ErrorCode::IDENTITY_REJECTED, text);
                self.host.note_refused(from, &refusal);
                return linger(stream).await.map(|()| None);
            }
        };
        limit_delay(stream.get_ref().0, self.host.congestion())?;
        let request = TunnelRequest::read(&mut stream).await?;
        Ok(Some(RequestedTunnel {
            stream,
            request,
            from,
        }))
    }

    /// Answers the request, and relays until the tunnel ends.
    pub(super) async fn serve(
        &self,
        tunnel: RequestedTunnel,
        memory: &TcpMemory,
        stop: &CancellationToken,
    ) -> io::Result<()> {
        let (mut stream, request, from) = (tunnel.stream, tunnel.request, tunnel.from);
        let chain = stream.get_ref().1.peer_certificates().into_iter().flatten();
        let chain: Vec<_> = chain.map(|der| der.to_vec()).collect();
        let granted = match stop
            .run_until_cancelled(self.grant(&chain, request, from, memory))
            .await
        {
            None => return Ok(()),
            Some(Ok(granted)) => granted,
            Some(Err(refusal)) => {
                self.host.note_refused(from, &refusal);
                let answer = TunnelAnswer {
                    code: refusal.code.get(),
                    broker: 0,
                    text: refusal.text,
                };
                stream.write_all(&answer.to_bytes()).await?;
                return stream.shutdown().await;
            }
        };
        let (principal, broker) = (granted.slot.principal(), granted.answer.broker);
        // The broker's logs name this port as the client's.
        let udp_port = granted.socket.port()?;
        stream.write_all(&granted.answer.to_bytes()).await?;
        let _open = self.host.note_opened();
        tracing::info!(principal, %from, broker, udp_port, "tunnel opened");
        let stream = WriteTimeout::new(stream);
        let dropped = |bytes| self.host.note_dropped(bytes);
        let (reason, detail) = tokio::select! {
            biased;
            () = stop.cancelled() => ("shutdown", "the gateway stops".to_owned()),
            refusal = self.host.until_refused(&chain) => (refusal.reason, refusal.text),
            end = pump::run(stream, &granted.socket, request.resumes, dropped) => end,
        };
        self.host.note_closed(reason);
        tracing::info!(principal, %from, broker, udp_port, reason, detail, "tunnel closed");
        Ok(())
    }

    async fn grant(
        &self,
        chain: &[Vec<u8>],
        request: TunnelRequest,
        from: SocketAddr,
        memory: &TcpMemory,
    ) -> Result<GrantedTunnel, TunnelRefusal> {
        let principal = self.host.admit(chain, from)?;
        if memory.is_from_reserve() {
            memory.account.count_refusal(Purpose::Connections);
            let text = "it has no memory left for connections; try again, or use another gateway";
            return Err(TunnelRefusal::new("memory", ErrorCode::OVERLOADED, text));
        }
        memory.resize(TUNNEL_BYTES);
        let wanted = (request.broker != 0).then(|| BrokerId::new(request.broker));
        let target = self.host.target(wanted).ok_or_else(|| {
            let text = format!(
                "it knows no broker {} with an address for clients",
                request.broker
            );
            TunnelRefusal::new("unknown_broker", ErrorCode::STALE_TOPOLOGY, text)
        })?;
        let limits = self.host.limits();
        let mut slot = self.limiter.count_principal(principal, limits)?;
        let socket = BrokerSocket::open(&self.routes, &target).await?;
        // A broker has no limits for loopback.
        if !socket.is_loopback() {
            slot.count_broker(target.broker, limits)?;
            if !request.resumes {
                let now = self.clock.monotonic();
                tokio::time::sleep(self.limiter.handshake_delay(target.broker, limits, now)?).await;
            }
        }
        let answer = TunnelAnswer {
            code: ErrorCode::OK.get(),
            broker: target.broker.get(),
            text: target.advertised,
        };
        Ok(GrantedTunnel {
            slot,
            socket,
            answer,
        })
    }
}

/// Closes a connection after a TLS alert. Unread bytes would make the kernel send a reset, and a
/// forwarder might then drop the alert.
async fn linger(mut stream: TcpStream) -> io::Result<()> {
    stream.shutdown().await?;
    let mut nowhere = tokio::io::sink();
    let discarding = tokio::io::copy(&mut stream, &mut nowhere);
    tokio::time::timeout(LINGER, discarding).await?.map(drop)
}
