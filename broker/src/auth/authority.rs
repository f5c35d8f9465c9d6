//! Renews certificates with the cluster's own CAs.
//!
//! The private keys of the CAs are read for each certificate and not kept in memory.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_certs::{Authority, key_number};
use quorate_protocol::quantity::counted;
use thiserror::Error;

use crate::auth::ca_usage::CaUsage;
use crate::auth::certificate::Certificate;
use crate::auth::identity::{Principal, Role};
use crate::config::TlsFiles;

/// Why the CAs in `authority.dir` cannot issue a certificate.
#[derive(Debug, Error)]
#[error("authority.dir {}: {reason}", dir.display())]
pub struct AuthorityError {
    dir: PathBuf,
    reason: String,
}

/// The CAs in the directory `authority.dir`.
#[derive(Debug)]
pub struct CertificateAuthority {
    dir: PathBuf,
    /// The files that must list a CA before it issues a certificate.
    trusted_in: Option<TlsFiles>,
    /// Empty until the broker has loaded its certificates, which these CAs may have to issue.
    usage: OnceLock<Arc<CaUsage>>,
}

/// A new certificate.
#[derive(Debug)]
pub struct NewCertificate {
    /// The certificate, as PEM.
    pub certificate: String,
    /// The CA that issues the certificates of brokers, as PEM.
    pub peer_ca: String,
    /// The last moment the certificate is valid, since the Unix epoch.
    pub not_after: Duration,
}

impl CertificateAuthority {
    /// Checks that the CAs are those of this cluster, can sign, and are among the ones that brokers
    /// trust (`peer_cas` and `client_cas`, as PEM).
    ///
    /// # Errors
    /// What is wrong with the directory.
    pub fn open(
        dir: &Path,
        cluster: &str,
        (peer_cas, client_cas): (&[u8], &[u8]),
    ) -> Result<Self, AuthorityError> {
        let opened = Self {
            dir: dir.to_owned(),
            trusted_in: None,
            usage: OnceLock::new(),
        };
        let authority = opened.load()?;
        let found = authority.cluster();
        if found != cluster {
            let reason = format!("it has the CAs of cluster `{found}`, not of `{cluster}`");
            return Err(opened.failed(reason));
        }
        let checked = authority.check(peer_cas, client_cas);
        checked.map_err(|reason| opened.failed(reason))?;
        Ok(opened)
    }

    /// Repeats the check of [`Self::open`] for each certificate, because the CAs can be replaced
    /// while the broker runs.
    pub(crate) fn trusted_in(self, files: &TlsFiles) -> Self {
        Self {
            trusted_in: Some(files.clone()),
            ..self
        }
    }

    /// Issues a certificate with the identity, hosts, public key and lifetime of `certificate`
    /// (DER). `longest` can shorten the lifetime. `now` is the time since the Unix epoch.
    ///
    /// # Errors
    /// These CAs have not issued the certificate, or cannot sign.
    pub fn renew(
        &self,
        certificate: &[u8],
        longest: Option<Duration>,
        now: Duration,
    ) -> Result<NewCertificate, AuthorityError> {
        self.renew_with_hosts(certificate, &[], longest, now)
    }

    /// As [`renew`](Self::renew); the new certificate also names the hosts in `added`.
    pub(crate) fn renew_with_hosts(
        &self,
        certificate: &[u8],
        added: &[String],
        longest: Option<Duration>,
        now: Duration,
    ) -> Result<NewCertificate, AuthorityError> {
        let authority = self.load()?;
        let renewed = authority
            .renew_with_hosts(certificate, added, longest, UNIX_EPOCH + now)
            .map_err(|error| self.failed(error))?;
        Ok(NewCertificate {
            certificate: renewed.certificate,
            peer_ca: authority.peer_ca().to_owned(),
            not_after: unix_time(renewed.not_after),
        })
    }

