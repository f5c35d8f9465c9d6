//! Connects to a broker: QUIC handshake, Hello, and the broker's answer to it.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use quorate_net::connecting::while_receiving;
use quorate_net::{DialFailure, NameDialer, SourcePort};
use quorate_protocol::{
    Bounded, BrokerId, ClusterId, ErrorClass, ErrorCode, FEATURE_CERTIFICATES, FEATURE_CLUSTER_ID,
    Hello, HelloAck, HelloReject, InstanceId, Kind, Limits, Message, OLDEST_RELEASE,
    PROTOCOL_VERSION, REQUIRED_FEATURES, TaggedReply, Text,
};
use rustls::crypto::CryptoProvider;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::config::{ClientOptions, PemSource};
use crate::connection::attempt::DialAttempt;
use crate::connection::cluster_pin::ClusterPin;
use crate::connection::control::Control;
use crate::connection::endpoint::{Endpoints, host_of};
use crate::connection::environment::Environment;
use crate::connection::failure::{
    Remote, advertised, connection_error, refused_connection, slow_handshake, unreached,
    unresolved, wrong_broker,
};
use crate::connection::frames::{FrameReceiver, FrameSender};
use crate::connection::identity::{Identity, IdentityLoader};
use crate::connection::inherited_tunnel::InheritedTunnel;
use crate::connection::link::{BATCH_BYTES_MAX, Link, RECEIVED, REQUESTS_MAX};
use crate::connection::renewal::CertificateFile;
use crate::connection::tunnel::{OpenTunnel, Tunnels, udp_or_tunnel};
use crate::connection::validity::renewal_help;
use crate::error::{Error, Result};
use crate::event::EventBus;
use crate::runtime::client_runtime::{ClientRuntime, in_context_of};
use crate::runtime::cluster_clock::ClusterClock;
use crate::timeouts::congested_time::CongestedTime;
use crate::topology::Topology;

const SDK: &str = concat!("quorate-rust/", env!("CARGO_PKG_VERSION"));
const KEEPALIVE_MIN: Duration = Duration::from_secs(1);

/// Every frame kind that this client knows. The version of each is 1.
const KINDS: &[Kind] = &[
    Kind::HELLO,
    Kind::HELLO_ACK,
    Kind::HELLO_REJECT,
    Kind::REQUEST,
    Kind::REPLY,
    Kind::PING,
    Kind::PONG,
    Kind::TOPOLOGY_UPDATE,
    Kind::GO_AWAY,
    Kind::STREAM_OPEN,
    Kind::STREAM_ACCEPT,
    Kind::STREAM_REJECT,
    Kind::PUBLISH,
    Kind::ACKS,
    Kind::NACK,
    Kind::REWIND,
    Kind::CREDIT,
    Kind::RECORDS,
    Kind::PROGRESS,
    Kind::GAP,
    Kind::AUDIENCE,
    Kind::FILTER,
    Kind::MARK_TIMES,
    Kind::TIME_MARK,
    Kind::END,
    Kind::READ_END,
];

/// Opens connections.
#[derive(Debug)]
pub(crate) struct Dialer {
    options: ClientOptions,
    crypto: Arc<CryptoProvider>,
    identity: IdentityLoader,
    clock: ClusterClock,
    endpoints: Endpoints,
    routes: NameDialer,
    tunnels: Option<Tunnels>,
    inherited: Option<InheritedTunnel>,
    pub(crate) congested: CongestedTime,
    pub(crate) executor: ClientRuntime,
    instance: InstanceId,
    cluster: ClusterPin,
    topology: Arc<Topology>,
    events: EventBus,
}

/// A new connection, with the control task that must run for it.
#[derive(Debug)]
pub(crate) struct Dialled {
    pub(crate) link: Arc<Link>,
    pub(crate) ack: HelloAck,
    control: Control,
}

impl Dialled {
    /// Serves the control stream until the connection ends. Returns why it ended.
    pub(crate) async fn serve(self) -> Error {
        self.control.run().await
    }
}

