//! A UDP socket that sends consecutive bursts of small datagrams with one system call.
//!
//! quinn passes at most ten datagrams at once, a quarter of what one segmented send carries on an
//! ordinary network. More usually follow such a full burst, so this socket waits for them. The
//! endpoint's task, which polls the socket for datagrams, sends a burst once it stops growing.
//! Anything shorter than a full burst never waits, and the datagrams to one address keep their
//! order.
//!
//! Each waiting burst has a slot with its own lock, which is held during the system call. So a send
//! delays neither other addresses nor the endpoint's reads. No slot is locked under the table.

use std::io;
use std::io::IoSliceMut;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

/// Maximum number of bytes in one segmented send: the kernel handles it as one datagram of at most
/// 64 KiB.
pub(crate) const SEND_BYTES_MAX: usize = 65_000;
/// The datagrams in a full burst of quinn.
const BURST_SEGMENTS: usize = 10;
/// Maximum number of addresses that bursts wait for at once: enough for the followers of a leader.
const WAITING_MAX: usize = 4;
/// Maximum number of reads in a row that a burst waits for, so that a flood of datagrams cannot
/// keep it waiting.
const READS_MAX: u8 = 8;

#[derive(Debug)]
pub(crate) struct JoiningSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    table: Mutex<SlotTable>,
    slots: [Mutex<Option<JoinedSend>>; WAITING_MAX],
}

#[derive(Debug, Default)]
struct SlotTable {
    /// The address for which each slot is reserved.
    addresses: [Option<SocketAddr>; WAITING_MAX],
    /// Wakes the task of the endpoint.
    endpoint: Option<Waker>,
    writable: Option<Pin<Box<dyn UdpPoller>>>,
}

impl SlotTable {
    fn find(&self, address: Option<SocketAddr>) -> Option<usize> {
        self.addresses.iter().position(|known| *known == address)
    }

    /// An address gets at most one slot, although several connections may send to it.
    fn reserve(&mut self, address: SocketAddr) -> Option<usize> {
        if self.endpoint.is_none() || self.find(Some(address)).is_some() {
            return None;
        }

        let at = self.find(None)?;
        *self.addresses.get_mut(at)? = Some(address);
        Some(at)
    }
}

/// Full bursts for one address.
#[derive(Debug)]
struct JoinedSend {
    destination: SocketAddr,
    ecn: Option<EcnCodepoint>,
    src_ip: Option<IpAddr>,
    segment: usize,
    bytes: Vec<u8>,
    /// The number of further socket reads that the burst may wait for. The read that ends a turn of
    /// the endpoint's task sets this to 0.
    reads_left: u8,
}

impl JoinedSend {
    fn takes(&self, transmit: &Transmit<'_>, bytes_max: usize) -> bool {
        let continues = match transmit.segment_size {
            Some(segment) => segment == self.segment,
            None => transmit.contents.len() <= self.segment,
        };
        continues
            && (transmit.ecn, transmit.src_ip) == (self.ecn, self.src_ip)
            && self.bytes.len() + transmit.contents.len() <= bytes_max
    }

    fn transmit(&self) -> Transmit<'_> {
        Transmit {
            destination: self.destination,
            ecn: self.ecn,
            contents: &self.bytes,
            segment_size: Some(self.segment),
            src_ip: self.src_ip,
        }
    }
}

#[expect(
    clippy::indexing_slicing,
    reason = "the table has one address for each slot"
)]
impl JoiningSocket {
    pub(crate) fn new(socket: Arc<dyn AsyncUdpSocket>) -> Self {
        Self {
            socket,
            table: Mutex::default(),
            slots: Default::default(),
        }
    }

    /// Maximum number of bytes in one send of segments of this size.
    fn bytes_max(&self, segment: usize) -> usize {
        SEND_BYTES_MAX.min(segment * self.socket.max_transmit_segments())
    }

