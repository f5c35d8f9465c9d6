//! The connection to a peer that carries snapshot transfers, while there is one.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::ErrorCode;

use crate::peers::connection::DialledConnection;
use crate::transport::{PeerConnection, WeakPeerConnection};

/// At most one connection for snapshots.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSlot {
    /// Held while connecting, so that there is only one connection.
    pub(crate) dialling: tokio::sync::Mutex<()>,
    current: Mutex<Current>,
}

#[derive(Debug, Default)]
struct Current {
    /// Keeps the connection open for the next transfer; with the time when the last one began.
    kept: Option<(DialledConnection, Duration)>,
    /// Usable as long as `kept` or a transfer keeps the connection open.
    weak: Option<WeakPeerConnection>,
}

impl SnapshotSlot {
    /// Releases the connection if no transfer began for `idle`. Transfers in progress continue on
    /// it.
    pub(crate) fn close_if_idle(&self, now: Duration, idle: Duration) {
        let mut current = self.current.lock();
        let is_idle =
            |(_, used): &mut (DialledConnection, Duration)| now.saturating_sub(*used) >= idle;
        current.kept.take_if(is_idle);
    }

    /// Closes the connection, and with it the transfers in progress.
    pub(crate) fn close(&self, code: ErrorCode, text: &str) {
        let Current { kept, weak } = std::mem::take(&mut *self.current.lock());
        if let Some(connection) = weak.and_then(|weak| weak.upgrade()) {
            connection.close(code, text);
        }
        drop(kept);
    }

    /// The open connection, for a transfer that begins now.
    pub(crate) fn get(&self, now: Duration) -> Option<PeerConnection> {
        let mut current = self.current.lock();
        let connection = current.weak.as_ref()?.upgrade()?;
        if connection.lost().is_some() {
            *current = Current::default();
            return None;
        }
        if let Some((_, used)) = &mut current.kept {
            *used = now;
        }
        Some(connection)
    }

    /// Stores a new connection.
    pub(crate) fn set(&self, dialled: DialledConnection, now: Duration) -> PeerConnection {
        let connection = dialled.connection.clone();
        *self.current.lock() = Current {
            weak: Some(connection.downgrade()),
            kept: Some((dialled, now)),
        };
        connection
    }
}
