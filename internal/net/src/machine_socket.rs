//! A UDP socket of the operating system, which needs one system call to receive a single datagram.

use std::io;
use std::io::IoSliceMut;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use quinn::udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// After this many failed receives in a row, the error is the socket's. A single one concerns a
/// datagram that was sent earlier, which QUIC treats as lost.
const FAILED_RECEIVES_MAX: usize = 1_000;

/// Registers a bound socket with the current tokio runtime.
///
/// # Errors
/// The operating system's error.
pub fn machine_socket(socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    let state = UdpSocketState::new((&socket).into())?;
    let socket = UdpSocket::from_std(socket)?;
    Ok(Arc::new(MachineSocket {
        socket,
        state,
        failed_receives: AtomicUsize::new(0),
    }))
}

#[derive(Debug)]
struct MachineSocket {
    socket: UdpSocket,
    state: UdpSocketState,
    /// In a row. One poll cannot count them, because tokio makes a busy task yield.
    failed_receives: AtomicUsize,
}

/// Whether `from` can be the source of datagrams for `to`. quinn answers from the address at which
/// a connection began, also after its client has moved to another family, or to or from loopback.
/// The kernel would refuse these sends, and quinn would turn off segmentation for the whole socket.
fn can_answer(from: IpAddr, to: IpAddr) -> bool {
    let kind = |address: IpAddr| (address.is_ipv4(), address.is_loopback());
    kind(from.to_canonical()) == kind(to.to_canonical())
}

/// Lets one task wait until the socket's send buffer has space.
struct Writable {
    socket: Arc<MachineSocket>,
    waiting: Option<Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>>>,
}

impl std::fmt::Debug for Writable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Writable").field(&self.socket).finish()
    }
}

impl UdpPoller for Writable {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, waiting } = self.get_mut();
        // The socket's own `poll_send_ready` would wake only one of the connections that share it.
        if socket.socket.try_io(Interest::WRITABLE, || Ok(())).is_err() {
            let socket = Arc::clone(socket);
            let writable = || -> Pin<Box<dyn Future<Output = _> + Send + Sync>> {
                Box::pin(async move { socket.socket.writable().await })
            };
            let result = ready!(waiting.get_or_insert_with(writable).as_mut().poll(context));
            *waiting = None;
            return Poll::Ready(result);
        }
        *waiting = None;
        Poll::Ready(Ok(()))
    }
}

impl AsyncUdpSocket for MachineSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writable {
            socket: self,
            waiting: None,
        })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let to = transmit.destination.ip();
        let corrected = Transmit {
            // Some paths drop marked datagrams, and quinn stops marking only after an answer.
            ecn: None,
            src_ip: transmit.src_ip.filter(|from| can_answer(*from, to)),
            ..*transmit
        };
        let send = || self.state.send((&self.socket).into(), &corrected);
        self.socket.try_io(Interest::WRITABLE, send)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let capacity = buffers.len().min(BATCH_SIZE);
        loop {
            ready!(self.socket.poll_recv_ready(context))?;
            let mut received = 0;
            let receive = || {
                received = self.state.recv((&self.socket).into(), buffers, meta)?;
                // A batch that is not full has emptied the socket. The kernel reports the next
                // datagram as a new event, so no further call has to find that out.
                if received < capacity {
                    Err(io::ErrorKind::WouldBlock.into())
                } else {
                    Ok(())
                }
            };
            match self.socket.try_io(Interest::READABLE, receive) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    let failed = self.failed_receives.fetch_add(1, Ordering::Relaxed) + 1;
                    if failed >= FAILED_RECEIVES_MAX {
                        // Of another kind, because quinn would retry a reset for ever.
                        return Poll::Ready(Err(io::Error::other(error)));
                    }
                }
                _ => self.failed_receives.store(0, Ordering::Relaxed),
            }
            if received > 0 {
                return Poll::Ready(Ok(received));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    async fn receive_one(socket: &dyn AsyncUdpSocket) -> io::Result<RecvMeta> {
        let (mut space, mut meta) = ([0; 16], [RecvMeta::default()]);
        let mut buffers = [IoSliceMut::new(&mut space)];
        let receiving = poll_fn(|context| socket.poll_recv(context, &mut buffers, &mut meta));
        let patience = std::time::Duration::from_secs(30);
        tokio::time::timeout(patience, receiving).await.unwrap()?;
        Ok(meta[0])
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn lasting_error_is_returned() {
        // A TCP socket without a connection is always readable, and every receive fails.
        let broken = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None);
        let socket = machine_socket(broken.unwrap().into()).unwrap();
        let error = receive_one(socket.as_ref()).await.unwrap_err();
        assert!(error.to_string().contains("not connected"), "{error}");
    }

    #[tokio::test]
    async fn datagrams_have_no_ecn_mark() {
        let socket = machine_socket(std::net::UdpSocket::bind("127.0.0.1:0").unwrap()).unwrap();
        let mut poller = Arc::clone(&socket).create_io_poller();
        let writable = poll_fn(|context| poller.as_mut().poll_writable(context));
        writable.await.unwrap();
        let marked = Transmit {
            destination: socket.local_addr().unwrap(),
            ecn: Some(quinn::udp::EcnCodepoint::Ect0),
            contents: b"x",
            segment_size: None,
            src_ip: None,
        };
        socket.try_send(&marked).unwrap();
        assert_eq!(receive_one(socket.as_ref()).await.unwrap().ecn, None);
    }

    #[tokio::test]
    async fn source_that_cannot_reach_the_client_is_left_to_the_kernel() {
        let socket = machine_socket(std::net::UdpSocket::bind("127.0.0.1:0").unwrap()).unwrap();
        let mut poller = Arc::clone(&socket).create_io_poller();
        let writable = poll_fn(|context| poller.as_mut().poll_writable(context));
        writable.await.unwrap();
        let (destination, segments) =
            (socket.local_addr().unwrap(), socket.max_transmit_segments());
        for earlier in ["192.0.2.1", "::1"] {
            let moved = Transmit {
                destination,
                ecn: None,
                contents: b"x",
                segment_size: None,
                src_ip: earlier.parse().ok(),
            };
            socket.try_send(&moved).unwrap();
            assert_eq!(
                receive_one(socket.as_ref()).await.unwrap().addr,
                destination
            );
        }
        assert_eq!(socket.max_transmit_segments(), segments);
        let ip = |text: &str| text.parse().unwrap();
        assert!(can_answer(ip("192.0.2.1"), ip("::ffff:192.0.2.2")));
        assert!(!can_answer(ip("::1"), ip("::ffff:192.0.2.2")));
    }

    #[tokio::test]
    async fn every_datagram_arrives_after_full_and_short_batches() {
        let bind = || std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let sender = bind();
        let receiver = machine_socket(bind()).unwrap();
        let mut space = vec![[0; 16]; BATCH_SIZE];
        let mut meta = [RecvMeta::default(); BATCH_SIZE];
        for count in [1, BATCH_SIZE, BATCH_SIZE + 1, 2, 2 * BATCH_SIZE] {
            for _ in 0..count {
                let to = receiver.local_addr().unwrap();
                sender.send_to(b"x", to).unwrap();
            }
            let mut left = count;
            while left > 0 {
                let mut buffers: Vec<_> =
                    space.iter_mut().map(|one| IoSliceMut::new(one)).collect();
                let received =
                    poll_fn(|context| receiver.poll_recv(context, &mut buffers, &mut meta));
                left -= received.await.unwrap();
            }
        }
    }
}
