//! The TLS 1.3 configuration of both planes, from PEM text.
//!
//! Invariant: no session is resumed, because a resumed session would skip the certificate check.
//! There is no early data, no ticket, no session store and no key log.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quorate_net::{HandshakeVerifier, KEY_EXCHANGES, Purpose, RevocationLists, with_preferences};
use quorate_pem::PemError;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use thiserror::Error;

use crate::auth::{Certificate, IdentityRules, Principal, Role, TrustDomain};
use crate::clock::Clock;
use crate::config::{IdentityRule, TlsMaterial};
use crate::transport::chain_problem::ChainProblem;
use crate::transport::identity_rules::{CurrentRules, RuleLoader};
use crate::transport::plane::Plane;
use crate::transport::runtime::WallTime;
use crate::transport::trusted_cas::TrustedCas;
use crate::transport::verifier::{BrokerAuthority, ClientVerifier, PlaneCas};

/// The longest certificate chain in bytes: it must fit the handshake buffer of the other side.
const CHAIN_BYTES_MAX: usize = 8 * 1024;

/// Why the certificates of the configuration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TlsConfigError {
    /// A file is not the PEM it should be.
    #[error("`tls.{key}` holds no usable {what}: {reason}")]
    Pem {
        /// The configuration key that names the file.
        key: &'static str,
        /// What the file should hold.
        what: &'static str,
        /// The parser's message.
        reason: String,
    },
    /// The certificate chain is too long for a handshake.
    #[error(
        "the chain in `tls.cert_file` has {bytes} bytes, at most {CHAIN_BYTES_MAX} are allowed"
    )]
    ChainTooLong {
        /// Its length.
        bytes: usize,
    },
    /// Every client would refuse the certificate.
    #[error(
        "the certificate in `tls.cert_file` cannot be used: {reason}; issue one with `quorate cert issue broker NAME`"
    )]
    Unusable {
        /// Why.
        reason: String,
    },
    /// The certificate does not verify against `tls.peer_ca_file`.
    #[error("the certificate in `tls.cert_file` cannot be used: {reason}")]
    Chain {
        /// The cause and the next step.
        reason: String,
    },
    /// A revocation list is damaged, or of a kind that is not supported.
    #[error("`tls.crl_file` cannot be used: {reason}")]
    RevocationList {
        /// The cause and the next step.
        reason: String,
    },
    /// The certificate belongs to another broker.
    #[error(
        "the certificate in `tls.cert_file` belongs to broker {found}, but this one is {expected}; issue one with \
         `quorate cert issue broker {expected}`"
    )]
    OtherBroker {
        /// The name in the certificate.
        found: String,
        /// This broker's name.
        expected: String,
    },
    /// A development CA is used for a listener that other machines can reach.
    #[error(
        "`tls.peer_ca_file` is a development CA, whose brokers may listen on loopback addresses only; create other CAs with \
         `quorate cert init --cluster NAME --out DIR`"
    )]
    DevelopmentCa,
    /// The broker's own gateway would refuse the certificate.
    #[error(
        "the certificate in `tls.cert_file` does not name {host}, where the gateway connects to this broker; issue one with \
         `quorate cert issue broker NAME --san {host}`"
    )]
    HostMissing {
        /// The host at which clients reach the broker.
        host: String,
    },
    /// The file of an `[[identity]]` rule cannot be opened, because too many others are.
    #[error("{reason}")]
    NoDescriptors {
        /// The rule and the file.
        reason: String,
    },
    /// The `[[identity]]` rules cannot be used, or do not accept this broker's certificate.
    #[error("{reason}")]
    IdentityRules {
        /// The rule and the cause.
        reason: String,
    },
    /// The key does not belong to the certificate, or is of an unknown kind.
    #[error("`tls.key_file` does not fit `tls.cert_file`: {reason}")]
    KeyMismatch {
        /// The message from rustls.
        reason: String,
    },
    /// The cryptography provider does not support TLS 1.3 over QUIC.
    #[error("the cryptography provider is not usable: {reason}")]
    Provider {
        /// The message from rustls.
        reason: String,
    },
}

/// The cryptography behind TLS: suites and key exchanges, in order of preference.
#[derive(Clone, Debug)]
pub struct Crypto(Arc<CryptoProvider>);

impl Crypto {
    /// AWS-LC: AES-128-GCM first, the cheapest on CPUs with AES instructions; key exchange with
    /// X25519MLKEM768, or with X25519 for clients without it.
    #[must_use]
    pub fn aws_lc() -> Self {
        Self::of(quorate_net::with_fast_packets(aws_lc_rs::default_provider()))
    }

    /// Another provider, with the same preferences among the suites and key exchanges it has.
    #[must_use]
    pub fn of(provider: CryptoProvider) -> Self {
        let mut provider = with_preferences(provider);
        provider
            .kx_groups
            .retain(|group| KEY_EXCHANGES.contains(&group.name()));
        Self(Arc::new(provider))
    }

