//! Automatic issuance: renews a certificate for its holder, and issues a broker's first
//! certificate.
//!
//! A renewed certificate is for the same public key. Its holder has just proved, in a TLS
//! handshake, that it has the private key; so no signing request is needed.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use quorate_pem::Replacement;
use rcgen::{KeyPair, SubjectPublicKeyInfo};
use x509_parser::certificate::X509Certificate;

use crate::authority::{Authority, CheckedRequest, IssueError, IssueRequest};
use crate::files::{KeyFileError, NewFiles, WriteError};
use crate::identity::{Identity, Role};
use crate::inspect::InspectError;
use crate::template::{AuthorityKind, Host, Validity};
use crate::{files, inspect, template};

/// A renewed certificate.
#[derive(Clone, Debug)]
pub struct Renewed {
    /// The certificate (PEM).
    pub certificate: String,
    /// End of validity.
    pub not_after: SystemTime,
}

impl Authority {
    /// The certificate of the CA that issues brokers' certificates (PEM), and that of the old or
    /// new one while it is being replaced.
    #[must_use]
    pub fn peer_ca(&self) -> &str {
        &self.certificate(AuthorityKind::Peer).pem
    }

    /// Checks that both CAs can sign, and that brokers with these files of trusted CAs (PEM) accept
    /// what they sign.
    ///
    /// # Errors
    /// A private key is missing or is another CA's, or brokers would refuse new certificates.
    pub fn check(&self, peer_cas: &[u8], client_cas: &[u8]) -> Result<(), String> {
        for (kind, role, trusted, key) in [
            (
                AuthorityKind::Peer,
                Role::Broker,
                peer_cas,
                "tls.peer_ca_file",
            ),
            (
                AuthorityKind::Client,
                Role::Client,
                client_cas,
                "tls.client_ca_file",
            ),
        ] {
            self.signing_key(kind, role)
                .map_err(|error| error.to_string())?;
            let own = self.certificate(kind);
            let trusted = quorate_pem::certificates(trusted).unwrap_or_default();
            if !trusted.contains(&own.signer.der) {
                let path = own.path.display();
                return Err(format!(
                    "brokers would refuse certificates of {path}, because it is not in {key}: add it there"
                ));
            }
        }
        Ok(())
    }

    /// Issues a certificate with the identity, hosts, public key and lifetime of `certificate`
    /// (DER). `longest` can shorten the lifetime.
    ///
    /// # Errors
    /// No CA in the certificate file has issued the certificate, or the CA cannot sign, is not
    /// valid at `now`, or expires together with the certificate.
    pub fn renew(
        &self,
        certificate: &[u8],
        longest: Option<Duration>,
        now: SystemTime,
    ) -> Result<Renewed, IssueError> {
        self.renew_with_hosts(certificate, &[], longest, now)
    }

    /// As [`renew`](Self::renew); the new certificate also names the hosts in `added`.
    ///
    /// # Errors
    /// As `renew`, or an added host is not valid.
    pub fn renew_with_hosts(
        &self,
        certificate: &[u8],
        added: &[String],
        longest: Option<Duration>,
        now: SystemTime,
    ) -> Result<Renewed, IssueError> {
        let role = holder(certificate).map_or(Role::Client, |identity| identity.role());
        let kind = AuthorityKind::of(role);
        let authority = self.certificate(kind);
        let elsewhere = || IssueError::IssuedElsewhere {
            authority: kind.common_name(),
            path: authority.path.clone(),
        };
        let earlier = inspect::parse(certificate).map_err(|_| elsewhere())?;
        if !authority
            .listed
            .iter()
            .any(|ca| is_issued_by(&earlier, &ca.der))
        {
            return Err(elsewhere());
        }
        let report = inspect::report(&earlier);
        let identity = report.identity.ok_or_else(elsewhere)?;
        let signer = authority.signer.validity;
        if !(signer.not_before..signer.not_after).contains(&now) {
            return Err(IssueError::AuthorityNotValid {
                authority: kind.common_name(),
                path: authority.path.clone(),
            });
        }
        let mut validity = Validity {
            not_before: report.not_before,
            not_after: report.not_after,
        };
        let expires = || IssueError::AuthorityExpires {
            authority: kind.common_name(),
            path: authority.path.clone(),
        };
        // With a renewal, the holder also gets the CA that is about to replace the signer.
        let mut ends = authority.listed.iter().map(|ca| ca.validity.not_after);
        let is_useful =
            signer.not_after >= validity.not_after && ends.any(|end| end > validity.not_after);
        if !is_useful && validity.not_before <= now && added.is_empty() {
            return Err(expires());
        }
        // Version 0.4 issued such a certificate if its clock was past the end of the CA.
        if validity.not_before > validity.not_after {
            validity =
                Validity::starting(now, template::default_lifetime(role)).ok_or_else(expires)?;
        }
        let mut hosts: Vec<_> = report
            .sans
            .iter()
            .filter_map(|host| Host::parse(host))
            .collect();
        for host in added {
            hosts.push(Host::parse(host).ok_or_else(|| IssueError::Host(host.clone()))?);
        }
        let validity = validity.renewed(now, longest, signer.not_after);
        let checked = CheckedRequest {
            identity,
            hosts,
            validity: validity.ok_or_else(expires)?,
        };
        let key = SubjectPublicKeyInfo::from_der(earlier.public_key().raw)?;
        let (certificate, _) = self.certify(&checked, &key, &self.signing_key(kind, role)?)?;
        Ok(Renewed {
            certificate,
            not_after: checked.validity.not_after,
        })
    }

