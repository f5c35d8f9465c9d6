//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! Reads certificates and private keys from the text of PEM files, and explains why a file has
//! none. Decides which permissions a private key's file may have. Replaces a certificate file
//! atomically, and reads small files within a limit of size.
//!
//! Invariant: errors contain no byte of a file, because the wrong file may hold a private key. They
//! consist only of texts in this source.
#![forbid(unsafe_code)]

mod error;
mod file;
mod permissions;
mod platform;
mod replacement;
mod section;

use std::path::Path;

use rustls_pki_types::{
    CertificateDer, CertificateRevocationListDer, CertificateSigningRequestDer, PrivateKeyDer,
};

use crate::section::BYTE_ORDER_MARK;

pub use crate::error::PemError;
pub use crate::file::{FILE_BYTES_MAX, read_at_most, read_file, read_text_file};
pub use crate::permissions::check_key_permissions;
pub use crate::platform::sync_directory;
pub use crate::replacement::Replacement;

const CERTIFICATE_LABEL: &str = "BEGIN CERTIFICATE";
const LIST_LABEL: &str = "X509 CRL";
const KEY_LABEL: &str = "PRIVATE KEY";
const REQUEST_LABEL: &str = "CERTIFICATE REQUEST";

/// How the text of a private key begins: as PEM, as PEM in base64, and as DER in base64 (common
/// kinds of PKCS #8 and SEC 1).
const KEY_TEXTS: [&str; 6] = ["LS0tLS1CRUdJTi", "MII", "MIG", "MHc", "MHg", "MC4"];
/// Longer than any path that begins like one of these and has only characters of base64.
const KEY_TEXT_BYTES_MIN: usize = 60;

/// All certificates in the text of a file. Other sections are ignored.
///
/// # Errors
/// The file has no certificate, or one of them is invalid: a bundle is accepted as a whole or not
/// at all.
pub fn certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let text = String::from_utf8_lossy(text);
    let found: Vec<_> = section::read(&text, CERTIFICATE_LABEL).collect::<Result<_, _>>()?;
    if found.is_empty() {
        Err(no_certificate(&text))
    } else {
        Ok(found)
    }
}

/// Like [`certificates`], for a file of trusted CAs.
///
/// # Errors
/// Also if the file has a revocation list: its owner would rely on a list that nothing reads.
pub fn authorities(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    if section::has(&String::from_utf8_lossy(text), LIST_LABEL) {
        Err(PemError::LIST_AMONG_AUTHORITIES)
    } else {
        certificates(text)
    }
}

/// All revocation lists in the text of a file, and the certificates beside them.
///
/// # Errors
/// The file has no list, or a part of it may be a list that cannot be read.
pub fn revocation_lists(
    text: &[u8],
) -> Result<
    (
        Vec<CertificateRevocationListDer<'static>>,
        Vec<CertificateDer<'static>>,
    ),
    PemError,
> {
    let text = String::from_utf8_lossy(text);
    let lists: Vec<_> = section::read(&text, LIST_LABEL).collect::<Result<_, _>>()?;
    if lists.is_empty() {
        return Err(format_problem(&text, PemError::BINARY_LIST).unwrap_or(PemError::NO_LIST));
    }

    let certificates: Vec<_> = section::read(&text, CERTIFICATE_LABEL).collect::<Result<_, _>>()?;
    if has_remains(&text, lists.len() + certificates.len()) {
        return Err(PemError::OTHER_THAN_LISTS);
    }
    Ok((lists, certificates))
}

/// Whether the text has binary data, or the first or last line of more than `sections` sections.
fn has_remains(text: &str, sections: usize) -> bool {
    let is_more = |marker| text.matches(marker).count() > sections;
    is_binary(text) || is_more("-----BEGIN") || is_more("-----END")
}

