//! A cluster of fake brokers that share one log. Each runs in a thread of its own, so that a test
//! can stop it, or all run in the runtime of the test, so that its paused clock counts for them
//! too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use quinn::{RecvStream, SendStream};
use quorate::{Client, ClientBuilder};
use quorate_protocol::{
    Ack, AckLevel, Acks, Blob, Body, Bounded, BrokerId, BrokerInfo, Credit, DraftBatch, ErrorCode,
    FRAME_HEADER_LEN, FrameHeader, GoAway, GoAwayReason, GroupId, Hello, HelloAck, HybridTime,
    Kind, Limits, Message, MetadataReply, Nack, Offset, Op, PUBLISH_HEADER_LEN, PartitionId,
    PartitionInfo, Ping, Pong, ProducerEpoch, ProducerGranted, ProducerId, REQUIRED_FEATURES,
    ReadEnd, Reply, Request, SessionId, Stamp, Start, StreamAccept, StreamOpen, StreamReject,
    StreamType, SubscribeParams, Term, Text, TopicId, TopicInfo, TopicList, TopicSettings,
    TopologyUpdate, records_header,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::{oneshot, watch};

use crate::members::assign_out_of_order;
use crate::setup::BrokerFiles;
use crate::topic_details;

const LIMITS: Limits = Limits {
    batch_bytes_max: 8 << 20,
    established: true,
};
pub(crate) const TOPIC: TopicId = TopicId::new(7);

/// What a leader does with batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum LeaderBehavior {
    /// Stores and acknowledges them.
    #[default]
    Acknowledge,
    /// Stores them without an acknowledgement.
    StoreSilently,
    /// Drops them without an answer.
    Drop,
}

/// A batch of the shared log.
#[derive(Debug, Clone)]
struct Stored {
    producer: ProducerId,
    base: u64,
    count: u32,
    offset: u64,
    term: u64,
    bytes: bytes::Bytes,
}

#[derive(Debug, Default)]
struct State {
    addresses: BTreeMap<u16, SocketAddr>,
    leader: Option<u16>,
    term: u64,
    behaviors: BTreeMap<u16, LeaderBehavior>,
    redirects: BTreeMap<u16, u16>,
    sends_updates: bool,
    /// The brokers that do not answer a new stream yet.
    holding: BTreeSet<u16>,
    /// The requests that brokers have received on control streams.
    requests: Vec<Op>,
    leaving: BTreeMap<u16, u16>,
    /// The brokers that accept no client.
    refusing: BTreeSet<u16>,
    /// The brokers that are stopping: they accept no connection.
    stopping: BTreeSet<u16>,
    /// The brokers that keep their connections alive and do nothing else.
    hanging: BTreeSet<u16>,
    /// The wait that a broker asks for when it does not lead.
    retry_after_ms: u32,
    log: Vec<Stored>,
    producers: u64,
    /// The log has forgotten the producers up to this id.
    forgotten: u64,
    /// A newer producer has taken the name of every named one.
    names_taken: bool,
    /// The required features that the brokers do not offer.
    missing_features: u64,
    /// The brokers that received a request for a stream.
    asked: Vec<u16>,
    metadata_requests: usize,
    /// Requests that no broker answers.
    unanswered: Vec<Op>,
    /// Received batches: the broker, and the first sequence.
    received: Vec<(u16, u64)>,
    connections: Vec<u16>,
    /// How many of them their client has closed.
    closed: usize,
    /// How many connections have asked for topics.
    interested: usize,
    /// For each stream of a member that has ended: whether the member has finished it.
    members_left: Vec<bool>,
}

impl State {
    fn end(&self) -> u64 {
        let last = self.log.last();
        last.map_or(0, |last| last.offset + u64::from(last.count))
    }

    fn topic(&self) -> TopicInfo {
        TopicInfo {
            name: Text::clipped("orders"),
            id: TOPIC,
            epoch: 1,
            settings: TopicSettings::default(),
            partitions: Bounded::clipped([PartitionInfo {
                partition: PartitionId::new(0),
                leader: self.leader.map(BrokerId::new),
                term: Term::new(self.term),
                replicas: Bounded::clipped(self.addresses.keys().copied().map(BrokerId::new)),
            }]),
        }
    }