    /// Replaces the certificate in a file as [`renew`](Self::renew) does. The file keeps its owner
    /// and mode.
    ///
    /// # Errors
    /// As `renew`, or the file cannot be read or replaced.
    pub fn renew_file(
        &self,
        file: &Path,
        longest: Option<Duration>,
        now: SystemTime,
    ) -> Result<Renewed, IssueError> {
        let path = || file.to_owned();
        let text = quorate_pem::read_file(file).map_err(|source| InspectError::Io {
            path: path(),
            source,
        })?;
        let certificate =
            quorate_pem::certificate(&text).map_err(|error| InspectError::NotACertificate {
                path: path(),
                why: error.to_string(),
            })?;
        let renewed = self.renew(&certificate, longest, now)?;
        Replacement::begin(file)
            .and_then(|replacement| replacement.finish(&renewed.certificate))
            .map_err(|source| WriteError::Io {
                path: path(),
                source,
            })?;
        Ok(renewed)
    }

    /// Adds the peer CAs that a client's CA file lacks. Returns `false` and changes nothing if the
    /// file does not exist or has none of them, because it may belong to another cluster.
    ///
    /// # Errors
    /// The file cannot be read or replaced.
    pub fn update_ca_file(&self, file: &Path) -> io::Result<bool> {
        let text = match quorate_pem::read_file(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            read => read?,
        };
        let known = quorate_pem::certificates(&text).map_err(io::Error::other)?;
        let peer = self.certificate(AuthorityKind::Peer);
        if !peer.listed.iter().any(|ca| known.contains(&ca.der)) {
            return Ok(false);
        }
        if let Some(text) = quorate_pem::with_authorities(&text, &peer.pem) {
            Replacement::begin(file)?.finish(&text)?;
        }
        Ok(true)
    }

    /// Issues the first certificate of a broker. A private key that exists is kept, otherwise one
    /// is created.
    ///
    /// # Errors
    /// A name or host is not valid, the CA cannot sign, or a file cannot be written.
    pub fn issue_first(
        &self,
        (name, hosts): (&str, Vec<String>),
        (cert_file, key_file): (&Path, &Path),
        now: SystemTime,
    ) -> Result<(), IssueError> {
        let checked = self.checked(&IssueRequest {
            role: Role::Broker,
            name: name.to_owned(),
            sans: hosts,
            ttl: None,
            csr: None,
            out: None,
            now,
        })?;
        let mut files = NewFiles::default();
        let key = match files::read_key_file(key_file) {
            Ok(der) => KeyPair::try_from(&der)?,
            Err(KeyFileError::Missing(_)) => {
                let key = template::generate_key()?;
                files.private(key_file, &key.serialize_pem());
                key
            }
            Err(error) => return Err(IssueError::Crypto(error.to_string())),
        };
        let authority_key = self.signing_key(AuthorityKind::Peer, Role::Broker)?;
        let (certificate, _) = self.certify(&checked, &key, &authority_key)?;
        files.public(cert_file, &certificate);
        Ok(files.write()?)
    }
}

fn holder(certificate: &[u8]) -> Option<Identity> {
    let parsed = inspect::parse(certificate).ok()?;
    inspect::report(&parsed).identity
}

