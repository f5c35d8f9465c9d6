//! Decides whether a certificate chain is trusted, for both QUIC ports and for the gateway: by its
//! CAs, their expiry, the revocation lists and the identity rules.
//!
//! Invariant: a verdict holds until its time of expiry or the next change of these, and whatever
//! keeps a connection open asks again then.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::Purpose;
use quorate_net::tunnel::RelayTls;
use quorate_protocol::ErrorCode;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::audit::CredentialOrigin;
use crate::auth::{Authorizer, Certificate, Credential, Principal, PrincipalKey, Requester};
use crate::clock::Clock;
use crate::transport::broker_tls::BrokerTls;
use crate::transport::handshake_error::HandshakeError;
use crate::transport::open_connections::ChainVerdict;
use crate::transport::plane::Plane;
use crate::transport::shared_connection::SharedConnection;
use crate::transport::tls::certificate_chain;

/// Time between two looks at the clock. Timers do not follow the wall clock when it is set.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a QUIC connection outlasts its chain. A client's session ends in order before that, and
/// a broker transfers its leaderships.
const EXPIRY_GRACE: Duration = Duration::from_secs(5);

/// The longest time for which a connection between brokers or a tunnel outlasts its chain.
pub const EXPIRY_DELAY_MAX: Duration = EXPIRY_GRACE.saturating_add(INTERVAL);

/// A chain that is trusted.
#[derive(Debug)]
pub struct TrustedChain {
    /// The principal that it names.
    pub principal: Principal,
    /// The holder's certificate.
    pub certificate: Certificate,
    /// The certificate as the audit log names it; `None` without identity rules.
    pub origin: Option<CredentialOrigin>,
    /// The last Unix time at which the certificate and all CAs above it are valid.
    pub until: Duration,
    version: u64,
}

impl TrustedChain {
    pub(crate) const fn verdict(&self) -> ChainVerdict {
        let (version, until) = (self.version, self.until);
        ChainVerdict { version, until }
    }

    fn credential(&self) -> Credential<'_> {
        Credential {
            principal: &self.principal,
            issued: Some(self.certificate.issued()),
            serial: self.certificate.serial(),
        }
    }
}

/// Why a chain is not trusted.
#[derive(Clone, Debug)]
pub struct Distrust {
    /// The code to close its connection with.
    pub code: ErrorCode,
    /// The cause and the next step.
    pub text: String,
}

impl Distrust {
    fn of(error: &HandshakeError, plane: Plane) -> Self {
        let Some((code, text)) = error.close_message(plane) else {
            unreachable!("the check of a chain follows a complete handshake");
        };
        Self { code, text }
    }

    /// After this code a client connects again at once, and learns whether its present files are
    /// accepted. After a rejection it waits.
    const fn outdated(text: String) -> Self {
        let code = ErrorCode::SESSION_EXPIRED;
        Self { code, text }
    }

    fn expired() -> Self {
        Self::outdated("the certificate or a CA above it has expired".to_owned())
    }
}

impl BrokerTls {
    /// The decision. `purpose`: that of the side which has presented the chain.
    pub(crate) fn check_chain(
        &self,
        chain: &[impl AsRef<[u8]>],
        plane: Plane,
        purpose: Purpose,
    ) -> Result<TrustedChain, HandshakeError> {
        // Read first, so that a change during the check makes the verdict outdated.
        let version = self.trust_version();
        let (set, rules) = (self.current(), Arc::clone(&self.rules().borrow()));
        let chain: Vec<&[u8]> = chain.iter().map(AsRef::as_ref).collect();
        let parts: Vec<_> = chain.iter().copied().map(CertificateDer::from).collect();
        let (leaf, issuers) = parts.split_first().ok_or(HandshakeError::NoCertificate)?;
        let certificate = Certificate::parse(leaf)?;
        let found = rules.of_certificate(&certificate, &chain)?;
        let cas = set
            .accept(plane)
            .verifier
            .policy()
            .cas_of(found.principal.role());
        let now = UnixTime::since_unix_epoch(self.wall_time());
        let verified = cas.verify(leaf, issuers, now, purpose);
        verified.map_err(HandshakeError::Chain)?;
        self.ca_usage()
            .record(&found.principal, &certificate, &chain);
        let until = cas.trusted_until(&parts, now, purpose);
        Ok(TrustedChain {
            until: until.min(rules.trusted_until(&found, &chain)),
            origin: found.origin(&certificate),
            principal: found.principal,
            certificate,
            version,
        })
    }

