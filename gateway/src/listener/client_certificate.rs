//! The client certificate of a connection, and the caller that it names.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::unix_time;
use crate::host::{Caller, Host};

/// Added to a wait for an expiry, because credentials are valid in their last moment.
const EXPIRY_MARGIN: Duration = Duration::from_secs(1);

/// A verified chain. Its caller is looked up again when the host's trust changes.
#[derive(Debug)]
pub(crate) struct ClientCertificate {
    chain: Arc<[Vec<u8>]>,
    /// The host's version, and its answer.
    known: Mutex<Option<(u64, Result<Caller, String>)>>,
}

impl ClientCertificate {
    pub(super) fn new(chain: &[impl AsRef<[u8]>]) -> Self {
        Self {
            chain: chain.iter().map(|der| der.as_ref().to_vec()).collect(),
            known: Mutex::default(),
        }
    }

    /// The caller that the certificate names, or why it names none.
    pub(crate) fn caller(&self, host: &dyn Host) -> Result<Caller, String> {
        let version = host.identity_version();
        let mut known = self.known.lock();
        if let Some((_, caller)) = known.as_ref().filter(|(seen, _)| *seen == version) {
            return caller.clone();
        }
        let chain = Arc::clone(&self.chain);
        let caller = host.identify_chain(&chain);
        let caller = caller.map(|caller| caller.with_chain(chain, version));
        *known = Some((version, caller.clone()));
        caller
    }

    /// Resolves when the certificate stops naming its caller. Never resolves if it names none: the
    /// requests may have tokens.
    pub(super) async fn lapsed(&self, host: &dyn Host) {
        let Ok(caller) = self.caller(host) else {
            return std::future::pending().await;
        };
        loop {
            // Created before the check, so that no change is missed.
            let changed = host.access_changed();
            let left = caller
                .until()
                .unwrap_or(Duration::MAX)
                .checked_sub(unix_time());
            let (Some(left), Ok(())) = (left, caller.check_chain(host)) else {
                return;
            };
            drop(tokio::time::timeout(left.saturating_add(EXPIRY_MARGIN), changed).await);
        }
    }
}
