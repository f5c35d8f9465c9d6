//! Records which clients depend on a CA that is being replaced, and how long certificates last.
//!
//! The cluster has no list of its certificates, so each broker records those that it accepts or
//! issues. Nothing is stored on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use crate::auth::certificate::Certificate;
use crate::auth::identity::{Principal, Role};
use crate::auth::known_cas::has_issued;

/// Certificates that are recorded with their principals, which takes a few megabytes.
const HOLDERS_MAX: usize = 10_000;

/// What this broker knows about the certificates of its clients.
///
/// The public `CertificateAuthority` holds it and is unwind-safe. A panic leaves each entry valid.
#[derive(Debug, Default)]
pub(crate) struct CaUsage(AssertUnwindSafe<Mutex<RecordedUsage>>);

#[derive(Debug, Default)]
struct RecordedUsage {
    old_cas: Vec<OldCa>,
    longest_lifetime: Duration,
}

/// A trusted CA that has a replacement in its file.
#[derive(Debug)]
struct OldCa {
    der: Arc<[u8]>,
    /// The Unix time at which the certificate of each holder expires.
    holders: BTreeMap<KeyHolder, Duration>,
    /// The last expiry of the certificates beyond [`HOLDERS_MAX`].
    unrecorded_until: Option<Duration>,
}

/// Several programs may share a principal. Each has its own key, which a renewal keeps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyHolder {
    principal: Arc<str>,
    public_key: Vec<u8>,
}

/// The clients with a valid certificate of an old CA.
#[derive(Debug, Default)]
pub(crate) struct OldCaClients {
    pub(crate) principals: BTreeSet<Arc<str>>,
    /// Whether there are more than were recorded.
    pub(crate) is_incomplete: bool,
}

impl CaUsage {
    /// Takes the contents of the files of trusted CAs, as PEM.
    pub(crate) fn set_trusted(&self, files: [&[u8]; 2]) {
        let mut found: BTreeSet<_> = files.into_iter().flat_map(replaced_in).collect();
        let old_cas = &mut self.0.lock().old_cas;
        old_cas.retain(|known| found.remove(&known.der));
        old_cas.extend(found.into_iter().map(OldCa::new));
    }

    /// The old CA that has issued a certificate of this chain (DER).
    pub(crate) fn old_issuer(&self, chain: &[impl AsRef<[u8]>]) -> Option<Arc<[u8]>> {
        let usage = self.0.lock();
        let old_cas: Vec<_> = usage.old_cas.iter().map(|ca| Arc::clone(&ca.der)).collect();
        // Other handshakes must not wait for the signatures.
        drop(usage);
        old_cas.into_iter().find(|der| {
            let mut chain = chain.iter().filter_map(|der| parse(der.as_ref()));
            parse(der).is_some_and(|ca| chain.any(|below| has_issued(&ca, &below)))
        })
    }

    /// Records a chain (DER) that was accepted or issued. It begins with `certificate`.
    pub(crate) fn record(&self, principal: &Principal, certificate: &Certificate, chain: &[&[u8]]) {
        let mut usage = self.0.lock();
        if certificate.has_own_issuer() {
            let lifetime = certificate.not_after().saturating_sub(certificate.issued());
            usage.longest_lifetime = usage.longest_lifetime.max(lifetime);
        }
        // Each broker reports its own certificate, and that of a join token is never renewed.
        if usage.old_cas.is_empty() || matches!(principal.role(), Role::Broker | Role::Join) {
            return;
        }
        drop(usage);
        let Some(leaf) = chain.first().and_then(|der| parse(der)) else {
            unreachable!("the chain begins with a certificate that was parsed");
        };
        let holder = KeyHolder {
            principal: principal.short_name().into(),
            public_key: leaf.public_key().raw.to_vec(),
        };
        let issuer = self.old_issuer(chain);
        for ca in &mut self.0.lock().old_cas {
            if issuer.as_ref() == Some(&ca.der) {
                ca.add(&holder, certificate.not_after());
            } else if ca.holders.remove(&holder).is_some() {
                tracing::info!(principal = %holder.principal, "client has replaced its certificate of an old CA");
            }
        }
    }

    /// Forgets the certificates that have expired at this Unix time.
    pub(crate) fn expire(&self, now: Duration) {
        for ca in &mut self.0.lock().old_cas {
            ca.holders.retain(|_, until| *until >= now);
            ca.unrecorded_until = ca.unrecorded_until.filter(|until| *until >= now);
        }
    }

