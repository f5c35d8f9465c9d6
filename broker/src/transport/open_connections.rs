//! Tracks the open connections of one port, to close those whose certificates are no longer
//! trusted.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::transport::shared_connection::SharedConnection;

/// How long the decision on the chain of a connection holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChainVerdict {
    /// The version of the CAs, lists and rules that it was made with.
    pub(crate) version: u64,
    /// The last Unix time at which the chain is valid.
    pub(crate) until: Duration,
}

/// The open connections of one port, by the id that quinn gives them.
#[derive(Debug, Default)]
pub(crate) struct OpenConnections(Mutex<BTreeMap<usize, Weak<SharedConnection>>>);

impl OpenConnections {
    pub(crate) fn add(&self, connection: &Arc<SharedConnection>) {
        let id = connection.quinn.stable_id();
        self.0.lock().insert(id, Arc::downgrade(connection));
    }

    pub(crate) fn remove(&self, id: usize) {
        self.0.lock().remove(&id);
    }

    /// Dropping the last reference to a connection removes it, so none is dropped under the lock.
    pub(crate) fn all(&self) -> Vec<Arc<SharedConnection>> {
        self.0.lock().values().filter_map(Weak::upgrade).collect()
    }
}
