//! Relays UDP datagrams on loopback with a fixed delay and random loss, which needs no privileges.
//!
//! One thread receives on all sockets. A second one sends each datagram when it is due, because
//! Tokio's timers have steps of a millisecond. Datagrams that arrive in one buffer (GRO) leave in
//! one (GSO).

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::IoSliceMut;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;

use crate::process::clock;

/// The most bytes on their way. Further datagrams are dropped, as by a router whose queue is full.
const QUEUE_BYTES_MAX: usize = 256 << 20;
/// What a waiting buffer counts beyond its bytes.
const BOOKKEEPING_BYTES: usize = 128;
const BUFFER_BYTES: usize = 1 << 16;
const SOCKET_BUFFER_BYTES: u64 = 8 << 20;
/// The socket of a sender is closed after this time without an answer.
const IDLE: Duration = Duration::from_secs(300);

/// The properties of a link, the same in both directions.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkQuality {
    pub(super) round_trip: Duration,
    /// The probability that a datagram is lost, 0 to 1.
    pub(super) loss: f64,
    /// Larger datagrams are dropped.
    pub(super) datagram_bytes_max: usize,
}

/// A running relay. It stops when this is dropped.
#[derive(Debug)]
pub(super) struct Relay {
    _running: oneshot::Sender<()>,
}

impl Relay {
    /// Relays what each socket receives to its address, and the answers back.
    pub(super) fn start(
        link: LinkQuality,
        routes: Vec<(std::net::UdpSocket, SocketAddr)>,
    ) -> io::Result<Self> {
        let (queue, waiting) = mpsc::channel();
        let wire = Arc::new(Wire::new(link, queue, QUEUE_BYTES_MAX));
        let (running, stopped) = oneshot::channel();
        let (started, outcome) = mpsc::channel();
        let receive = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async {
                let mut tasks = JoinSet::new();
                for (socket, target) in routes {
                    tasks.spawn(forward(Arc::clone(&wire), Socket::new(socket)?, target));
                }
                let _ = started.send(());
                let _ = stopped.await;
                Ok(())
            })
        };
        let named = |name: &str| thread::Builder::new().name(name.to_owned());
        named("relay-send").spawn(move || send_when_due(&waiting))?;
        let receiver = named("relay-receive").spawn(receive)?;
        if outcome.recv().is_err() {
            receiver
                .join()
                .unwrap_or_else(|_| Err(io::Error::other("its thread panicked")))?;
        }
        Ok(Self { _running: running })
    }
}

#[derive(Debug)]
struct Socket {
    io: UdpSocket,
    state: UdpSocketState,
}

impl Socket {
    fn new(socket: std::net::UdpSocket) -> io::Result<Arc<Self>> {
        let state = UdpSocketState::new((&socket).into())?;
        quorate_net::platform::enlarge_buffers(&socket, SOCKET_BUFFER_BYTES)?;
        let io = UdpSocket::from_std(socket)?;
        Ok(Arc::new(Self { io, state }))
    }
}

/// Datagrams of one sender, each of `stride` bytes except the last.
#[derive(Debug)]
struct Datagrams {
    bytes: Vec<u8>,
    stride: usize,
    due: clock::Instant,
    _space: OwnedSemaphorePermit,
}

type Delivery = (Datagrams, Arc<Socket>, SocketAddr);

/// What all sockets of a relay share.
struct Wire {
    link: LinkQuality,
    queue: mpsc::Sender<Delivery>,
    space: Arc<Semaphore>,
    buffer: Mutex<Vec<u8>>,
}

impl Wire {
    fn new(link: LinkQuality, queue: mpsc::Sender<Delivery>, bytes_max: usize) -> Self {
        let space = Arc::new(Semaphore::new(bytes_max));
        Self {
            link,
            queue,
            space,
            buffer: Mutex::new(vec![0; BUFFER_BYTES]),
        }
    }

    /// Waits for datagrams that are not lost, and returns them with their sender. Cancel-safe.
    async fn receive(&self, socket: &Socket) -> (Datagrams, SocketAddr) {
        let receive = || {
            let mut buffer = self.buffer.lock();
            let mut meta = [RecvMeta::default()];
            socket.state.recv(
                (&socket.io).into(),
                &mut [IoSliceMut::new(&mut buffer)],
                &mut meta,
            )?;
            let [meta] = meta;
            let bytes = buffer.get(..meta.len).unwrap_or_default();
            Ok(self
                .admit(bytes, meta.stride.max(1))
                .map(|kept| (kept, meta.addr)))
        };
        loop {
            // An error of a UDP socket concerns one datagram.
            if let Ok(Some(received)) = socket.io.async_io(Interest::READABLE, receive).await {
                return received;
            }
        }
    }

