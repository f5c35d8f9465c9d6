//! Reloads the gateway's certificate files while it runs, so that renewed certificates need no
//! restart.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_broker::config::{ChangedFiles, FileChange, GatewayConfig, TlsFiles, TlsMaterial};
use quorate_gateway::{Gateway, GatewayCertificate};
use tokio::sync::Notify;

/// The certificate files, and the trigger to reload them.
#[derive(Debug)]
pub(super) struct GatewayFiles {
    pub(super) gateway: GatewayConfig,
    pub(super) tls: TlsFiles,
    pub(super) in_use: TlsMaterial,
    pub(super) reload: Arc<Notify>,
}

impl GatewayFiles {
    /// Polls the files for changes.
    pub(super) async fn watch(self, running: &Gateway) -> Infallible {
        let mut changed = ChangedFiles::new(self.in_use);
        let mut pause = FileChange::None.next_look();
        let replace = |pem: &TlsMaterial| {
            running.replace_certificate(GatewayCertificate {
                certificate: &pem.certificate,
                key: &pem.key,
                client_ca: &pem.client_ca,
            })
        };
        loop {
            tokio::select! {
                () = self.reload.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
            let change = changed.check(self.gateway.read(&self.tls), replace);
            pause = change.next_look();
            match change {
                FileChange::Used => tracing::info!("reloaded the certificate files of the gateway"),
                FileChange::Refused(error) => tracing::error!(
                    error,
                    "cannot use the changed certificate files of the gateway; keeping the loaded certificates"
                ),
                _ => {}
            }
        }
    }
}
