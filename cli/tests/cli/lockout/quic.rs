//! Attempts at the two QUIC ports. The library would reconnect by itself, and would give up an
//! expired certificate before the broker sees it, so these send the frames themselves.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ConnectionError, RecvStream, SendStream};
use quorate_protocol::internal::FieldWriter;
use quorate_protocol::*;
use quorate_protocol::{
    AnswerLeases, LEVEL_MIN, LeasesAnswered, PeerStarts, REQUIRED_FEATURES, STARTS_FEATURE,
};
use quorate_tests::eventually;
use rustls::ClientConfig;

use crate::lockout::cells::{Credential, Door};
use crate::lockout::holder::Holder;
use crate::lockout::site::{BROKERS, CLUSTER, GUARD, Port, Site};
use crate::lockout::verdict::{Obstacle, Verdict, closed, delivers};

const LIMITS: Limits = Limits {
    batch_bytes_max: 1 << 20,
    established: true,
};
/// The peer port closes a connection that is silent for 10 s.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The data directories of a member and of its successor.
pub(super) const FIRST: StorageId = StorageId::new(1);
pub(super) const SUCCESSOR: StorageId = StorageId::new(2);
/// The tag of the metadata command with which a broker registers.
const REGISTER_BROKER: u8 = 1;
/// The refusals that are retryable, because a broker cannot tell them from being behind.
const RETRYABLE_REFUSALS: [&str; 2] = ["with the key of this certificate", "was withdrawn"];

pub(super) fn obstacle(code: ErrorCode, text: &str) -> Obstacle {
    let is_refusal = RETRYABLE_REFUSALS.iter().any(|part| text.contains(part));
    let text = format!("{code} {text}");
    match code {
        ErrorCode::AUTHORIZATION_FAILED => Obstacle::Denied(text),
        ErrorCode::CERTIFICATE_EXPIRED
        | ErrorCode::IDENTITY_REJECTED
        | ErrorCode::REVOKED
        | ErrorCode::NOT_MEMBER => Obstacle::Refused(text),
        ErrorCode::STALE_TOPOLOGY if is_refusal => Obstacle::Refused(text),
        _ => Obstacle::Undecided(text),
    }
}

fn ended(error: &ConnectionError) -> Obstacle {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            let code = ErrorCode::new(close.error_code.into_inner().try_into().unwrap());
            match obstacle(code, &String::from_utf8_lossy(&close.reason)) {
                Obstacle::Denied(text) | Obstacle::Undecided(text) => Obstacle::Closed(text),
                refused => refused,
            }
        }
        // A TLS alert.
        ConnectionError::ConnectionClosed(close) if u64::from(close.error_code) >> 8 == 1 => {
            Obstacle::Refused(error.to_string())
        }
        _ => closed(error),
    }
}

/// Both directions of a stream.
struct Pipe {
    connection: quinn::Connection,
    send: SendStream,
    receive: RecvStream,
}

impl Pipe {
    async fn open(connection: &quinn::Connection) -> Verdict<Self> {
        let (send, receive) = connection.open_bi().await.map_err(|error| ended(&error))?;
        Ok(Self {
            connection: connection.clone(),
            send,
            receive,
        })
    }

    fn broken(&self, error: impl std::fmt::Display) -> Obstacle {
        let reason = self.connection.close_reason();
        reason.map_or_else(
            || Obstacle::Undecided(error.to_string()),
            |reason| ended(&reason),
        )
    }

    async fn tell(&mut self, message: &impl Message) -> Verdict {
        let sent = self.send.write_all(&message.to_frame()).await;
        sent.map_err(|error| self.broken(error))
    }

    /// Sends a frame, and waits for its answer or a rejection.
    async fn ask<M: Message>(&mut self, question: &impl Message) -> Verdict<M> {
        self.tell(question).await?;
        loop {
            let mut header = [0; FRAME_HEADER_LEN];
            let read = self.receive.read_exact(&mut header).await;
            read.map_err(|error| self.broken(error))?;
            let header = FrameHeader::parse(&header, &LIMITS).unwrap();
            let mut body = vec![0; header.body_len_usize()];
            let read = self.receive.read_exact(&mut body).await;
            read.map_err(|error| self.broken(error))?;
            if header.kind == M::KIND {
                return Ok(M::decode_frame(&header, &body).unwrap());
            } else if header.kind == Kind::HELLO_REJECT {
                let reject = HelloReject::decode_frame(&header, &body).unwrap();
                return Err(obstacle(reject.code, reject.text.as_str()));
            } else if header.kind == Kind::STREAM_REJECT {
                let reject = StreamReject::decode_frame(&header, &body).unwrap();
                return Err(obstacle(reject.code, reject.detail.as_str()));
            }
        }
    }
}

