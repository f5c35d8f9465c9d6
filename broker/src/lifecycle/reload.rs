//! Reloads the configuration while the broker runs.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::config::{Config, ConfigSource, ReloadReport};
use crate::metadata;
use crate::metadata::{Metadata, Reload};
use crate::peers::BoxFuture;
use crate::session::Service;
use crate::transport::{BrokerTls, Listener};

/// Applies changed settings to the parts of a running broker.
pub(crate) struct Reloader {
    /// `None` if the embedding program does not support reloading.
    pub(crate) source: Option<Arc<dyn ConfigSource>>,
    pub(crate) config: Mutex<Config>,
    pub(crate) service: Arc<Service>,
    pub(crate) listener: Arc<Listener>,
    pub(crate) metadata: Metadata,
    pub(crate) tls: Arc<BrokerTls>,
    /// Triggers a reload of the certificate files.
    pub(crate) certificates: Arc<Notify>,
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloader").finish_non_exhaustive()
    }
}

impl Reload for Reloader {
    fn reload(&self) -> Result<ReloadReport, String> {
        self.certificates.notify_one();
        let Some(source) = &self.source else {
            return Ok(ReloadReport::default());
        };
        let mut config = self.config.lock();
        let new = source.read().and_then(|new| {
            let replaced = self.tls.replace_rules(Some(&new.identity));
            replaced.map(|()| new).map_err(|error| error.to_string())
        });
        let new = new.inspect_err(|error| {
            tracing::error!(
                error,
                "cannot reload the configuration; keeping the settings in use"
            );
        })?;
        let report = config.reload(&new);
        self.service.set_limits(&config.limits);
        self.listener.reload_limits(&config);
        self.metadata
            .set_limits(metadata::Limits::from(&config.limits));
        source.applied(&config);
        let ReloadReport {
            applied,
            needs_restart,
        } = &report;
        tracing::info!(?applied, ?needs_restart, "reloaded the configuration");
        Ok(report)
    }

    fn check_start(&self) -> BoxFuture<Result<(), String>> {
        match &self.source {
            Some(source) => source.check_start(),
            None => Box::pin(std::future::ready(Ok(()))),
        }
    }
}
