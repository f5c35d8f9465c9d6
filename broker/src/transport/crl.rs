//! Parses and checks the certificate revocation lists of `tls.crl_file`, and decides which earlier
//! lists stay in force.
//!
//! Invariant: an entry ends only with a later list of the same key and scope that lacks it.

use quorate_net::ListSet;

use crate::auth::{KnownCas, ListSigner, ListSummary};
use crate::config::TlsMaterial;
use crate::transport::tls::TlsConfigError;

/// The text of `tls.crl_file`, and of the certificates that its lists are checked with.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CrlText {
    lists: Vec<u8>,
    /// Both CA files.
    authorities: Vec<u8>,
    own_chain: Vec<u8>,
}

/// The lists that are in force with one content of the file.
#[derive(Debug, Default)]
pub(crate) struct ListsInForce {
    pub(crate) of_file: Vec<ListSummary>,
    /// Earlier lists with entries that the file has lost.
    pub(crate) kept: Vec<ListSummary>,
    /// The name of a CA above a trusted one, which a list may revoke unnoticed because the broker
    /// lacks its certificate.
    pub(crate) unknown_ca: Option<String>,
}

impl ListsInForce {
    /// The lists that revoke something, one after another in DER.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let lists = self.with_entries().map(|list| list.der.as_slice());
        lists.collect::<Vec<_>>().concat()
    }

    fn with_entries(&self) -> impl Iterator<Item = &ListSummary> {
        let all = self.of_file.iter().chain(&self.kept);
        all.filter(|list| !list.serials.is_empty())
    }
}

/// Parses the result of [`ListsInForce::encode`].
pub(crate) fn decode_lists(
    mut bytes: &[u8],
    known: &KnownCas<'_>,
) -> Result<Vec<ListSummary>, String> {
    let mut lists = Vec::new();
    while !bytes.is_empty() {
        let list = ListSummary::parse(bytes, known)?;
        bytes = bytes.split_at(list.der.len()).1;
        lists.push(list);
    }
    Ok(lists)
}

impl CrlText {
    pub(crate) fn new(lists: Vec<u8>, material: &TlsMaterial) -> Self {
        Self {
            lists,
            authorities: [&material.peer_ca[..], &material.client_ca[..]].join(&b'\n'),
            own_chain: material.certificate.clone(),
        }
    }

    /// Accepts all lists or none. `earlier`: the encoded lists that were in force.
    pub(crate) fn parse(&self, earlier: &[u8]) -> Result<(ListSet, ListsInForce), TlsConfigError> {
        let unreadable = |error: quorate_pem::PemError| refused(error.explained("FILE"));
        let (lists, beside) = quorate_pem::revocation_lists(&self.lists).map_err(unreadable)?;
        let authorities = quorate_pem::certificates(&self.authorities).map_err(unreadable)?;
        let own_chain = quorate_pem::certificates(&self.own_chain).map_err(unreadable)?;
        let known = authorities
            .iter()
            .chain(own_chain.iter().skip(1))
            .chain(&beside);
        let known = KnownCas::parse(known.map(|der| &der[..]));
        let parsed = lists.iter().zip(1_usize..).map(|(der, number)| {
            parse_list(der, &known).map_err(|reason| refused(format!("list {number} {reason}")))
        });
        let mut in_force = ListsInForce {
            of_file: parsed.collect::<Result<_, _>>()?,
            ..ListsInForce::default()
        };
        let mut set = ListSet::default();
        for list in &in_force.of_file {
            set.add(&list.raw_issuer, &list.serials);
        }
        // They are parsed again, because the certificates that show their keys may be new.
        let earlier = decode_lists(earlier, &known);
        for list in earlier.map_err(|reason| refused(format!("an earlier list {reason}")))? {
            let replaces = |new: &ListSummary| new.is_of_series(&list) && !new.precedes(&list);
            let is_listed = |serial: &Vec<u8>| set.has(&list.raw_issuer, serial);
            if !in_force.of_file.iter().any(replaces) && !list.serials.iter().all(is_listed) {
                set.add(&list.raw_issuer, &list.serials);
                in_force.kept.push(list);
            }
        }
        for der in &authorities {
            if known.is_revoked(der, |issuer, serial| set.has(issuer, serial)) {
                let anchor = webpki::anchor_from_trusted_cert(der);
                set.revoke_anchor(&anchor.map_err(|error| refused(error.to_string()))?);
            } else if let Some(unknown) = known.unknown_issuer_above(der) {
                let may_revoke = |list: &ListSummary| {
                    list.issuer != unknown && !known.is_above(&unknown, &list.issuer)
                };
                if in_force.with_entries().any(may_revoke) {
                    in_force.unknown_ca = Some(unknown);
                }
            }
        }
        Ok((set, in_force))
    }
}