    pub(crate) fn old_ca_clients(&self) -> OldCaClients {
        let old_cas = &self.0.lock().old_cas;
        let holders = old_cas.iter().flat_map(|ca| ca.holders.keys());
        OldCaClients {
            principals: holders
                .map(|holder| Arc::clone(&holder.principal))
                .collect(),
            is_incomplete: old_cas.iter().any(|ca| ca.unrecorded_until.is_some()),
        }
    }

    /// The longest lifetime of a recorded certificate of the cluster's own CAs.
    pub(crate) fn longest_lifetime(&self) -> Duration {
        self.0.lock().longest_lifetime
    }
}

impl OldCa {
    const fn new(der: Arc<[u8]>) -> Self {
        Self {
            der,
            holders: BTreeMap::new(),
            unrecorded_until: None,
        }
    }

    fn add(&mut self, holder: &KeyHolder, until: Duration) {
        if let Some(known) = self.holders.get_mut(holder) {
            *known = until.max(*known);
        } else if self.holders.len() < HOLDERS_MAX {
            tracing::info!(principal = %holder.principal, "client has a certificate of an old CA");
            self.holders.insert(holder.clone(), until);
        } else {
            self.unrecorded_until = self.unrecorded_until.max(Some(until));
        }
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    Some(X509Certificate::from_der(der).ok()?.1)
}

/// The CAs in a PEM text whose key is not that of the newest CA with their name. Of two CAs from
/// the same second, the first in the text is the newer one.
fn replaced_in(pem: &[u8]) -> Vec<Arc<[u8]>> {
    let listed = quorate_pem::certificates(pem);
    let all: Vec<_> = listed
        .iter()
        .flatten()
        .filter_map(|der| parse(der))
        .collect();
    let replaced = all.iter().filter(|ca| {
        let named = all.iter().filter(|other| other.subject() == ca.subject());
        let newest = named.rev().max_by_key(|other| other.validity().not_before);
        newest.is_some_and(|newest| newest.public_key().raw != ca.public_key().raw)
    });
    replaced.map(|ca| ca.as_raw().into()).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, Issuer, KeyPair, date_time_ymd};

    use super::*;
    use crate::auth::identity::TrustDomain;

    fn authority(key: &KeyPair, year: i32) -> String {
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(year, 1, 1);
        params.self_signed(key).unwrap().pem()
    }

    #[test]
    fn principal_is_listed_until_each_of_its_keys_is_renewed() {
        let [old, new, first, second] =
            [(); 4].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let usage = CaUsage::default();
        let both = authority(&old, 2020) + &authority(&new, 2025);
        let cluster = TrustDomain::parse("prod").unwrap();
        let principal = Principal::named("client/till", &cluster).unwrap();
        let listed_after = |key: &KeyPair, ca: &KeyPair| {
            // A reload of the files forgets nothing.
            usage.set_trusted([both.as_bytes(); 2]);
            let issuer = Issuer::new(CertificateParams::default(), ca);
            let leaf = CertificateParams::default()
                .signed_by(key, &issuer)
                .unwrap();
            let der: &[u8] = leaf.der();
            usage.record(&principal, &Certificate::parse(der).unwrap(), &[der]);
            usage.old_ca_clients().principals.contains("client/till")
        };
        assert!(listed_after(&first, &old));
        assert!(listed_after(&second, &old));
        assert!(listed_after(&first, &new));
        assert!(!listed_after(&second, &new));
    }

    #[test]
    fn ca_that_is_renewed_with_its_key_is_not_old() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let both = authority(&key, 2020) + &authority(&key, 2025);
        assert!(replaced_in(both.as_bytes()).is_empty());
    }

    #[test]
    fn holder_beyond_the_limit_is_reported_until_its_expiry() {
        let mut ca = OldCa::new(Arc::from([]));
        let expiry = |number: usize| Duration::from_secs(number.try_into().unwrap());
        for number in 0..=HOLDERS_MAX {
            let holder = KeyHolder {
                principal: number.to_string().into(),
                public_key: Vec::new(),
            };
            ca.add(&holder, expiry(number));
        }
        let usage = CaUsage::default();
        usage.0.lock().old_cas.push(ca);
        let at = |number| {
            usage.expire(expiry(number));
            let clients = usage.old_ca_clients();
            (clients.principals.len(), clients.is_incomplete)
        };
        assert_eq!(at(0), (HOLDERS_MAX, true));
        assert_eq!(at(HOLDERS_MAX), (0, true));
        assert_eq!(at(HOLDERS_MAX + 1), (0, false));
    }
}