    fn brokers(&self) -> Bounded<BrokerInfo, 64> {
        let brokers = self.addresses.iter().map(|(id, address)| BrokerInfo {
            id: BrokerId::new(*id),
            name: Text::clipped(&format!("broker-{id}")),
            client_address: Text::clipped(&address.to_string()),
        });
        Bounded::clipped(brokers)
    }

    /// Appends a batch unless the log has it. Returns its ack.
    fn append(&mut self, draft: DraftBatch) -> Ack {
        let (producer, base) = (draft.producer_id(), draft.base_sequence());
        let count = draft.record_count();
        let own = self.log.iter().filter(|stored| stored.producer == producer);
        let known = own.clone().find(|stored| stored.base == base.get());
        let next = own
            .map(|stored| stored.base + u64::from(stored.count))
            .max();
        let duplicate = known.is_some();
        let (offset, term) = match known {
            Some(stored) => (stored.offset, stored.term),
            None => {
                assert_eq!(next.unwrap_or(0), base.get(), "a sequence is missing");
                (self.end(), self.term)
            }
        };
        if !duplicate {
            let stamp = Stamp {
                base_offset: Offset::new(offset),
                term: Term::new(term),
                append_time: HybridTime::from_parts(1_000_000 + offset, 0),
                group: GroupId::new(1),
            };
            let bytes = draft.stamp(stamp).into_bytes();
            self.log.push(Stored {
                producer,
                base: base.get(),
                count,
                offset,
                term,
                bytes,
            });
        }
        Ack {
            base_sequence: base,
            count,
            base_offset: Some(Offset::new(offset)),
            term: Term::new(term),
            append_time: HybridTime::from_parts(1_000_000 + offset, 0),
            level: AckLevel::QUORUM,
            duplicate,
        }
    }
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    version: watch::Sender<u64>,
}

impl Shared {
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let changed = change(&mut self.state.lock());
        self.version.send_modify(|version| *version += 1);
        changed
    }
}

/// A cluster of fake brokers. The topic `orders` has one partition.
pub(crate) struct FakeCluster {
    files: BrokerFiles,
    shared: Arc<Shared>,
    threads: BTreeMap<u16, (oneshot::Sender<()>, std::thread::JoinHandle<()>)>,
}

