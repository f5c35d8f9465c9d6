//! The text format of a join token: a short-lived certificate with its key, the brokers' CA, and
//! their addresses.

use std::fmt;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

use crate::files::{NewFiles, WriteError};
use crate::identity::{Identity, Role};
use crate::inspect;

/// The prefix of every token. The digit is the version of the format.
const START: &str = "QRT1.";
/// Quoting characters that copying adds around a token or its lines, and invisible characters. None
/// is part of a token.
const ADDED: &str = "\"'`<>\u{2018}\u{2019}\u{201c}\u{201d}\u{feff}\u{200b}\u{ad}";
/// Characters in a line of PEM.
const LINE: usize = 64;

/// Why a string is not a join token. Never contains any of the string, because it is secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The prefix is wrong.
    #[error("this is not a join token: it must begin with QRT1.")]
    Start,
    /// Characters are missing or were changed.
    #[error("the join token is incomplete or damaged: copy all of it, and no other text")]
    Damaged,
    /// A certificate or the key is not PEM.
    #[error("the certificate, its key or the CA cannot be read")]
    Pem,
}

/// The certificate of a program, with what it needs to connect.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientFiles {
    /// The CA that issues the certificates of brokers (PEM).
    pub ca: String,
    /// The certificate (PEM).
    pub certificate: String,
    /// The private key (PEM).
    pub key: String,
}

impl fmt::Debug for ClientFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientFiles").finish_non_exhaustive()
    }
}

impl ClientFiles {
    /// Writes `ca.pem`, `cert.pem` and `key.pem` into a directory. Existing files are never
    /// overwritten.
    ///
    /// # Errors
    /// A file exists, or an I/O error occurred.
    pub fn write(&self, dir: &Path) -> Result<(), WriteError> {
        let mut files = NewFiles::default();
        files.private(&dir.join("key.pem"), &self.key);
        files.public(&dir.join("cert.pem"), &self.certificate);
        files.public(&dir.join("ca.pem"), &self.ca);
        files.write()
    }
}

/// What a join token holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// What the holder becomes, such as `client/billing`; or `broker`.
    pub holder: String,
    /// Addresses of brokers, separated by commas.
    pub servers: String,
    /// The certificate that can only join the cluster.
    pub files: ClientFiles,
}

impl JoinToken {
    /// The text to hand over. It is secret until the token is used.
    ///
    /// # Errors
    /// A certificate or the key is not PEM.
    pub fn to_text(&self) -> Result<String, TokenError> {
        let certificate = |pem: &str| quorate_pem::certificate(pem.as_bytes());
        let ca = certificate(&self.files.ca).map_err(|_| TokenError::Pem)?;
        let own = certificate(&self.files.certificate).map_err(|_| TokenError::Pem)?;
        let key =
            quorate_pem::private_key(self.files.key.as_bytes()).map_err(|_| TokenError::Pem)?;
        let mut bytes = Vec::new();
        let texts = [self.holder.as_bytes(), self.servers.as_bytes()];
        let parts: [&[u8]; 3] = [&ca, &own, key.secret_der()];
        // While the CA is being replaced, a broker may have a certificate of either one.
        let listed = inspect::with_first_subject(self.files.ca.as_bytes());
        let other_cas = listed.iter().skip(1).map(|der| &**der);
        for part in texts.into_iter().chain(parts).chain(other_cas) {
            let length = u16::try_from(part.len()).map_err(|_| TokenError::Pem)?;
            bytes.extend(length.to_be_bytes());
            bytes.extend(part);
        }
        Ok(format!("{START}{}", URL_SAFE_NO_PAD.encode(bytes)))
    }

    /// The cluster that the token is for; `None` if its CA is not that of a Quorate cluster.
    #[must_use]
    pub fn cluster(&self) -> Option<String> {
        let authority = quorate_pem::certificate(self.files.ca.as_bytes()).ok()?;
        let parsed = inspect::parse(&authority).ok()?;
        let uris = inspect::report(&parsed).uris;
        let cluster = uris.first()?.strip_prefix("spiffe://")?;
        // It becomes the name of a directory.
        let valid = Identity::new(cluster, Role::Join, "holder").is_ok();
        valid.then(|| cluster.to_owned())
    }

