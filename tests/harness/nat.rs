//! A NAT on loopback in front of one UDP address, whose flows can die, lag, lose datagrams or change
//! ports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

/// The bit of a QUIC packet's first byte that only the packets of a handshake have.
pub const LONG_HEADER: u8 = 0x80;
/// Of IPv4 and UDP.
const HEADER_BYTES: usize = 28;

/// Forwards datagrams from a port of its own for each sender. It stops when this is dropped.
#[derive(Debug)]
pub struct Nat {
    address: SocketAddr,
    table: Arc<Mutex<FlowTable>>,
    _forwarding: JoinSet<()>,
}

#[derive(Debug, Default)]
struct FlowTable {
    /// For each sender, its inner socket and the task that passes the answers back.
    flows: BTreeMap<SocketAddr, (Arc<UdpSocket>, JoinSet<()>)>,
    dead: BTreeSet<SocketAddr>,
    /// The senders whose handshakes were dropped; `None` while handshakes pass.
    blocked: Option<BTreeSet<SocketAddr>>,
    is_cut: bool,
    delay: Duration,
    offered_bytes: usize,
    requests: Filter,
    answers: Filter,
    /// How long one byte of an answer occupies the link.
    time_per_byte: Duration,
}

type Rule = dyn FnMut(Vec<u8>) -> Vec<Vec<u8>> + Send;

/// Returns the datagrams that leave when one arrives.
struct Filter(Box<Rule>);

impl Default for Filter {
    fn default() -> Self {
        Self(Box::new(|datagram| vec![datagram]))
    }
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Filter")
    }
}

impl Nat {
    /// Starts a NAT in front of `target`.
    pub async fn start(target: SocketAddr) -> Self {
        let outer = bind().await;
        let table = Arc::<Mutex<FlowTable>>::default();
        let address = outer.local_addr().unwrap();
        let mut forwarding = JoinSet::new();
        forwarding.spawn(forward(outer, target, Arc::clone(&table)));
        Self {
            address,
            table,
            _forwarding: forwarding,
        }
    }

    /// The address that leads to the target.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// From now on, drops all datagrams of this sender.
    pub fn kill_flow_of(&self, sender: SocketAddr) {
        self.table.lock().dead.insert(sender);
    }

    /// From now on, drops all datagrams of the senders so far.
    pub fn kill_flows(&self) {
        let table = &mut *self.table.lock();
        table.dead.extend(std::mem::take(&mut table.flows).keys());
    }

    /// Lets no datagram pass, or ends that.
    pub fn set_cut(&self, is_cut: bool) {
        let mut table = self.table.lock();
        table.is_cut = is_cut;
        table.flows.clear();
    }

    /// Delays each datagram to the target.
    pub fn set_delay(&self, delay: Duration) {
        self.table.lock().delay = delay;
    }

    /// Replaces each datagram to the target by those that `rule` returns.
    pub fn filter_requests(&self, rule: impl FnMut(Vec<u8>) -> Vec<Vec<u8>> + Send + 'static) {
        self.table.lock().requests = Filter(Box::new(rule));
    }

    /// Replaces each datagram from the target by those that `rule` returns.
    pub fn filter_answers(&self, rule: impl FnMut(Vec<u8>) -> Vec<Vec<u8>> + Send + 'static) {
        self.table.lock().answers = Filter(Box::new(rule));
    }

    /// Limits the rate at which each sender gets its answers.
    pub fn limit_answers(&self, bytes_per_second: u32) {
        self.table.lock().time_per_byte = Duration::from_secs(1) / bytes_per_second;
    }

    /// The bytes of all packets for the target since the last call, including dropped ones.
    #[must_use]
    pub fn take_offered_bytes(&self) -> usize {
        std::mem::take(&mut self.table.lock().offered_bytes)
    }

    /// Gives every sender another port.
    pub fn rebind(&self) {
        self.table.lock().flows.clear();
    }

    /// Lets only established connections pass, or new ones too.
    pub fn block_handshakes(&self, blocks: bool) {
        self.table.lock().blocked = blocks.then(BTreeSet::new);
    }

    /// How many senders have tried a handshake since those are blocked. Dead flows do not count.
    #[must_use]
    pub fn blocked_senders(&self) -> usize {
        self.table.lock().blocked.as_ref().map_or(0, BTreeSet::len)
    }
}

async fn bind() -> Arc<UdpSocket> {
    Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap())
}

async fn forward(outer: Arc<UdpSocket>, target: SocketAddr, table: Arc<Mutex<FlowTable>>) {
    let (mut buffer, mut unused) = (vec![0; 1 << 16], bind().await);
    loop {
        let (length, sender) = outer.recv_from(&mut buffer).await.unwrap();
        let (datagram, _) = buffer.split_at(length);
        let shared = Arc::downgrade(&table);
        let inner = {
            let mut table = table.lock();
            table.offered_bytes += HEADER_BYTES + length;
            if table.is_cut || table.dead.contains(&sender) {
                continue;
            }
            let is_handshake = datagram.first().is_some_and(|byte| byte & LONG_HEADER != 0);
            if let Some(blocked) = table.blocked.as_mut().filter(|_| is_handshake) {
                blocked.insert(sender);
                continue;
            }
            let (inner, _) = table.flows.entry(sender).or_insert_with(|| {
                let mut answering = JoinSet::new();
                answering.spawn(answer(
                    Arc::clone(&unused),
                    Arc::clone(&outer),
                    sender,
                    shared,
                ));
                (Arc::clone(&unused), answering)
            });
            Arc::clone(inner)
        };
        if Arc::ptr_eq(&inner, &unused) {
            unused = bind().await;
        }

        let delay = table.lock().delay;
        let leaving = table.lock().requests.0(datagram.to_vec());
        let send = async move {
            for datagram in leaving {
                inner.send_to(&datagram, target).await.unwrap();
            }
        };
        if delay.is_zero() {
            send.await;
        } else {
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                send.await;
            });
        }
    }
}

/// The table owns this task, so a strong reference would keep both for ever.
async fn answer(
    inner: Arc<UdpSocket>,
    outer: Arc<UdpSocket>,
    sender: SocketAddr,
    table: Weak<Mutex<FlowTable>>,
) {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let length = inner.recv(&mut buffer).await.unwrap();
        let (datagram, _) = buffer.split_at(length);
        let Some((leaving, time_per_byte)) = table.upgrade().map(|table| {
            let mut table = table.lock();
            (table.answers.0(datagram.to_vec()), table.time_per_byte)
        }) else {
            return;
        };

        for datagram in leaving {
            if !time_per_byte.is_zero() {
                tokio::time::sleep(time_per_byte * u32::try_from(datagram.len()).unwrap()).await;
            }
            outer.send_to(&datagram, sender).await.unwrap();
        }
    }
}
