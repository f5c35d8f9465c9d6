//! Relays UDP datagrams on loopback with delays, losses and duplicates, which needs no privileges.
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

use parking_lot::{Condvar, Mutex};
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;

use crate::process::clock;
use crate::process::clock::Instant;

/// The most bytes on their way. Further datagrams are dropped, as by a router whose queue is full.
const QUEUE_BYTES_MAX: usize = 256 << 20;
/// What a waiting buffer counts beyond its bytes.
const BOOKKEEPING_BYTES: usize = 128;
const BUFFER_BYTES: usize = 1 << 16;
const SOCKET_BUFFER_BYTES: u64 = 8 << 20;
/// The socket of a sender is closed after this time without an answer.
const IDLE: Duration = Duration::from_secs(300);

/// What a relay does with a datagram.
#[derive(Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "tools"),
    expect(dead_code, reason = "only `torture` needs all")
)]
pub(crate) enum PacketAction {
    Lost,
    Passed,
    Doubled,
    Late(Duration),
    /// It waits in front of a slow link until then.
    Queued(Instant),
}

/// The real sender and receiver of a datagram.
pub(crate) type Direction = (SocketAddr, SocketAddr);
/// Decides about a datagram, by its direction and its size.
type Rule = dyn Fn(Direction, usize) -> PacketAction + Send + Sync;

/// The properties of a link, the same in both directions.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkQuality {
    pub(super) round_trip: Duration,
    /// The probability that a datagram is lost, 0 to 1.
    pub(super) loss: f64,
    /// Larger datagrams are dropped.
    pub(super) datagram_bytes_max: usize,
}

impl LinkQuality {
    pub(super) fn action(self, bytes: usize) -> PacketAction {
        // Each `RandomState` has other keys.
        let is_lost = self.loss > 0.0
            && (RandomState::new().hash_one(()) as f64) < self.loss * u64::MAX as f64;
        if is_lost || bytes > self.datagram_bytes_max {
            PacketAction::Lost
        } else {
            PacketAction::Late(self.round_trip / 2)
        }
    }
}

/// A running relay. It stops when this is dropped.
#[derive(Debug)]
#[cfg_attr(
    not(feature = "tools"),
    expect(dead_code, reason = "only `torture` asks for the threads")
)]
pub(crate) struct Relay {
    running: oneshot::Sender<()>,
    sending: thread::JoinHandle<()>,
    schedule: Arc<Schedule>,
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.schedule.close();
    }
}

impl Relay {
    /// Relays what each socket receives to its address, and the answers back.
    pub(crate) fn start(
        rule: impl Fn(Direction, usize) -> PacketAction + Send + Sync + 'static,
        routes: Vec<(std::net::UdpSocket, SocketAddr)>,
    ) -> io::Result<Self> {
        let wire = Arc::new(Wire::new(Box::new(rule), QUEUE_BYTES_MAX));
        let schedule = Arc::clone(&wire.schedule);
        let (running, stopped) = oneshot::channel();
        let named = |name: &str| thread::Builder::new().name(name.to_owned());
        let relay = Self {
            running,
            schedule: Arc::clone(&schedule),
            sending: named("relay-send").spawn(move || schedule.send_when_due())?,
        };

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
                tokio::select! {
                    _ = stopped => {}
                    Some(_) = tasks.join_next() => {}
                }
                Ok(())
            })
        };
        let receiver = named("relay-receive").spawn(receive)?;
        if outcome.recv().is_err() {
            receiver
                .join()
                .unwrap_or_else(|_| Err(io::Error::other("its thread panicked")))?;
        }
        Ok(relay)
    }

    /// Whether one of the threads has ended, which only a panic can cause.
    #[cfg(feature = "tools")]
    pub(crate) fn has_ended(&self) -> bool {
        self.running.is_closed() || self.sending.is_finished()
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
    due: Instant,
    _space: OwnedSemaphorePermit,
}

type Delivery = (Datagrams, Arc<Socket>, SocketAddr);

