//! One client for each caller, all on the same connections. Brokers authorize and audit what such a
//! client does for its caller.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate::Client;

use crate::host::Caller;

/// The maximum number of cached clients, each with its dead-letter producers. Beyond it, the cache
/// is cleared.
const KEPT_MAX: usize = 1_000;

#[derive(Debug)]
pub(crate) struct CallerClients {
    own: Client,
    /// Only a broker may act on behalf of callers. A gateway with another certificate does
    /// everything with that certificate's permissions.
    names_callers: bool,
    kept: Mutex<BTreeMap<String, Client>>,
}

impl CallerClients {
    pub(crate) async fn new(own: Client) -> Self {
        let principal = own.admin().cluster().await.map(|cluster| cluster.principal);
        // The form is spiffe://CLUSTER/ROLE/NAME.
        let is_other =
            principal.is_ok_and(|principal| principal.split('/').nth(3) != Some("broker"));
        Self {
            own,
            names_callers: !is_other,
            kept: Mutex::default(),
        }
    }

    /// The client with the permissions of this caller.
    pub(crate) fn of(&self, caller: &Caller) -> Client {
        self.named(caller.principal())
    }

    /// Like [`Self::of`], by the caller's principal.
    pub(crate) fn named(&self, principal: &str) -> Client {
        if !self.names_callers {
            return self.own.clone();
        }
        let mut kept = self.kept.lock();
        if let Some(client) = kept.get(principal) {
            return client.clone();
        }
        if kept.len() >= KEPT_MAX {
            kept.clear();
        }
        let client = self.own.on_behalf_of(principal);
        kept.insert(principal.to_owned(), client.clone());
        client
    }

    /// The client with the rights of the broker.
    pub(crate) const fn unrestricted(&self) -> &Client {
        &self.own
    }
}
