//! The CAs of one file. Unlike the TLS library, it stops trusting a CA that has expired.

use std::time::Duration;

use quorate_net::{ChainVerifier, Purpose, RevocationLists};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};

use crate::auth::ChainLink;

const SECOND: Duration = Duration::from_secs(1);

/// Verifies chains against the CAs that have not expired.
#[derive(Debug)]
pub(crate) struct TrustedCas {
    /// Has the expired CAs too.
    pub(crate) all: ChainVerifier,
    /// Each CA, and the last Unix time at which it is trusted.
    anchors: Vec<(TrustAnchor<'static>, Duration)>,
    algorithms: WebPkiSupportedAlgorithms,
    lists: RevocationLists,
}

impl TrustedCas {
    /// Fails if a certificate cannot be parsed.
    pub(crate) fn new(
        certificates: &[CertificateDer<'_>],
        algorithms: WebPkiSupportedAlgorithms,
        lists: &RevocationLists,
    ) -> Result<Self, webpki::Error> {
        let anchor = |der| webpki::anchor_from_trusted_cert(der).map(|anchor| anchor.to_owned());
        let anchors: Vec<_> = certificates.iter().map(anchor).collect::<Result<_, _>>()?;
        Ok(Self {
            all: ChainVerifier::new(anchors.clone(), algorithms).with_lists(lists),
            anchors: anchors.into_iter().zip(ends(certificates)).collect(),
            algorithms,
            lists: lists.clone(),
        })
    }

    /// Like [`ChainVerifier::verify`].
    pub(crate) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), webpki::Error> {
        self.all.verify(leaf, issuers, now, purpose)?;
        let has_expired = |end: &Duration| end.as_secs() < now.as_secs();
        let ends = self.anchors.iter().map(|(_, end)| *end);
        let Some(end) = ends.filter(has_expired).max() else {
            return Ok(());
        };
        let valid = self.anchors.iter().filter(|(_, end)| !has_expired(end));
        let valid = valid.map(|(anchor, _)| anchor.clone()).collect();
        ChainVerifier::new(valid, self.algorithms)
            .with_lists(&self.lists)
            .verify(leaf, issuers, now, purpose)
            .map_err(|_| webpki::Error::CertExpired {
                time: now,
                not_after: UnixTime::since_unix_epoch(end),
            })
    }

    /// The last Unix time at which a chain verifies, if it does so at `now`.
    ///
    /// The first certificate to expire need not decide that: a chain may hold certificates that it
    /// does not need, and a CA may be listed with its old and its renewed certificate.
    pub(crate) fn trusted_until(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Duration {
        let Some((leaf, issuers)) = chain.split_first() else {
            unreachable!("a chain that verifies has a certificate");
        };
        let last = end_of(ChainLink::parse(leaf).as_ref());
        let presented = issuers
            .iter()
            .map(|der| end_of(ChainLink::parse(der).as_ref()));
        let mut earlier: Vec<_> = presented
            .chain(self.anchors.iter().map(|(_, end)| *end))
            .filter(|end| now.as_secs() <= end.as_secs() && *end < last)
            .collect();
        earlier.sort_unstable();
        let outlasted = earlier.partition_point(|end| {
            let later = UnixTime::since_unix_epoch(*end + SECOND);
            self.verify(leaf, issuers, later, purpose).is_ok()
        });
        earlier.get(outlasted).copied().unwrap_or(last)
    }
}

/// A certificate that only the TLS library can parse is left to that library.
fn end_of(certificate: Option<&ChainLink>) -> Duration {
    certificate.map_or(Duration::MAX, |link| {
        Duration::from_secs(link.not_after_s.max(0).unsigned_abs())
    })
}

/// When each CA ends: with its own certificate, or with a CA above it that is listed too.
fn ends(certificates: &[CertificateDer<'_>]) -> Vec<Duration> {
    let parsed = certificates.iter().map(|der| ChainLink::parse(der));
    let mut all: Vec<_> = parsed.map(|link| (end_of(link.as_ref()), link)).collect();
    // Each round passes the ends down by one level. No end grows, so the rounds are finite.
    loop {
        let limited = |(own, link): &(Duration, Option<ChainLink>)| {
            let issued = link.as_ref().filter(|link| link.issuer != link.subject);
            let issuers = all.iter().filter(|(_, other)| {
                let both = issued.zip(other.as_ref());
                both.is_some_and(|(issued, other)| other.subject == issued.issuer)
            });
            let above = issuers.map(|(end, _)| *end).max();
            above.map_or(*own, |above| above.min(*own))
        };
        let next: Vec<_> = all.iter().map(limited).collect();
        if all.iter().map(|(end, _)| end).eq(&next) {
            return next;
        }
        for ((end, _), limit) in all.iter_mut().zip(next) {
            *end = limit;
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
    use rustls::crypto::aws_lc_rs;

    use super::*;

    /// The Unix time at which a day of January 2026 begins.
    fn day(number: u8) -> Duration {
        Duration::from_secs(1_767_225_600 + (u64::from(number) - 1) * 86_400)
    }

    fn params(name: &str, last_day: u8) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = rcgen::date_time_ymd(2026, 1, last_day);
        if name == "leaf" {
            params.extended_key_usages = vec![ClientAuth];
        } else {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params
    }

    #[test]
    fn chain_ends_with_the_first_ca_that_it_needs() {
        let [root_key, middle_key, leaf_key] =
            [(); 3].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let by_root = Issuer::new(params("root", 1), &root_key);
        let by_middle = Issuer::new(params("middle", 1), &middle_key);
        let der = |made: Result<rcgen::Certificate, _>| made.unwrap().der().clone();
        let root = |last| der(params("root", last).self_signed(&root_key));
        let middle = |last| der(params("middle", last).signed_by(&middle_key, &by_root));
        let other = der(params("other", 2).self_signed(&leaf_key));
        let leaf = der(params("leaf", 9).signed_by(&leaf_key, &by_middle));
        for (what, listed, presented, last) in [
            ("leaf", vec![root(20)], vec![middle(20)], 9),
            ("presented CA", vec![root(20)], vec![middle(5)], 5),
            ("listed CA", vec![middle(5)], vec![], 5),
            ("root", vec![root(4)], vec![middle(20)], 4),
            ("root above", vec![middle(20), root(4)], vec![], 4),
            ("renewed", vec![middle(3), middle(7)], vec![], 7),
            (
                "renewed only there",
                vec![middle(3), root(20)],
                vec![middle(7)],
                7,
            ),
            (
                "unneeded",
                vec![other.clone(), root(20)],
                vec![other, middle(20)],
                9,
            ),
        ] {
            let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
            let cas = TrustedCas::new(&listed, algorithms, &RevocationLists::default()).unwrap();
            let at = UnixTime::since_unix_epoch;
            let verify = |time| cas.verify(&leaf, &presented, at(time), Purpose::Client);
            assert!(verify(day(last)).is_ok(), "{what}");
            let refused = verify(day(last) + SECOND);
            let has_expired = matches!(refused, Err(webpki::Error::CertExpired { .. }));
            assert!(has_expired, "{what}: {refused:?}");
            let chain = [vec![leaf.clone()], presented].concat();
            let until = cas.trusted_until(&chain, at(day(1)), Purpose::Client);
            assert_eq!(until, day(last), "{what}");
        }
    }
}
