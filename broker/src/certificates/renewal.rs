//! Renews this broker's own certificate with the CAs in `authority.dir`, at startup and while it
//! runs.

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_pem::Replacement;
use quorate_storage::Storage;
use tokio::sync::Notify;

use crate::auth::{AuthorityError, Certificate, CertificateAuthority};
use crate::certificates::files::read_on;
use crate::clock::Clock;
use crate::config::{Config, FileError, TlsFiles};
use crate::metadata::CERTIFICATE_SHARE;
use crate::transport::BrokerTls;

/// Time between two checks whether the certificate is due: the clock may be set at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum wait after a renewal or a failed attempt.
const RETRY_MAX: Duration = Duration::from_secs(3600);
/// Maximum wait between attempts while the certificate is not valid, so that the broker is of no
/// use.
const INVALID_RETRY_MAX: Duration = Duration::from_secs(30);
/// The percentage of its lifetime after which a certificate is renewed, plus a jitter of up to
/// `SPREAD_PERCENT` so that brokers do not all renew at once. A 30-day certificate must be renewed
/// with more than 7 days left, when `cluster status` and the alerts begin to warn.
const RENEWED_AFTER_PERCENT: u32 = 57;
const SPREAD_PERCENT: u32 = 16;
const _: () = assert!(
    (100 - RENEWED_AFTER_PERCENT - SPREAD_PERCENT) as u64 > 100 / CERTIFICATE_SHARE,
    "a certificate is renewed before its alarm is raised"
);

/// Why a certificate is not renewed.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// The CAs refuse or fail to issue it.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// A certificate or key cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The current certificate cannot be read.
    #[error("`tls.cert_file` {}: {reason}", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The new certificate cannot be written.
    #[error("cannot replace `tls.cert_file` {}: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

/// Opens the CAs in `authority.dir`. With them, issues this broker's certificate if there is none,
/// and renews it if it is not valid now or lacks a host of this broker. This lets a cluster start
/// after a long downtime or after a start with a wrong clock, and a broker change its address.
/// `now` is the Unix time.
///
/// # Errors
/// The CAs or the files cannot be used.
pub fn prepare_certificate(
    config: &Config,
    now: Duration,
) -> Result<Option<Arc<CertificateAuthority>>, RenewalError> {
    let Some(dir) = &config.authority_dir else {
        return Ok(None);
    };
    let (node, tls) = (&config.node, &config.tls);
    let (peer_cas, client_cas) = tls.read_authorities()?;
    let authority = CertificateAuthority::open(dir, &node.cluster, (&peer_cas, &client_cas))?;
    let authority = authority.trusted_in(tls);
    if !tls.cert_file.exists() {
        let broker = (node.name.as_str(), hosts(config));
        authority.issue_first(broker, (&tls.cert_file, &tls.key_file), now)?;
        tracing::info!(file = %tls.cert_file.display(), "issued the certificate of this broker");
        return Ok(Some(Arc::new(authority)));
    }
    // `BrokerTls` reports an unreadable certificate later.
    let certificate = present(tls).ok().map(|(_, certificate)| certificate);
    let has_expired = certificate
        .as_ref()
        .is_some_and(|own| own.not_after() <= now);
    let is_early = certificate.is_some_and(|own| own.not_before() > now);
    let added = hosts_without_certificate(config);
    if has_expired {
        renew(&authority, tls, &added, now)?;
    } else if (is_early || !added.is_empty())
        && let Err(error) = renew(&authority, tls, &added, now)
    {
        // Not fatal here: the certificate may be from another CA. Clients may reach the broker
        // under its existing names, and `BrokerTls` reports one that is not valid yet.
        if is_early {
            tracing::warn!(%error, "cannot replace the certificate of this broker, which is not valid yet");
        } else {
            tracing::warn!(%error, host = added.join(","), "cannot add the host of this broker to its certificate");
        }
    }
    Ok(Some(Arc::new(authority)))
}

/// A host at which clients reach the broker, if `tls.cert_file` can be read and does not name it.
/// Other brokers check only the identity in a certificate.
#[must_use]
pub fn host_without_certificate(config: &Config) -> Option<String> {
    hosts_without_certificate(config).into_iter().next()
}

/// All such hosts: first the advertised one, then those in `tls.extra_hosts`.
fn hosts_without_certificate(config: &Config) -> Vec<String> {
    let Ok(report) = quorate_certs::inspect(&config.tls.cert_file) else {
        return Vec::new();
    };
    let hosts = advertised_host(config).into_iter();
    let hosts = hosts.chain(config.extra_hosts.iter().cloned());
    hosts.filter(|host| !report.names_host(host)).collect()
}

/// The host that this broker names to clients.
pub(crate) fn advertised_host(config: &Config) -> Option<String> {
    let bound = config.listeners.client.ip();
    match &config.listeners.advertise_client {
        Some(address) => Some(address.rsplit_once(':')?.0.to_owned()),
        None => (!bound.is_unspecified()).then(|| bound.to_string()),
    }
}

