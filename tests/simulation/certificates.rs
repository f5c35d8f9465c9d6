//! Certificates of a simulated cluster, the same for every run of a seed.
//!
//! `quorate-certs` signs with AWS-LC, which has entropy of its own; these are signed with ring.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyUsagePurpose, SanType, SerialNumber,
};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};

use crate::clock;

pub(crate) const CLUSTER: &str = "simulated";
const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// The files of one identity.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

/// Issues certificates into a directory. One CA is enough for brokers and clients, because the
/// names in the certificates distinguish their roles.
pub(crate) struct Authority {
    dir: PathBuf,
    issuer: Issuer<'static, Key>,
    issued: u8,
}

impl Authority {
    pub(crate) fn new(dir: &Path) -> Self {
        let mut params = params(&format!("spiffe://{CLUSTER}"));
        params
            .distinguished_name
            .push(DnType::CommonName, "simulated authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.serial_number = Some(SerialNumber::from_slice(&[1]));
        let key = Key::new();
        let certificate = params.self_signed(&key).unwrap();
        let authority = Self {
            dir: dir.to_owned(),
            issuer: Issuer::new(params, key),
            issued: 1,
        };
        write(&authority.file(), &certificate.pem());
        authority
    }

    /// The certificate of the CA.
    pub(crate) fn file(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// A certificate for a role and name, valid at an address.
    pub(crate) fn issue(&mut self, role: &str, name: &str, address: IpAddr) -> Identity {
        self.issued += 1;
        let mut params = params(&format!("spiffe://{CLUSTER}/{role}/{name}"));
        params.subject_alt_names.push(SanType::IpAddress(address));
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.serial_number = Some(SerialNumber::from_slice(&[self.issued]));
        let key = Key::new();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let file = name.replace('/', "+");
        let identity = Identity {
            certificate: self.dir.join(format!("{file}.pem")),
            key: self.dir.join(format!("{file}.key")),
        };
        write(&identity.certificate, &certificate.pem());
        write(&identity.key, &key.pem());
        identity
    }
}

fn params(uri: &str) -> CertificateParams {
    let (seconds, _) = clock::reading(true);
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    let mut params = CertificateParams::default();
    params.not_before = (now - YEAR).into();
    params.not_after = (now + YEAR).into();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, CLUSTER);
    params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
    params
}

/// Brokers refuse key files that other users can read.
fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

struct Key {
    pair: EcdsaKeyPair,
    document: Vec<u8>,
}

impl Key {
    fn new() -> Self {
        let algorithm = &ECDSA_P256_SHA256_ASN1_SIGNING;
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Self {
            pair: EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap(),
            document: document.as_ref().to_vec(),
        }
    }

    fn pem(&self) -> String {
        let text = BASE64_STANDARD.encode(&self.document);
        let mut pem = "-----BEGIN PRIVATE KEY-----\n".to_owned();
        for line in text.as_bytes().chunks(64) {
            pem.push_str(std::str::from_utf8(line).unwrap());
            pem.push('\n');
        }
        pem + "-----END PRIVATE KEY-----\n"
    }
}

impl rcgen::PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        self.pair.public_key().as_ref()
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature = self
            .pair
            .sign(&SystemRandom::new(), message)
            .map_err(|_| rcgen::Error::RemoteKeyError)?;
        Ok(signature.as_ref().to_vec())
    }
}