/// The first certificate in the text of a file.
///
/// # Errors
/// The file has no certificate, or it is invalid.
pub fn certificate(text: &[u8]) -> Result<CertificateDer<'static>, PemError> {
    let text = String::from_utf8_lossy(text);
    let first = section::read(&text, CERTIFICATE_LABEL).next();
    first.unwrap_or_else(|| Err(no_certificate(&text)))
}

/// The first certificate signing request in the text of a file.
///
/// # Errors
/// The file has no request, or it cannot be read.
pub fn signing_request(text: &[u8]) -> Result<CertificateSigningRequestDer<'static>, PemError> {
    // The label that keytool and certreq write (RFC 7468 §7).
    let text = String::from_utf8_lossy(text).replace("NEW CERTIFICATE REQUEST", REQUEST_LABEL);
    let first = section::read(&text, REQUEST_LABEL).next();
    first.ok_or_else(|| {
        format_problem(&text, PemError::NO_REQUEST).unwrap_or(PemError::NO_REQUEST)
    })?
}

/// The first private key in the text of a file.
///
/// # Errors
/// The file has no private key, or it cannot be read, for example because it is encrypted.
pub fn private_key(text: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    let text = String::from_utf8_lossy(text);
    let first = section::read(&text, KEY_LABEL).next();
    first.ok_or_else(|| match format_problem(&text, PemError::BINARY_KEY) {
        Some(problem) => problem,
        None if section::has(&text, "ENCRYPTED PRIVATE KEY") => PemError::ENCRYPTED,
        None if section::has(&text, KEY_LABEL) => PemError::OTHER_KEY,
        None if section::has(&text, CERTIFICATE_LABEL) => PemError::CERTIFICATE_FOR_KEY,
        None => PemError::NO_KEY,
    })?
}

/// The CAs in `text`, followed by those of `offered` that it lacks. `None` if it lacks none.
#[must_use]
pub fn with_authorities(text: &[u8], offered: &str) -> Option<String> {
    let known = certificates(text).unwrap_or_default();
    let is_new = |pem: &&str| certificate(pem.as_bytes()).is_ok_and(|der| !known.contains(&der));
    let offered = offered
        .split_inclusive("-----END CERTIFICATE-----")
        .map(str::trim);
    let added: Vec<_> = offered.filter(is_new).collect();
    if added.is_empty() {
        return None;
    }
    let mut text = String::from_utf8_lossy(text).into_owned();
    if !text.ends_with('\n') {
        text.push('\n');
    }
    Some(text + &added.join("\n") + "\n")
}

/// Whether this "path" is in fact the text of a key or certificate, as when a variable for the path
/// was set to the file's content. Such a value must not be shown.
#[must_use]
pub fn is_content(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte);
    text.contains("-----BEGIN ")
        || text.len() >= KEY_TEXT_BYTES_MIN
            && KEY_TEXTS.iter().any(|start| text.starts_with(start))
            && text.bytes().all(is_base64)
}

fn no_certificate(text: &str) -> PemError {
    match format_problem(text, PemError::BINARY_CERTIFICATE) {
        Some(problem) => problem,
        None if section::has(text, KEY_LABEL) => PemError::KEY_FOR_CERTIFICATE,
        None => PemError::NO_CERTIFICATE,
    }
}

/// The error if the file's format is why a section is missing. `binary` is that for DER.
fn format_problem(text: &str, binary: PemError) -> Option<PemError> {
    if text.trim_start_matches(BYTE_ORDER_MARK).trim().is_empty() {
        Some(PemError::EMPTY)
    } else if text.contains("B\0E\0G\0I\0N") {
        Some(PemError::UTF_16)
    } else if text.contains("-----\\") {
        Some(PemError::ESCAPED)
    } else {
        is_binary(text).then_some(binary)
    }
}

