//! Reloads this broker's certificate files while it runs, so that renewed certificates need no
//! restart.

use std::sync::Arc;
use std::time::Duration;

use quorate_storage::{IoPool, Storage};
use tokio::sync::{Notify, oneshot, watch};

use crate::alarms::{AlarmKind, OwnState};
use crate::auth::CertificateAuthority;
use crate::certificates::crl_file::{CrlWatch, LoadedCrl};
use crate::certificates::renewal::{CertificateRenewal, advertised_host, host_without_certificate};
use crate::clock::Clock;
use crate::config::{ChangedFiles, Config, FileChange, TlsMaterial};
use crate::metadata::LocalStatus;
use crate::transport::{BrokerTls, TlsConfigError};

const REVOKED: &str = "a list in tls.crl_file revokes its certificate, so its gateway and its links fail and it cannot \
                       start again: get a new certificate from the CA";

/// How long a poll waits for the certificate files. The revocation lists may be on another disk.
const READ_TIME_MAX: Duration = Duration::from_secs(5);

/// Runs work on a thread of `threads`, because files may be on a disk that hangs.
pub(super) fn read_on<T: Send + 'static>(
    threads: &dyn Storage,
    read: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (sender, receiver) = oneshot::channel();
    // The broker may have stopped.
    threads.submit(IoPool::Read, Box::new(move || drop(sender.send(read()))));
    receiver
}

/// The certificates of this broker, and the files that they are in.
pub(crate) struct CertificateFiles {
    pub(crate) config: Config,
    pub(crate) in_use: TlsMaterial,
    pub(crate) tls: Arc<BrokerTls>,
    /// `None` without `tls.crl_file`.
    pub(crate) crl: Option<LoadedCrl>,
    /// Renews certificates; `None` without `authority.dir`.
    pub(crate) authority: Option<Arc<CertificateAuthority>>,
}

impl CertificateFiles {
    /// The task that renews this broker's certificate. `random` seeds the jitter.
    pub(crate) fn renewal(
        &self,
        clock: Arc<dyn Clock>,
        reload: &Arc<Notify>,
        random: u64,
    ) -> CertificateRenewal {
        CertificateRenewal {
            authority: self.authority.clone(),
            files: self.config.tls.clone(),
            tls: Arc::clone(&self.tls),
            clock,
            reload: Arc::clone(reload),
            random,
        }
    }

    /// Polls the files, and checks them at once when `reload` is notified. Never ends.
    pub(crate) async fn watch(
        self,
        local_status: Arc<watch::Sender<LocalStatus>>,
        own_state: Arc<OwnState>,
        clock: Arc<dyn Clock>,
        reload: Arc<Notify>,
        threads: Arc<dyn Storage>,
    ) {
        let mut in_use = self.in_use;
        let mut changed = ChangedFiles::new(in_use.clone());
        let interval = clock.interval(FileChange::None.next_look());
        let mut pause = interval;
        let mut crl = CrlWatch::new(self.crl, Arc::clone(&own_state), clock);
        // A program that embeds the broker may have started it with files that `quorate serve`
        // refuses.
        let must_fit = check_listeners_fit(&self.config).is_ok();
        let config = Arc::new(self.config);
        let mut unfinished = None;
        loop {
            tokio::select! {
                () = reload.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
            let mut reading = unfinished.take().unwrap_or_else(|| {
                let config = Arc::clone(&config);
                read_on(&*threads, move || config.tls.read())
            });
            let change = match tokio::time::timeout(READ_TIME_MAX, &mut reading).await {
                // Only files that have changed, and were read a moment ago, are read here again.
                Ok(Ok(files)) => {
                    let client_ca = files.as_ref().ok().map(|files| files.client_ca.clone());
                    let change = changed.check(files, |content| {
                        if must_fit {
                            check_listeners_fit(&config)?;
                        }
                        self.tls.use_certificates(content)?;
                        in_use = content.clone();
                        Ok::<_, TlsConfigError>(())
                    });
                    if let Some(client_ca) = client_ca.filter(|_| change != FileChange::Incomplete)
                    {
                        follow_client_cas(&self.tls, &mut in_use, client_ca);
                    }
                    change
                }
                Ok(Err(_)) => FileChange::Incomplete,
                Err(_) => {
                    unfinished = Some(reading);
                    FileChange::None
                }
            };
            let of_lists = crl.poll(&in_use).await;
            let revoked = self.tls.is_revoked().then(|| REVOKED.to_owned());
            own_state.set_alarm(AlarmKind::CertificateRevoked, revoked);
            pause = change.next_look().min(of_lists.next_look()).min(interval);
            if let Some(refused) = report(change) {
                local_status.send_modify(|status| status.certificate_files_refused = refused);
            }
        }
    }
}

/// Uses the present CAs of clients even if the other files are refused: the removal of a CA must
/// not wait for the repair of this broker's own certificate.
fn follow_client_cas(tls: &BrokerTls, in_use: &mut TlsMaterial, client_ca: Vec<u8>) {
    if client_ca == in_use.client_ca {
        return;
    }
    let wanted = TlsMaterial {
        client_ca,
        ..in_use.clone()
    };
    match tls.use_certificates(&wanted) {
        Ok(()) => {
            tracing::info!("reloaded the CAs of clients");
            *in_use = wanted;
        }
        // The files as a whole are refused, so there is an alarm already.
        Err(error) => tracing::debug!(%error, "cannot use the changed CAs of clients"),
    }
}

/// Checks the certificate files against the addresses of the broker. Files that cannot be read are
/// left to [`BrokerTls`].
pub(crate) fn check_listeners_fit(config: &Config) -> Result<(), TlsConfigError> {
    let listeners = [config.listeners.client, config.listeners.peer];
    if !listeners.iter().all(|address| address.ip().is_loopback())
        && quorate_certs::inspect(&config.tls.peer_ca_file)
            .is_ok_and(|authority| authority.development)
    {
        return Err(TlsConfigError::DevelopmentCa);
    }
    // The gateway verifies its own broker for this host.
    let missing = host_without_certificate(config);
    match missing.filter(|host| advertised_host(config).as_ref() == Some(host)) {
        Some(host) if config.gateway.is_some() => Err(TlsConfigError::HostMissing { host }),
        _ => Ok(()),
    }
}

/// Logs a change. Returns whether the files are refused, if that has changed.
fn report(change: FileChange) -> Option<bool> {
    match change {
        FileChange::None | FileChange::Incomplete | FileChange::StillRefused => None,
        FileChange::Used => {
            tracing::info!("reloaded the certificate files");
            Some(false)
        }
        FileChange::Restored => {
            tracing::info!("the certificate files hold the certificates in use again");
            Some(false)
        }
        FileChange::Refused(error) => {
            tracing::error!(
                error,
                "cannot use the changed certificate files; keeping the loaded certificates"
            );
            Some(true)
        }
    }
}
