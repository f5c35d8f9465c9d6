//! Renews this client's certificate before it expires, if a connected broker does that and the file
//! can be replaced.

use std::future::IntoFuture;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_protocol::internal::{micros, micros_of};
use quorate_protocol::{ErrorCode, rpc};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::connection::Link;
use crate::error::{Error, Result};
use crate::event::{Event, EventBus};
use crate::pool::Pool;
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::clock::time_of;
use crate::runtime::cluster_clock::ClusterClock;
use crate::runtime::random::random;
use crate::runtime::timers::Timers;

/// The longest wait before the certificate is checked again: another process may have renewed it,
/// or the clock may have been set.
const LOOK_AGAIN: Duration = Duration::from_secs(3600);
/// The shortest one.
const CHECK_WAIT_MIN: Duration = Duration::from_secs(1);
/// How long closing waits for a renewal.
const FINISH_WAIT: Duration = Duration::from_secs(2);
/// The wait after a renewal has failed because of the network, or the files could not be read.
const RETRY_WAIT: Duration = Duration::from_secs(10);
/// The share of its lifetime, in percent, after which a certificate is renewed: at least this, and
/// up to `SPREAD_PERCENT` more, so that not all clients renew at the same time.
const RENEWED_AFTER_PERCENT: u32 = 57;
const SPREAD_PERCENT: u32 = 20;
/// How long before its creation a certificate from a broker is valid. That is no part of its
/// lifetime.
const BACKDATED: Duration = Duration::from_secs(5 * 60);
/// The share for a client with a spool, which expects to be offline for long.
const RENEWED_EARLY_PERCENT: u32 = 10;

/// A renewed certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RenewedCertificate {
    /// The file with the certificate. Empty if the application has given its identity as text.
    pub file: PathBuf,
    /// Until when it is valid.
    pub not_after: SystemTime,
}

/// Replaces the client's certificate when awaited. Created by
/// [`Client::renew_certificate`](crate::Client::renew_certificate).
///
/// If the future is dropped, the certificate may or may not be replaced.
#[derive(Debug)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct RenewCertificate {
    renewer: Arc<CertificateRenewer>,
    lifetime: Duration,
}

impl RenewCertificate {
    pub(crate) const fn new(renewer: Arc<CertificateRenewer>) -> Self {
        let lifetime = Duration::ZERO;
        Self { renewer, lifetime }
    }

    /// Asks for a shorter lifetime than that of the current certificate. Later certificates are as
    /// short.
    pub const fn lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = lifetime;
        self
    }
}

impl IntoFuture for RenewCertificate {
    type Output = Result<RenewedCertificate>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(async move {
            self.renewer.renew_now(self.lifetime).await
        }))
    }
}

/// Renews the certificate of one client.
#[derive(Debug)]
pub(crate) struct CertificateRenewer {
    pool: Arc<Pool>,
    clock: ClusterClock,
    events: EventBus,
    /// The share of the lifetime after which the certificate is due, in percent.
    percent: u32,
    /// The wall clock's time of the next check, in microseconds; `None` before the first one.
    /// Locked during a check and a renewal.
    next_check: Mutex<Option<u64>>,
}

impl CertificateRenewer {
    pub(crate) fn new(pool: &Arc<Pool>, clock: ClusterClock, events: &EventBus) -> Self {
        Self {
            pool: Arc::clone(pool),
            clock,
            events: events.clone(),
            percent: RENEWED_AFTER_PERCENT + random() % (SPREAD_PERCENT + 1),
            next_check: Mutex::default(),
        }
    }

    /// Renews the certificate early in its lifetime.
    pub(crate) fn early(self) -> Self {
        Self {
            percent: RENEWED_EARLY_PERCENT,
            ..self
        }
    }

