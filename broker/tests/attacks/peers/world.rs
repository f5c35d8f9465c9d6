//! The peer planes of brokers, and plain QUIC programs with certificates of brokers.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quinn::Endpoint;
use quinn::crypto::rustls::QuicServerConfig;
use quorate_broker::auth::TrustDomain;
use quorate_broker::clock::{Clock, HybridClock};
use quorate_broker::metrics::Metrics;
use quorate_broker::peers::{
    BoxFuture, Channel, Config, Environment, Member, MessageReceiver, PeerState, Peers, Reach,
    Timings,
};
use quorate_broker::transport;
use quorate_broker::transport::{
    BrokerTls, Crypto, EndpointParts, Limits, LinkSettings, PeerConfig, PeerEndpoint,
};
use quorate_protocol::{
    BrokerId, ErrorCode, FEATURE_LEVELS, FRAME_HEADER_LEN, FrameHeader, GroupId, GroupTag,
    LEVEL_MIN, LogIndex, Message, PeerBody, PeerHello, PeerHelloAck, PeerMessage, PeerPurpose,
    PeerStarts, ReplicaId, STARTS_FEATURE, StorageId, Term,
};
use quorate_storage::{KnownStarts, SimulatedStorage, StartHistory, Storage};
use quorate_tests::{ReservedPorts, ShiftedClock};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::authority::{Authority, Identity, Leaf};
use crate::world::{Client, Refusal, dial_from, material};

/// The CAs and the broker addresses of a cluster.
pub(super) struct Cluster {
    pub(super) peers: Authority,
    pub(super) clients: Authority,
    pub(super) members: Vec<Member>,
    pub(super) _ports: Vec<ReservedPorts>,
}

/// The settings of a broker.
#[derive(Clone)]
pub(super) struct Setup {
    pub(super) storage: u128,
    pub(super) incarnation: u64,
    pub(super) starts: u64,
    pub(super) cluster: &'static str,
    pub(super) clock_shift_us: i64,
    pub(super) timings: Timings,
    pub(super) members: Option<Vec<Member>>,
    pub(super) addresses: BTreeMap<BrokerId, String>,
    /// The file with the start numbers of the other brokers.
    pub(super) volume: Arc<dyn Storage>,
}

/// The peer plane of one broker.
pub(super) struct Node {
    pub(super) id: BrokerId,
    pub(super) peers: Peers,
    pub(super) metadata: Arc<Recorder>,
    pub(super) partitions: Arc<Recorder>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) tracker: TaskTracker,
    pub(super) stop: CancellationToken,
}

/// Records the messages of a channel.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    delivered: Mutex<Vec<(BrokerId, PeerMessage)>>,
    pub(super) bytes: AtomicU64,
    pub(super) lost: AtomicU32,
    shut: AtomicBool,
    changed: Notify,
    opened: Arc<Notify>,
}

impl Recorder {
    /// Stops accepting messages until `open` is called.
    pub(super) fn shut(&self) {
        self.shut.store(true, Ordering::SeqCst);
    }

    pub(super) fn open(&self) {
        self.shut.store(false, Ordering::SeqCst);
        self.opened.notify_waiters();
    }

    /// Waits until at least `count` messages arrived, and returns them.
    pub(super) async fn wait_for(&self, count: usize) -> Vec<(BrokerId, PeerMessage)> {
        self.wait_until(|| self.delivered.lock().len() >= count)
            .await;
        self.delivered.lock().clone()
    }

    /// Waits until messages were reported lost.
    pub(super) async fn wait_for_loss(&self) {
        self.wait_until(|| self.lost.load(Ordering::SeqCst) > 0)
            .await;
    }

    async fn wait_until(&self, holds: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds() {
                break;
            }
            changed.await;
        }
    }

    pub(super) fn count(&self) -> usize {
        self.delivered.lock().len()
    }
}

