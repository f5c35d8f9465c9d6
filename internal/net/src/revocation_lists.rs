//! The certificate revocation lists (CRLs) in force, which all verifiers of a process share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, TrustAnchor};
use tokio::sync::watch;
use webpki::{Cert, EndEntityCert, VerifiedPath};

/// The lists in force. Clones share them, so a verifier is not rebuilt when they change.
#[derive(Clone, Debug, Default)]
pub struct RevocationLists(watch::Sender<Arc<ListSet>>);

impl RevocationLists {
    /// Puts other lists in force.
    pub fn replace(&self, lists: ListSet) {
        self.0.send_replace(Arc::new(lists));
    }

    /// The lists in force now.
    #[must_use]
    pub fn current(&self) -> Arc<ListSet> {
        Arc::clone(&self.0.borrow())
    }

    /// Notified when the lists are replaced.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Arc<ListSet>> {
        self.0.subscribe()
    }
}

/// What the lists have revoked.
///
/// The name of its issuer and its serial number identify a certificate (RFC 5280, 4.1.2.2). So an
/// entry counts whatever the scope of its list, and whichever key of that issuer has signed it.
#[derive(Debug, Default)]
pub struct ListSet {
    /// The serial numbers, by the name of their issuer.
    serials: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
    /// Trusted CAs that are revoked. A verified path has no certificate of its anchor.
    revoked_anchors: Vec<TrustAnchor<'static>>,
}

impl ListSet {
    /// Adds the entries of a list. `issuer` and `serials` are DER without tag and length.
    pub fn add(&mut self, issuer: &[u8], serials: &[Vec<u8>]) {
        let listed = self.serials.entry(issuer.to_vec()).or_default();
        listed.extend(serials.iter().map(|serial| significant(serial).to_vec()));
    }

    /// Refuses the chains that end at this trusted CA.
    pub fn revoke_anchor(&mut self, anchor: &TrustAnchor<'_>) {
        self.revoked_anchors.push(anchor.to_owned());
    }

    /// Whether there is this entry.
    #[must_use]
    pub fn has(&self, issuer: &[u8], serial: &[u8]) -> bool {
        let listed = self.serials.get(issuer);
        listed.is_some_and(|listed| listed.contains(significant(serial)))
    }

    /// Whether the lists may refuse this chain. It checks no signature, so it is cheap enough for
    /// all open connections.
    #[must_use]
    pub fn concerns(&self, chain: &[CertificateDer<'_>]) -> bool {
        parsed(chain).any(|certificate| {
            let mut anchors = self.revoked_anchors.iter();
            self.names(&certificate)
                || anchors.any(|anchor| *anchor.subject == *certificate.issuer())
        })
    }

    /// Whether a CA on this path or above it, or its leaf, is revoked. `presented`: the CAs that
    /// the holder has sent.
    pub(crate) fn refuses(
        &self,
        path: &VerifiedPath<'_>,
        presented: &[CertificateDer<'_>],
    ) -> bool {
        let leaf: &Cert<'_> = path.end_entity();
        let used = || path.intermediate_certificates().chain([leaf]);
        let is_anchor = |revoked: &TrustAnchor<'_>| {
            *revoked.subject == *path.anchor().subject
                && *revoked.subject_public_key_info == *path.anchor().subject_public_key_info
        };
        // A CA that was certified again is judged by the certificate on the path.
        let is_above = |ca: &Cert<'_>| used().all(|used| used.issuer() != ca.subject());
        used().any(|used| self.names(used))
            || self.revoked_anchors.iter().any(is_anchor)
            || parsed(presented).any(|ca| self.names(&ca) && is_above(&ca))
    }

    fn names(&self, certificate: &Cert<'_>) -> bool {
        self.has(certificate.issuer(), certificate.serial())
    }
}

/// A certificate that cannot be parsed is part of no valid chain.
fn parsed<'a>(chain: &'a [CertificateDer<'a>]) -> impl Iterator<Item = EndEntityCert<'a>> {
    chain.iter().flat_map(EndEntityCert::try_from)
}

/// A serial number without leading zeros, which some CAs write differently in their lists.
fn significant(mut serial: &[u8]) -> &[u8] {
    while let [0, rest @ ..] = serial {
        serial = rest;
    }
    serial
}
