//! The socket that QUIC sees in place of UDP, and the task that moves its datagrams. If the stream
//! ends, the task opens another one, and the broker sees a client whose address has changed.
//!
//! A full queue makes QUIC wait. Its data then stays in its streams, where priorities apply, and
//! nothing has to be sent twice.

use std::convert::Infallible;
use std::io;
use std::io::IoSliceMut;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Endpoint, UdpPoller, VarInt};
use quorate_net::any_source;
use quorate_net::tunnel::{Burst, FRAME_BYTES_MAX, FrameQueue, TunnelRequest};
use quorate_protocol::internal::Backoff;
use quorate_protocol::{ErrorClass, ErrorCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::connection::failure::BUSY_LINK_HELP;
use crate::connection::tunnel::gateway::{OpenTunnel, TunnelGateway};
use crate::error::Error;
use crate::runtime::random::random;

/// QUIC waits once 32 KiB are queued: the rest is room for the largest frame.
const QUEUE_BYTES: usize = 96 << 10;
/// The datagrams that quinn passes at once.
const SEND_SEGMENTS: usize = 10;
/// Frames that may wait for the endpoint. Later ones wait in TCP.
const RECEIVED_MAX: usize = 8;
/// The waits before a new stream. The liveness check leaves three seconds for it.
const REDIAL_MIN: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_millis(500);

/// The socket of one connection.
#[derive(Debug)]
pub(in crate::connection) struct TunnelSocket {
    gateway: Arc<TunnelGateway>,
    /// What QUIC takes for the broker's address. It stays the same with a new stream.
    peer: SocketAddr,
    queue: FrameQueue,
    deliver: mpsc::Sender<Burst>,
    received: Mutex<mpsc::Receiver<Burst>>,
    /// Whether the handshake is over. Until then, QUIC allows no change of address.
    established: AtomicBool,
    /// Why there is no stream.
    failure: Mutex<Option<Error>>,
}

impl TunnelSocket {
    pub(super) fn new(gateway: Arc<TunnelGateway>, peer: SocketAddr) -> Self {
        let (deliver, received) = mpsc::channel(RECEIVED_MAX);
        Self {
            gateway,
            peer,
            queue: FrameQueue::new(QUEUE_BYTES),
            deliver,
            received: Mutex::new(received),
            established: AtomicBool::new(false),
            failure: Mutex::default(),
        }
    }

    pub(in crate::connection) fn set_established(&self) {
        self.established.store(true, Ordering::Relaxed);
    }

    /// Whether QUIC cannot send.
    pub(in crate::connection) fn is_blocked(&self) -> bool {
        self.queue.is_full()
    }

    /// Replaces the error of a lost connection, which QUIC knows only as silent or closed.
    pub(in crate::connection) fn explain(&self, error: Error) -> Error {
        if error.code() != ErrorCode::CONNECT {
            return error;
        }
        self.failure.lock().clone().unwrap_or_else(|| {
            error.with_help(format!(
                "the gateway at {} has granted the tunnel; {BUSY_LINK_HELP}; otherwise check the \
                 way to the gateway, that the broker runs, and that the gateway \
                 reaches its client port over UDP",
                self.gateway.address
            ))
        })
    }

    /// Runs until the endpoint's connection has ended.
    pub(super) async fn run(self: Arc<Self>, endpoint: Endpoint, tunnel: OpenTunnel) {
        tokio::select! {
            biased;
            () = endpoint.wait_idle() => {}
            () = self.keep_open(&endpoint, tunnel) => endpoint.close(VarInt::from_u32(0), b""),
        }
    }

    /// Returns when no further stream is possible.
    async fn keep_open(self: &Arc<Self>, endpoint: &Endpoint, tunnel: OpenTunnel) {
        let request = TunnelRequest {
            broker: tunnel.broker.get(),
            resumes: true,
        };
        let mut opened = Ok(tunnel.stream);
        let mut backoff = Backoff::new(REDIAL_MIN, REDIAL_MAX);
        loop {
            let error = match opened {
                Ok(stream) => {
                    backoff.reset();
                    let Err(error) = self.carry(stream).await;
                    self.gateway.stream_error(&error)
                }
                Err(error) => error,
            };
            let is_final = error.code().class() == ErrorClass::Auth
                || !self.established.load(Ordering::Relaxed);
            tracing::debug!(broker = request.broker, %error, is_final, "the tunnel is closed");
            *self.failure.lock() = Some(error);
            if is_final {
                return;
            }
            sleep(backoff.full_jitter(random())).await;
            let next = Box::pin(self.gateway.open(tunnel.tls.clone(), request)).await;
            opened = next.map(|next| next.stream);
            if opened.is_ok() {
                *self.failure.lock() = None;
                // QUIC then sends a packet, from which the broker learns the new address.
                let rebound = endpoint.rebind_abstract(self.clone());
                assert!(rebound.is_ok(), "this socket always has a local address");
            }
        }
    }

    async fn carry(&self, stream: impl AsyncRead + AsyncWrite) -> io::Result<Infallible> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let receiving = async {
            loop {
                let delivered = self.deliver.send(Burst::read(&mut reader).await?).await;
                assert!(delivered.is_ok(), "the socket has the receiver too");
            }
        };
        tokio::select! {
            ended = receiving => ended,
            ended = self.queue.write_to(&mut writer) => ended,
        }
    }
}

#[derive(Debug)]
struct QueuePoller(Arc<TunnelSocket>);

impl UdpPoller for QueuePoller {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.queue.poll_room(context).map(Ok)
    }
}

impl AsyncUdpSocket for TunnelSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(QueuePoller(self))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let segment = transmit.segment_size.unwrap_or(transmit.contents.len());
        if self.queue.push(segment, transmit.contents) {
            return Ok(());
        }
        Err(io::ErrorKind::WouldBlock.into())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let burst = ready!(self.received.lock().poll_recv(context));
        let (Some(Burst { segment, bytes }), [buffer, ..], [meta, ..]) = (burst, buffers, meta)
        else {
            unreachable!("the socket has the sender too, and quinn passes buffers");
        };
        let (filled, _) = buffer.split_at_mut(bytes.len());
        filled.copy_from_slice(&bytes);
        *meta = RecvMeta {
            addr: self.peer,
            len: bytes.len(),
            stride: segment,
            ..RecvMeta::default()
        };
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(any_source(self.peer.ip()))
    }

    fn max_transmit_segments(&self) -> usize {
        SEND_SEGMENTS
    }

    /// quinn's buffers hold this many datagrams, and so the largest frame.
    fn max_receive_segments(&self) -> usize {
        FRAME_BYTES_MAX.div_ceil(quorate_net::MTU_FLOOR.into())
    }

    /// The relay forbids fragments, so QUIC may discover the size of datagrams.
    fn may_fragment(&self) -> bool {
        false
    }
}