    /// Whether this is a full burst, and another one fits after `before` bytes and this one.
    fn should_wait(&self, transmit: &Transmit<'_>, before: usize) -> bool {
        let len = transmit.contents.len();
        transmit.segment_size.is_some_and(|segment| {
            len == segment * BURST_SEGMENTS && before + 2 * len <= self.bytes_max(segment)
        })
    }

    /// Adds the datagrams to those that wait for their address, or sends these first. Returns
    /// whether the datagrams were added.
    fn join(&self, transmit: &Transmit<'_>) -> io::Result<bool> {
        let Some(at) = self.table.lock().find(Some(transmit.destination)) else {
            return Ok(false);
        };

        let mut slot = self.slots[at].lock();
        let joined = self.join_in(at, &mut slot, transmit);
        let still_waits = slot.is_some();
        drop(slot);

        // The endpoint's task passes over a locked slot, and does not come back by itself.
        if still_waits {
            self.wake_endpoint();
        }
        joined
    }

    fn join_in(
        &self,
        at: usize,
        slot: &mut Option<JoinedSend>,
        transmit: &Transmit<'_>,
    ) -> io::Result<bool> {
        // Another thread may have sent the burst since the table was read.
        let send = slot.as_mut();
        let Some(send) = send.filter(|send| send.destination == transmit.destination) else {
            return Ok(false);
        };

        let before = send.bytes.len();
        let joins = send.takes(transmit, self.bytes_max(send.segment));
        if joins {
            send.bytes.extend_from_slice(transmit.contents);
            if self.should_wait(transmit, before) {
                send.reads_left = READS_MAX;
                return Ok(true);
            }
        }

        if let Err(error) = self.socket.try_send(&send.transmit()) {
            // quinn passes the same datagrams again.
            send.bytes.truncate(before);
            return Err(error);
        }
        self.free(at, slot);
        Ok(joins)
    }

    /// Lets a full burst wait, if there is capacity for it. Returns whether it waits.
    fn hold(&self, transmit: &Transmit<'_>) -> bool {
        let segment = transmit.segment_size;
        let Some(segment) = segment.filter(|_| self.should_wait(transmit, 0)) else {
            return false;
        };
        let Some(at) = self.table.lock().reserve(transmit.destination) else {
            return false;
        };

        let mut bytes = Vec::with_capacity(self.bytes_max(segment));
        bytes.extend_from_slice(transmit.contents);
        *self.slots[at].lock() = Some(JoinedSend {
            destination: transmit.destination,
            ecn: transmit.ecn,
            src_ip: transmit.src_ip,
            segment,
            bytes,
            reads_left: READS_MAX,
        });
        self.wake_endpoint();
        true
    }

    /// Follows the send of a burst. Before it, later datagrams would miss the slot and overtake it.
    fn free(&self, at: usize, slot: &mut Option<JoinedSend>) {
        *slot = None;
        self.table.lock().addresses[at] = None;
    }

    fn wake_endpoint(&self) {
        if let Some(endpoint) = &self.table.lock().endpoint {
            endpoint.wake_by_ref();
        }
    }

    /// Registers the endpoint's task. Returns whether bursts wait and the socket can take them.
    fn can_send(&self, context: &mut Context<'_>) -> bool {
        let table = &mut *self.table.lock();
        match &mut table.endpoint {
            Some(known) => known.clone_from(context.waker()),
            unknown => *unknown = Some(context.waker().clone()),
        }
        if table.addresses.iter().all(Option::is_none) {
            return false;
        }

        let poller = || Arc::clone(&self.socket).create_io_poller();
        let writable = table.writable.get_or_insert_with(poller);
        writable.as_mut().poll_writable(context).is_ready()
    }