impl FakeCluster {
    fn new() -> Self {
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                leader: Some(1),
                term: 1,
                sends_updates: true,
                ..State::default()
            }),
            version: watch::Sender::new(0),
        });
        Self {
            files: BrokerFiles::new(),
            shared,
            threads: BTreeMap::new(),
        }
    }

    /// Starts the brokers in the runtime of the test. They cannot be killed.
    pub(crate) fn start_here(count: u16) -> Self {
        let fakes = Self::new();
        for id in 1..=count {
            let endpoint = listen(&fakes.files);
            fakes.advertise(id, endpoint.local_addr().unwrap());
            tokio::spawn(accept(endpoint, id, Arc::clone(&fakes.shared)));
        }
        fakes
    }

    pub(crate) async fn start(count: u16) -> Self {
        let mut fakes = Self::new();
        for id in 1..=count {
            let (kill, killed) = oneshot::channel();
            let (send_address, address_sent) = oneshot::channel();
            let (files, broker) = (fakes.files.clone(), Arc::clone(&fakes.shared));
            let thread = std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .unwrap();
                runtime.block_on(async {
                    let endpoint = listen(&files);
                    send_address.send(endpoint.local_addr().unwrap()).unwrap();
                    tokio::select! {
                        () = accept(endpoint, id, broker) => {}
                        _ = killed => {}
                    }
                });
                // Ends all tasks at once, so that clients get no close frame.
                runtime.shutdown_background();
            });
            let address = address_sent.await.unwrap();
            fakes.advertise(id, address);
            fakes.threads.insert(id, (kill, thread));
        }
        fakes
    }

    /// Sets the address that clients are told for a broker.
    pub(crate) fn advertise(&self, broker: u16, address: SocketAddr) {
        self.shared
            .change(|state| state.addresses.insert(broker, address));
    }

    /// A client that knows the address of the first broker.
    pub(crate) async fn client(&self) -> Client {
        self.builder().await.unwrap()
    }

    pub(crate) fn builder(&self) -> ClientBuilder {
        self.files.builder(self.address(1))
    }

    pub(crate) fn address(&self, broker: u16) -> SocketAddr {
        self.shared.state.lock().addresses[&broker]
    }

    /// The certificates of the cluster.
    pub(crate) fn files(&self) -> &BrokerFiles {
        &self.files
    }

    /// Makes a broker refuse every client, also those that are connected, or accept them again.
    pub(crate) fn refuse(&self, broker: u16, refuses: bool) {
        self.shared.change(|state| {
            if refuses {
                state.refusing.insert(broker)
            } else {
                state.refusing.remove(&broker)
            }
        });
    }

    /// Makes a broker close its connections and accept no others, as one that is stopping, or
    /// accept them again.
    pub(crate) fn stop(&self, broker: u16, stops: bool) {
        self.shared.change(|state| {
            if stops {
                state.stopping.insert(broker)
            } else {
                state.stopping.remove(&broker)
            }
        });
    }

    /// From now on, no broker answers such requests.
    pub(crate) fn never_answer(&self, ops: &[Op]) {
        self.shared.change(|state| state.unanswered.extend(ops));
    }

    /// Makes this broker the leader of the next term.
    pub(crate) fn lead(&self, leader: u16) {
        self.shared.change(|state| {
            state.leader = Some(leader);
            state.term += 1;
        });
    }

    pub(crate) fn set_behavior(&self, broker: u16, behavior: LeaderBehavior) {
        self.shared
            .change(|state| state.behaviors.insert(broker, behavior));
    }

    /// Whether brokers report new leaders to their clients.
    pub(crate) fn set_updates(&self, sends_updates: bool) {
        self.shared
            .change(|state| state.sends_updates = sends_updates);
    }

    /// Makes the log forget all producers so far. With `names_taken`, those with a name have a
    /// successor.
    pub(crate) fn forget_producers(&self, names_taken: bool) {
        self.shared.change(|state| {
            state.forgotten = state.producers;
            state.names_taken = names_taken;
        });
    }

    /// Makes a broker name another one as the leader.
    pub(crate) fn redirect(&self, from: u16, to: Option<u16>) {
        self.shared.change(|state| match to {
            Some(to) => state.redirects.insert(from, to),
            None => state.redirects.remove(&from),
        });
    }

    /// Makes a broker ask its clients to move to another one.
    pub(crate) fn leave(&self, broker: u16, prefer: u16) {
        self.shared
            .change(|state| state.leaving.insert(broker, prefer));
    }

    /// Makes the brokers look like an older version to new connections.
    pub(crate) fn withhold_features(&self, features: u64) {
        self.shared
            .change(|state| state.missing_features = features);
    }

    /// Makes a broker ignore requests, new streams and batches. It still answers pings, so its
    /// connections never time out.
    pub(crate) fn hang(&self, broker: u16) {
        self.shared.change(|state| state.hanging.insert(broker));
    }

    /// Makes brokers that refuse a stream ask for this wait before the next attempt.
    pub(crate) fn set_retry_after(&self, wait: Duration) {
        let millis = u32::try_from(wait.as_millis()).unwrap();
        self.shared.change(|state| state.retry_after_ms = millis);
    }

    /// Makes a broker keep back its answers to new streams, or send them.
    pub(crate) fn hold_streams(&self, broker: u16, holds: bool) {
        self.shared.change(|state| {
            if holds {
                state.holding.insert(broker)
            } else {
                state.holding.remove(&broker)
            }
        });
    }

    /// Whether a broker has received such a request on a control stream.
    pub(crate) fn has_received(&self, op: Op) -> bool {
        self.shared.state.lock().requests.contains(&op)
    }

    /// Stops a broker without closing its connections.
    pub(crate) fn kill(&mut self, broker: u16) {
        let (kill, thread) = self.threads.remove(&broker).unwrap();
        kill.send(()).unwrap();
        thread.join().unwrap();
    }

    /// The brokers that clients have connected to, in order.
    pub(crate) fn connections(&self) -> Vec<u16> {
        self.shared.state.lock().connections.clone()
    }

    pub(crate) fn closed_by_clients(&self) -> usize {
        self.shared.state.lock().closed
    }

    /// How many connections have asked for topics.
    pub(crate) fn interested(&self) -> usize {
        self.shared.state.lock().interested
    }

    pub(crate) fn metadata_requests(&self) -> usize {
        self.shared.state.lock().metadata_requests
    }

    /// The brokers that received a request for a stream, in order.
    pub(crate) fn asked(&self) -> Vec<u16> {
        self.shared.state.lock().asked.clone()
    }

    /// The first sequences of the batches that a broker received, in order.
    pub(crate) fn received(&self, broker: u16) -> Vec<u64> {
        let state = self.shared.state.lock();
        let own = state.received.iter().filter(|(by, _)| *by == broker);
        own.map(|(_, base)| *base).collect()
    }

    /// For each stream of a member that has ended: whether that gave its partitions back.
    pub(crate) fn members_left(&self) -> Vec<bool> {
        self.shared.state.lock().members_left.clone()
    }

    /// The number of records in the log.
    pub(crate) fn end(&self) -> u64 {
        self.shared.state.lock().end()
    }

    /// Waits until the cluster fulfils a condition.
    pub(crate) async fn until(&self, holds: impl Fn(&Self) -> bool) {
        let mut changes = self.shared.version.subscribe();
        let waiting = async {
            while !holds(self) {
                changes.changed().await.unwrap();
            }
        };
        waiting.await;
    }
}