/// A connection that has passed its greeting.
pub(super) struct QuicVisit {
    control: Pipe,
    subscription: Option<Pipe>,
}

impl QuicVisit {
    async fn dial(site: &Site, tls: ClientConfig, address: SocketAddr) -> Verdict<Self> {
        let tls = QuicClientConfig::try_from(tls).unwrap();
        let mut transport = quinn::TransportConfig::default();
        transport.keep_alive_interval(Some(KEEP_ALIVE));
        let mut config = quinn::ClientConfig::new(Arc::new(tls));
        config.transport_config(Arc::new(transport));

        let connecting = site.endpoint.connect_with(config, address, "127.0.0.1");
        let connection = connecting.unwrap().await.map_err(|error| ended(&error))?;
        Ok(Self {
            control: Pipe::open(&connection).await?,
            subscription: None,
        })
    }

    pub(super) async fn as_client(site: &Site, holder: &Holder) -> Verdict<Self> {
        let address = site.files.address(GUARD, Port::Client);
        let mut visit = Self::dial(site, holder.tls(site, b"quorate/1"), address).await?;
        let hello = Hello {
            min_version: 1,
            max_version: 1,
            features: REQUIRED_FEATURES,
            sdk: Text::clipped("raw"),
            client_name: Text::clipped(&holder.name()),
            instance_id: InstanceId::new(site.number().into()),
            cluster: Some(Text::clipped(CLUSTER)),
            max_frame: 1 << 20,
            kinds: Bounded::clipped((1..=0x38).map(|kind| (Kind::new(kind), 1))),
        };
        visit.control.ask::<HelloAck>(&hello).await?;
        Ok(visit)
    }

    /// A broker has one connection for Raft, and a second one would close it. So only the
    /// connection that stays open has that purpose.
    pub(super) async fn as_peer(site: &Site, holder: &Holder, stays: bool) -> Verdict<Self> {
        let purpose = if stays {
            PeerPurpose::RAFT
        } else {
            PeerPurpose::SNAPSHOT
        };
        let member = PlayedMember {
            holder,
            dir: &holder.dir,
            storage: FIRST,
        };
        Self::greet(site, &member, purpose, GUARD).await
    }

    async fn greet(
        site: &Site,
        member: &PlayedMember<'_>,
        purpose: PeerPurpose,
        to: BrokerId,
    ) -> Verdict<Self> {
        let PlayedMember {
            holder,
            dir,
            storage,
        } = *member;
        let tls = site.tls(Some(dir), b"quorate-peer/1");
        let mut visit = Self::dial(site, tls, site.files.address(to, Port::Peer)).await?;
        let hello = PeerHello {
            min_version: 1,
            max_version: 1,
            features: STARTS_FEATURE,
            kinds: Bounded::empty(),
            cluster: Text::clipped(CLUSTER),
            broker: holder.broker(),
            storage,
            incarnation: u64::from(storage == SUCCESSOR),
            starts: 1,
            expects: to,
            purpose,
            feature_level_min: LEVEL_MIN,
            feature_level_max: *FEATURE_LEVELS.end(),
            now: HybridTime::new(0),
        };
        let ids = Bounded::clipped([hello.incarnation]);
        visit.control.tell(&hello).await?;
        visit
            .control
            .ask::<PeerHelloAck>(&PeerStarts { last: 1, ids })
            .await?;
        Ok(visit)
    }

    /// Does what the holder comes to this door for.
    pub(super) async fn attempt(
        &mut self,
        site: &Site,
        holder: &Holder,
        door: Door,
        tick: &str,
    ) -> Verdict {
        match (door, holder.row.0) {
            (Door::Renewal, Credential::JoinToken) => {
                let signing_request = Text::clipped(&holder.wanted);
                let wanted = JoinCluster { signing_request };
                self.request(Op::JOIN_CLUSTER, &wanted).await.map(drop)
            }
            (Door::Renewal, Credential::BrokerToken) => {
                let (key, peer_address) = (1, Text::clipped(&holder.wanted));
                let wanted = JoinAsBroker { key, peer_address };
                self.request(Op::JOIN_AS_BROKER, &wanted).await.map(drop)
            }
            (Door::Renewal, _) => {
                let wanted = RenewCertificate { lifetime_s: 0 };
                self.request(Op::RENEW_CERTIFICATE, &wanted).await.map(drop)
            }
            (Door::ClientPort, Credential::Receipt) => self.extend(site, holder).await,
            (Door::ClientPort, Credential::Client | Credential::Admin | Credential::Broker) => {
                self.subscribe(site, tick).await
            }
            _ => self.control.ask::<Pong>(&Ping { nonce: 1 }).await.map(drop),
        }
    }