impl Dialer {
    pub(crate) fn new(
        options: ClientOptions,
        environment: Environment,
        clock: ClusterClock,
        instance: InstanceId,
        topology: Arc<Topology>,
        events: EventBus,
        executor: ClientRuntime,
    ) -> Self {
        let routes = NameDialer::new(environment.has_machine_sockets());
        let routes = routes.with_resolver(options.resolver()).with_one_port();
        Self {
            cluster: ClusterPin::new(&options),
            inherited: InheritedTunnel::of(&options),
            congested: CongestedTime::new(executor.start_clock(None)),
            tunnels: Tunnels::new(&options, &environment, &executor),
            options,
            crypto: Arc::clone(&environment.crypto),
            identity: IdentityLoader::default(),
            clock,
            routes,
            endpoints: Endpoints::new(environment),
            executor,
            instance,
            topology,
            events,
        }
    }

    /// The id of this client's cluster, if it is known.
    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster.get()
    }

    /// Reads the identity files.
    pub(crate) async fn identity(&self) -> Result<Arc<Identity>> {
        let identity = self
            .identity
            .load(&self.options, &self.crypto, &self.executor)
            .await;
        identity.map_err(|error| self.with_origin(error))
    }

    /// When this client's certificate is valid, since the Unix epoch.
    pub(crate) async fn certificate_validity(&self) -> Result<RangeInclusive<Duration>> {
        Ok(self.identity().await?.validity.range())
    }

    /// Prepares the replacement of this client's certificate.
    pub(crate) async fn certificate_file(&self) -> Result<CertificateFile> {
        let identity = self.identity().await?;
        let (Some(cert), Some(ca)) = (&self.options.cert, &self.options.ca) else {
            unreachable!("an identity is only read if all its parts are set");
        };
        CertificateFile::open(identity, cert.clone(), ca.clone())
    }

    /// Waits until an address of `host:port` is known, or its lookup has failed. Cancel-safe.
    pub(crate) async fn look_up(&self, server: &str) {
        // A tunnel needs no address of a broker.
        if self.tunnels.is_none() {
            in_context_of(Some(self.executor.handle()), self.routes.prepare(server)).await;
        }
    }

    /// Says that the first lookup of `host:port` has not ended, if that is so.
    pub(crate) fn pending_lookup(&self, server: &str) -> Option<Error> {
        let pending = || unresolved(server, "no name server has answered yet");
        (self.tunnels.is_none() && self.routes.awaits_lookup(server)).then(pending)
    }

    /// Connects to `host:port` with this identity. Returns when the broker has accepted this
    /// client. With `expected`, `server` is the address that this broker advertises, and no other
    /// broker will do.
    pub(crate) async fn dial(
        &self,
        server: &str,
        expected: Option<BrokerId>,
        identity: &Identity,
        attempt: &DialAttempt,
    ) -> Result<Dialled> {
        let dialled = match &self.tunnels {
            Some(tunnels) => {
                Box::pin(self.dial_either(tunnels, server, expected, identity, attempt)).await
            }
            None => self.dial_udp(server, expected, identity, attempt).await,
        };
        dialled.map_err(|error| self.with_origin(self.with_validity(error, server, identity)))
    }

    /// Says whether this client's certificate has expired or is not valid yet, and which clock may
    /// be wrong: brokers answer both with the same alert.
    fn with_validity(&self, error: Error, server: &str, identity: &Identity) -> Error {
        let code = error.code();
        if code != ErrorCode::CERTIFICATE_EXPIRED {
            return error;
        }
        let now = i64::try_from(self.clock.own.wall_micros() / 1_000_000).unwrap_or(i64::MAX);
        let (cause, help) = identity.validity.explain_refusal(now);
        let cert_file = match &self.options.cert {
            Some(PemSource::File(path)) => Some(path.as_path()),
            _ => None,
        };
        let renewal = || match &identity.role {
            Some(role) => renewal_help(role, cert_file),
            None => "get a new certificate from the CA that has issued this one".to_owned(),
        };
        refused_connection(server, code, &cause).with_help(help.map_or_else(renewal, str::to_owned))
    }

    /// Adds the context that the certificates come from, if the error may be about them: the
    /// servers may belong to another cluster than the certificates.
    fn with_origin(&self, error: Error) -> Error {
        let code = error.code();
        let concerns_identity = code.class() == ErrorClass::Auth
            && code != ErrorCode::CERTIFICATE_EXPIRED
            || [ErrorCode::TLS, ErrorCode::IDENTITY_FILES].contains(&code);
        let Some(origin) = self.options.identity_origin.as_ref() else {
            return error;
        };
        if !concerns_identity {
            return error;
        }
        let message = format!("{error} (the certificates are those of {origin})");
        let help = error.help().unwrap_or_default();
        let help = format!(
            "{help}; if the servers belong to another cluster, choose its context with \
             QUORATE_CONTEXT, or name its certificates in QUORATE_CLIENT__CA_FILE, \
             QUORATE_CLIENT__CERT_FILE and QUORATE_CLIENT__KEY_FILE"
        );
        Error::new(code, message)
            .with_help(help)
            .with_outcome(error.outcome())
    }

    /// Takes the ways that `client.transport` allows.
    async fn dial_either(
        &self,
        tunnels: &Tunnels,
        server: &str,
        expected: Option<BrokerId>,
        identity: &Identity,
        attempt: &DialAttempt,
    ) -> Result<Dialled> {
        let open = |broker| {
            tunnels.open(broker, identity).inspect_err(|error| {
                if error.code() == ErrorCode::OVERLOADED {
                    attempt.note_shed();
                }
            })
        };
        let tunnelled = async {
            let tunnel = open(expected).await?;
            self.dial_through(tunnels, tunnel, identity, attempt).await
        };
        let tunnelled = tunnelled.map_err(|error| match &self.inherited {
            Some(inherited) => inherited.explain(error),
            None => error,
        });
        if self.options.tcp_only {
            return tunnelled.await;
        }
        if expected.is_some() || !self.options.servers.is_empty() {
            let udp = self.dial_udp(server, expected, identity, attempt);
            return udp_or_tunnel(udp, tunnelled, expected.is_none()).await;
        }
        // Only the gateway knows an address for UDP.
        let tunnel = open(None).await?;
        let server = tunnel.advertised.clone();
        let udp = self.dial_udp(&server, Some(tunnel.broker), identity, attempt);
        udp_or_tunnel(
            udp,
            self.dial_through(tunnels, tunnel, identity, attempt),
            false,
        )
        .await
    }

    async fn dial_through(
        &self,
        tunnels: &Tunnels,
        tunnel: OpenTunnel,
        identity: &Identity,
        attempt: &DialAttempt,
    ) -> Result<Dialled> {
        let (server, broker) = (tunnel.advertised.clone(), tunnel.broker);
        let peer = tunnel.peer;
        let (connecting, socket) = tunnels.connect(tunnel, identity, &self.options, attempt)?;
        let limit = self.options.connect_timeout;
        let silent = |_| {
            let gateway = tunnels.address();
            let message = format!("{server}: no answer through {gateway} within {limit:?}");
            Error::new(ErrorCode::CONNECT, message)
        };
        let greeting = async {
            let answered = timeout(limit, first_answer(connecting, &server, attempt)).await;
            let connecting = answered.map_err(silent)??;
            let inherited = self.inherited.as_ref();
            self.greet(&server, Some(broker), connecting, identity, inherited)
                .await
        };

        let greeted = greeting.await;
        let greeted = greeted.inspect_err(|_| tunnels.avoid(peer));
        let dialled = greeted.map_err(|error| socket.explain(error))?;
        dialled.link.set_tunnel(socket);
        Ok(dialled)
    }

    /// Tries every address of `server`. Dropping the future ends the attempts.
    async fn dial_udp(
        &self,
        server: &str,
        expected: Option<BrokerId>,
        identity: &Identity,
        attempt: &DialAttempt,
    ) -> Result<Dialled> {
        let limit = self.options.connect_timeout;
        // The tunnel would always win before a dead usual port is given up.
        let port = self
            .tunnels
            .as_ref()
            .map_or(attempt.port, |_| SourcePort::New);
        let connect = |address, _| {
            // A process that can open no further socket may still have the usual one.
            let usual = |_| self.endpoints.endpoint(address, SourcePort::Usual);
            let endpoint = self.endpoints.endpoint(address, port).or_else(usual)?;
            Ok(async move {
                let host = host_of(server);
                let connecting = self
                    .endpoints
                    .connect(&endpoint, address, host, identity, &self.options, attempt)
                    .map_err(|error| error.at(server))?;
                let connecting = first_answer(connecting, server, attempt).await?;
                Ok(Box::pin(
                    self.greet(server, expected, connecting, identity, None),
                ))
            })
        };

        let dialled = self.routes.dial_in_steps(server, limit, connect).await;
        dialled.map_err(|failure| match (failure, expected) {
            (DialFailure::Attempt(error), _) => error,
            (DialFailure::Unreached(why), None) => unreached(server, limit, &why),
            (DialFailure::Unreached(why), Some(_)) => advertised(unreached(server, limit, &why)),
        })
    }

    /// Completes a handshake that was answered, for as long as it makes progress. Closes the
    /// connection unless the expected broker accepts this client.
    async fn greet(
        &self,
        server: &str,
        expected: Option<BrokerId>,
        connecting: quinn::Connecting,
        identity: &Identity,
        through: Option<&InheritedTunnel>,
    ) -> Result<Dialled> {
        let limit = self.options.connect_timeout;
        let stalled = || slow_handshake(server, limit);
        let connected = timeout(limit, connecting).await.map_err(|_| stalled())?;
        let connection = connected.map_err(|reason| connection_error(server, &reason))?;

        let greeting = Box::pin(self.exchange_hello(server, &connection, identity, through));
        let greeted = while_receiving(&connection, limit, greeting).await;
        let greeted = greeted.unwrap_or_else(|| Err(stalled()));
        let error = match greeted {
            Ok(dialled) if expected.is_none_or(|id| id == dialled.link.broker) => {
                return Ok(dialled);
            }
            Ok(other) => wrong_broker(server, other.link.broker),
            Err(error) => error,
        };
        connection.close(quinn::VarInt::from_u32(0), error.code().name().as_bytes());
        Err(error)
    }

    async fn exchange_hello(
        &self,
        server: &str,
        connection: &quinn::Connection,
        identity: &Identity,
        through: Option<&InheritedTunnel>,
    ) -> Result<Dialled> {
        let remote = Arc::new(Remote::new(server));
        let limits = Limits {
            batch_bytes_max: BATCH_BYTES_MAX,
            established: false,
        };
        let opened = connection.open_bi().await;
        let (send, receive) = opened.map_err(|reason| connection_error(server, &reason))?;
        let mut sender = FrameSender::new(connection.clone(), send, Arc::clone(&remote), None);
        let mut receiver =
            FrameReceiver::new(receive, Arc::clone(&remote), limits, self.congested.clone());
        sender.set_priority(crate::connection::PRIORITY_CONTROL);
        let hello = self.hello(identity);
        let asked = self.clock.own.monotonic();
        let answered = async {
            sender.send(&hello).await?;
            receiver.next().await
        };
        let Ok(Some(frame)) = answered.await else {
            // The connection has the reason for the refusal; the stream does not.
            return Err(connection_error(server, &connection.closed().await));
        };
        let ack: HelloAck = match frame.header.kind {
            Kind::HELLO_ACK => frame.decode()?,
            Kind::HELLO_REJECT => return Err(hello_rejected(server, &frame.decode()?)),
            kind => {
                let message = format!("{server} answered Hello with {kind:?}");
                return Err(Error::new(ErrorCode::PROTOCOL_VIOLATION, message));
            }
        };
        check_release(server, &ack)?;
        // Before the client takes this cluster for its own.
        if let Some(tunnel) = through {
            tunnel.check(&ack)?;
        }
        self.cluster.check(server, &ack, &mut receiver).await?;
        self.clock.observe(ack.now.micros(), asked);
        receiver.set_limits(RECEIVED);
        let (calls, waiting_calls) = mpsc::channel(REQUESTS_MAX);
        let link = Link::new(
            connection.clone(),
            remote,
            identity,
            &ack,
            calls,
            self.congested.clone(),
            self.executor.clone(),
        );
        let link = Arc::new(link);
        let keepalive = Duration::from_millis(u64::from(ack.keepalive_ms)).max(KEEPALIVE_MIN);
        let control = Control {
            link: Arc::clone(&link),
            sender,
            receiver,
            calls: waiting_calls,
            topology: Arc::clone(&self.topology),
            events: self.events.clone(),
            keepalive,
            clock: self.clock.clone(),
        };
        Ok(Dialled { link, ack, control })
    }

    fn hello(&self, identity: &Identity) -> Hello {
        // Brokers renew only the certificates that they can issue.
        let renewal = identity.role.as_ref().map_or(0, |_| FEATURE_CERTIFICATES);
        Hello {
            min_version: PROTOCOL_VERSION,
            max_version: PROTOCOL_VERSION,
            features: REQUIRED_FEATURES | FEATURE_CLUSTER_ID | renewal,
            sdk: Text::clipped(SDK),
            client_name: Text::clipped(&self.options.client_id),
            instance_id: self.instance,
            cluster: identity.cluster.as_deref().map(Text::clipped),
            max_frame: BATCH_BYTES_MAX,
            kinds: Bounded::clipped(KINDS.iter().map(|kind| match *kind {
                Kind::REPLY => (*kind, TaggedReply::VERSION),
                _ => (*kind, 1),
            })),
        }
    }

    /// Closes every connection, and waits until `is_sent` says that the close frames have left.
    pub(crate) async fn close(&self, is_sent: impl Fn() -> bool) {
        self.endpoints.close(&self.executor, is_sent).await;
        if let Some(tunnels) = &self.tunnels {
            tunnels.close(&self.executor).await;
        }
    }
}

