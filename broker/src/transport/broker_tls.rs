//! This broker's certificates and CAs, which can be reloaded at runtime.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quorate_net::{Purpose, RevocationLists};
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::sync::watch;

use crate::auth::{CaUsage, Certificate, IdentityRules};
use crate::clock::Clock;
use crate::config::{IdentityRule, TlsMaterial};
use crate::transport::identity_rules::CurrentRules;
use crate::transport::open_connections::OpenConnections;
use crate::transport::plane::Plane;
use crate::transport::tls;
use crate::transport::tls::{BrokerIdentity, Crypto, TlsConfigError};
use crate::transport::verifier::ClientVerifier;

/// The certificates that both ports use.
pub struct BrokerTls {
    rules: CurrentRules,
    /// Held while the rules are replaced, so that a poll of their files cannot undo a reload.
    replacing_rules: Mutex<()>,
    crypto: Crypto,
    clock: Arc<dyn Clock>,
    name: String,
    /// The first private key. The keys of stateless resets are derived from it.
    first_key: Vec<u8>,
    current: watch::Sender<Arc<TlsSet>>,
    lists: RevocationLists,
    /// Increases with each change of the CAs, the revocation lists or the rules.
    trust_version: watch::Sender<u64>,
    clients: Arc<OpenConnections>,
    peers: Arc<OpenConnections>,
    ca_usage: Arc<CaUsage>,
}

/// The TLS configuration for new connections.
pub(crate) struct TlsSet {
    client: AcceptTls,
    peer: AcceptTls,
    pub(crate) dial: Arc<QuicClientConfig>,
    validity: RangeInclusive<Duration>,
    pub(crate) own_chain: Vec<CertificateDer<'static>>,
    /// The validity of the CA that ends first, in the file of peer CAs and in that of client CAs.
    pub(crate) first_ending_cas: [Option<RangeInclusive<Duration>>; 2],
    /// The CAs of clients, as PEM.
    pub(crate) client_ca: Vec<u8>,
}

/// The TLS configuration and the verifier of one port.
pub(crate) struct AcceptTls {
    pub(crate) config: Arc<QuicServerConfig>,
    /// The gateway accepts tunnels with that of the client port.
    pub(crate) tunnel: Arc<rustls::ServerConfig>,
    pub(crate) verifier: Arc<ClientVerifier>,
}