    async fn request(&mut self, op: Op, body: &impl Body) -> Verdict<Reply> {
        let request = Request {
            correlation: 1,
            deadline_ms: 60_000,
            op,
            body: body.to_blob().unwrap(),
        };
        let reply: Reply = self.control.ask(&request).await?;
        match reply.code {
            ErrorCode::OK => Ok(reply),
            code => Err(obstacle(code, reply.detail.as_str())),
        }
    }

    /// Gets the record of an open subscription, or else opens one.
    async fn subscribe(&mut self, site: &Site, tick: &str) -> Verdict {
        if let Some(open) = &mut self.subscription {
            let next = async || Some(open.receive.read_chunk(usize::MAX, true).await.ok()??.bytes);
            if delivers(next, tick).await? {
                return Ok(());
            }
        }
        self.subscription = None;
        let params = SubscribeParams {
            start: Start::Latest.into(),
            slow: SlowPolicy::PAUSE,
            credit: Credit::new(1 << 20),
        };
        let open = StreamOpen {
            stream: StreamType::SUBSCRIBE,
            topic: site.topic,
            partition: PartitionId::new(0),
            topology_epoch: 0,
            deadline_ms: 60_000,
            on_behalf_of: None,
            params: params.to_blob().unwrap(),
        };
        let mut pipe = Pipe::open(&self.control.connection).await?;
        pipe.ask::<StreamAccept>(&open).await?;
        self.subscription = Some(pipe);
        Ok(())
    }

    /// Extends the lease of the first attempt at the topic's first record.
    async fn extend(&mut self, site: &Site, holder: &Holder) -> Verdict {
        let (offset, attempt) = (Offset::new(0), 1);
        let wanted = AnswerLeases {
            group: Text::clipped(&holder.name()),
            member: holder.receipt["r1-".len()..][..36].parse().unwrap(),
            topic: site.topic,
            partition: PartitionId::new(0),
            done: Bounded::empty(),
            failed: Bounded::empty(),
            extended: Bounded::clipped([LeasedRecord { offset, attempt }]),
            held: Bounded::empty(),
            hold_ms: 0,
            park: false,
        };
        let reply = self.request(Op::ANSWER_LEASES, &wanted).await?;
        let settled = LeasesAnswered::from_bytes(reply.body.as_bytes())
            .unwrap()
            .settled;
        match (settled.decided, settled.lost.is_empty()) {
            (true, true) => Ok(()),
            (true, false) => Err(Obstacle::Refused("the receipt is lost".to_owned())),
            (false, _) => Err(Obstacle::Undecided("the leader is not ready".to_owned())),
        }
    }
}

/// A broker that the test plays. A process would exit when it learns of its removal, and would
/// become a voter of the metadata.
pub(super) struct PlayedMember<'a> {
    pub(super) holder: &'a Holder,
    /// The directory of its certificate.
    pub(super) dir: &'a Path,
    pub(super) storage: StorageId,
}

impl PlayedMember<'_> {
    /// Greets all brokers and registers, as a broker does when it starts.
    pub(super) async fn start(&self, site: &Site) {
        let id = self.holder.broker().get();
        let mut command = FieldWriter::default();
        // The sender, its start, and the number of its command.
        command.u16(id);
        command.u64(1);
        command.u64(1);
        command.u8(REGISTER_BROKER);
        command.u16(id);
        // Without an address for clients, none tries to connect to it.
        for text in [&self.holder.name(), "", &self.holder.wanted] {
            command.text(text);
        }
        command.u128(self.storage.get());
        let command = Blob::new(command.into_bytes()).unwrap();
        let forward = PeerForward { command };
        eventually("the registration", async || {
            let mut codes = Vec::new();
            for to in BROKERS {
                let mut visit = QuicVisit::greet(site, self, PeerPurpose::RAFT, to)
                    .await
                    .ok()?;
                let reply = visit.request(Op::PEER_FORWARD, &forward).await.ok()?;
                codes.push(
                    PeerForwarded::from_bytes(reply.body.as_bytes())
                        .unwrap()
                        .code,
                );
            }
            // Only the leader takes it.
            codes.contains(&ErrorCode::OK).then_some(())
        })
        .await;
    }
}