/// Whether the signature of a certificate is that of this CA (DER).
fn is_issued_by(certificate: &X509Certificate<'_>, authority: &[u8]) -> bool {
    let authority = inspect::parse(authority);
    authority.is_ok_and(|authority| {
        let key = authority.public_key();
        certificate.verify_signature(Some(key)).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::init::{BrokerRequest, InitRequest, Initialised, init};
    use crate::token::{ClientFiles, JoinToken};

    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn now() -> SystemTime {
        UNIX_EPOCH + DAY * 20_000
    }

    fn cluster(dir: &Path) -> Initialised {
        cluster_at(dir, "prod", now())
    }

    fn cluster_at(dir: &Path, name: &str, now: SystemTime) -> Initialised {
        let broker = BrokerRequest {
            name: "broker-1".to_owned(),
            hosts: vec!["b1.example.org".to_owned(), "192.0.2.1".to_owned()],
        };
        let request = InitRequest {
            cluster: name.to_owned(),
            out: dir.join("ca"),
            brokers: vec![broker],
            development: false,
            now,
        };
        init(&request).unwrap()
    }

    fn der(path: &Path) -> Vec<u8> {
        let text = fs::read(path).unwrap();
        quorate_pem::certificate(&text).unwrap().to_vec()
    }

    #[test]
    fn renewed_certificate_has_the_same_key_identity_and_hosts() {
        let dir = tempfile::tempdir().unwrap();
        let made = cluster(dir.path());
        let authority = Authority::load(&made.dir).unwrap();
        for issued in [&made.admin, &made.brokers[0]] {
            let renewed = authority
                .renew(&der(&issued.cert_file), None, now() + DAY)
                .unwrap();
            assert_eq!(renewed.not_after, issued.not_after + DAY);
            fs::write(&issued.cert_file, &renewed.certificate).unwrap();
            let report = inspect(&issued.cert_file).unwrap();
            assert_eq!(
                report.identity.map(|id| id.to_string()),
                Some(issued.identity.clone())
            );
            assert_eq!(report.sans, issued.sans);
            assert_ne!(report.serial, issued.serial);
            let key = issued.key_file.as_ref().unwrap();
            assert!(inspect::key_matches(&issued.cert_file, key).unwrap());
        }
    }

    #[test]
    fn certificate_of_another_authority_is_not_renewed() {
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let authority = Authority::load(&cluster(dir.path()).dir).unwrap();
        let foreign = der(&cluster(other.path()).admin.cert_file);
        for certificate in [foreign.as_slice(), b"no certificate"] {
            let refused = authority.renew(certificate, None, now()).unwrap_err();
            assert!(
                matches!(refused, IssueError::IssuedElsewhere { .. }),
                "{refused}"
            );
        }
    }

    #[test]
    fn certificate_that_ends_with_its_authority_is_not_renewed() {
        let dir = tempfile::tempdir().unwrap();
        let made = cluster(dir.path());
        let authority = Authority::load(&made.dir).unwrap();
        let late = now() + DAY * (5 * 365 - 1);
        let last = authority
            .renew(&der(&made.admin.cert_file), None, late)
            .unwrap();
        let last = quorate_pem::certificate(last.certificate.as_bytes()).unwrap();
        let refused = authority.renew(&last, None, late).unwrap_err().to_string();
        assert!(refused.contains("create new CAs"), "{refused}");
    }

    #[test]
    fn first_certificate_of_a_broker_keeps_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::load(&cluster(dir.path()).dir).unwrap();
        let cert = dir.path().join("tls/cert.pem");
        let key = dir.path().join("tls/key.pem");
        let issue = || {
            let hosts = vec!["b2.example.org".to_owned()];
            authority.issue_first(("broker-2", hosts), (&cert, &key), now())
        };
        issue().unwrap();
        let first = fs::read(&key).unwrap();
        fs::remove_file(&cert).unwrap();
        issue().unwrap();
        assert_eq!(fs::read(&key).unwrap(), first);
        assert!(inspect::key_matches(&cert, &key).unwrap());
    }

    #[test]
    fn authority_that_brokers_do_not_trust_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let own = cluster(dir.path());
        let foreign = cluster(other.path());
        let authority = Authority::load(&own.dir).unwrap();
        let read = |path: &Path| fs::read(path).unwrap();
        let peer = read(&own.peer_ca);
        let client = read(&own.client_ca);
        authority.check(&peer, &client).unwrap();
        let both = [read(&foreign.client_ca), client].concat();
        authority.check(&peer, &both).unwrap();
        let refused = authority.check(&peer, &read(&foreign.client_ca));
        assert!(refused.unwrap_err().contains("tls.client_ca_file"));
        fs::remove_file(own.dir.join("client-ca.key")).unwrap();
        assert!(authority.check(&peer, &both).is_err());
    }

    /// Puts the CAs of `new` before those of `old`.
    fn list_both(new: &Initialised, old: &Initialised) {
        for files in [
            [&new.peer_ca, &old.peer_ca],
            [&new.client_ca, &old.client_ca],
        ] {
            fs::write(files[1], files.map(|file| fs::read(file).unwrap()).concat()).unwrap();
        }
    }

    fn is_signed_by(certificate: &Path, ca: &[u8]) -> bool {
        is_issued_by(&inspect::parse(&der(certificate)).unwrap(), ca)
    }

    #[test]
    fn key_decides_which_listed_ca_signs() {
        let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let late = now() + DAY * (5 * 365 - 1);
        let (old, new) = (cluster(dir.path()), cluster_at(other.path(), "prod", late));
        let file = &old.admin.cert_file;
        let renew = || {
            Authority::load(&old.dir)
                .unwrap()
                .renew_file(file, None, late)
        };
        let (old_ca, new_ca) = (der(&old.client_ca), der(&new.client_ca));
        assert_eq!(renew().unwrap().not_after, late + DAY);
        list_both(&new, &old);
        // It gains no time, but its holder learns of the new CA.
        assert_eq!(renew().unwrap().not_after, late + DAY);
        assert!(is_signed_by(file, &old_ca));
        fs::copy(new.dir.join("client-ca.key"), old.dir.join("client-ca.key")).unwrap();
        assert_eq!(renew().unwrap().not_after, late + DAY * 7);
        assert!(is_signed_by(file, &new_ca));
        let authority = Authority::load(&old.dir).unwrap();
        let read = |path: &Path| fs::read(path).unwrap();
        authority
            .check(&read(&old.peer_ca), &read(&new.client_ca))
            .unwrap();
        assert!(
            authority
                .check(&read(&new.peer_ca), &read(&new.client_ca))
                .is_err()
        );
    }

    #[test]
    fn listed_ca_of_another_cluster_is_not_replaced() {
        let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (own, foreign) = (cluster(dir.path()), cluster_at(other.path(), "test", now()));
        let both = [&own.client_ca, &foreign.client_ca].map(|file| fs::read(file).unwrap());
        fs::write(&own.client_ca, both.concat()).unwrap();
        let authority = Authority::load(&own.dir).unwrap();
        let refused = authority.renew(&der(&foreign.admin.cert_file), None, now());
        assert!(matches!(refused, Err(IssueError::IssuedElsewhere { .. })));
    }

    #[test]
    fn token_has_both_cas_during_a_replacement() {
        let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (old, new) = (cluster(dir.path()), cluster(other.path()));
        list_both(&new, &old);
        let read = |path: &Path| fs::read_to_string(path).unwrap();
        let token = JoinToken {
            holder: "client/till".to_owned(),
            servers: "b1.example.org:4747".to_owned(),
            files: ClientFiles {
                ca: read(&old.peer_ca),
                certificate: read(&old.admin.cert_file),
                key: read(old.admin.key_file.as_ref().unwrap()),
            },
        };
        assert_eq!(JoinToken::parse(&token.to_text().unwrap()), Ok(token));
    }

    #[test]
    fn renewal_with_a_wrong_clock_is_refused_or_repaired() {
        let dir = tempfile::tempdir().unwrap();
        let made = cluster(dir.path());
        let (authority, file) = (
            Authority::load(&made.dir).unwrap(),
            &made.brokers[0].cert_file,
        );
        for outside in [now() - DAY, now() + DAY * 5 * 365] {
            let refused = authority.renew_file(file, None, outside);
            assert!(matches!(refused, Err(IssueError::AuthorityNotValid { .. })));
        }
        for ahead in [60, 5 * 365 - 1] {
            authority
                .renew_file(file, None, now() + DAY * ahead)
                .unwrap();
            let repaired = authority.renew_file(file, None, now()).unwrap();
            assert_eq!(repaired.not_after, now() + DAY * 30);
        }
    }
}