    /// Issues a certificate for the key of a signing request. Without a lifetime it has the default
    /// of the role.
    ///
    /// # Errors
    /// The name or the request is not valid, or the CA cannot sign.
    pub fn certify(
        &self,
        (role, name): (Role, &str),
        request: &str,
        lifetime: Option<Duration>,
        now: Duration,
    ) -> Result<NewCertificate, AuthorityError> {
        let authority = self.load()?;
        let now = UNIX_EPOCH + now;
        let issued = authority
            .certify_request((certified_role(role), name), request, lifetime, now)
            .map_err(|error| self.failed(error))?;
        Ok(NewCertificate {
            certificate: issued.certificate,
            peer_ca: authority.peer_ca().to_owned(),
            not_after: unix_time(issued.not_after),
        })
    }

    /// Checks that the CA outlasts a certificate that is issued with a join token until the Unix
    /// time `last_use`.
    pub(crate) fn check_token_lifetime(
        &self,
        role: Role,
        lifetime: Option<Duration>,
        last_use: Duration,
    ) -> Result<(), AuthorityError> {
        let authority = self.load()?;
        let checked =
            authority.check_lifetime(certified_role(role), lifetime, UNIX_EPOCH + last_use);
        checked.map_err(|longest| {
            let days = counted(longest.as_secs() / 86_400, "day");
            let advice = match role {
                Role::Broker => "replace the CAs",
                _ => "use a shorter lifetime (--life), or replace the CAs",
            };
            self.failed(format!(
                "the certificates of this token would outlast their CA, which allows {days}: {advice}"
            ))
        })
    }

    /// Names the place for [`Self::record`].
    pub(crate) fn record_in(&self, usage: &Arc<CaUsage>) {
        let is_first = self.usage.set(Arc::clone(usage)).is_ok();
        assert!(is_first, "the CAs belong to one broker");
    }

    /// Records a client's new certificate, with which it may not connect for a long time.
    pub(crate) fn record(&self, holder: &Principal, new: &NewCertificate) {
        let Some(usage) = self.usage.get() else {
            return;
        };
        let Ok(der) = quorate_pem::certificate(new.certificate.as_bytes()) else {
            unreachable!("the CAs issue certificates as PEM");
        };
        let Ok(certificate) = Certificate::parse(&der) else {
            unreachable!("the CAs issue well-formed certificates");
        };
        usage.record(holder, &certificate, &[&der]);
    }

    /// The names and contents of the CAs' files, for another broker. Two of them are private keys.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn files(&self) -> Result<Vec<(String, String)>, AuthorityError> {
        let files = self.load()?.files().map_err(|error| self.failed(error))?;
        Ok(files.files)
    }

    /// Issues the first certificate of the broker `name`, which is reached at `hosts`, and writes
    /// it to `cert_file`. A private key in `key_file` is kept, otherwise one is created.
    ///
    /// # Errors
    /// A host is not valid, the CAs cannot sign, or a file cannot be written.
    pub fn issue_first(
        &self,
        broker: (&str, Vec<String>),
        files: (&Path, &Path),
        now: Duration,
    ) -> Result<(), AuthorityError> {
        let issued = self.load()?.issue_first(broker, files, UNIX_EPOCH + now);
        issued.map_err(|error| self.failed(error))
    }

    fn load(&self) -> Result<Authority, AuthorityError> {
        let authority = Authority::load(&self.dir).map_err(|error| self.failed(error))?;
        if let Some(files) = &self.trusted_in {
            let (peer_cas, client_cas) = files
                .read_authorities()
                .map_err(|error| self.failed(error))?;
            let checked = authority.check(&peer_cas, &client_cas);
            checked.map_err(|reason| self.failed(reason))?;
        }
        Ok(authority)
    }

    fn failed(&self, reason: impl ToString) -> AuthorityError {
        AuthorityError {
            dir: self.dir.clone(),
            reason: reason.to_string(),
        }
    }
}

/// A number that identifies the public key in a signing request.
///
/// # Errors
/// What is wrong with the request.
pub(crate) fn requested_key(request: &str) -> Result<u128, String> {
    key_number(request).map_err(|error| error.to_string())
}

const fn certified_role(role: Role) -> quorate_certs::Role {
    match role {
        Role::Broker => quorate_certs::Role::Broker,
        Role::Client => quorate_certs::Role::Client,
        Role::Admin => quorate_certs::Role::Admin,
        Role::Gateway => quorate_certs::Role::Gateway,
        Role::Join => quorate_certs::Role::Join,
    }
}

fn unix_time(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}