    /// Reads the text of a token. Ignores what mail, chats and editors add: line breaks, spaces,
    /// quotes and a byte-order mark.
    ///
    /// # Errors
    /// The text is not a token, or is truncated.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let is_added = |c: &char| c.is_whitespace() || ADDED.contains(*c);
        let text: String = text.chars().filter(|c| !is_added(c)).collect();
        let coded = text.strip_prefix(START).ok_or(TokenError::Start)?;
        let bytes = URL_SAFE_NO_PAD
            .decode(coded)
            .map_err(|_| TokenError::Damaged)?;
        let mut rest = bytes.as_slice();
        let mut parts = Vec::new();
        while !rest.is_empty() {
            let (length, after) = rest.split_first_chunk().ok_or(TokenError::Damaged)?;
            let length = usize::from(u16::from_be_bytes(*length));
            let (part, after) = after.split_at_checked(length).ok_or(TokenError::Damaged)?;
            parts.push(part);
            rest = after;
        }
        let [holder, servers, ca, certificate, key, other_cas @ ..] = parts.as_slice() else {
            return Err(TokenError::Damaged);
        };
        if other_cas.iter().any(|der| inspect::parse(der).is_err()) {
            return Err(TokenError::Damaged);
        }
        let cas = [ca].into_iter().chain(other_cas);
        let text = |part: &[u8]| String::from_utf8(part.to_vec()).map_err(|_| TokenError::Damaged);
        Ok(Self {
            holder: text(holder)?,
            servers: text(servers)?,
            files: ClientFiles {
                ca: cas.map(|der| pem("CERTIFICATE", der)).collect(),
                certificate: pem("CERTIFICATE", certificate),
                key: pem("PRIVATE KEY", key),
            },
        })
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    let coded = STANDARD.encode(der);
    let mut text = format!("-----BEGIN {label}-----\n");
    let mut rest = coded.as_str();
    while !rest.is_empty() {
        let (line, after) = rest.split_at(rest.len().min(LINE));
        text.push_str(line);
        text.push('\n');
        rest = after;
    }
    text.push_str(&format!("-----END {label}-----\n"));
    text
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::init::{InitRequest, init};
    use crate::request::SigningRequest;

    fn token(dir: &Path) -> JoinToken {
        let now = UNIX_EPOCH + Duration::from_secs(20_000 * 86_400);
        let made = init(&InitRequest {
            cluster: "prod".to_owned(),
            out: dir.join("pki"),
            brokers: Vec::new(),
            development: false,
            now,
        });
        let authority = crate::Authority::load(&made.unwrap().dir).unwrap();
        let request = SigningRequest::create().unwrap();
        let issued = authority.certify_request((Role::Join, "7"), &request.request, None, now);
        JoinToken {
            holder: "client/billing".to_owned(),
            servers: "b1.example.com:4747,[::1]:4747".to_owned(),
            files: ClientFiles {
                ca: authority.peer_ca().to_owned(),
                certificate: issued.unwrap().certificate,
                key: request.key,
            },
        }
    }

    #[test]
    fn token_survives_its_text() {
        let dir = tempfile::tempdir().unwrap();
        let token = token(dir.path());
        let text = token.to_text().unwrap();
        assert!(text.len() < 1_600, "{} characters", text.len());
        let read = JoinToken::parse(&format!("  {text}\n")).unwrap();
        assert_eq!(read.servers, token.servers);
        assert_eq!(read.cluster().as_deref(), Some("prod"));
        let out = dir.path().join("out");
        read.files.write(&out).unwrap();
        assert!(crate::key_matches(&out.join("cert.pem"), &out.join("key.pem")).unwrap());
        assert_eq!(read.to_text().unwrap(), text);
    }

    #[test]
    fn damaged_token_is_refused_without_its_text() {
        let dir = tempfile::tempdir().unwrap();
        let text = token(dir.path()).to_text().unwrap();
        for end in [5, 6, 40, text.len() / 2, text.len() - 1] {
            assert_eq!(JoinToken::parse(&text[..end]), Err(TokenError::Damaged));
        }
        assert_eq!(JoinToken::parse("QRT2.abc"), Err(TokenError::Start));
        assert_eq!(
            JoinToken::parse(&format!("{text}AAAA")),
            Err(TokenError::Damaged)
        );
        let shown = format!("{:?}", JoinToken::parse(&text).unwrap());
        assert!(!shown.contains("PRIVATE"), "{shown}");
    }

    #[test]
    fn token_is_read_after_mail_has_wrapped_and_quoted_it() {
        let dir = tempfile::tempdir().unwrap();
        let text = token(dir.path()).to_text().unwrap();
        let (first, rest) = text.split_at(76);
        for copied in [
            format!("{first}\r\n{rest}\r\n"),
            format!("> {first}\n> {rest}"),
            format!("\u{feff}{text}"),
            format!("\"{text}\""),
            format!("```\n{text}\n```"),
        ] {
            assert_eq!(JoinToken::parse(&copied).unwrap().to_text().unwrap(), text);
        }
    }
}