/// What all sockets of a relay share.
struct Wire {
    rule: Box<Rule>,
    schedule: Arc<Schedule>,
    space: Arc<Semaphore>,
    buffer: Mutex<Vec<u8>>,
}

impl Wire {
    fn new(rule: Box<Rule>, bytes_max: usize) -> Self {
        Self {
            rule,
            schedule: Arc::default(),
            space: Arc::new(Semaphore::new(bytes_max)),
            buffer: Mutex::new(vec![0; BUFFER_BYTES]),
        }
    }

    /// Waits for datagrams that are not lost on their way to `to`, and returns them with their
    /// sender. Cancel-safe.
    async fn receive(&self, socket: &Socket, to: SocketAddr) -> (Vec<Datagrams>, SocketAddr) {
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
            Ok((
                self.admit((meta.addr, to), bytes, meta.stride.max(1)),
                meta.addr,
            ))
        };
        loop {
            // An error of a UDP socket concerns one datagram.
            if let Ok((carried, sender)) = socket.io.async_io(Interest::READABLE, receive).await
                && !carried.is_empty()
            {
                return (carried, sender);
            }
        }
    }

    /// The datagrams that the link carries. Neighbours that are due together stay in one buffer.
    fn admit(&self, direction: Direction, received: &[u8], stride: usize) -> Vec<Datagrams> {
        let now = clock::now();
        let mut buffers: Vec<(Instant, Vec<u8>)> = Vec::new();
        for datagram in received.chunks(stride) {
            let (due, copies) = match (self.rule)(direction, datagram.len()) {
                PacketAction::Lost => continue,
                PacketAction::Passed => (now, 1),
                PacketAction::Doubled => (now, 2),
                PacketAction::Late(delay) => (now + delay, 1),
                PacketAction::Queued(due) => (due, 1),
            };
            for _ in 0..copies {
                match buffers.last_mut() {
                    // Only the last datagram of a buffer may be shorter.
                    Some((at, bytes)) if *at == due && bytes.len() % stride == 0 => {
                        bytes.extend_from_slice(datagram);
                    }
                    Some(_) => buffers.push((due, datagram.to_vec())),
                    None => {
                        // Usually all datagrams are due together.
                        let mut bytes = Vec::with_capacity(received.len());
                        bytes.extend_from_slice(datagram);
                        buffers.push((due, bytes));
                    }
                }
            }
        }

        let reserve = |(due, bytes): (Instant, Vec<u8>)| {
            let size = u32::try_from(bytes.capacity() + BOOKKEEPING_BYTES).ok()?;
            let space = Arc::clone(&self.space).try_acquire_many_owned(size).ok()?;
            Some(Datagrams {
                bytes,
                stride,
                due,
                _space: space,
            })
        };
        buffers.into_iter().filter_map(reserve).collect()
    }
}

