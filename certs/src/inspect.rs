//! Reads identity and validity of certificates, and checks whether a key belongs to one.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::KeyPair;
use rustls_pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Name;

use crate::files;
use crate::files::KeyFileError;
use crate::identity::Identity;
use crate::template::{DEVELOPMENT_UNIT, Host, Validity, backdated_by};

/// Why a certificate or key cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// An I/O error occurred.
    #[error("cannot read {}: {source}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file has no certificate.
    #[error("{} has no PEM certificate: {why}", .path.display())]
    NotACertificate {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The private key cannot be used.
    #[error(transparent)]
    Key(#[from] KeyFileError),
    /// The file has no private key of a supported type.
    #[error("{} has no PEM private key of a supported type", .0.display())]
    NotAKey(PathBuf),
}

/// The content of a certificate.
#[derive(Clone, Debug)]
pub struct CertificateReport {
    /// The identity; `None` if the certificate has no URI, several URIs, or one that is not an
    /// identity.
    pub identity: Option<Identity>,
    /// All URIs.
    pub uris: Vec<String>,
    /// Subject, as text.
    pub subject: String,
    /// Issuer, as text.
    pub issuer: String,
    /// Whether it is a certificate authority.
    pub authority: bool,
    /// Whether it is a development CA, which brokers accept on loopback only.
    pub development: bool,
    /// Lower-case hexadecimal.
    pub serial: String,
    /// When it was issued, as revocations count it.
    pub issued: SystemTime,
    /// Start of validity.
    pub not_before: SystemTime,
    /// End of validity.
    pub not_after: SystemTime,
    /// Host names and addresses.
    pub sans: Vec<String>,
    /// Allowed usages: `server`, `client`.
    pub usages: Vec<&'static str>,
}

impl CertificateReport {
    /// Whether clients that connect to this host name or address accept the certificate.
    #[must_use]
    pub fn names_host(&self, host: &str) -> bool {
        let wanted = Host::parse(host);
        let parent = host.split_once('.').map(|(_, parent)| parent);
        self.sans
            .iter()
            .any(|named| match named.strip_prefix("*.") {
                Some(named) => parent.is_some_and(|parent| parent.eq_ignore_ascii_case(named)),
                None => wanted.is_some() && Host::parse(named) == wanted,
            })
    }
}

/// Reads the first certificate of a PEM file.
///
/// # Errors
/// The file cannot be read or has no certificate.
pub fn inspect(path: &Path) -> Result<CertificateReport, InspectError> {
    let der = read(path)?;
    let refuse = |why: String| InspectError::NotACertificate {
        path: path.to_owned(),
        why,
    };
    let certificate = parse(&der).map_err(refuse)?;
    Ok(report(&certificate))
}

/// Reads all certificates of a PEM file, of which there is at least one.
///
/// # Errors
/// As for [`inspect`].
pub fn inspect_all(path: &Path) -> Result<Vec<CertificateReport>, InspectError> {
    let text = quorate_pem::read_file(path).map_err(|source| InspectError::Io {
        path: path.to_owned(),
        source,
    })?;
    let refuse = |why: String| InspectError::NotACertificate {
        path: path.to_owned(),
        why,
    };
    let all = quorate_pem::certificates(&text)
        .map_err(|error| refuse(error.explained(path.display())))?;
    all.iter()
        .map(|der| Ok(report(&parse(der).map_err(refuse)?)))
        .collect()
}

/// Reads the first certificate of a PEM file, or its replacement in that file if that ends later.
///
/// # Errors
/// As for [`inspect`].
pub fn inspect_authority(path: &Path) -> Result<CertificateReport, InspectError> {
    let first = inspect(path)?;
    let text = quorate_pem::read_file(path).map_err(|source| InspectError::Io {
        path: path.to_owned(),
        source,
    })?;
    let listed = with_first_subject(&text);
    let reports = listed
        .iter()
        .filter_map(|der| Some(report(&parse(der).ok()?)));
    Ok(reports.max_by_key(|ca| ca.not_after).unwrap_or(first))
}

/// Reads the first certificate of a PEM text, if it has a valid one.
#[must_use]
pub fn inspect_text(pem: &str) -> Option<CertificateReport> {
    let der = quorate_pem::certificate(pem.as_bytes()).ok()?;
    Some(report(&parse(&der).ok()?))
}

/// Whether the private key in `key` belongs to the first certificate in `certificate`.
///
/// # Errors
/// A file cannot be read, or other users can read the key.
pub fn key_matches(certificate: &Path, key: &Path) -> Result<bool, InspectError> {
    let der = read(certificate)?;
    let refuse = |why: String| InspectError::NotACertificate {
        path: certificate.to_owned(),
        why,
    };
    let parsed = parse(&der).map_err(refuse)?;
    let der = files::read_key_file(key)?;
    let key = KeyPair::try_from(&der).map_err(|_| InspectError::NotAKey(key.to_owned()))?;
    Ok(parsed.public_key().subject_public_key.data == key.public_key_raw())
}

/// The properties of a CA that issuing needs.
pub(crate) struct AuthorityFacts {
    pub(crate) cluster: String,
    pub(crate) common_name: String,
    pub(crate) validity: Validity,
}

/// Reads the properties of a CA certificate, or returns why it is not valid.
pub(crate) fn authority_facts(der: &[u8]) -> Result<AuthorityFacts, String> {
    let certificate = parse(der)?;
    if !certificate.is_ca() {
        return Err("it is not a certificate authority".to_owned());
    }
    let report = report(&certificate);
    let [uri] = report.uris.as_slice() else {
        return Err("it has no cluster name".to_owned());
    };
    let cluster = uri.strip_prefix("spiffe://").unwrap_or_default();
    crate::identity::check_cluster(cluster).map_err(|error| error.to_string())?;
    let common_name = attribute(certificate.subject().iter_common_name());
    Ok(AuthorityFacts {
        cluster: cluster.to_owned(),
        common_name,
        validity: Validity {
            not_before: report.not_before,
            not_after: report.not_after,
        },
    })
}

/// Whether the private key belongs to a certificate (DER).
pub(crate) fn has_key(der: &[u8], key: &KeyPair) -> bool {
    parse(der)
        .is_ok_and(|parsed| parsed.public_key().subject_public_key.data == key.public_key_raw())
}

/// The first certificate of a PEM text and those with the same subject: a CA and its replacements.
pub(crate) fn with_first_subject(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    let subject = |der: &CertificateDer<'_>| Some(parse(der).ok()?.subject().to_string());
    let mut all = quorate_pem::certificates(pem).unwrap_or_default();
    let first = all.first().and_then(subject);
    all.retain(|der| subject(der) == first);
    all
}

/// Lower-case hexadecimal, two digits a byte.
pub(crate) fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn read(path: &Path) -> Result<CertificateDer<'static>, InspectError> {
    let text = quorate_pem::read_file(path).map_err(|source| InspectError::Io {
        path: path.to_owned(),
        source,
    })?;
    quorate_pem::certificate(&text).map_err(|error| InspectError::NotACertificate {
        path: path.to_owned(),
        why: error.explained(path.display()),
    })
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, String> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) => Err("there are extra bytes after the certificate".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

pub(crate) fn report(certificate: &X509Certificate<'_>) -> CertificateReport {
    let mut uris = Vec::new();
    let mut sans = Vec::new();
    if let Ok(Some(names)) = certificate.subject_alternative_name() {
        for name in &names.value.general_names {
            match name {
                GeneralName::URI(uri) => uris.push((*uri).to_owned()),
                GeneralName::DNSName(name) => sans.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => sans.extend(address(bytes)),
                _ => {}
            }
        }
    }
    let identity = match uris.as_slice() {
        [uri] => Identity::parse(uri),
        _ => None,
    };
    let mut issuers = certificate.issuer().iter_common_name();
    let issuer = issuers.next().and_then(|name| name.as_str().ok());
    let not_before = system_time(certificate.validity().not_before);
    CertificateReport {
        identity,
        issued: not_before + backdated_by(issuer.unwrap_or_default()),
        uris,
        subject: certificate.subject().to_string(),
        issuer: certificate.issuer().to_string(),
        authority: certificate.is_ca(),
        development: is_development(certificate.subject()),
        serial: hexadecimal(certificate.raw_serial()),
        not_before,
        not_after: system_time(certificate.validity().not_after),
        sans,
        usages: usages(certificate),
    }
}

fn usages(certificate: &X509Certificate<'_>) -> Vec<&'static str> {
    let Ok(Some(usage)) = certificate.extended_key_usage() else {
        return Vec::new();
    };
    let named = [
        (usage.value.server_auth, "server"),
        (usage.value.client_auth, "client"),
    ];
    named
        .into_iter()
        .filter_map(|(set, name)| set.then_some(name))
        .collect()
}

fn is_development(subject: &X509Name<'_>) -> bool {
    attribute(subject.iter_organizational_unit()) == DEVELOPMENT_UNIT
}

fn attribute<'a>(
    mut values: impl Iterator<Item = &'a x509_parser::x509::AttributeTypeAndValue<'a>>,
) -> String {
    values
        .next()
        .and_then(|value| value.as_str().ok())
        .unwrap_or_default()
        .to_owned()
}

fn address(bytes: &[u8]) -> Option<String> {
    let address: IpAddr = match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok()?.into(),
        16 => <[u8; 16]>::try_from(bytes).ok()?.into(),
        _ => return None,
    };
    Some(address.to_string())
}

fn system_time(time: ASN1Time) -> SystemTime {
    let seconds = u64::try_from(time.timestamp()).unwrap_or_default();
    UNIX_EPOCH + Duration::from_secs(seconds)
}
