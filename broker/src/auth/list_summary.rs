//! Parses a certificate revocation list, finds the key that has signed it, and tells whether it
//! replaces another list.

use std::time::Duration;

use x509_parser::error::X509Error;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::{
    OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT,
};
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::auth::known_cas::{KnownCas, content};

/// What a broker needs to know of one list.
#[derive(Debug)]
pub(crate) struct ListSummary {
    pub(crate) der: Vec<u8>,
    pub(crate) issuer: String,
    /// The issuer as its certificates name it, and the revoked serial numbers: DER without tag and
    /// length.
    pub(crate) raw_issuer: Vec<u8>,
    pub(crate) serials: Vec<Vec<u8>>,
    /// When its CA publishes the next list at the latest, since the Unix epoch.
    pub(crate) next_update: Duration,
    pub(crate) signer: ListSigner,
    /// The key that the list itself names.
    key_id: Option<Vec<u8>>,
    /// The part of the CA's certificates that it is about.
    scope: Option<Vec<u8>>,
    number: Option<BigUint>,
    /// When it was issued, in seconds since the Unix epoch.
    this_update: i64,
}

/// What the signature of a list shows.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ListSigner {
    /// A known CA with this public key has signed it.
    Key(Vec<u8>),
    /// CAs with its issuer's name are known, and none of them has signed it.
    Other,
    /// No CA with that name is known, or the algorithm is not supported.
    Unchecked,
}

impl ListSummary {
    /// Parses the list at the start of `bytes`. The error continues a sentence about the list.
    pub(crate) fn parse(bytes: &[u8], known: &KnownCas<'_>) -> Result<Self, String> {
        let (_, list) = CertificateRevocationList::from_der(bytes)
            .map_err(|error| format!("is damaged ({error}); get it again from its CA"))?;
        let issuer = list.issuer().to_string();
        let of_issuer = |reason: &str| format!("of `{issuer}` {reason}");
        if list.extensions().is_empty() {
            return Err(of_issuer(
                "has no CRL number; only lists of version 2 are supported, which openssl writes with the setting `crlnumber`",
            ));
        }
        let Some(next_update) = list.next_update() else {
            return Err(of_issuer(
                "has no time of its next update; have its CA set one",
            ));
        };
        let entries = || list.iter_revoked_certificates();
        let of_entries = entries().flat_map(|entry| entry.extensions().iter());
        let mut extensions = list.extensions().iter().chain(of_entries);
        if let Some(extension) = extensions.find(|extension| !is_supported(extension)) {
            return Err(of_issuer(&format!(
                "is not supported (extension {}); use a complete list that its CA has signed, and no delta or indirect one",
                extension.oid
            )));
        }
        let (signer, raw_issuer) = signer(&list, known);
        let key_id = list.extensions().iter().find_map(|extension| {
            let ParsedExtension::AuthorityKeyIdentifier(key) = extension.parsed_extension() else {
                return None;
            };
            Some(key.key_identifier.as_ref()?.0.to_vec())
        });
        let scope = (list.tbs_cert_list).find_extension(&OID_X509_EXT_ISSUER_DISTRIBUTION_POINT);
        let next_update = u64::try_from(next_update.timestamp()).unwrap_or(0);
        Ok(Self {
            der: list.as_raw().to_vec(),
            issuer,
            raw_issuer,
            serials: entries().map(|entry| entry.raw_serial().to_vec()).collect(),
            next_update: Duration::from_secs(next_update),
            signer,
            key_id,
            scope: scope.map(|extension| extension.value.to_vec()),
            number: list.crl_number().cloned(),
            this_update: list.last_update().timestamp(),
        })
    }

    /// Whether both lists have the same CA and scope, and are known to have the same key. Only such
    /// lists replace each other.
    pub(crate) fn is_of_series(&self, other: &Self) -> bool {
        let has_same_key = match self.signer {
            ListSigner::Key(_) => true,
            _ => self.key_id.is_some() && self.key_id == other.key_id,
        };
        (&self.issuer, &self.scope, &self.signer) == (&other.issuer, &other.scope, &other.signer)
            && has_same_key
    }

    /// Number and time must agree, so that a CA whose counter or clock was set back can still
    /// withdraw an entry.
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        let by_number = self.number.cmp(&other.number);
        let by_time = self.this_update.cmp(&other.this_update);
        by_number.is_le() && by_time.is_le() && by_number.then(by_time).is_lt()
    }
}

/// Whether the entries of a list with this extension are revoked certificates of its issuer.
fn is_supported(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::IssuingDistributionPoint(scope) => {
            !scope.indirect_crl && !scope.only_contains_attribute_certs
        }
        ParsedExtension::AuthorityKeyIdentifier(_)
        | ParsedExtension::CRLNumber(_)
        | ParsedExtension::ReasonCode(_)
        | ParsedExtension::InvalidityDate(_) => true,
        _ => !extension.critical && extension.oid != OID_X509_EXT_DELTA_CRL_INDICATOR,
    }
}

/// Also returns the issuer's name, which its own certificate may encode in another way.
fn signer(list: &CertificateRevocationList<'_>, known: &KnownCas<'_>) -> (ListSigner, Vec<u8>) {
    let (mut is_known, mut is_checked) = (false, true);
    for ca in known.named(&list.issuer().to_string()) {
        match list.verify_signature(ca.public_key()) {
            Ok(()) => {
                let key = ListSigner::Key(ca.public_key().raw.to_vec());
                return (key, content(ca.subject()).to_vec());
            }
            Err(X509Error::SignatureUnsupportedAlgorithm) => is_checked = false,
            Err(_) => is_known = true,
        }
    }
    let signer = if is_known && is_checked {
        ListSigner::Other
    } else {
        ListSigner::Unchecked
    };
    (signer, content(list.issuer()).to_vec())
}
