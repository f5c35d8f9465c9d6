//! Explains why a certificate is not valid at this time: whether it has expired or is not valid
//! yet, and which clock differs by how much.
//!
//! Brokers answer with the same alert in both cases, and their clock may be the wrong one. Pure:
//! the time is an argument.

use std::ops::RangeInclusive;
use std::path::Path;

use quorate_protocol::internal::shell_word;
use std::time::Duration;

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode as _, SliceReader, Tag};
use rustls_pki_types::CertificateDer;

/// When a certificate is valid, in seconds since the Unix epoch. Both ends are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Validity {
    not_before: i64,
    not_after: i64,
}

/// A cause as an error states it, and what to do.
pub(super) type Explanation = (String, &'static str);

impl Validity {
    pub(super) fn of(der: &CertificateDer<'_>) -> Result<Self, String> {
        Self::read(der).map_err(|error| error.to_string())
    }

    /// Reads `Certificate.tbsCertificate.validity` of RFC 5280.
    fn read(der: &[u8]) -> der::Result<Self> {
        let mut certificate = SliceReader::new(AnyRef::from_der(der)?.value())?;
        let mut fields = SliceReader::new(AnyRef::decode(&mut certificate)?.value())?;
        // The version, the serial number, the algorithm of the signature and the issuer.
        for _ in 0..4 {
            AnyRef::decode(&mut fields)?;
        }
        let mut times = SliceReader::new(AnyRef::decode(&mut fields)?.value())?;
        Ok(Self {
            not_before: read_time(&mut times)?,
            not_after: read_time(&mut times)?,
        })
    }

    /// The first and the last moment, since the Unix epoch.
    pub(super) fn range(self) -> RangeInclusive<Duration> {
        let moment = |seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
        moment(self.not_before)..=moment(self.not_after)
    }

    /// Explains why a broker does not accept this client's certificate at this time. `now` is the
    /// time of this machine, as Unix time in seconds. Without a remedy, the certificate has to be
    /// renewed.
    pub(super) fn explain_refusal(self, now: i64) -> (String, Option<&'static str>) {
        let begins_in = self.not_before - now;
        let expired_since = now - self.not_after;
        if begins_in > 0 {
            let cause = format!(
                "this client's certificate is not valid yet: it will be in {0}, so the clock of the \
                 machine that issued it is at least {0} ahead of this one",
                span(begins_in)
            );
            return (
                cause,
                Some(
                    "set the clock that is wrong; then wait for that time, or get a new certificate",
                ),
            );
        }
        if expired_since > 0 {
            let cause = format!(
                "this client's certificate has expired {} ago",
                span(expired_since)
            );
            return (cause, None);
        }
        // The broker is more likely to be wrong by the shorter time.
        let (problem, difference) = if begins_in.abs() < expired_since.abs() {
            ("is not valid yet", format!("{} behind", span(begins_in)))
        } else {
            ("has expired", format!("{} ahead of", span(expired_since)))
        };
        let cause = format!(
            "a CA above this client's certificate has expired, or the certificate {problem} by the \
             broker's clock, which is then at least {difference} this machine's"
        );
        (
            cause,
            Some("check the dates of the CAs, and compare the clocks of both machines"),
        )
    }
}

/// How the holder of an expired certificate with this role gets a valid one. Brokers do not renew
/// it, because it cannot connect.
#[doc(hidden)]
#[must_use]
pub fn renewal_help(role: &str, cert_file: Option<&Path>) -> String {
    if role == "join" {
        return "the join token has expired: ask an administrator for a new one (quorate cert token)".to_owned();
    }
    // Certificates that a CA directory has issued are in its subdirectories, such as `admins/NAME`.
    let issuer = cert_file
        .and_then(|file| file.ancestors().nth(3))
        .filter(|directory| directory.join("client-ca.pem").exists());
    let command = format!(
        "quorate cert renew --cert-file {} --ca-dir {}",
        shell_word(cert_file.unwrap_or_else(|| Path::new("FILE")).display()),
        shell_word(
            issuer
                .unwrap_or_else(|| Path::new("/etc/quorate/authority"))
                .display()
        )
    );
    let other = "renew it at your own CA, if that has issued it";
    match role {
        "admin" => format!(
            "{other}; otherwise, as a user that may read the keys of the CAs, such as root on a broker's host, run: {command}"
        ),
        _ => format!(
            "{other}; otherwise ask an administrator for a new join token (quorate cert token); or, with the keys of the CAs, run: {command}"
        ),
    }
}

/// A time in seconds since the Unix epoch.
fn read_time(reader: &mut SliceReader<'_>) -> der::Result<i64> {
    let since_1970 = match Tag::peek(reader)? {
        Tag::UtcTime => UtcTime::decode(reader)?.to_unix_duration(),
        _ => GeneralizedTime::decode(reader)?.to_unix_duration(),
    };
    Ok(i64::try_from(since_1970.as_secs()).unwrap_or(i64::MAX))
}

/// Explains a message of the TLS library about the validity of a broker's certificate. None if the
/// message is about something else.
pub(super) fn explain_rejection(message: &str) -> Option<Explanation> {
    let (_, seconds) = message.rsplit_once('(')?;
    let (seconds, _) = seconds.split_once(' ')?;
    let span = span(seconds.parse().ok()?);
    let cause = if message.starts_with("certificate not valid yet") {
        format!("it is not valid yet: by the clock of this machine it will be in {span}")
    } else if message.starts_with("certificate expired") {
        format!("it has expired: by the clock of this machine {span} ago")
    } else {
        return None;
    };
    Some((
        cause,
        "compare the clock of this machine with that of the broker; if they agree, issue a new \
         certificate for the broker: quorate cert issue broker NAME --ca DIR",
    ))
}

/// Formats a duration in the largest unit that gives a count of at least two.
fn span(seconds: i64) -> String {
    let seconds = seconds.unsigned_abs();
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let unit = units.iter().find(|(length, _)| seconds >= 2 * length);
    match unit {
        Some((length, name)) => format!("{} {name}", seconds / length),
        None => format!("{seconds} seconds"),
    }
}

#[cfg(test)]
mod tests {
    use rustls::CertificateError;
    use rustls_pki_types::UnixTime;

    use super::*;

    const DAY: i64 = 86_400;
    const CERTIFICATE: Validity = Validity {
        not_before: 100 * DAY,
        not_after: 200 * DAY,
    };

    fn cause(now: i64) -> String {
        CERTIFICATE.explain_refusal(now).0
    }

    #[cfg(unix)]
    #[test]
    fn validity_is_read_from_a_certificate() {
        use std::time::UNIX_EPOCH;

        use rustls_pki_types::pem::PemObject as _;

        // Certificates write times from 2050 on in another form.
        for days in [365 * 50, 365 * 90] {
            let dir = tempfile::tempdir().unwrap();
            let request = quorate_certs::InitRequest {
                cluster: "test".to_owned(),
                out: dir.path().join("pki"),
                brokers: vec![quorate_certs::BrokerRequest {
                    name: "one".to_owned(),
                    hosts: vec!["localhost".to_owned()],
                }],
                development: true,
                now: UNIX_EPOCH + Duration::from_secs(days * 86_400),
            };
            let issued = &quorate_certs::init(&request).unwrap().brokers[0];
            let certificate = CertificateDer::from_pem_file(&issued.cert_file).unwrap();
            let range = Validity::of(&certificate).unwrap().range();
            let expected = [issued.not_before, issued.not_after];
            let expected = expected.map(|time| time.duration_since(UNIX_EPOCH).unwrap().as_secs());
            assert_eq!([range.start().as_secs(), range.end().as_secs()], expected);
            let cut = CertificateDer::from(certificate[..certificate.len() / 2].to_vec());
            Validity::of(&cut).unwrap_err();
        }
    }

    #[test]
    fn certificate_of_the_future_is_not_called_expired() {
        let cause = cause(100 * DAY - 7190);
        assert!(cause.contains("not valid yet"), "{cause}");
        assert!(cause.contains("119 minutes ahead of this one"), "{cause}");
    }

    #[test]
    fn expired_certificate_is_called_expired() {
        let cause = cause(203 * DAY);
        assert!(cause.contains("expired 3 days ago"), "{cause}");
    }

    #[test]
    fn broker_clock_is_blamed_when_the_certificate_is_valid_here() {
        let behind = cause(100 * DAY + 300);
        assert!(behind.contains("not valid yet"), "{behind}");
        assert!(behind.contains("5 minutes behind this"), "{behind}");
        let ahead = cause(200 * DAY - 7200);
        assert!(ahead.contains("has expired"), "{ahead}");
        assert!(ahead.contains("2 hours ahead of this"), "{ahead}");
    }

    #[test]
    fn message_of_the_tls_library_is_explained() {
        let at = |days: u64| UnixTime::since_unix_epoch(Duration::from_secs(days * 86_400));
        let early = CertificateError::NotValidYetContext {
            time: at(7),
            not_before: at(10),
        };
        let (cause, _) = explain_rejection(&early.to_string()).unwrap();
        assert!(
            cause.contains("not valid yet") && cause.contains("in 3 days"),
            "{cause}"
        );
        let late = CertificateError::ExpiredContext {
            time: at(14),
            not_after: at(10),
        };
        let (cause, _) = explain_rejection(&late.to_string()).unwrap();
        assert!(
            cause.contains("expired") && cause.contains("4 days ago"),
            "{cause}"
        );
        let other = CertificateError::UnknownIssuer.to_string();
        assert_eq!(explain_rejection(&other), None);
    }
}