    /// Reads the CAs of identity rules.
    pub(crate) fn load_rules(
        &self,
        cluster: TrustDomain,
        rules: &[IdentityRule],
        clock: &Arc<dyn Clock>,
    ) -> Result<IdentityRules, TlsConfigError> {
        self.rule_loader(clock).load(cluster, rules)
    }

    pub(crate) fn rule_loader<'a>(&self, clock: &'a Arc<dyn Clock>) -> RuleLoader<'a> {
        let algorithms = self.0.signature_verification_algorithms;
        RuleLoader { algorithms, clock }
    }
}

/// This broker's certificate and key, and the cryptography and clock to check others with.
#[derive(Debug)]
pub(crate) struct BrokerIdentity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    crypto: Crypto,
    clock: Arc<dyn Clock>,
    principal: Principal,
    rules: CurrentRules,
    lists: RevocationLists,
}

impl BrokerIdentity {
    /// Reads the certificate and the key, and checks them as clients and other brokers do.
    pub(crate) fn load(
        material: &TlsMaterial,
        rules: &CurrentRules,
        crypto: &Crypto,
        clock: &Arc<dyn Clock>,
        lists: &RevocationLists,
    ) -> Result<Self, TlsConfigError> {
        let chain = certificates("cert_file", &material.certificate)?;
        check_own(&chain, material, crypto, clock.as_ref(), lists)?;
        let in_use = Arc::clone(&rules.borrow());
        let principal = own_principal(&chain, &in_use)?;
        let key = quorate_pem::private_key(&material.key)
            .map_err(|error| unreadable("key_file", "private key", error))?;
        Ok(Self {
            chain,
            key,
            crypto: crypto.clone(),
            clock: clock.clone(),
            principal,
            rules: rules.clone(),
            lists: lists.clone(),
        })
    }

    /// This broker's certificate, and the intermediate CAs after it.
    pub(crate) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    /// The name in this broker's certificate.
    pub(crate) fn name(&self) -> &str {
        self.principal.name()
    }

    /// The verifier of the certificates that other programs present on a port.
    pub(crate) fn client_verifier(
        &self,
        plane: Plane,
        material: &TlsMaterial,
    ) -> Result<ClientVerifier, TlsConfigError> {
        let brokers = self.verifier("peer_ca_file", &material.peer_ca)?;
        let cas = match plane {
            Plane::Client => PlaneCas {
                chains: self.verifier("client_ca_file", &material.client_ca)?,
                brokers: Some(BrokerAuthority {
                    rules: self.rules.clone(),
                    chains: brokers,
                }),
            },
            Plane::Peer => PlaneCas {
                chains: brokers,
                brokers: None,
            },
        };
        Ok(ClientVerifier::mandatory(cas))
    }

    fn time(&self) -> Arc<WallTime> {
        Arc::new(WallTime(self.clock.clone()))
    }

    fn verifier(&self, key: &'static str, pem: &[u8]) -> Result<TrustedCas, TlsConfigError> {
        trusted_cas(key, pem, &self.crypto, &self.lists)
    }
}

/// When a certificate and the intermediate CAs after it are valid, since the Unix epoch.
pub(crate) fn chain_validity(chain: &[CertificateDer<'_>]) -> RangeInclusive<Duration> {
    let parsed = chain.iter().filter_map(|der| Certificate::parse(der).ok());
    // Verifiers go by their own copy of a root.
    let counted = parsed
        .enumerate()
        .filter(|(place, certificate)| *place == 0 || !certificate.is_self_issued());
    let always = Duration::ZERO..=Duration::MAX;
    counted.fold(always, |valid, (_, certificate)| {
        (*valid.start()).max(certificate.not_before())..=(*valid.end()).min(certificate.not_after())
    })
}

/// The TLS configuration of the accepting side.
/// The second is the same for tunnels over TCP.
pub(crate) fn server_config(
    plane: Plane,
    identity: &BrokerIdentity,
    verifier: Arc<ClientVerifier>,
) -> Result<(QuicServerConfig, ServerConfig), TlsConfigError> {
    let mut config = ServerConfig::builder_with_details(identity.crypto.0.clone(), identity.time())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| provider_error(&error))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(identity.chain.clone(), identity.key.clone_key())
        .map_err(|error| mismatch(&error))?;
    config.alpn_protocols = vec![plane.alpn().to_vec()];
    config.ignore_client_order = true;
    config.max_early_data_size = 0;
    config.send_half_rtt_data = false;
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    let mut tunnel = config.clone();
    tunnel.alpn_protocols = vec![quorate_net::tunnel::ALPN.to_vec()];
    let quic = QuicServerConfig::try_from(config).map_err(|error| TlsConfigError::Provider {
        reason: error.to_string(),
    })?;
    Ok((quic, tunnel))
}

