//! Loads the `[[identity]]` rules with the CAs in their files, and applies them to TLS chains.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::platform::is_lack_of_descriptors;
use quorate_net::{Purpose, RevocationLists};
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::sync::watch;

use crate::auth::{
    Certificate, Identified, IdentityRules, KnownCas, LoadedRule, RuleAuthority, TrustDomain,
};
use crate::clock::Clock;
use crate::config::{IdentityRule, read_cas};
use crate::transport::chain_problem::ChainProblem;
use crate::transport::handshake_error::HandshakeError;
use crate::transport::tls::TlsConfigError;
use crate::transport::trusted_cas::TrustedCas;

/// The rules in use. Clones share them.
pub(crate) type CurrentRules = watch::Sender<Arc<IdentityRules>>;

/// Why the CAs of a rule cannot be read or used.
type LoadError = Box<dyn std::error::Error>;

/// What the chains of rules are verified with.
pub(crate) struct RuleLoader<'a> {
    pub(crate) algorithms: rustls::crypto::WebPkiSupportedAlgorithms,
    pub(crate) clock: &'a Arc<dyn Clock>,
}

impl RuleLoader<'_> {
    /// Reads the `ca_file` of each rule. The error names the rule and the cause.
    pub(crate) fn load(
        &self,
        cluster: TrustDomain,
        rules: &[IdentityRule],
    ) -> Result<IdentityRules, TlsConfigError> {
        let load = |rule: &IdentityRule| {
            let file = rule.ca_file.as_deref();
            let authority = file.map(|path| self.authority("ca_file", path)).transpose();
            let refused = |cause: LoadError| {
                let reason = format!("[[identity]] ({}): {cause}", rule.source);
                if is_lack_of_descriptors(&*cause) {
                    TlsConfigError::NoDescriptors { reason }
                } else {
                    TlsConfigError::IdentityRules { reason }
                }
            };
            Ok(LoadedRule {
                authority: authority.map_err(refused)?,
                constrained: constrained_cas(rule).map_err(refused)?,
                rule: rule.clone(),
            })
        };
        let loaded: Result<_, TlsConfigError> = rules.iter().map(load).collect();
        Ok(IdentityRules::new(cluster, loaded?))
    }

    /// Verifies the chain in a PEM file against the CAs in `path`, which the setting `key` names.
    pub(crate) fn verify_pem(
        &self,
        key: &'static str,
        path: &Path,
        pem: &[u8],
    ) -> Result<(), String> {
        let chain = quorate_pem::certificates(pem).map_err(|error| error.to_string())?;
        let chain: Vec<&[u8]> = chain.iter().map(|der| &**der).collect();
        let authority = self
            .authority(key, path)
            .map_err(|error| error.to_string())?;
        authority.verify(&chain)
    }

    fn authority(
        &self,
        key: &'static str,
        path: &Path,
    ) -> Result<Box<dyn RuleAuthority>, LoadError> {
        let pem = read_cas(key, path)?;
        let path = path.display();
        let unusable =
            |cause: String| LoadError::from(format!("`{key}` {path} holds no usable CA: {cause}"));
        let certificates = quorate_pem::authorities(&pem);
        let mut certificates = certificates.map_err(|error| unusable(error.explained(&path)))?;
        certificates.sort_by(|left, right| left.as_ref().cmp(right.as_ref()));
        let mut content = Vec::new();
        for der in &certificates {
            let parsed = Certificate::parse(der).map_err(|error| unusable(error.to_string()))?;
            if !parsed.is_authority() && !parsed.is_self_issued() {
                let issuer = parsed.issuer();
                return Err(unusable(format!(
                    "one of its certificates is not that of a CA; use the certificate of its issuer, {issuer}"
                )));
            }
            content.extend_from_slice(der);
        }
        // The CAs of the port apply the revocation lists.
        let chains = TrustedCas::new(&certificates, self.algorithms, &RevocationLists::default());
        Ok(Box::new(FileAuthority {
            chains: chains.map_err(|error| unusable(error.to_string()))?,
            clock: Arc::clone(self.clock),
            content,
            key,
        }))
    }
}

/// The CAs with name constraints at which the chain of a certificate for this rule can end.
fn constrained_cas(rule: &IdentityRule) -> Result<Vec<Vec<u8>>, LoadError> {
    let own = rule.ca_file.iter().map(|path| ("ca_file", path));
    let trusted = rule.trusted_files.iter().map(|(key, path)| (*key, path));
    let mut found = Vec::new();
    for (key, path) in trusted.chain(own) {
        let pem = read_cas(key, path)?;
        let unusable =
            |error: quorate_pem::PemError| format!("`{key}`: {}", error.explained(path.display()));
        let certificates = quorate_pem::certificates(&pem).map_err(unusable)?;
        found.extend(KnownCas::parse(certificates.iter().map(|der| &der[..])).constrained());
    }
    Ok(found)
}

/// The CAs in one file.
#[derive(Debug)]
struct FileAuthority {
    chains: TrustedCas,
    clock: Arc<dyn Clock>,
    content: Vec<u8>,
    /// The setting that names the file.
    key: &'static str,
}

impl RuleAuthority for FileAuthority {
    fn verify(&self, chain: &[&[u8]]) -> Result<(), String> {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(*der)).collect();
        let (leaf, issuers) = chain.split_first().ok_or("it is empty")?;
        let now = UnixTime::since_unix_epoch(Duration::from_micros(self.clock.now_micros()));
        // Brokers have this purpose too, because they connect to each other.
        let verified = self.chains.verify(leaf, issuers, now, Purpose::Client);
        verified.map_err(|error| ChainProblem::of(&error, &chain, Purpose::Client, self.key).cause)
    }

    fn trusted_until(&self, chain: &[&[u8]]) -> Duration {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(*der)).collect();
        let now = UnixTime::since_unix_epoch(Duration::from_micros(self.clock.now_micros()));
        self.chains.trusted_until(&chain, now, Purpose::Client)
    }

    fn content(&self) -> &[u8] {
        &self.content
    }
}

/// The principal of a chain under the rules in use, and the holder's certificate.
pub(crate) fn identify(
    rules: &CurrentRules,
    chain: &[impl AsRef<[u8]>],
) -> Result<(Identified, Certificate), HandshakeError> {
    let leaf = chain.first().ok_or(HandshakeError::NoCertificate)?;
    let certificate = Certificate::parse(leaf.as_ref())?;
    let rules = Arc::clone(&rules.borrow());
    Ok((rules.of_certificate(&certificate, chain)?, certificate))
}