/// The hosts at which clients and other brokers reach this one.
fn hosts(config: &Config) -> Vec<String> {
    let listeners = &config.listeners;
    let advertised = [&listeners.advertise_client, &listeners.advertise_peer];
    let advertised = advertised.into_iter().flatten();
    let mut hosts: Vec<String> = advertised
        .filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned()))
        .collect();
    let bound = [listeners.client.ip(), listeners.peer.ip()];
    let bound = bound.iter().filter(|address| !address.is_unspecified());
    hosts.extend(bound.map(ToString::to_string));
    hosts.extend(config.extra_hosts.iter().cloned());
    hosts.sort();
    hosts.dedup();
    hosts
}

/// The certificate in `tls.cert_file`, as DER and parsed.
fn present(files: &TlsFiles) -> Result<(Vec<u8>, Certificate), RenewalError> {
    let unusable = |reason: String| RenewalError::Certificate {
        path: files.cert_file.clone(),
        reason,
    };
    let text = files.read_certificate()?;
    let der = quorate_pem::certificate(&text).map_err(|error| unusable(error.to_string()))?;
    let certificate = Certificate::parse(&der).map_err(|error| unusable(error.to_string()))?;
    Ok((der.to_vec(), certificate))
}

/// Replaces the certificate in `tls.cert_file` by a new one.
fn renew(
    authority: &CertificateAuthority,
    files: &TlsFiles,
    added: &[String],
    now: Duration,
) -> Result<(), RenewalError> {
    let renewed = authority.renew_with_hosts(&present(files)?.0, added, None, now)?;
    replace(&files.cert_file, &renewed.certificate)?;
    let file = files.cert_file.display();
    let until_s = renewed.not_after.as_secs();
    tracing::info!(%file, until_s, "renewed the certificate of this broker");
    Ok(())
}

fn replace(path: &Path, content: &str) -> Result<(), RenewalError> {
    let replaced = Replacement::begin(path).and_then(|replacement| replacement.finish(content));
    replaced.map_err(|source| RenewalError::Write {
        path: path.to_owned(),
        source,
    })
}

/// The task that renews the certificate before it expires.
pub(crate) struct CertificateRenewal {
    /// `None` without `authority.dir`.
    pub(crate) authority: Option<Arc<CertificateAuthority>>,
    pub(crate) files: TlsFiles,
    pub(crate) tls: Arc<BrokerTls>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Triggers a reload of the certificate files.
    pub(crate) reload: Arc<Notify>,
    /// Seeds the jitter of the renewal time.
    pub(crate) random: u64,
}

impl CertificateRenewal {
    /// Runs until it is dropped. Without CAs there is nothing to do.
    pub(crate) async fn run(self, threads: Arc<dyn Storage>) {
        let Some(authority) = &self.authority else {
            return;
        };
        let mut last_attempt: Option<Duration> = None;
        loop {
            let validity = self.tls.validity();
            let now = Duration::from_micros(self.clock.now_micros());
            let monotonic = self.clock.monotonic();
            let is_valid = validity.contains(&now);
            let retry_max = if is_valid {
                RETRY_MAX
            } else {
                INVALID_RETRY_MAX
            };
            let pause = (length(&validity) / 50).min(retry_max);
            let may_try = last_attempt.is_none_or(|last| monotonic >= last + pause);
            // A valid certificate is kept until another clock has confirmed this one. One that is
            // not valid yet was issued while the clock was wrong.
            let is_due = self.clock.is_settled() && now >= due(&validity, self.random);
            if (is_due || !is_valid) && may_try {
                last_attempt = Some(monotonic);
                let (authority, files) = (Arc::clone(authority), self.files.clone());
                match read_on(&*threads, move || renew(&authority, &files, &[], now)).await {
                    // The new certificate takes effect at the reload of the files.
                    Ok(Ok(())) => self.reload.notify_one(),
                    Ok(Err(error)) => {
                        tracing::error!(%error, "cannot renew the certificate of this broker; will retry");
                    }
                    Err(_) => {
                        tracing::error!("the renewal of the certificate panicked; will retry")
                    }
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

fn length(validity: &RangeInclusive<Duration>) -> Duration {
    validity.end().saturating_sub(*validity.start())
}

/// The Unix time at which a certificate is due for renewal.
fn due(validity: &RangeInclusive<Duration>, random: u64) -> Duration {
    let extra = u32::try_from(random % u64::from(SPREAD_PERCENT + 1)).unwrap_or_default();
    *validity.start() + length(validity) / 100 * (RENEWED_AFTER_PERCENT + extra)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_renewed_at_two_thirds_of_its_life() {
        let validity = Duration::from_secs(1_000)..=Duration::from_secs(2_000);
        let at = |random| due(&validity, random).as_secs();
        assert_eq!(
            [at(0), at(10), at(16), at(17)],
            [1_570, 1_670, 1_730, 1_570]
        );
    }

    #[test]
    fn certificate_is_renewed_before_the_warning_of_a_week() {
        let day = Duration::from_secs(86_400);
        let latest = due(&(Duration::ZERO..=day * 30), SPREAD_PERCENT.into());
        assert!(day * 30 - latest > day * 8);
    }
}