/// The TLS configuration of the dialling side of the peer plane. It accepts any certificate of the
/// peer CA, at any address. The name of the broker is checked after the handshake.
pub(crate) fn dial_config(
    identity: &BrokerIdentity,
    material: &TlsMaterial,
) -> Result<QuicClientConfig, TlsConfigError> {
    let cas = identity.verifier("peer_ca_file", &material.peer_ca)?;
    let mut config = ClientConfig::builder_with_details(identity.crypto.0.clone(), identity.time())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| provider_error(&error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(HandshakeVerifier::mandatory(cas)))
        .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())
        .map_err(|error| mismatch(&error))?;
    config.alpn_protocols = vec![Plane::Peer.alpn().to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    config.enable_sni = false;
    QuicClientConfig::try_from(config).map_err(|error| TlsConfigError::Provider {
        reason: error.to_string(),
    })
}

/// Checks this broker's own certificate at the start, rather than have every client refuse it
/// later.
fn check_own(
    chain: &[CertificateDer<'static>],
    material: &TlsMaterial,
    crypto: &Crypto,
    clock: &dyn Clock,
    lists: &RevocationLists,
) -> Result<(), TlsConfigError> {
    let bytes = chain.iter().map(|certificate| certificate.len()).sum();
    if bytes > CHAIN_BYTES_MAX {
        return Err(TlsConfigError::ChainTooLong { bytes });
    }
    let Some((leaf, intermediates)) = chain.split_first() else {
        return Err(unusable("the file is empty"));
    };
    let now = UnixTime::since_unix_epoch(Duration::from_micros(clock.now_micros()));
    let issuers = trusted_cas("peer_ca_file", &material.peer_ca, crypto, lists)?;
    for purpose in [Purpose::Server, Purpose::Client] {
        issuers
            .verify(leaf, intermediates, now, purpose)
            .map_err(|error| TlsConfigError::Chain {
                reason: ChainProblem::of(&error, chain, purpose, "`tls.peer_ca_file`").to_string(),
            })?;
    }
    Ok(())
}

/// The broker that this broker's own chain names under these rules.
pub(crate) fn own_principal(
    chain: &[CertificateDer<'static>],
    rules: &IdentityRules,
) -> Result<Principal, TlsConfigError> {
    let leaf = chain.first().ok_or_else(|| unusable("the file is empty"))?;
    let certificate = Certificate::parse(leaf).map_err(unusable)?;
    let reason = match rules.of_certificate(&certificate, chain) {
        Ok(found) if found.principal.role() == Role::Broker => return Ok(found.principal),
        Ok(found) => format!("{} is not a broker", found.principal),
        Err(error) => error.to_string(),
    };
    Err(if rules.is_empty() {
        unusable(reason)
    } else {
        TlsConfigError::IdentityRules {
            reason: format!(
                "the certificate in `tls.cert_file` names no broker: {reason}; the first [[identity]] rule that applies to it \
                 must give broker/NAME"
            ),
        }
    })
}

/// The certificates that the other side has presented, its own first.
pub(crate) fn certificate_chain(quinn: &quinn::Connection) -> Option<Vec<CertificateDer<'static>>> {
    let chain = quinn.peer_identity()?.downcast().ok()?;
    Some(*chain)
}

/// The public key of the holder of a chain.
pub(crate) fn public_key(chain: &[CertificateDer<'_>]) -> Option<Vec<u8>> {
    let parsed = webpki::anchor_from_trusted_cert(chain.first()?).ok()?;
    Some(parsed.subject_public_key_info.to_vec())
}

fn certificates(
    key: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    quorate_pem::certificates(pem).map_err(|error| unreadable(key, "certificate", error))
}

fn unreadable(key: &'static str, what: &'static str, error: PemError) -> TlsConfigError {
    TlsConfigError::Pem {
        key,
        what,
        reason: error.explained("FILE"),
    }
}

fn trusted_cas(
    key: &'static str,
    pem: &[u8],
    crypto: &Crypto,
    lists: &RevocationLists,
) -> Result<TrustedCas, TlsConfigError> {
    let found =
        quorate_pem::authorities(pem).map_err(|error| unreadable(key, "CA bundle", error))?;
    let algorithms = crypto.0.signature_verification_algorithms;
    TrustedCas::new(&found, algorithms, lists).map_err(|error| TlsConfigError::Pem {
        key,
        what: "authority certificate",
        reason: error.to_string(),
    })
}

fn unusable(reason: impl ToString) -> TlsConfigError {
    TlsConfigError::Unusable {
        reason: reason.to_string(),
    }
}

fn mismatch(error: &rustls::Error) -> TlsConfigError {
    TlsConfigError::KeyMismatch {
        reason: error.to_string(),
    }
}

fn provider_error(error: &rustls::Error) -> TlsConfigError {
    TlsConfigError::Provider {
        reason: error.to_string(),
    }
}
