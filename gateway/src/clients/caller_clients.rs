//! One client for each caller, all on the same connections. Brokers authorize and audit what such a client does for its caller.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate::Client;

use crate::host::Caller;

/// Callers whose clients are kept, with the producers of their dead letters. Beyond that, all are opened anew when they are needed.
const KEPT_MAX: usize = 1_000;

#[derive(Debug)]
pub(crate) struct CallerClients {
    own: Client,
    /// Only a broker may name callers. A gateway with another certificate does everything with the rights of that one.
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

    /// The client that may do what this caller may.
    pub(crate) fn of(&self, caller: &Caller) -> Client {
        self.named(caller.principal())
    }

    /// The same by the caller's principal.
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