fn listen(files: &BrokerFiles) -> quinn::Endpoint {
    let issued = &files.certificates().brokers[0];
    let chain = CertificateDer::pem_file_iter(&issued.cert_file).unwrap();
    let chain = chain.collect::<Result<Vec<_>, _>>().unwrap();
    let key = PrivateKeyDer::from_pem_file(issued.key_file.as_ref().unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    tls.alpn_protocols = vec![b"quorate/1".to_vec()];
    let crypto = quinn::crypto::rustls::QuicServerConfig::try_from(tls).unwrap();
    let config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    quinn::Endpoint::server(config, "127.0.0.1:0".parse().unwrap()).unwrap()
}

async fn accept(endpoint: quinn::Endpoint, id: u16, shared: Arc<Shared>) {
    while let Some(incoming) = endpoint.accept().await {
        if shared.state.lock().stopping.contains(&id) {
            incoming.refuse();
            continue;
        }
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            let Ok(connection) = incoming.await else {
                return;
            };
            tokio::select! {
                () = serve(&connection, id, &shared) => {}
                code = refusal(id, &shared) => {
                    let code = quinn::VarInt::from_u32(u32::from(code.get()));
                    connection.close(code, b"closed by the test");
                }
            }
            if let Some(quinn::ConnectionError::ApplicationClosed(_)) = connection.close_reason() {
                shared.change(|state| state.closed += 1);
            }
        });
    }
}

/// Waits until the broker refuses its clients or stops. Returns the code with which it closes
/// connections.
async fn refusal(id: u16, shared: &Shared) -> ErrorCode {
    let mut version = shared.version.subscribe();
    loop {
        {
            let state = shared.state.lock();
            if state.refusing.contains(&id) {
                return ErrorCode::IDENTITY_REJECTED;
            }
            if state.stopping.contains(&id) {
                return ErrorCode::OK;
            }
        }
        version.changed().await.unwrap();
    }
}