fn is_binary(text: &str) -> bool {
    text.bytes().any(|byte| byte < b'\t')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shortest valid DER: a sequence of one number.
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nMAMC\nAQc=\n-----END PRIVATE KEY-----\n";
    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nMAMCAQg=\n-----END CERTIFICATE-----\n";

    fn key_error(text: impl AsRef<[u8]>) -> PemError {
        private_key(text.as_ref()).unwrap_err()
    }

    fn certificate_error(text: impl AsRef<[u8]>) -> PemError {
        certificates(text.as_ref()).unwrap_err()
    }

    fn utf_16(text: &str) -> Vec<u8> {
        let units = std::iter::once(0xfeff).chain(text.encode_utf16());
        units.flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn key_and_certificates_are_found_in_one_file() {
        let both = format!("subject=x\n{CERTIFICATE}\n{KEY}{CERTIFICATE}");
        assert_eq!(certificates(both.as_bytes()).unwrap().len(), 2);
        let key = private_key(both.as_bytes()).unwrap();
        assert_eq!(key.secret_der(), [0x30, 3, 2, 1, 7]);
    }

    #[test]
    fn unusable_section_of_another_kind_is_ignored() {
        let header = "KEY-----\nProc-Type: 4,ENCRYPTED\n\n";
        let encrypted = KEY.replacen("KEY-----\n", header, 1);
        let found = certificates(format!("{CERTIFICATE}{encrypted}").as_bytes());
        assert_eq!(found.unwrap().len(), 1);

        let cut = CERTIFICATE.split_at(32).0;
        for text in [format!("{cut}\n{KEY}"), format!("{KEY}{cut}")] {
            assert_eq!(private_key(text.as_bytes()).map(drop), Ok(()), "{text}");
        }
    }

    #[test]
    fn all_certificates_of_a_bundle_are_read() {
        let mark = "\u{feff}";
        let glued = CERTIFICATE.trim_end();
        for bundle in [
            format!("{mark}{CERTIFICATE}{CERTIFICATE}"),
            format!("{CERTIFICATE}{mark}{CERTIFICATE}"),
            format!("{glued}{CERTIFICATE}"),
            format!("{CERTIFICATE}{CERTIFICATE}").replace('\n', "\n  "),
            format!("{CERTIFICATE}{CERTIFICATE}").replace('\n', "\r\n"),
            format!("{CERTIFICATE}{CERTIFICATE}").replace('\n', " "),
        ] {
            assert_eq!(
                certificates(bundle.as_bytes()).unwrap().len(),
                2,
                "{bundle}"
            );
        }
        let commented = format!("{CERTIFICATE}# {}", glued.replace('\n', "\n# "));
        assert_eq!(certificates(commented.as_bytes()).unwrap().len(), 1);
        let cut = format!("{CERTIFICATE}{}", CERTIFICATE.split_at(40).0);
        assert_eq!(certificate_error(cut), PemError::TRUNCATED);
        let unended = format!("-----BEGIN CERTIFICATE-----\nMAQCAgEI\n{CERTIFICATE}");
        assert_eq!(certificate_error(unended), PemError::TRUNCATED);
    }

    #[test]
    fn revocation_lists_are_read_all_or_none() {
        let list = CERTIFICATE.replace("CERTIFICATE", "X509 CRL");
        let mixed = format!("Issuer: a\n{list}{CERTIFICATE}{list}");
        let (lists, beside) = revocation_lists(mixed.as_bytes()).unwrap();
        assert_eq!((lists.len(), beside.len()), (2, 1));
        let after_list = |rest: &str| format!("{list}{rest}");
        for (text, expected) in [
            (String::new(), PemError::EMPTY),
            ("0\u{3}\u{2}".to_owned(), PemError::BINARY_LIST),
            (CERTIFICATE.to_owned(), PemError::NO_LIST),
            (after_list(list.split_at(30).0), PemError::TRUNCATED),
            (after_list(list.split_at(15).0), PemError::OTHER_THAN_LISTS),
            (after_list(list.split_at(5).1), PemError::OTHER_THAN_LISTS),
            (after_list("0\u{3}\u{2}"), PemError::OTHER_THAN_LISTS),
            (after_list(KEY), PemError::OTHER_THAN_LISTS),
        ] {
            assert_eq!(revocation_lists(text.as_bytes()), Err(expected), "{text}");
        }
        let among = authorities(mixed.as_bytes());
        assert_eq!(among, Err(PemError::LIST_AMONG_AUTHORITIES));
    }

    #[test]
    fn unreadable_key_returns_its_reason() {
        let encrypted = KEY.replace("PRIVATE", "ENCRYPTED PRIVATE");
        let header = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
        let old = KEY
            .replace("PRIVATE", "RSA PRIVATE")
            .replacen("KEY-----\n", header, 1);
        for (text, expected) in [
            (String::new(), PemError::EMPTY),
            ("\u{feff}\n".to_owned(), PemError::EMPTY),
            (KEY.replace('\n', "\\n"), PemError::ESCAPED),
            (
                format!("{CERTIFICATE}{KEY}").replace('\n', "\\n"),
                PemError::ESCAPED,
            ),
            (KEY.split_at(35).0.to_owned(), PemError::TRUNCATED),
            (KEY.replace("AQc=", ""), PemError::TRUNCATED),
            (KEY.replace("MAMC", "M?MC"), PemError::DAMAGED),
            (KEY.replace("MAMC", "AAMC"), PemError::DAMAGED),
            (encrypted, PemError::ENCRYPTED),
            (old, PemError::ENCRYPTED),
            (
                KEY.replace("PRIVATE", "OPENSSH PRIVATE"),
                PemError::OTHER_KEY,
            ),
            (CERTIFICATE.to_owned(), PemError::CERTIFICATE_FOR_KEY),
            (KEY.replace("PRIVATE", "PUBLIC"), PemError::NO_KEY),
            ("MAMCAQc=".to_owned(), PemError::NO_KEY),
            (format!("# {KEY}"), PemError::NO_KEY),
        ] {
            assert_eq!(key_error(&text), expected, "{text}");
        }
        assert_eq!(key_error([0x30, 3, 2, 1, 7]), PemError::BINARY_KEY);
        assert_eq!(key_error(utf_16(KEY)), PemError::UTF_16);
    }

    #[test]
    fn key_instead_of_certificate_is_reported() {
        assert_eq!(certificate_error(KEY), PemError::KEY_FOR_CERTIFICATE);
        assert_eq!(certificate_error("nothing"), PemError::NO_CERTIFICATE);
        assert_eq!(certificate_error([0x30, 0]), PemError::BINARY_CERTIFICATE);
    }

    #[test]
    fn remedy_commands_name_the_file() {
        let remedy = PemError::ENCRYPTED.remedy("/etc/key.pem");
        assert!(remedy.contains("openssl pkey -in /etc/key.pem"), "{remedy}");
    }

    #[test]
    fn text_of_a_key_is_distinguished_from_a_path() {
        let sec1 = format!("MHcCAQEEI{}", "A".repeat(80));
        for text in [KEY, &KEY.replace('\n', "\\n"), &sec1] {
            assert!(is_content(Path::new(text)), "{text}");
        }
        let long = format!("/etc/quorate/{}/key.pem", "a".repeat(80));
        for path in ["key.pem", "MIIkeys/key.pem", "MII", &long] {
            assert!(!is_content(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn signing_request_is_read_with_both_labels() {
        for label in ["CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST"] {
            let text = format!("\u{feff}{}", CERTIFICATE.replace("CERTIFICATE", label));
            let request = signing_request(text.as_bytes()).unwrap();
            assert_eq!(*request, [0x30, 3, 2, 1, 8]);
        }
        let other = signing_request(CERTIFICATE.as_bytes());
        assert_eq!(other.unwrap_err(), PemError::NO_REQUEST);
    }
}