impl fmt::Debug for BrokerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerTls")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl BrokerTls {
    /// Checks the certificates as clients and other brokers do.
    ///
    /// # Errors
    /// The certificates cannot be used.
    pub fn load(
        material: &TlsMaterial,
        rules: IdentityRules,
        crypto: Crypto,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, TlsConfigError> {
        let rules = watch::Sender::new(Arc::new(rules));
        let lists = RevocationLists::default();
        let identity = BrokerIdentity::load(material, &rules, &crypto, &clock, &lists)?;
        let current = watch::Sender::new(Arc::new(TlsSet::new(&identity, material)?));
        let ca_usage = Arc::new(CaUsage::default());
        ca_usage.set_trusted([&material.peer_ca, &material.client_ca]);
        Ok(Self {
            name: identity.name().to_owned(),
            first_key: material.key.clone(),
            rules,
            replacing_rules: Mutex::default(),
            crypto,
            clock,
            current,
            lists,
            trust_version: watch::Sender::new(0),
            clients: Arc::default(),
            peers: Arc::default(),
            ca_usage,
        })
    }

    /// Uses other certificates for new connections, and closes the open ones that these do not
    /// accept.
    ///
    /// # Errors
    /// The certificates cannot be used, or name another broker. The present ones stay in use.
    pub fn replace(&self, material: &TlsMaterial) -> Result<(), TlsConfigError> {
        self.use_certificates(material)?;
        self.close_untrusted();
        Ok(())
    }

    /// Like [`Self::replace`], but leaves the open connections to [`Self::follow_trust`].
    pub(crate) fn use_certificates(&self, material: &TlsMaterial) -> Result<(), TlsConfigError> {
        let identity = BrokerIdentity::load(
            material,
            &self.rules,
            &self.crypto,
            &self.clock,
            &self.lists,
        )?;
        if identity.name() != self.name {
            return Err(TlsConfigError::OtherBroker {
                found: identity.name().to_owned(),
                expected: self.name.clone(),
            });
        }
        let set = Arc::new(TlsSet::new(&identity, material)?);
        self.ca_usage
            .set_trusted([&material.peer_ca, &material.client_ca]);
        self.current.send_replace(set);
        self.note_trust_change();
        Ok(())
    }

    /// Uses these identity rules, or with `None` the present ones, with the CAs that their files
    /// have now. After an error, nothing has changed.
    pub(crate) fn replace_rules(&self, new: Option<&[IdentityRule]>) -> Result<(), TlsConfigError> {
        let _replacing = self.replacing_rules.lock();
        let old = Arc::clone(&self.rules.borrow());
        let configured = new.map_or_else(|| old.configured(), <[_]>::to_vec);
        let cluster = old.cluster().clone();
        let rules = self.crypto.load_rules(cluster, &configured, &self.clock)?;
        let is_changed = rules.hash() != old.hash();
        if is_changed {
            let own = tls::own_principal(&self.current().own_chain, &rules)?;
            if own.name() != self.name {
                let (found, expected) = (own.name(), &self.name);
                let reason = format!(
                    "the [[identity]] rules map the certificate in `tls.cert_file` to broker {found}, but this one is {expected}"
                );
                return Err(TlsConfigError::IdentityRules { reason });
            }
        }
        // Equal rules may still have other paths.
        self.rules.send_if_modified(|current| {
            *current = Arc::new(rules);
            is_changed
        });
        if is_changed {
            self.note_trust_change();
        }
        Ok(())
    }

    /// Has every open connection of QUIC and HTTP checked again.
    pub(crate) fn note_trust_change(&self) {
        self.trust_version.send_modify(|version| *version += 1);
    }

    pub(crate) fn trust_version(&self) -> u64 {
        *self.trust_version.borrow()
    }

    /// Resolves at the next call of [`Self::note_trust_change`].
    pub(crate) fn trust_changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut version = self.trust_version.subscribe();
        async move {
            if version.changed().await.is_err() {
                // The broker has stopped.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The Unix time by which certificates are verified.
    pub(crate) fn wall_time(&self) -> Duration {
        Duration::from_micros(self.clock.now_micros())
    }

    /// Whether the revocation lists refuse this broker's own certificate.
    pub(crate) fn is_revoked(&self) -> bool {
        let set = self.current();
        let now = UnixTime::since_unix_epoch(self.wall_time());
        let verifier = &set.peer.verifier.policy().chains;
        self.lists.current().concerns(&set.own_chain)
            && set.own_chain.split_first().is_some_and(|(leaf, issuers)| {
                let verified = verifier.verify(leaf, issuers, now, Purpose::Client);
                matches!(verified, Err(webpki::Error::CertRevoked))
            })
    }

    /// The lists that the verifiers of both ports follow.
    pub(crate) const fn revocation_lists(&self) -> &RevocationLists {
        &self.lists
    }

    /// When this broker's certificate and the intermediate CAs after it are valid, since the Unix
    /// epoch.
    #[must_use]
    pub fn validity(&self) -> RangeInclusive<Duration> {
        self.current().validity.clone()
    }

    pub(crate) const fn ca_usage(&self) -> &Arc<CaUsage> {
        &self.ca_usage
    }

    pub(crate) const fn rules(&self) -> &CurrentRules {
        &self.rules
    }

    /// The name in this broker's certificate.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn first_key(&self) -> &[u8] {
        &self.first_key
    }

    pub(crate) fn current(&self) -> Arc<TlsSet> {
        Arc::clone(&self.current.borrow())
    }

    /// Notified when the certificates are replaced.
    pub(crate) fn changes(&self) -> watch::Receiver<Arc<TlsSet>> {
        self.current.subscribe()
    }

    pub(crate) const fn open_connections(&self, plane: Plane) -> &Arc<OpenConnections> {
        match plane {
            Plane::Client => &self.clients,
            Plane::Peer => &self.peers,
        }
    }
}

/// The validity of the certificate that ends first, of those in a PEM text that can be parsed.
fn first_ending(pem: &[u8]) -> Option<RangeInclusive<Duration>> {
    let listed = quorate_pem::certificates(pem).ok()?;
    let parsed = listed.iter().filter_map(|der| Certificate::parse(der).ok());
    let first = parsed.min_by_key(Certificate::not_after)?;
    Some(first.not_before()..=first.not_after())
}

impl TlsSet {
    fn new(identity: &BrokerIdentity, material: &TlsMaterial) -> Result<Self, TlsConfigError> {
        let accept = |plane| {
            let verifier = Arc::new(identity.client_verifier(plane, material)?);
            let (quic, tunnel) = tls::server_config(plane, identity, Arc::clone(&verifier))?;
            Ok(AcceptTls {
                config: Arc::new(quic),
                tunnel: Arc::new(tunnel),
                verifier,
            })
        };
        Ok(Self {
            client: accept(Plane::Client)?,
            peer: accept(Plane::Peer)?,
            dial: Arc::new(tls::dial_config(identity, material)?),
            validity: tls::chain_validity(identity.chain()),
            own_chain: identity.chain().to_vec(),
            first_ending_cas: [&material.peer_ca, &material.client_ca].map(|pem| first_ending(pem)),
            client_ca: material.client_ca.clone(),
        })
    }

    pub(crate) const fn accept(&self, plane: Plane) -> &AcceptTls {
        match plane {
            Plane::Client => &self.client,
            Plane::Peer => &self.peer,
        }
    }
}