async fn serve(connection: &quinn::Connection, id: u16, shared: &Arc<Shared>) {
    let Ok((send, receive)) = connection.accept_bi().await else {
        return;
    };
    shared.change(|state| state.connections.push(id));
    let control = FakeStream {
        id,
        send,
        receive,
        shared: Arc::clone(shared),
    };
    tokio::spawn(control.control());
    while let Ok((send, receive)) = connection.accept_bi().await {
        let pipe = FakeStream {
            id,
            send,
            receive,
            shared: Arc::clone(shared),
        };
        tokio::spawn(pipe.stream());
    }
}

/// One stream of a fake broker. Its methods return `None` when the client has closed it.
struct FakeStream {
    id: u16,
    send: SendStream,
    receive: RecvStream,
    shared: Arc<Shared>,
}

impl FakeStream {
    async fn send_message<M: Message>(&mut self, message: &M) -> Option<()> {
        self.send.write_all(&message.to_frame()).await.ok()
    }

    async fn control(mut self) -> Option<()> {
        let (_, _) = next::<Hello>(&mut self.receive).await?;
        let ack = self.hello_ack();
        self.send_message(&ack).await?;
        let mut version = self.shared.version.subscribe();
        let mut interested = false;
        let mut left = false;
        loop {
            tokio::select! {
                frame = next_frame(&mut self.receive) => {
                    let (header, body) = frame?;
                    match header.kind {
                        Kind::REQUEST => {
                            let request = Request::decode_frame(&header, &body).ok()?;
                            self.shared.state.lock().requests.push(request.op);
                            if request.op == Op::METADATA {
                                self.shared.state.lock().metadata_requests += 1;
                            }
                            if request.op == Op::METADATA && !std::mem::replace(&mut interested, true) {
                                self.shared.state.lock().interested += 1;
                            }
                            if self.ignores(request.op) {
                                continue;
                            }
                            let reply = self.answer(&request);
                            self.send_message(&reply).await?;
                        }
                        Kind::PING => {
                            let ping = Ping::decode_frame(&header, &body).ok()?;
                            self.send_message(&Pong { nonce: ping.nonce }).await?;
                        }
                        _ => return None,
                    }
                }
                changed = version.changed() => {
                    changed.ok()?;
                    if self.hangs() {
                        continue;
                    }
                    let (update, leaving) = {
                        let state = self.shared.state.lock();
                        let update = TopologyUpdate {
                            epoch: 1,
                            topics: Bounded::clipped([state.topic()]),
                            deleted: Bounded::empty(),
                        };
                        let sends_updates = state.sends_updates && interested;
                        (sends_updates.then_some(update), state.leaving.get(&self.id).copied())
                    };
                    if let Some(update) = update {
                        self.send_message(&update).await?;
                    }
                    if let Some(prefer) = leaving && !std::mem::replace(&mut left, true) {
                        let go_away = GoAway {
                            reason: GoAwayReason::DRAINING,
                            deadline_ms: 10_000,
                            prefer: Bounded::clipped([BrokerId::new(prefer)]),
                        };
                        self.send_message(&go_away).await?;
                    }
                }
            }
        }
    }

    fn ignores(&self, op: Op) -> bool {
        self.hangs() || self.shared.state.lock().unanswered.contains(&op)
    }

    fn hangs(&self) -> bool {
        self.shared.state.lock().hanging.contains(&self.id)
    }

    fn hello_ack(&self) -> HelloAck {
        let state = self.shared.state.lock();
        HelloAck {
            version: 1,
            features: REQUIRED_FEATURES & !state.missing_features,
            kinds: Bounded::empty(),
            cluster: Text::clipped("test"),
            broker: BrokerId::new(self.id),
            session_id: SessionId::new(1),
            principal: Text::clipped("admin"),
            session_deadline_ms: 1 << 40,
            max_frame: 8 << 20,
            max_streams: 100,
            keepalive_ms: 10_000,
            topology_epoch: 1,
            brokers: state.brokers(),
            // After the times of its records.
            now: HybridTime::from_parts(10_000_000, 0),
        }
    }

