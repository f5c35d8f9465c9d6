//! Reloads the gateway's certificate files while it runs, so that renewed certificates need no
//! restart.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_broker::config::{ChangedFiles, FileChange, GatewayConfig, TlsFiles, TlsMaterial};
use quorate_broker::transport::Trust;
use quorate_gateway::{Gateway, GatewayCertificate};
use tokio::sync::Notify;

use crate::server::gateway::checks::{check_validity, has_own_certificate};

/// The certificate files, and the trigger to reload them.
#[derive(Debug)]
pub(super) struct GatewayFiles {
    pub(super) gateway: GatewayConfig,
    pub(super) tls: TlsFiles,
    pub(super) in_use: TlsMaterial,
    pub(super) reload: Arc<Notify>,
    /// The gateway uses the broker's CAs of clients, also while its own files are refused.
    pub(super) trust: Trust,
}

impl GatewayFiles {
    /// Polls the files for changes. Calls `report` with the certificate in use, and with whether
    /// the files are refused.
    pub(super) async fn watch(self, running: &Gateway, report: impl Fn(&[u8], bool)) -> Infallible {
        let mut in_use = self.in_use;
        let mut changed = ChangedFiles::of((in_use.certificate.clone(), in_use.key.clone()));
        let mut is_refused = false;
        loop {
            let trust_changed = self.trust.changed();
            let client_ca = self.trust.client_cas();
            if client_ca != in_use.client_ca {
                let next = TlsMaterial {
                    client_ca,
                    ..in_use.clone()
                };
                if let Err(error) = replace(running, &mut in_use, next) {
                    tracing::error!(error, "the gateway cannot use the changed CAs of clients");
                }
            }
            let files = self.gateway.read(&self.tls);
            let files = files.map(|files| (files.certificate, files.key));
            let change = changed.check_content(files, |(certificate, key)| {
                check_validity(certificate)?;
                let next = TlsMaterial {
                    certificate: certificate.clone(),
                    key: key.clone(),
                    ..in_use.clone()
                };
                replace(running, &mut in_use, next)
            });
            is_refused = log(&change).unwrap_or(is_refused);
            // Otherwise the broker has these alarms already.
            if has_own_certificate(&self.gateway, &self.tls) {
                report(&in_use.certificate, is_refused);
            }
            tokio::select! {
                () = self.reload.notified() => {}
                () = trust_changed => {}
                () = tokio::time::sleep(change.next_look()) => {}
            }
        }
    }
}

fn replace(running: &Gateway, in_use: &mut TlsMaterial, next: TlsMaterial) -> Result<(), String> {
    let replaced = running.replace_certificate(GatewayCertificate {
        certificate: &next.certificate,
        key: &next.key,
        client_ca: &next.client_ca,
    });
    replaced.map_err(|error| error.to_string())?;
    *in_use = next;
    Ok(())
}

/// Logs a change. Returns whether the files are refused, if that has changed.
fn log(change: &FileChange) -> Option<bool> {
    match change {
        FileChange::None | FileChange::Incomplete | FileChange::StillRefused => None,
        FileChange::Used | FileChange::Restored => {
            tracing::info!("reloaded the certificate files of the gateway");
            Some(false)
        }
        FileChange::Refused(error) => {
            tracing::error!(
                error,
                "cannot use the changed certificate files of the gateway; keeping the loaded certificates"
            );
            Some(true)
        }
    }
}