impl MessageReceiver for Recorder {
    fn deliver(&self, from: BrokerId, messages: Vec<PeerMessage>, bytes: usize) {
        let messages = messages.into_iter().map(|message| (from, message));
        self.delivered.lock().extend(messages);
        self.bytes.fetch_add(bytes as u64, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    fn backpressure(&self) -> Option<BoxFuture<()>> {
        let opened = self.opened.clone();
        let opened = opened.notified_owned();
        self.shut
            .load(Ordering::SeqCst)
            .then(|| -> BoxFuture<()> { Box::pin(opened) })
    }

    fn lost(&self, _: BrokerId) {
        self.lost.fetch_add(1, Ordering::SeqCst);
        self.changed.notify_waiters();
    }
}

impl Setup {
    pub(super) fn of(id: u16) -> Self {
        Self {
            storage: u128::from(id),
            incarnation: u64::from(id) * 100,
            starts: 1,
            cluster: "prod",
            clock_shift_us: 0,
            timings: Timings::default(),
            members: None,
            addresses: BTreeMap::new(),
            volume: Arc::new(SimulatedStorage::inline()),
        }
    }
}

impl Cluster {
    /// Reserves addresses for the brokers 1 to `count`, and starts none.
    pub(super) fn of(count: u16) -> Self {
        let ports: Vec<_> = (0..count).map(|_| ReservedPorts::take()).collect();
        let member = |(id, port): (u16, &ReservedPorts)| Member {
            id: BrokerId::new(id),
            name: name(id),
            address: format!("127.0.0.1:{port}"),
            storage: None,
            replica: None,
        };
        Self {
            peers: Authority::new(),
            clients: Authority::new(),
            members: (1..).zip(&ports).map(member).collect(),
            _ports: ports,
        }
    }

    pub(super) fn member(&self, id: u16) -> Member {
        self.members[usize::from(id) - 1].clone()
    }

    pub(super) fn address(&self, id: u16) -> SocketAddr {
        self.member(id).address.parse().unwrap()
    }

    pub(super) fn members(&self, ids: &[u16]) -> Vec<Member> {
        ids.iter().map(|id| self.member(*id)).collect()
    }

    pub(super) fn identity(&self, uri: &str) -> Identity {
        broker_identity(&self.peers, uri)
    }

    pub(super) fn start(&self, id: u16) -> Node {
        self.start_as(id, Setup::of(id))
    }

    pub(super) fn start_as(&self, id: u16, setup: Setup) -> Node {
        let uri = format!("spiffe://{}/broker/{}", setup.cluster, name(id));
        let identity = self.identity(&uri);
        self.start_with(id, setup, &identity)
    }

    pub(super) fn start_with(&self, id: u16, setup: Setup, identity: &Identity) -> Node {
        let tracker = TaskTracker::new();
        let stop = CancellationToken::new();
        let clock: Arc<dyn Clock> = ShiftedClock::by_micros(setup.clock_shift_us);
        let material = material(&self.peers, &self.clients, identity);
        let cluster = TrustDomain::parse(setup.cluster).unwrap();
        let tls = BrokerTls::load(&material, cluster.into(), Crypto::aws_lc(), clock.clone());
        let endpoint = PeerConfig {
            tls: Arc::new(tls.unwrap()),
            limits: Limits::of_peers(),
            timings: transport::Timings::of_peers(),
        };
        let metrics = Arc::<Metrics>::default();
        let parts = EndpointParts {
            socket: UdpSocket::bind(self.address(id)).unwrap().into(),
            clock: clock.clone(),
            tracker: tracker.clone(),
            cancel: CancellationToken::new(),
            metrics: metrics.clone(),
        };
        let config = Config {
            cluster: setup.cluster.to_owned(),
            me: BrokerId::new(id),
            name: name(id),
            storage: StorageId::new(setup.storage),
            starts: StartHistory::new(setup.starts, vec![setup.incarnation]).unwrap(),
            feature_levels: FEATURE_LEVELS,
            oldest_level: LEVEL_MIN,
            members: setup.members.unwrap_or_else(|| self.members.clone()),
            addresses: setup.addresses,
            timings: setup.timings,
        };
        let hybrid = HybridClock::new(clock.clone());
        let environment = Environment {
            clock,
            now: Arc::new(move || hybrid.tick()),
            known: Arc::new(KnownStarts::load(&setup.volume, Path::new("."))),
            entropy: Arc::new(|| 0),
            tracker: tracker.clone(),
            stop: stop.clone(),
        };
        let no_sockets = Arc::new(|_| Err(std::io::Error::other("this endpoint has one socket")));
        let endpoint =
            PeerEndpoint::bind(endpoint, LinkSettings::default(), no_sockets, parts).unwrap();
        let peers = Peers::start(config, endpoint, environment);
        let (metadata, partitions) = (Arc::<Recorder>::default(), Arc::<Recorder>::default());
        peers.attach(Channel::METADATA, metadata.clone());
        peers.attach(Channel::PARTITIONS, partitions.clone());
        Node {
            id: BrokerId::new(id),
            peers,
            metadata,
            partitions,
            metrics,
            tracker,
            stop,
        }
    }

    /// The TLS configuration of a plain QUIC program with this certificate.
    pub(super) fn tls(&self, identity: Option<&Identity>) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.peers.certificate.clone()).unwrap();
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots);
        let mut tls = match identity {
            Some(identity) => builder
                .with_client_auth_cert(identity.chain.clone(), identity.private_key())
                .unwrap(),
            None => builder.with_no_client_auth(),
        };
        tls.alpn_protocols = vec![b"quorate-peer/1".to_vec()];
        tls
    }

    /// A plain QUIC program that listens on the address of broker `id`.
    pub(super) fn server(&self, id: u16, identity: &Identity) -> Endpoint {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut tls = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(identity.chain.clone(), identity.private_key())
            .unwrap();
        tls.alpn_protocols = vec![b"quorate-peer/1".to_vec()];
        let tls = QuicServerConfig::try_from(tls).unwrap();
        let config = quinn::ServerConfig::with_crypto(Arc::new(tls));
        Endpoint::server(config, self.address(id)).unwrap()
    }

    /// A plain QUIC connection to broker `to` with the certificate of broker `id`.
    pub(super) async fn raw(&self, id: u16, to: u16) -> Raw {
        let identity = self.identity(&format!("spiffe://prod/broker/{}", name(id)));
        let dialling = dial_from("127.0.0.1:0", self.address(to), self.tls(Some(&identity)));
        let client = dialling.await.unwrap();
        let (send, receive) = client.connection.open_bi().await.unwrap();
        Raw {
            client,
            send,
            receive,
        }
    }

    /// The same, after the exchange of PeerHello and PeerHelloAck.
    pub(super) async fn raw_greeted(&self, id: u16, to: u16) -> Raw {
        let mut raw = self.raw(id, to).await;
        raw.greet(&hello(id, to)).await;
        let ack = raw.receive::<PeerHelloAck>().await;
        raw.receive::<PeerStarts>().await;
        assert_eq!(ack.broker, BrokerId::new(to));
        raw
    }
}