    fn answer(&self, request: &Request) -> Reply {
        let mut state = self.shared.state.lock();
        let is_fenced = request.op == Op::INIT_PRODUCER
            && state.names_taken
            && quorate_protocol::InitProducer::from_bytes(request.body.as_bytes())
                .unwrap()
                .resume
                .is_some();
        let body = match request.op {
            Op::METADATA => MetadataReply {
                epoch: 1,
                brokers: state.brokers(),
                topics: Bounded::clipped([state.topic()]),
            }
            .to_bytes(),
            Op::INIT_PRODUCER => {
                state.producers += 1;
                ProducerGranted {
                    producer: ProducerId::new(state.producers),
                    epoch: ProducerEpoch::new(0),
                }
                .to_bytes()
            }
            Op::LIST_TOPICS => TopicList {
                topics: Bounded::empty(),
            }
            .to_bytes(),
            other => match topic_details::answer(other, &state.topic()) {
                Some(body) => body,
                None => panic!("the fake brokers do not implement {other:?}"),
            },
        };
        Reply {
            correlation: request.correlation,
            code: if is_fenced {
                ErrorCode::PRODUCER_FENCED
            } else {
                ErrorCode::OK
            },
            detail: Text::default(),
            retry_after_ms: 0,
            body: Blob::new(body).unwrap(),
        }
    }

    async fn stream(mut self) -> Option<()> {
        let (open, _) = next::<StreamOpen>(&mut self.receive).await?;
        if open.stream == StreamType::ADMIN {
            return self.administer().await;
        }
        if self.hangs() {
            return std::future::pending().await;
        }
        let (leads, hint, end, retry_after_ms) = self.shared.change(|state| {
            state.asked.push(self.id);
            let redirect = state.redirects.get(&self.id).copied();
            let leads = redirect.is_none() && state.leader == Some(self.id);
            (
                leads,
                redirect.or(state.leader),
                state.end(),
                state.retry_after_ms,
            )
        });
        let mut version = self.shared.version.subscribe();
        while self.shared.state.lock().holding.contains(&self.id) {
            version.changed().await.ok()?;
        }
        if !leads {
            let reject = StreamReject {
                code: ErrorCode::NOT_LEADER,
                detail: Text::default(),
                leader: hint.map(BrokerId::new),
                retry_after_ms,
                range: None,
            };
            self.send_message(&reject).await?;
            return self.send.finish().ok();
        }
        let start = match open.stream {
            StreamType::SUBSCRIBE => {
                let params = SubscribeParams::from_bytes(open.params.as_bytes()).unwrap();
                match Start::try_from(params.start).unwrap() {
                    Start::Offset(offset) => offset.get(),
                    Start::Earliest => 0,
                    _ => end,
                }
            }
            StreamType::READ => 0,
            _ => end,
        };
        let accept = StreamAccept {
            start: Offset::new(start),
            log_start: Offset::ZERO,
            high_watermark: Offset::new(end),
            credit: Credit::new(1 << 40),
        };
        self.send_message(&accept).await?;
        match open.stream {
            StreamType::PRODUCE => self.produce().await,
            StreamType::SUBSCRIBE => self.feed(start).await,
            StreamType::READ => self.page().await,
            StreamType::GROUP => {
                let left = assign_out_of_order(self.send, self.receive).await?;
                self.shared.change(|state| state.members_left.push(left));
                Some(())
            }
            other => panic!("the fake brokers do not implement {other:?}"),
        }
    }

    /// Answers an administrative request, without tagged fields, as if the frame were full.
    async fn administer(mut self) -> Option<()> {
        let (request, _) = next::<Request>(&mut self.receive).await?;
        if self.ignores(request.op) {
            return std::future::pending().await;
        }
        self.shared.change(|state| state.asked.push(self.id));
        let reply = self.answer(&request);
        self.send_message(&reply).await?;
        self.send.finish().ok()
    }

