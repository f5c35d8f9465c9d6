//! The certificates of CAs that a broker has, and which of them has issued which.

use x509_parser::asn1_rs::Any;
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Name;

/// Some CAs, which need not be trusted.
#[derive(Debug)]
pub(crate) struct KnownCas<'a>(Vec<X509Certificate<'a>>);

impl<'a> KnownCas<'a> {
    /// Leaves out what is no certificate in DER, and so is part of no chain.
    pub(crate) fn parse(certificates: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let parsed = certificates.into_iter().flat_map(X509Certificate::from_der);
        Self(parsed.map(|(_, certificate)| certificate).collect())
    }

    /// Parses certificates in DER that follow each other.
    pub(super) fn parse_all(mut bytes: &'a [u8]) -> Self {
        let mut all = Vec::new();
        while let Ok((rest, certificate)) = X509Certificate::from_der(bytes) {
            all.push(certificate);
            bytes = rest;
        }
        Self(all)
    }

    /// The certificates that have name constraints, in DER.
    pub(crate) fn constrained(&self) -> impl Iterator<Item = Vec<u8>> {
        let all = self.0.iter();
        let found = all.filter(|ca| !matches!(ca.name_constraints(), Ok(None)));
        found.map(|ca| ca.as_raw().to_vec())
    }

    /// The CAs with this name, in any encoding of its texts.
    pub(super) fn named(&self, name: &str) -> impl Iterator<Item = &X509Certificate<'a>> {
        let all = self.0.iter();
        all.filter(move |ca| ca.subject().to_string() == name)
    }

    /// The known CA with this certificate and the known CAs above it, as far as they are `wanted`.
    fn upwards_from(
        &self,
        der: &[u8],
        wanted: impl Fn(&X509Certificate<'_>) -> bool,
    ) -> Vec<&X509Certificate<'a>> {
        let all = || self.0.iter().filter(|ca| wanted(ca));
        let mut found = Vec::from_iter(all().find(|ca| ca.as_raw() == der));
        let mut next = 0;
        while let Some(&below) = found.get(next) {
            for ca in all().filter(|ca| has_issued(ca, below)) {
                if found.iter().all(|found| found.as_raw() != ca.as_raw()) {
                    found.push(ca);
                }
            }
            next += 1;
        }
        found
    }

    /// Whether every chain upwards from this known CA has a listed certificate. `has_entry` takes
    /// an issuer and a serial number.
    pub(crate) fn is_revoked(&self, der: &[u8], has_entry: impl Fn(&[u8], &[u8]) -> bool) -> bool {
        let is_unlisted =
            |ca: &X509Certificate<'_>| !has_entry(content(ca.issuer()), ca.raw_serial());
        let is_top = |ca: &X509Certificate<'_>| {
            has_issued(ca, ca) || !self.0.iter().any(|above| has_issued(above, ca))
        };
        self.0.iter().any(|ca| ca.as_raw() == der)
            && !self.upwards_from(der, is_unlisted).into_iter().any(is_top)
    }

    /// The name of the issuer at which the chain above this CA ends, unless it reaches a root.
    pub(crate) fn unknown_issuer_above(&self, der: &[u8]) -> Option<String> {
        let chain = self.upwards_from(der, |_| true);
        let top = chain.last()?;
        let has_root = chain.iter().any(|ca| ca.subject() == ca.issuer());
        (!has_root).then(|| top.issuer().to_string())
    }

    /// Whether a CA with the name `above` is known to be above one with the name `below`.
    pub(crate) fn is_above(&self, above: &str, below: &str) -> bool {
        let mut chains = self
            .named(below)
            .flat_map(|ca| self.upwards_from(ca.as_raw(), |_| true));
        chains.any(|ca| ca.issuer().to_string() == above)
    }

    /// The name of a CA that has issued another one of these, and the name of that one.
    pub(super) fn nested_pair(&self) -> Option<(String, String)> {
        self.0.iter().find_map(|below| {
            let mut others = self.0.iter().filter(|ca| ca.subject() != below.subject());
            let above = others.find(|ca| has_issued(ca, below))?;
            Some((above.subject().to_string(), below.subject().to_string()))
        })
    }

    /// The name of a CA whose constraints on DNS names do not permit this host. Only the CAs that
    /// a certificate of `chain` names as its issuer count.
    pub(super) fn forbidding(&self, host: &str, chain: &Self) -> Option<String> {
        let is_issuer = |ca: &&X509Certificate<'_>| {
            let mut issuers = chain.0.iter().map(|below| below.issuer().as_raw());
            issuers.any(|issuer| issuer == ca.subject().as_raw())
        };
        let mut issuers = self.0.iter().chain(&chain.0).filter(is_issuer);
        let found = issuers.find(|ca| !permits(ca, host));
        found.map(|ca| ca.subject().to_string())
    }
}

/// A name in DER without its tag and length, as the TLS library compares it.
pub(super) fn content<'a>(name: &'a X509Name<'_>) -> &'a [u8] {
    let Ok((_, sequence)) = Any::from_der(name.as_raw()) else {
        unreachable!("a parsed name is DER");
    };
    sequence.data
}

/// A signature that cannot be checked counts, so that no revocation is missed.
pub(super) fn has_issued(ca: &X509Certificate<'_>, below: &X509Certificate<'_>) -> bool {
    ca.subject().as_raw() == below.issuer().as_raw()
        && matches!(
            below.verify_signature(Some(ca.public_key())),
            Ok(()) | Err(X509Error::SignatureUnsupportedAlgorithm)
        )
}

fn permits(ca: &X509Certificate<'_>, host: &str) -> bool {
    let constraints = match ca.name_constraints() {
        Ok(Some(constraints)) => constraints.value,
        Ok(None) => return true,
        Err(_) => return false,
    };
    let subtrees = [
        &constraints.permitted_subtrees,
        &constraints.excluded_subtrees,
    ];
    let [permitted, excluded] = subtrees.map(|subtrees| {
        let matches = subtrees
            .iter()
            .flatten()
            .filter_map(|subtree| match subtree.base {
                GeneralName::DNSName(domain) => Some(is_within(host, domain)),
                _ => None,
            });
        matches.collect::<Vec<_>>()
    });
    (permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true)
}

/// A domain that begins with a dot has only the hosts below it.
fn is_within(host: &str, domain: &str) -> bool {
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    let before = host.trim_end_matches('.').strip_suffix(&domain);
    before.is_some_and(|before| {
        before.is_empty() || before.ends_with('.') || domain.is_empty() || domain.starts_with('.')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_has_whole_labels_in_any_case() {
        for (host, domain, expected) in [
            ("shop.org", "shop.org", true),
            ("a.b.SHOP.org.", "shop.ORG", true),
            ("a.shop.org", ".shop.org", true),
            ("a.org", "", true),
            ("shop.org", ".shop.org", false),
            ("workshop.org", "shop.org", false),
            ("shop.org.example", "shop.org", false),
        ] {
            assert_eq!(is_within(host, domain), expected, "{host} {domain}");
        }
    }
}