/// Waits until the broker has answered the ClientHello.
async fn first_answer(
    mut connecting: quinn::Connecting,
    server: &str,
    attempt: &DialAttempt,
) -> Result<quinn::Connecting> {
    let answer = connecting.handshake_data().await;
    if !matches!(answer, Err(quinn::ConnectionError::TimedOut)) {
        attempt.note_answer();
    }
    let Err(reason) = answer else {
        return Ok(connecting);
    };

    let error = connection_error(server, &reason);
    if error.code() == ErrorCode::TOO_MANY_CONNECTIONS {
        attempt.note_shed();
    }
    Err(error)
}

fn check_release(server: &str, ack: &HelloAck) -> Result<()> {
    if ack.features & REQUIRED_FEATURES == REQUIRED_FEATURES {
        return Ok(());
    }
    let message = format!("{server} runs a version of Quorate before {OLDEST_RELEASE}");
    let help = format!("upgrade the brokers, or use a client of version {OLDEST_RELEASE}");
    Err(Error::new(ErrorCode::UNSUPPORTED_VERSION, message).with_help(help))
}

fn hello_rejected(server: &str, reject: &HelloReject) -> Error {
    let text = reject.text.as_str();
    let why = if text.is_empty() {
        reject.code.name()
    } else {
        text
    };
    let error = Error::new(reject.code, format!("{server} refused this client: {why}"));
    let error = error.with_retry_after_ms(reject.retry_after_ms);
    let (min, max) = (reject.min_version, reject.max_version);
    if !(min..=max).contains(&PROTOCOL_VERSION) {
        return error.with_help(format!(
            "the broker speaks protocol versions {min} to {max}, this client {PROTOCOL_VERSION}"
        ));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock::Clock;

    #[tokio::test]
    async fn refused_certificates_name_their_context() {
        let mut options = ClientOptions::default();
        for key in ["ca_file", "cert_file", "key_file"] {
            options.set_file(key, "/none/file.pem".into()).unwrap();
        }
        options.identity_origin = Some(Arc::from("context `dev` in /home/contexts.toml"));
        let events = EventBus::new();
        let dialer = Dialer::new(
            options,
            Environment::default(),
            ClusterClock::new(Clock::start(None)),
            InstanceId::new(1),
            Arc::new(Topology::new(events.clone())),
            events,
            ClientRuntime::current().unwrap(),
        );
        let error = dialer.identity().await.unwrap_err();
        assert_eq!(error.code(), ErrorCode::IDENTITY_FILES);
        assert!(error.to_string().contains("context `dev`"), "{error}");
        assert!(error.help().unwrap().contains("QUORATE_CONTEXT"), "{error}");
    }
}