    /// Decides again on the chain of an open connection, whose principal cannot change.
    fn check_again(
        &self,
        chain: &[impl AsRef<[u8]>],
        plane: Plane,
        purpose: Purpose,
        principal: PrincipalKey,
    ) -> Result<TrustedChain, Distrust> {
        match self.check_chain(chain, plane, purpose) {
            Ok(trusted) if trusted.principal.key() == principal => Ok(trusted),
            Ok(other) => Err(Distrust::outdated(format!(
                "the identity rules have changed: the certificate names {}",
                other.principal
            ))),
            Err(error) => Err(Distrust::of(&error, plane)),
        }
    }

    /// Closes the QUIC connections whose chains are no longer trusted. Never returns.
    ///
    /// A chain must have expired by `cluster_time` too, so that a jump of this machine's clock does
    /// not cut the broker off.
    pub(crate) async fn follow_trust(self: Arc<Self>, cluster_time: Arc<dyn Clock>) {
        let mut lists = self.revocation_lists().changes();
        // They may have changed before this task has started.
        lists.mark_changed();
        loop {
            let changed = self.trust_changed();
            let now = Duration::from_micros(cluster_time.now_micros()).min(self.wall_time());
            // This includes the handshakes that were in progress during a change.
            for (plane, connection) in self.outdated_connections(now) {
                self.close_unless_trusted(&connection, plane, now);
                // Thousands of signatures take longer than Raft's heartbeats can wait.
                tokio::task::yield_now().await;
            }
            tokio::select! {
                biased;
                Ok(()) = lists.changed() => self.note_trust_change(),
                () = changed => {}
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    }

    /// One round of [`Self::follow_trust`], without pauses.
    pub(crate) fn close_untrusted(&self) {
        let now = self.wall_time();
        for (plane, connection) in self.outdated_connections(now) {
            self.close_unless_trusted(&connection, plane, now);
        }
    }

    fn outdated_connections(&self, now: Duration) -> Vec<(Plane, Arc<SharedConnection>)> {
        let version = self.trust_version();
        let of_plane = |plane| {
            let open = self.open_connections(plane).all().into_iter();
            let outdated = open.filter(|connection| {
                let verdict = *connection.verdict.lock();
                (verdict.version != version || is_past_grace(verdict.until, now))
                    && connection.quinn.close_reason().is_none()
            });
            outdated.map(|connection| (plane, connection)).collect()
        };
        let both: [Vec<_>; 2] = [Plane::Peer, Plane::Client].map(of_plane);
        both.concat()
    }

    fn close_unless_trusted(&self, connection: &SharedConnection, plane: Plane, now: Duration) {
        let until = connection.verdict.lock().until;
        let checked = if is_past_grace(until, now) {
            Err(Distrust::expired())
        } else {
            let chain = certificate_chain(&connection.quinn).unwrap_or_default();
            let purpose = match connection.quinn.side() {
                quinn::Side::Client => Purpose::Server,
                quinn::Side::Server => Purpose::Client,
            };
            self.check_again(&chain, plane, purpose, connection.principal)
        };
        match checked {
            Ok(trusted) => *connection.verdict.lock() = trusted.verdict(),
            Err(Distrust { code, text }) => {
                let remote = connection.quinn.remote_address();
                tracing::info!(%remote, reason = text, "disconnecting: the certificate is no longer trusted");
                connection.close(code, &text);
            }
        }
    }
}

fn is_past_grace(until: Duration, now: Duration) -> bool {
    now.saturating_sub(until) > EXPIRY_GRACE
}

/// The decisions of the client port, for the connections of the gateway.
#[derive(Clone, Debug)]
pub struct Trust {
    tls: Arc<BrokerTls>,
    authorizer: Arc<Authorizer>,
}

impl Trust {
    pub(crate) const fn new(tls: Arc<BrokerTls>, authorizer: Arc<Authorizer>) -> Self {
        Self { tls, authorizer }
    }

    /// Decides on a chain of DER certificates, the holder's first. The caller checks the
    /// revocations of the cluster.
    ///
    /// # Errors
    /// It is not trusted.
    pub fn check_chain(&self, chain: &[impl AsRef<[u8]>]) -> Result<TrustedChain, Distrust> {
        let checked = self.tls.check_chain(chain, Plane::Client, Purpose::Client);
        checked.map_err(|error| Distrust::of(&error, Plane::Client))
    }

    /// Like [`Self::check_chain`], with the revocations of the cluster.
    ///
    /// # Errors
    /// It is not trusted, or was revoked.
    pub fn check(&self, chain: &[impl AsRef<[u8]>]) -> Result<TrustedChain, Distrust> {
        let trusted = self.check_chain(chain)?;
        self.check_revocation(&trusted)?;
        Ok(trusted)
    }

    /// Like [`Self::check`], for a new tunnel. A revocation is counted and audited.
    ///
    /// # Errors
    /// It is not trusted, or was revoked.
    pub fn admit_tunnel(&self, chain: &[Vec<u8>], from: SocketAddr) -> Result<Principal, Distrust> {
        let trusted = self.check_chain(chain)?;
        if self.authorizer.lacks_join_token(&trusted.principal) {
            // Retryable, because another broker may have created it a moment ago.
            return Err(Distrust {
                code: ErrorCode::STALE_TOPOLOGY,
                text: "the join token was withdrawn, or this broker has not received it yet".into(),
            });
        }
        let who = Requester {
            from: Some(from),
            via: "tunnel",
            ..Requester::over_http(&trusted.principal)
        };
        let requester = self.authorizer.about(who, trusted.origin.as_ref());
        let admitted = requester.admit(trusted.credential());
        admitted.map_err(|revoked| Distrust {
            code: ErrorCode::REVOKED,
            text: revoked.to_string(),
        })?;
        Ok(trusted.principal)
    }

    /// The TLS configuration for a new tunnel.
    #[must_use]
    pub fn tunnel_tls(&self) -> RelayTls {
        Arc::clone(&self.tls.current().accept(Plane::Client).tunnel)
    }

    fn check_revocation(&self, trusted: &TrustedChain) -> Result<(), Distrust> {
        let checked = self.authorizer.check_revocation(trusted.credential());
        checked.map_err(|revoked| Distrust {
            code: ErrorCode::REVOKED,
            text: revoked.to_string(),
        })
    }

    /// Resolves when [`Self::check`] refuses a chain, or gives it another principal. Cancel-safe.
    pub async fn until_refused(&self, chain: &[impl AsRef<[u8]> + Sync]) -> Distrust {
        let Err(distrust) = self.hold(chain).await;
        distrust
    }

    async fn hold(
        &self,
        chain: &[impl AsRef<[u8]> + Sync],
    ) -> Result<std::convert::Infallible, Distrust> {
        let mut trusted = self.check_chain(chain)?;
        loop {
            // Created before the checks, so that no change is missed.
            let (of_chains, of_cluster) = (self.changed(), self.authorizer.changed());
            if is_past_grace(trusted.until, self.tls.wall_time()) {
                return Err(Distrust::expired());
            }
            if trusted.version != self.version() {
                trusted = self.tls.check_again(
                    chain,
                    Plane::Client,
                    Purpose::Client,
                    trusted.principal.key(),
                )?;
            }
            self.check_revocation(&trusted)?;
            tokio::select! {
                () = of_chains => {}
                () = of_cluster => {}
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    }

    /// Changes whenever [`Self::check_chain`] may decide otherwise, except by expiry.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.tls.trust_version()
    }

    /// Resolves at the next change of [`Self::version`].
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.tls.trust_changed()
    }

    /// The CAs of clients that are in use, as PEM.
    #[must_use]
    pub fn client_cas(&self) -> Vec<u8> {
        self.tls.current().client_ca.clone()
    }

    pub(crate) const fn tls(&self) -> &Arc<BrokerTls> {
        &self.tls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_outlasts_its_chain_only_by_the_grace() {
        let until = Duration::from_secs(100);
        assert!(!is_past_grace(until, Duration::ZERO));
        assert!(!is_past_grace(until, until + EXPIRY_GRACE));
        assert!(is_past_grace(until, until + EXPIRY_GRACE + INTERVAL));
    }
}