    /// Sends the whole log.
    async fn page(mut self) -> Option<()> {
        let (log, end) = {
            let state = self.shared.state.lock();
            (state.log.clone(), state.end())
        };
        for stored in log {
            let len = u32::try_from(stored.bytes.len()).unwrap();
            self.send.write_all(&records_header(len)).await.ok()?;
            self.send.write_all(&stored.bytes).await.ok()?;
        }
        let end = ReadEnd {
            next: Offset::new(end),
            log_start: Offset::ZERO,
            high_watermark: Offset::new(end),
        };
        self.send_message(&end).await?;
        self.send.finish().ok()
    }

    async fn produce(mut self) -> Option<()> {
        loop {
            let (header, body) = next_frame(&mut self.receive).await?;
            assert_eq!(header.kind, Kind::PUBLISH);
            if self.hangs() {
                return std::future::pending().await;
            }

            let batch = BytesMut::from(&body[PUBLISH_HEADER_LEN..]);
            let draft = DraftBatch::parse(batch).unwrap();
            let base = draft.base_sequence().get();
            let leads = self.shared.state.lock().leader == Some(self.id);
            let is_forgotten = draft.producer_id().get() <= self.shared.state.lock().forgotten;
            if !leads || is_forgotten {
                let leader = self.shared.state.lock().leader;
                let nack = Nack {
                    from_sequence: draft.base_sequence(),
                    unproposed_sequence: draft.base_sequence(),
                    code: if leads {
                        ErrorCode::UNKNOWN_PRODUCER
                    } else {
                        ErrorCode::NOT_LEADER
                    },
                    detail: Text::default(),
                    leader: leader.map(BrokerId::new),
                    retry_after_ms: 0,
                    duplicates: Bounded::empty(),
                };
                self.send_message(&nack).await?;
                return self.send.finish().ok();
            }
            let ack = self.shared.change(|state| {
                state.received.push((self.id, base));
                match state.behaviors.get(&self.id).copied().unwrap_or_default() {
                    LeaderBehavior::Acknowledge => Some(state.append(draft)),
                    LeaderBehavior::StoreSilently => {
                        state.append(draft);
                        None
                    }
                    LeaderBehavior::Drop => None,
                }
            });
            if let Some(ack) = ack {
                let acks = Acks {
                    acks: Bounded::clipped([ack]),
                    credit: Credit::new(1 << 40),
                };
                self.send_message(&acks).await?;
            }
        }
    }

    /// Sends the log from an offset on, and new batches as they are appended.
    async fn feed(mut self, mut next: u64) -> Option<()> {
        let mut version = self.shared.version.subscribe();
        loop {
            version.mark_unchanged();
            let batches: Vec<Stored> = {
                let state = self.shared.state.lock();
                let wanted = |stored: &&Stored| stored.offset + u64::from(stored.count) > next;
                state.log.iter().filter(wanted).cloned().collect()
            };
            for stored in batches {
                let len = u32::try_from(stored.bytes.len()).unwrap();
                self.send.write_all(&records_header(len)).await.ok()?;
                self.send.write_all(&stored.bytes).await.ok()?;
                next = stored.offset + u64::from(stored.count);
            }
            version.changed().await.ok()?;
        }
    }
}

async fn next_frame(receive: &mut RecvStream) -> Option<(FrameHeader, Vec<u8>)> {
    let mut header = [0; FRAME_HEADER_LEN];
    receive.read_exact(&mut header).await.ok()?;
    let header = FrameHeader::parse(&header, &LIMITS).unwrap();
    let mut body = vec![0; header.body_len_usize()];
    receive.read_exact(&mut body).await.ok()?;
    Some((header, body))
}

async fn next<M: Message>(receive: &mut RecvStream) -> Option<(M, FrameHeader)> {
    let (header, body) = next_frame(receive).await?;
    Some((M::decode_frame(&header, &body).unwrap(), header))
}

/// Measures how long `work` takes.
pub(crate) async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let clock = quorate_broker::Environment::machine().clock;
    let began = clock.monotonic();
    let done = work.await;
    (done, clock.monotonic().saturating_sub(began))
}
