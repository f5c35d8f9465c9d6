//! The UDP socket of one tunnel. It sends to one broker, and takes datagrams only from it.
//!
//! It is not connected, because some systems then refuse sends that name their destination.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::io::IoSliceMut;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use quinn::AsyncUdpSocket;
use quinn::udp::{RecvMeta, Transmit};
use quorate_net::platform::enlarge_buffers;
use quorate_net::tunnel::Burst;
use quorate_net::{
    DialFailure, Lookup, NameDialer, SourcePort, any_source, machine_socket, system_lookup,
};
use quorate_protocol::ErrorCode;

use crate::tunnel_host::{TunnelRefusal, TunnelTarget};

/// Holds what a broker sends while the gateway's thread serves others. It is emptied whether or
/// not the client reads.
const SOCKET_BUFFER_BYTES: u64 = 512 << 10;
/// How long an address of a broker may be silent. A client waits 5 s by default.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The name under which the routes know this process's broker.
const OWN_BROKER: &str = "this broker";

thread_local! {
    /// For the largest receive. Tunnels share it, so that an idle one costs little.
    static RECEIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; u16::MAX.into()]);
}

/// Finds the addresses of brokers. This process's broker has the addresses `own`.
pub(super) fn routes(own: Vec<SocketAddr>) -> NameDialer {
    NameDialer::new(true).with_resolver(Arc::new(move |name| -> Lookup {
        if name == OWN_BROKER {
            return Box::pin(std::future::ready(Ok(own.clone())));
        }
        system_lookup(name)
    }))
}

pub(super) struct BrokerSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    broker: SocketAddr,
}

impl BrokerSocket {
    /// A socket for the first address of the broker that answers.
    pub(super) async fn open(
        routes: &NameDialer,
        target: &TunnelTarget,
    ) -> Result<Self, TunnelRefusal> {
        let name = if target.is_own {
            OWN_BROKER
        } else {
            &target.advertised
        };
        let connect = |address, port| match port {
            SourcePort::Usual => Ok(Self::bind(address)?.probe()),
            SourcePort::New => Err(io::Error::other("every tunnel has a new port")),
        };
        let why = match routes.dial(name, ANSWER_TIMEOUT, connect).await {
            Ok(socket) => return Ok(socket),
            Err(DialFailure::Attempt(error)) => error.to_string(),
            Err(DialFailure::Unreached(why)) => why.to_string(),
        };
        let (broker, address) = (target.broker, &target.advertised);
        let text = format!("it cannot reach broker {broker} at {address} over UDP: {why}");
        Err(TunnelRefusal::new("unreachable", ErrorCode::CONNECT, text))
    }

    pub(super) fn bind(broker: SocketAddr) -> io::Result<Self> {
        let mut local = any_source(broker.ip());
        if broker.ip().is_loopback() {
            local.set_ip(broker.ip());
        }
        let socket = UdpSocket::bind(local)?;
        enlarge_buffers(&socket, SOCKET_BUFFER_BYTES)?;
        let socket = machine_socket(socket)?;
        Ok(Self { socket, broker })
    }

    /// Returns when the broker has answered a packet with a reserved version of QUIC. That costs it
    /// no state and no cryptography (RFC 9000, 6.3).
    async fn probe(self) -> io::Result<Self> {
        let mut bytes = vec![0xe0, 0x0a, 0x0a, 0x0a, 0x0a];
        bytes.resize(1_200, 0);
        let segment = bytes.len();
        let probe = Burst { segment, bytes };
        loop {
            self.send(&probe).await?;
            let answered = tokio::time::timeout(PROBE_INTERVAL, self.receive(|_, _| ())).await;
            if let Ok(answered) = answered {
                return answered.map(|()| self);
            }
        }
    }

    pub(super) fn port(&self) -> io::Result<u16> {
        Ok(self.socket.local_addr()?.port())
    }

    pub(super) const fn is_loopback(&self) -> bool {
        self.broker.ip().to_canonical().is_loopback()
    }

    pub(super) async fn send(&self, burst: &Burst) -> io::Result<()> {
        let segment = burst.segment;
        for contents in burst
            .bytes
            .chunks(segment * self.socket.max_transmit_segments())
        {
            let transmit = Transmit {
                destination: self.broker,
                ecn: None,
                contents,
                segment_size: (contents.len() > segment).then_some(segment),
                src_ip: None,
            };
            while let Err(error) = self.socket.try_send(&transmit) {
                if error.kind() != io::ErrorKind::WouldBlock {
                    return Err(error);
                }
                let mut poller = Arc::clone(&self.socket).create_io_poller();
                poll_fn(|context| poller.as_mut().poll_writable(context)).await?;
            }
        }
        Ok(())
    }

    /// Passes the broker's next datagrams to `take`, after their size. Cancel-safe.
    pub(super) async fn receive(&self, take: impl Fn(usize, &[u8])) -> io::Result<()> {
        poll_fn(|context| {
            RECEIVED.with_borrow_mut(|buffer| {
                loop {
                    let mut metas = [RecvMeta::default()];
                    let buffers = &mut [IoSliceMut::new(buffer)];
                    ready!(self.socket.poll_recv(context, buffers, &mut metas))?;
                    let [
                        RecvMeta {
                            addr, len, stride, ..
                        },
                    ] = metas;
                    if (addr.ip(), addr.port()) == (self.broker.ip(), self.broker.port()) {
                        take(stride, buffer.split_at(len).0);
                        return Poll::Ready(Ok(()));
                    }
                }
            })
        })
        .await
    }
}