    async fn renew_now(&self, lifetime: Duration) -> Result<RenewedCertificate> {
        // An automatic renewal that ended later would replace this certificate.
        let _turn = self.next_check.lock().await;
        let Some(link) = self.pool.link_that_renews() else {
            let message = "no connected broker renews certificates";
            return Err(Error::new(ErrorCode::INVALID_ARGUMENT, message).with_help(
                "set authority.dir in the configuration of the brokers, or issue a certificate: \
                 quorate cert issue; a certificate from another CA is renewed there",
            ));
        };
        self.renew(&link, lifetime).await
    }

    /// Asks a broker for a new certificate and replaces the file. `lifetime` is its longest
    /// lifetime; 0: as long as the current one.
    async fn renew(&self, link: &Link, lifetime: Duration) -> Result<RenewedCertificate> {
        let file = self.pool.certificate_file().await?;
        let path = file.path().to_owned();
        let limit = self.pool.request_timeout();
        let question = quorate_protocol::RenewCertificate {
            lifetime_s: u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX),
        };
        let renewed = link.request(rpc::RENEW_CERTIFICATE, &question, limit);
        let renewed = renewed.await?;
        let not_after = file.install(&renewed)?;
        Ok(RenewedCertificate {
            file: path,
            not_after: time_of(micros(not_after)),
        })
    }

    /// Renews the certificate whenever it is due. Never returns. A client may be connected for
    /// short times only, so a check that is due waits for the next connection.
    pub(crate) async fn keep_renewed(&self) {
        loop {
            self.pool.connected_to_issuer().await;
            let pause = self.check(&mut *self.next_check.lock().await).await;
            // The first clock goes on while the machine is suspended, and the second cannot be set
            // back.
            tokio::select! {
                () = self.clock.reaches(self.time_after(pause)) => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Finishes a renewal that has begun or is due, before a client or a spool closes. Waits at
    /// most `FINISH_WAIT`. Cancel-safe.
    pub(crate) async fn finish(&self) {
        let finishing = Box::pin(async {
            let mut next_check = self.next_check.lock().await;
            if next_check.is_none_or(|time| time <= self.clock.micros()) {
                self.check(&mut next_check).await;
            }
        });
        if self
            .pool
            .executor()
            .timeout(FINISH_WAIT, finishing)
            .await
            .is_err()
        {
            tracing::warn!(
                "the renewal of this client's certificate did not finish before closing"
            );
        }
    }

    fn time_after(&self, pause: Duration) -> u64 {
        micros_of(time_of(self.clock.micros()) + pause)
    }

    /// Renews the certificate if it is due and a connected broker does that. Returns the wait until
    /// the next check.
    async fn check(&self, next_check: &mut Option<u64>) -> Duration {
        let Some(link) = self.pool.link_that_renews() else {
            return CHECK_WAIT_MIN;
        };
        // A short process has no second check, so the first one does not wait for the spread.
        let percent = match next_check {
            Some(_) => self.percent,
            None => self.percent.min(RENEWED_AFTER_PERCENT),
        };
        let pause = self.renew_if_due(&link, percent).await;
        let pause = pause.clamp(CHECK_WAIT_MIN, LOOK_AGAIN);
        *next_check = Some(self.time_after(pause));
        pause
    }

    /// Returns when to check again.
    async fn renew_if_due(&self, link: &Link, percent: u32) -> Duration {
        let Ok(validity) = self.pool.certificate_validity().await else {
            // The next connection attempt reports what is wrong with the files.
            return RETRY_WAIT;
        };
        let now = Duration::from_micros(self.clock.micros());
        let length = validity.end().saturating_sub(*validity.start());
        let due = *validity.start() + length / 100 * percent;
        if now < due {
            return due.saturating_sub(now);
        }
        // The connection may have an earlier certificate, whose lifetime has been shortened since.
        match self.renew(link, length.saturating_sub(BACKDATED)).await {
            Ok(RenewedCertificate { file, not_after }) => {
                tracing::info!(file = %file.display(), ?not_after, "renewed this client's certificate");
                self.events.publish(Event::CertificateRenewed {
                    file: Arc::from(file),
                    not_after,
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot renew this client's certificate; will retry");
                if error.is_retryable() {
                    return RETRY_WAIT;
                }
            }
        }
        length / 50
    }
}