    /// The datagrams that the link carries.
    fn admit(&self, received: &[u8], stride: usize) -> Option<Datagrams> {
        let mut bytes = Vec::with_capacity(received.len());
        for datagram in received.chunks(stride) {
            // Each `RandomState` has other keys.
            let lost = self.link.loss > 0.0
                && (RandomState::new().hash_one(()) as f64) < self.link.loss * u64::MAX as f64;
            if !lost && datagram.len() <= self.link.datagram_bytes_max {
                bytes.extend_from_slice(datagram);
            }
        }
        let size = u32::try_from(received.len() + BOOKKEEPING_BYTES).ok()?;
        let space = Arc::clone(&self.space).try_acquire_many_owned(size).ok()?;
        let due = clock::now() + self.link.round_trip / 2;
        (!bytes.is_empty()).then_some(Datagrams {
            bytes,
            stride,
            due,
            _space: space,
        })
    }
}

/// Passes datagrams on through one socket per sender, so that the target tells senders apart by
/// their addresses.
async fn forward(wire: Arc<Wire>, public: Arc<Socket>, target: SocketAddr) {
    let mut senders = BTreeMap::new();
    let mut answering = JoinSet::new();
    loop {
        let (datagrams, sender) = tokio::select! {
            received = wire.receive(&public) => received,
            Some(Ok(idle)) = answering.join_next() => {
                senders.remove(&idle);
                continue;
            }
        };
        let side = match senders.get(&sender) {
            Some(side) => Arc::clone(side),
            None => match std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).and_then(Socket::new)
            {
                Ok(side) => {
                    senders.insert(sender, Arc::clone(&side));
                    answering.spawn(answer(
                        Arc::clone(&wire),
                        Arc::clone(&side),
                        Arc::clone(&public),
                        sender,
                    ));
                    side
                }
                Err(error) => {
                    tracing::warn!(%sender, %error, "the relay cannot open a socket; dropped a datagram");
                    continue;
                }
            },
        };
        if wire.queue.send((datagrams, side, target)).is_err() {
            return;
        }
    }
}

/// Passes answers back until there are no more. Returns `sender`.
async fn answer(
    wire: Arc<Wire>,
    side: Arc<Socket>,
    public: Arc<Socket>,
    sender: SocketAddr,
) -> SocketAddr {
    while let Ok((datagrams, _)) = tokio::time::timeout(IDLE, wire.receive(&side)).await
        && wire
            .queue
            .send((datagrams, Arc::clone(&public), sender))
            .is_ok()
    {}
    sender
}

/// All datagrams have the same delay, so they are due in the order of the queue.
fn send_when_due(waiting: &mpsc::Receiver<Delivery>) {
    for (datagrams, socket, destination) in waiting {
        while let Some(left) = datagrams.due.checked_duration_since(clock::now()) {
            thread::park_timeout(left);
        }
        let stride = datagrams.stride;
        for contents in datagrams
            .bytes
            .chunks(stride * socket.state.max_gso_segments())
        {
            let segment_size = (contents.len() > stride).then_some(stride);
            let transmit = Transmit {
                destination,
                ecn: None,
                contents,
                segment_size,
                src_ip: None,
            };
            // If this fails, the datagrams are lost, as on any network.
            let _ = socket.state.try_send((&socket.io).into(), &transmit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: LinkQuality = LinkQuality {
        round_trip: Duration::from_millis(20),
        loss: 0.0,
        datagram_bytes_max: 100,
    };

    fn carried(link: LinkQuality, bytes: usize, stride: usize) -> usize {
        let wire = Wire::new(link, mpsc::channel().0, QUEUE_BYTES_MAX);
        wire.admit(&vec![0; bytes], stride)
            .map_or(0, |kept| kept.bytes.len())
    }

    #[test]
    fn each_datagram_of_a_buffer_is_lost_on_its_own() {
        assert_eq!(carried(LINK, 60_000, 1), 60_000);
        let kept = carried(LinkQuality { loss: 0.25, ..LINK }, 60_000, 1);
        assert!((44_000..46_000).contains(&kept), "{kept}");
    }

    #[test]
    fn datagram_above_the_limit_is_dropped() {
        assert_eq!(carried(LINK, 100, 100), 100);
        assert_eq!(carried(LINK, 101, 101), 0);
    }

    #[test]
    fn full_queue_drops_datagrams() {
        let wire = Wire::new(LINK, mpsc::channel().0, 2 * BOOKKEEPING_BYTES + 100);
        let first = wire.admit(&[0; 100], 100).unwrap();
        assert!(wire.admit(&[0], 1).is_none());
        drop(first);
        assert!(wire.admit(&[0], 1).is_some());
    }

    #[test]
    fn answer_returns_to_its_sender_after_a_round_trip() {
        let bind = || std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let (client, public, server) = (bind(), bind(), bind());
        let address = public.local_addr().unwrap();
        let _relay = Relay::start(LINK, vec![(public, server.local_addr().unwrap())]).unwrap();
        let mut buffer = [0; 8];
        let sent = clock::now();
        client.send_to(b"question", address).unwrap();
        let (_, side) = server.recv_from(&mut buffer).unwrap();
        assert_eq!(&buffer, b"question");
        server.send_to(b"answer", side).unwrap();
        assert_eq!(client.recv_from(&mut buffer).unwrap(), (6, address));
        assert!(clock::since(sent) >= LINK.round_trip);
    }
}