impl Node {
    /// Waits until the state of a peer meets a condition, and returns it.
    pub(super) async fn wait_for(&self, id: u16, wanted: impl Fn(&PeerState) -> bool) -> PeerState {
        let id = BrokerId::new(id);
        let mut states = self.peers.states();
        let reached = states.wait_for(|states| states.get(&id).is_some_and(&wanted));
        let states = reached.await.unwrap().clone();
        states.get(&id).unwrap().clone()
    }

    pub(super) async fn wait_until_up(&self, id: u16) {
        self.wait_for(id, |state| state.state == Reach::Up).await;
    }

    /// Waits until a peer refuses this broker, and returns the reason.
    pub(super) async fn refusal(&self, id: u16) -> String {
        let state = self.wait_for(id, |state| state.refused.is_some()).await;
        assert_eq!(state.state, Reach::Down);
        state.refused.unwrap()
    }

    /// Stops the broker, and waits for all of its tasks.
    pub(super) async fn end(self) {
        let Self {
            peers,
            tracker,
            stop,
            ..
        } = self;
        stop.cancel();
        drop(peers);
        tracker.close();
        tracker.wait().await;
    }
}

/// A connection of a plain QUIC program with a broker's certificate.
pub(super) struct Raw {
    pub(super) client: Client,
    pub(super) send: quinn::SendStream,
    pub(super) receive: quinn::RecvStream,
}

impl Raw {
    pub(super) async fn greet(&mut self, hello: &PeerHello) {
        self.send(hello).await;
        self.send(&starts(hello.starts, hello.incarnation)).await;
    }

