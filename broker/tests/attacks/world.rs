//! A listener on loopback, and plain QUIC clients that connect to it.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ConnectionError, Endpoint};
use quorate_broker::auth::TrustDomain;
use quorate_broker::clock::Clock;
use quorate_broker::config::TlsMaterial;
use quorate_broker::transport::{
    BindError, BrokerTls, Connection, Crypto, EndpointParts, Limits, LinkSettings, Listener,
    ListenerConfig, Timings,
};
use quorate_protocol::ErrorCode;
use quorate_tests::ShiftedClock;
use rcgen::ExtendedKeyUsagePurpose;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{ClientConfig, RootCertStore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::authority::{Authority, Identity, Leaf};

/// The settings of a listener.
#[derive(Default)]
pub(crate) struct Setup {
    pub(crate) limits: Limits,
    pub(crate) timings: Timings,
    pub(crate) clock_shift_days: i64,
}

pub(crate) struct World {
    pub(crate) peer_authority: Authority,
    pub(crate) client_authority: Authority,
    pub(crate) listener: Arc<Listener>,
    pub(crate) tracker: TaskTracker,
}

impl World {
    pub(crate) fn start() -> Self {
        Self::with(Setup::default())
    }

    pub(crate) fn with(setup: Setup) -> Self {
        let peer_authority = Authority::new();
        let client_authority = Authority::new();
        let broker = broker_certificate(&peer_authority);
        let material = material(&peer_authority, &client_authority, &broker);
        let tracker = TaskTracker::new();
        let listener = listen(setup, material, &tracker).unwrap();
        Self {
            peer_authority,
            client_authority,
            listener: Arc::new(listener),
            tracker,
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// An ordinary client's identity.
    pub(crate) fn alice(&self) -> Identity {
        self.client_authority.client("spiffe://prod/client/alice")
    }

    /// The TLS configuration of an ordinary client.
    pub(crate) fn tls(&self, identity: Option<&Identity>) -> ClientConfig {
        self.tls_with(identity, aws_lc_rs::default_provider())
    }

    pub(crate) fn tls_with(
        &self,
        identity: Option<&Identity>,
        provider: CryptoProvider,
    ) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.peer_authority.certificate.clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots);
        let mut tls = match identity {
            Some(identity) => builder
                .with_client_auth_cert(identity.chain.clone(), identity.private_key())
                .unwrap(),
            None => builder.with_no_client_auth(),
        };
        tls.alpn_protocols = vec![b"quorate/1".to_vec()];
        tls
    }

    /// Connects. The test accepts the connection itself.
    pub(crate) async fn dial(&self, tls: ClientConfig) -> Result<Client, ConnectionError> {
        dial_from("127.0.0.1:0", self.address(), tls).await
    }

    /// Connects and accepts. Returns both sides.
    pub(crate) async fn connect(&self) -> (Client, Connection) {
        let client = self.dial(self.tls(Some(&self.alice()))).await.unwrap();
        let server = self.listener.accept().await.unwrap();
        (client, server)
    }

    /// Connects with a certificate that must be refused, and returns the refusal.
    pub(crate) async fn refusal(&self, identity: Option<&Identity>) -> Refusal {
        self.refusal_of(self.tls(identity)).await
    }

    pub(crate) async fn refusal_of(&self, tls: ClientConfig) -> Refusal {
        let told = async {
            match self.dial(tls).await {
                Ok(client) => client.connection.closed().await,
                Err(error) => error,
            }
        };
        tokio::select! {
            accepted = self.listener.accept() => panic!("accepted: {accepted:?}"),
            told = told => Refusal::from(told),
        }
    }
}

/// A plain QUIC client.
pub(crate) struct Client {
    pub(crate) endpoint: Endpoint,
    pub(crate) connection: quinn::Connection,
}

/// Why a client was refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// A TLS alert.
    Alert(u64),
    /// An error code of Quorate, and its text.
    Code(ErrorCode, String),
}

impl From<ConnectionError> for Refusal {
    fn from(error: ConnectionError) -> Self {
        match error {
            ConnectionError::ConnectionClosed(close) => {
                let code = u64::from(close.error_code);
                assert_eq!(code >> 8, 1, "not a TLS alert: {close}");
                assert!(!close.reason.is_empty(), "an alert comes with its reason");
                Self::Alert(code & 0xff)
            }
            ConnectionError::ApplicationClosed(close) => {
                let code = u16::try_from(close.error_code.into_inner()).unwrap();
                let text = String::from_utf8(close.reason.to_vec()).unwrap();
                Self::Code(ErrorCode::new(code), text)
            }
            other => panic!("neither alert nor code: {other}"),
        }
    }
}

pub(crate) fn broker_certificate(authority: &Authority) -> Identity {
    authority.issue(Leaf {
        usages: vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ],
        ..Leaf::named(&["spiffe://prod/broker/one"])
    })
}

pub(crate) fn material(peer: &Authority, client: &Authority, broker: &Identity) -> TlsMaterial {
    TlsMaterial {
        peer_ca: peer.pem.clone().into_bytes(),
        client_ca: client.pem.clone().into_bytes(),
        certificate: broker.pem.clone().into_bytes(),
        key: broker.key.serialize_pem().into_bytes(),
    }
}

pub(crate) fn listen(
    setup: Setup,
    material: TlsMaterial,
    tracker: &TaskTracker,
) -> Result<Listener, BindError> {
    let shift = setup.clock_shift_days * 86_400 * 1_000_000;
    let clock: Arc<dyn Clock> = ShiftedClock::by_micros(shift);
    let cluster = TrustDomain::parse("prod").unwrap();
    let tls = BrokerTls::load(
        &material,
        cluster.into(),
        Crypto::aws_lc(),
        Arc::clone(&clock),
    )?;
    let config = ListenerConfig {
        tls: Arc::new(tls),
        limits: setup.limits,
        timings: setup.timings,
    };
    let parts = EndpointParts {
        socket: UdpSocket::bind("127.0.0.1:0").unwrap().into(),
        clock,
        tracker: tracker.clone(),
        cancel: CancellationToken::new(),
        metrics: Arc::default(),
    };
    Listener::bind(config, LinkSettings::default(), parts)
}

pub(crate) async fn dial_from(
    local: &str,
    to: SocketAddr,
    tls: ClientConfig,
) -> Result<Client, ConnectionError> {
    let endpoint = Endpoint::client(local.parse().unwrap()).unwrap();
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    let connecting = endpoint.connect_with(config, to, "localhost").unwrap();
    Ok(Client {
        connection: connecting.await?,
        endpoint,
    })
}