/// Passes datagrams on through one socket per sender, so that the target tells senders apart by
/// their addresses.
async fn forward(wire: Arc<Wire>, public: Arc<Socket>, target: SocketAddr) {
    let mut senders = BTreeMap::new();
    let mut answering = JoinSet::new();
    loop {
        let (datagrams, sender) = tokio::select! {
            received = wire.receive(&public, target) => received,
            Some(ended) = answering.join_next() => {
                let Ok(idle) = ended else { return };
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
        wire.schedule.add(datagrams, &side, target);
    }
}

/// Passes answers back until there are no more. Returns `sender`.
async fn answer(
    wire: Arc<Wire>,
    side: Arc<Socket>,
    public: Arc<Socket>,
    sender: SocketAddr,
) -> SocketAddr {
    while let Ok((datagrams, _)) = tokio::time::timeout(IDLE, wire.receive(&side, sender)).await {
        wire.schedule.add(datagrams, &public, sender);
    }
    sender
}

/// The datagrams on their way.
#[derive(Debug, Default)]
struct Schedule {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    /// By the time at which they are due, and then in the order of their arrival.
    deliveries: BTreeMap<(Instant, u64), Delivery>,
    arrivals: u64,
    is_closed: bool,
}

impl Schedule {
    fn add(&self, buffers: Vec<Datagrams>, through: &Arc<Socket>, to: SocketAddr) {
        let mut waiting = self.waiting.lock();
        for datagrams in buffers {
            waiting.arrivals += 1;
            let key = (datagrams.due, waiting.arrivals);
            if waiting
                .deliveries
                .keys()
                .next()
                .is_none_or(|first| key < *first)
            {
                self.changed.notify_one();
            }
            waiting
                .deliveries
                .insert(key, (datagrams, Arc::clone(through), to));
        }
    }

    fn close(&self) {
        self.waiting.lock().is_closed = true;
        self.changed.notify_one();
    }

    /// Waits until a buffer is due; `None` once the relay has stopped.
    fn next_due(&self) -> Option<Delivery> {
        let mut waiting = self.waiting.lock();
        while !waiting.is_closed {
            let Some(first) = waiting.deliveries.first_entry() else {
                self.changed.wait(&mut waiting);
                continue;
            };
            let left = first.key().0.saturating_duration_since(clock::now());
            if left.is_zero() {
                return Some(first.remove());
            }
            self.changed.wait_for(&mut waiting, left);
        }
        None
    }

    fn send_when_due(&self) {
        while let Some((datagrams, socket, destination)) = self.next_due() {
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
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: LinkQuality = LinkQuality {
        round_trip: Duration::from_millis(20),
        loss: 0.0,
        datagram_bytes_max: 100,
    };

    fn admit(wire: &Wire, bytes: usize, stride: usize) -> Vec<Datagrams> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        wire.admit((address, address), &vec![0; bytes], stride)
    }

    fn carried(link: LinkQuality, bytes: usize, stride: usize) -> usize {
        let wire = Wire::new(
            Box::new(move |_, bytes| link.action(bytes)),
            QUEUE_BYTES_MAX,
        );
        admit(&wire, bytes, stride)
            .iter()
            .map(|kept| kept.bytes.len())
            .sum()
    }

    #[test]
    fn copy_of_a_short_datagram_begins_another_buffer() {
        let wire = Wire::new(Box::new(|_, _| PacketAction::Doubled), QUEUE_BYTES_MAX);

        let buffers = admit(&wire, 130, 100);

        let sizes: Vec<_> = buffers.iter().map(|kept| kept.bytes.len()).collect();
        assert_eq!(sizes, [100 + 100 + 30, 30]);
    }

    #[test]
    fn datagram_overtakes_one_that_is_late() {
        let bind = || std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let (client, public, server) = (bind(), bind(), bind());
        let address = public.local_addr().unwrap();
        let rule = |_, bytes| match bytes {
            1 => PacketAction::Late(quorate_tests::PATIENCE),
            _ => PacketAction::Passed,
        };
        let _relay = Relay::start(rule, vec![(public, server.local_addr().unwrap())]).unwrap();

        client.send_to(&[0; 1], address).unwrap();
        client.send_to(&[0; 2], address).unwrap();

        assert_eq!(server.recv(&mut [0; 8]).unwrap(), 2);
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
        let wire = Wire::new(
            Box::new(|_, _| PacketAction::Passed),
            2 * BOOKKEEPING_BYTES + 100,
        );
        let first = admit(&wire, 100, 100);
        assert!(admit(&wire, 1, 1).is_empty());
        drop(first);
        assert!(!admit(&wire, 1, 1).is_empty());
    }

    #[test]
    fn answer_returns_to_its_sender_after_a_round_trip() {
        let bind = || std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let (client, public, server) = (bind(), bind(), bind());
        let address = public.local_addr().unwrap();
        let rule = |_, bytes| LINK.action(bytes);
        let _relay = Relay::start(rule, vec![(public, server.local_addr().unwrap())]).unwrap();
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