    /// Sends the bursts that have waited long enough, and makes sure that the endpoint's task comes
    /// back for the others.
    fn send_due(&self, context: &mut Context<'_>, turn_ends: bool) {
        if !self.can_send(context) {
            return;
        }

        for (at, slot) in self.slots.iter().enumerate() {
            let Some(mut slot) = slot.try_lock() else {
                continue;
            };
            let Some(send) = slot.as_mut() else {
                continue;
            };

            if self.send_if_due(send, turn_ends) {
                self.free(at, &mut slot);
            } else {
                context.waker().wake_by_ref();
            }
        }
    }

    /// Returns whether the burst has left.
    fn send_if_due(&self, send: &mut JoinedSend, turn_ends: bool) -> bool {
        if send.reads_left > 0 {
            send.reads_left = if turn_ends { 0 } else { send.reads_left - 1 };
            return false;
        }

        // After another error the datagrams count as lost. QUIC then sends a short probe, whose
        // error reaches the connection.
        let sent = self.socket.try_send(&send.transmit());
        !sent.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }
}

impl AsyncUdpSocket for JoiningSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.join(transmit)? || self.hold(transmit) {
            return Ok(());
        }
        self.socket.try_send(transmit)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let received = self.socket.poll_recv(context, buffers, meta);
        self.send_due(context, received.is_pending());
        received
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;
    use std::task::Wake;
    use std::thread;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::tests::{RecordedSocket, transmit};

    const SEGMENT: usize = 1_452;
    const BURST: usize = BURST_SEGMENTS * SEGMENT;

    /// A socket with the task of its endpoint.
    struct Endpoint {
        network: Arc<RecordedSocket>,
        socket: JoiningSocket,
        woken: Arc<Woken>,
    }

    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    impl Endpoint {
        fn new() -> Self {
            let network = Arc::new(RecordedSocket::default());
            let endpoint = Self {
                socket: JoiningSocket::new(network.clone()),
                network,
                woken: Arc::new(Woken(true.into())),
            };
            endpoint.turn();
            endpoint
        }

        fn send(&self, port: u16, len: usize) {
            let bytes = vec![0; len];
            let segment = (len > SEGMENT).then_some(SEGMENT);
            self.socket
                .try_send(&transmit(port, &bytes, segment))
                .unwrap();
        }

        /// Reads once if the task was woken; returns whether it was.
        fn turn(&self) -> bool {
            let is_woken = self.woken.0.swap(false, Ordering::Relaxed);
            if is_woken {
                let waker = Waker::from(Arc::clone(&self.woken));
                let mut context = Context::from_waker(&waker);
                drop(self.socket.poll_recv(&mut context, &mut [], &mut []));
            }
            is_woken
        }

        fn lengths(&self) -> Vec<usize> {
            self.network.shapes().iter().map(|(len, _)| *len).collect()
        }
    }

    #[test]
    fn full_bursts_are_joined_up_to_the_limit_of_a_send() {
        let endpoint = Endpoint::new();
        for _ in 0..3 {
            endpoint.send(1, BURST);
            endpoint.send(1, BURST);
            endpoint.turn();
        }
        assert_eq!(endpoint.lengths(), [4 * BURST]);
        endpoint.turn();
        assert_eq!(endpoint.lengths(), [4 * BURST, 2 * BURST]);
        assert!(!endpoint.turn(), "the task sleeps when nothing waits");
    }

    #[test]
    fn anything_but_a_full_burst_leaves_at_once() {
        let endpoint = Endpoint::new();
        for len in [40, SEGMENT, BURST - 1] {
            endpoint.send(1, len);
        }
        assert_eq!(endpoint.lengths(), [40, SEGMENT, BURST - 1]);
        assert!(!endpoint.turn());
        endpoint.send(1, BURST);
        endpoint.send(1, 40);
        assert_eq!(endpoint.lengths().last(), Some(&(BURST + 40)));
    }

    #[test]
    fn burst_leaves_although_datagrams_keep_arriving() {
        let endpoint = Endpoint::new();
        endpoint.network.is_flooded.store(true, Ordering::Relaxed);
        endpoint.send(1, BURST);
        for _ in 0..=READS_MAX {
            assert!(endpoint.turn());
        }
        assert_eq!(endpoint.lengths(), [BURST]);
    }

    #[test]
    fn send_in_progress_delays_no_read_and_no_other_address() {
        let endpoint = Endpoint::new();
        endpoint.send(1, BURST);
        let (done, finished) = mpsc::sync_channel(1);

        thread::scope(|scope| {
            let _stalled = endpoint.network.stall();
            scope.spawn(|| endpoint.send(1, 40));
            while !endpoint.socket.slots[0].is_locked() {
                thread::yield_now();
            }

            scope.spawn(|| {
                endpoint.turn();
                endpoint.send(2, BURST);
                done.send(()).unwrap();
            });
            finished.recv_timeout(Duration::from_secs(120)).unwrap();
        });
    }

    #[test]
    fn connections_on_several_threads_keep_their_order() {
        const CONNECTIONS: u8 = 8;
        const SENDS: u8 = 100;
        let endpoint = &Endpoint::new();
        // There are more addresses than slots, and some connections share one.
        let port = |connection: u8| u16::from(connection % 6);
        let send_all = move |connection| {
            for number in 0..SENDS {
                let bytes = [connection, number].repeat(BURST / 2);
                let burst = transmit(port(connection), &bytes, Some(SEGMENT));
                endpoint.socket.try_send(&burst).unwrap();
            }
        };

        thread::scope(|scope| {
            let start = |connection| scope.spawn(move || send_all(connection));
            let senders: Vec<_> = (0..CONNECTIONS).map(start).collect();
            while !senders.iter().all(thread::ScopedJoinHandle::is_finished) {
                endpoint.turn();
            }
        });
        while endpoint.turn() {}

        let received = endpoint.network.datagrams();
        for connection in 0..CONNECTIONS {
            let own = received[&port(connection)]
                .iter()
                .filter(|bytes| bytes[0] == connection);
            let expected = (0..SENDS).flat_map(|number| [number; BURST_SEGMENTS]);
            assert!(own.map(|bytes| bytes[1]).eq(expected), "{connection}");
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Send {
            port: u16,
            len: usize,
            segment: usize,
        },
        Turn,
        Block(bool),
    }

    fn step() -> impl Strategy<Value = Step> {
        let sizes = prop_oneof![4 => Just(SEGMENT), 1 => Just(1_200), 1 => Just(3_000)];
        let short_by = prop_oneof![3 => Just(0), 1 => 0..12_000usize];
        let send = (1..7u16, sizes, short_by).prop_map(|(port, segment, short_by)| Step::Send {
            port,
            len: segment * BURST_SEGMENTS - short_by,
            segment,
        });
        prop_oneof![12 => send, 2 => Just(Step::Turn), 1 => any::<bool>().prop_map(Step::Block)]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn each_address_gets_its_datagrams_once_and_in_order(steps in prop::collection::vec(step(), 1..80)) {
            let endpoint = Endpoint::new();
            let accepted = RecordedSocket::default();
            for (number, step) in (0u8..).zip(steps) {
                match step {
                    Step::Send { port, len, segment } => {
                        let bytes = vec![number; len];
                        let datagrams = transmit(port, &bytes, (len > segment).then_some(segment));
                        if endpoint.socket.try_send(&datagrams).is_ok() {
                            accepted.try_send(&datagrams).unwrap();
                        }
                    }
                    Step::Turn => drop(endpoint.turn()),
                    Step::Block(blocks) => endpoint.network.block(blocks),
                }
            }
            endpoint.network.block(false);
            prop_assert!((0..3).any(|_| !endpoint.turn()), "the task keeps waking itself");
            prop_assert!(endpoint.lengths().iter().all(|len| *len <= SEND_BYTES_MAX));
            prop_assert!(endpoint.network.datagrams() == accepted.datagrams());
        }
    }
}