    pub(super) async fn send(&mut self, message: &impl Message) {
        self.send.write_all(&message.to_frame()).await.unwrap();
    }

    pub(super) async fn receive<M: Message>(&mut self) -> M {
        let mut header = [0; FRAME_HEADER_LEN];
        self.receive.read_exact(&mut header).await.unwrap();
        let limits = transport::PeerConnection::LIMITS;
        let header = FrameHeader::parse(&header, &limits).unwrap();
        let mut body = vec![0; header.body_len_usize()];
        self.receive.read_exact(&mut body).await.unwrap();
        M::decode_frame(&header, &body).unwrap()
    }

    /// Opens a stream and writes to it.
    pub(super) async fn open(&self, bytes: &[u8]) -> quinn::SendStream {
        let (mut send, _) = self.client.connection.open_bi().await.unwrap();
        // Fails if the other side has already closed the connection.
        drop(send.write_all(bytes).await);
        send
    }

    /// Waits until the other side closes the connection. Returns the code and the text.
    pub(super) async fn closed(&self) -> (ErrorCode, String) {
        let error = self.client.connection.closed().await;
        match Refusal::from(error) {
            Refusal::Code(code, text) => (code, text),
            Refusal::Alert(alert) => panic!("alert {alert}"),
        }
    }
}

pub(super) fn name(id: u16) -> String {
    format!("b{id}")
}

pub(super) fn broker_identity(authority: &Authority, uri: &str) -> Identity {
    authority.issue(Leaf {
        usages: vec![
            rcgen::ExtendedKeyUsagePurpose::ServerAuth,
            rcgen::ExtendedKeyUsagePurpose::ClientAuth,
        ],
        ..Leaf::named(&[uri])
    })
}

/// The PeerHello of broker `id` to broker `to`.
pub(super) fn hello(id: u16, to: u16) -> PeerHello {
    PeerHello {
        min_version: 1,
        max_version: 1,
        features: STARTS_FEATURE,
        kinds: quorate_protocol::Bounded::empty(),
        cluster: quorate_protocol::Text::clipped("prod"),
        broker: BrokerId::new(id),
        storage: StorageId::new(u128::from(id)),
        incarnation: u64::from(id) * 100,
        starts: 1,
        expects: BrokerId::new(to),
        purpose: PeerPurpose::RAFT,
        feature_level_min: LEVEL_MIN,
        feature_level_max: LEVEL_MIN,
        now: quorate_protocol::HybridTime::new(0),
    }
}

/// The frame that follows the PeerHello or PeerHelloAck of a process.
pub(super) fn starts(last: u64, incarnation: u64) -> PeerStarts {
    let ids = quorate_protocol::Bounded::clipped([incarnation]);
    PeerStarts { last, ids }
}

/// The PeerHelloAck of broker `id`.
pub(super) fn ack(id: u16) -> PeerHelloAck {
    PeerHelloAck {
        version: 1,
        features: STARTS_FEATURE,
        kinds: quorate_protocol::Bounded::empty(),
        broker: BrokerId::new(id),
        storage: StorageId::new(u128::from(id)),
        incarnation: u64::from(id) * 100,
        feature_level_min: LEVEL_MIN,
        feature_level_max: LEVEL_MIN,
        now: quorate_protocol::HybridTime::new(0),
    }
}

/// A small message with a number.
pub(super) fn numbered(number: u64) -> PeerMessage {
    PeerMessage {
        group: GroupId::new(1),
        tag: GroupTag::new(2),
        from: ReplicaId::new(3),
        to: ReplicaId::new(4),
        term: Term::new(5),
        body: PeerBody::Appended {
            index: LogIndex::new(number),
            commit: LogIndex::new(0),
        },
    }
}

pub(super) fn number(message: &PeerMessage) -> u64 {
    match &message.body {
        PeerBody::Appended { index, .. } => index.get(),
        other => panic!("{other:?}"),
    }
}

/// Random bytes.
pub(super) fn noise(seed: u64, len: usize) -> Bytes {
    let mut state = seed | 1;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[0]
    };
    std::iter::repeat_with(next).take(len).collect()
}

pub(super) const PATIENCE: Duration = Duration::from_secs(20);