fn refused(reason: String) -> TlsConfigError {
    TlsConfigError::RevocationList { reason }
}

/// The error continues a sentence about the list.
fn parse_list(der: &[u8], known: &KnownCas<'_>) -> Result<ListSummary, String> {
    let list = ListSummary::parse(der, known)?;
    if list.der.len() != der.len() {
        return Err(
            "has bytes after its end; put each list into a PEM section of its own".to_owned(),
        );
    }
    if list.signer == ListSigner::Other {
        return Err(format!(
            "of `{}` has a wrong signature; get it again from its CA, or append that CA's certificate if two CAs have this name",
            list.issuer
        ));
    }
    Ok(list)
}

#[cfg(test)]
mod tests {
    use quorate_net::{ChainVerifier, Purpose, RevocationLists};
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, CrlDistributionPoint,
        CrlIssuingDistributionPoint, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod,
        KeyPair, RevokedCertParams, date_time_ymd,
    };
    use rustls::pki_types::UnixTime;

    use super::*;

    /// A CA or a client. Its certificates name an address for their list.
    struct Holder {
        issuer: Issuer<'static, KeyPair>,
        pem: String,
    }

    fn point(uri: &str) -> CrlDistributionPoint {
        CrlDistributionPoint {
            uris: vec![uri.to_owned()],
        }
    }

    fn holder(name: &str, serial: u64, above: Option<&Holder>) -> Holder {
        holder_with(
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            name,
            serial,
            above,
        )
    }

    fn holder_with(key: KeyPair, name: &str, serial: u64, above: Option<&Holder>) -> Holder {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial.into());
        params.crl_distribution_points = vec![point("http://ca")];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if name != "client" {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let signed = match above {
            Some(above) => params.signed_by(&key, &above.issuer),
            None => params.self_signed(&key),
        };
        Holder {
            pem: signed.unwrap().pem(),
            issuer: Issuer::new(params, key),
        }
    }

    fn list_params(number: u64, serials: &[u64], scope: &str) -> CertificateRevocationListParams {
        let entry = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2000, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(3000, 1, 1),
            crl_number: number.into(),
            issuing_distribution_point: Some(CrlIssuingDistributionPoint {
                distribution_point: point(scope),
                scope: None,
            }),
            revoked_certs: serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        }
    }

    impl Holder {
        fn sign(&self, list: &CertificateRevocationListParams) -> String {
            list.signed_by(&self.issuer).unwrap().pem().unwrap()
        }

        /// Its address is not the one in the certificates.
        fn list(&self, number: u64, serials: &[u64]) -> String {
            self.sign(&list_params(number, serials, "https://ca"))
        }
    }

    fn pem(holders: &[&Holder]) -> String {
        holders.iter().map(|holder| holder.pem.as_str()).collect()
    }

    /// Whether the chain is refused as revoked, and the lists in force.
    fn apply(trusted: &str, file: &str, earlier: &[u8], chain: &[&Holder]) -> (bool, ListsInForce) {
        let text = CrlText {
            lists: file.into(),
            authorities: trusted.into(),
            own_chain: chain[0].pem.clone().into(),
        };
        let (set, in_force) = text.parse(earlier).unwrap();
        let chain = quorate_pem::certificates(pem(chain).as_bytes()).unwrap();
        let (is_concerned, lists) = (set.concerns(&chain), RevocationLists::default());
        lists.replace(set);
        let trusted = quorate_pem::certificates(trusted.as_bytes()).unwrap();
        let anchors = trusted.iter().flat_map(webpki::anchor_from_trusted_cert);
        let anchors = anchors.map(|anchor| anchor.to_owned()).collect();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let verifier = ChainVerifier::new(anchors, provider.signature_verification_algorithms);
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_800_000_000));
        let verified =
            verifier
                .with_lists(&lists)
                .verify(&chain[0], &chain[1..], now, Purpose::Client);
        assert!(verified.is_ok() || (verified == Err(webpki::Error::CertRevoked) && is_concerned));
        (verified.is_err(), in_force)
    }

    #[test]
    fn revoked_ca_takes_all_below_it_with_any_ca_file() {
        let root = holder("root", 1, None);
        let policy = holder("policy", 2, Some(&root));
        let issuing = holder("issuing", 3, Some(&policy));
        let client = holder("client", 4, Some(&issuing));
        let (cas, chain) = ([&issuing, &policy, &root], [&client, &issuing, &policy]);
        for subset in 1..8_usize {
            let trusted = (0..3)
                .filter(|at| subset & (1 << at) != 0)
                .map(|at| cas[at]);
            let trusted = pem(&trusted.collect::<Vec<_>>());
            // A holder need not present the CAs from the lowest trusted one upwards.
            let needed = &chain[..=usize::try_from(subset.trailing_zeros()).unwrap()];
            for (ca, serial) in cas.into_iter().zip([4, 3, 2]) {
                let list = ca.list(1, &[serial]);
                assert!(apply(&trusted, &list, &[], &chain).0, "{subset} {serial}");
                let (is_refused, in_force) = apply(&trusted, &list, &[], needed);
                assert!(
                    is_refused || in_force.unknown_ca.is_some(),
                    "{subset} {serial}"
                );
                let (is_refused, in_force) = apply(&trusted, &(list + &pem(&cas)), &[], needed);
                assert!(
                    is_refused && in_force.unknown_ca.is_none(),
                    "{subset} {serial}"
                );
                assert!(!apply(&trusted, &ca.list(1, &[9]), &[], &chain).0);
            }
        }
        for usual in [issuing.list(1, &[9]), policy.list(1, &[9])] {
            assert_eq!(apply(&issuing.pem, &usual, &[], &chain).1.unknown_ca, None);
        }
    }

    #[test]
    fn ca_that_was_certified_again_is_accepted() {
        let root = holder("root", 1, None);
        let old = holder("policy", 2, Some(&root));
        let same_key = KeyPair::from_pem(&old.issuer.key().serialize_pem()).unwrap();
        for key in [
            same_key,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        ] {
            let new = holder_with(key, "policy", 3, Some(&root));
            let issuing = holder("issuing", 4, Some(&new));
            let client = holder("client", 5, Some(&issuing));
            let (list, chain) = (root.list(1, &[2]), [&client, &issuing, &old, &new]);
            assert!(!apply(&root.pem, &list, &[], &chain).0);
            let trusted = pem(&[&issuing, &old, &new, &root]);
            assert!(!apply(&trusted, &list, &[], &[&client]).0);
        }
    }

    #[test]
    fn entry_ends_only_with_a_later_list_of_its_key() {
        let root = holder("root", 1, None);
        let [ca, new_key] = [2, 3].map(|serial| holder("issuing", serial, Some(&root)));
        let client = holder("client", 4, Some(&ca));
        let at = |number, year| {
            let mut list = list_params(number, &[], "https://ca");
            list.this_update = date_time_ymd(year, 1, 1);
            ca.sign(&list)
        };
        for beside in [String::new(), pem(&[&ca, &new_key])] {
            let load = |list: String, earlier: &[u8]| {
                apply(&root.pem, &(list + &beside), earlier, &[&client, &ca])
            };
            let earlier = load(ca.list(256, &[4]), &[]).1.encode();
            for (number, (list, is_refused, is_kept)) in [
                (at(257, 2020), false, false),
                (at(1, 2021), false, false),
                (at(257, 2019), false, false),
                (at(255, 2019) + &at(257, 2021), false, false),
                (at(255, 2020), true, true),
                (at(256, 2019), true, true),
                (root.list(257, &[4]), true, true),
                (new_key.list(257, &[]), true, true),
                (new_key.list(1, &[4]), true, false),
                (ca.sign(&list_params(257, &[], "https://other")), true, true),
            ]
            .into_iter()
            .enumerate()
            {
                let (refused, in_force) = load(list.clone(), &earlier);
                assert_eq!(
                    (refused, !in_force.kept.is_empty()),
                    (is_refused, is_kept),
                    "{number}"
                );
                assert_eq!(load(list, &in_force.encode()).0, is_refused, "{number}");
            }
        }
    }

    #[test]
    fn scope_needs_no_address_but_must_be_direct() {
        let list = list_params(1, &[4], "abc")
            .signed_by(&holder("ca", 1, None).issuer)
            .unwrap();
        let address = b"\xa0\x07\xa0\x05\x86\x03abc";
        let at = list
            .der()
            .windows(address.len())
            .position(|found| found == address)
            .unwrap();
        for is_indirect in [0, 0xff] {
            let mut der = list.der().to_vec();
            // Only user certificates, not only those of CAs, and whether it is indirect.
            let scope = [0x81, 1, 0xff, 0x82, 1, 0, 0x84, 1, is_indirect];
            der[at..][..scope.len()].copy_from_slice(&scope);
            let parsed = parse_list(&der, &KnownCas::parse([]));
            assert_eq!(parsed.is_ok(), is_indirect == 0, "{parsed:?}");
        }
    }
}
