//! What an authenticated connection shares with its streams: the QUIC connection, deadlines and
//! metrics.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::ErrorCode;

use crate::audit::CredentialOrigin;
use crate::auth::{Certificate, Principal, PrincipalKey};
use crate::clock::Clock;
use crate::transport::admission::ConnectionSlot;
use crate::transport::congestion;
use crate::transport::connection_lost::{close_reason, to_varint};
use crate::transport::metrics::ConnectionMetrics;
use crate::transport::open_connections::{ChainVerdict, OpenConnections};
use crate::transport::settings::Timings;

/// Stalled writes in a row after which the connection is closed.
const STALLS_MAX: u32 = 3;

/// A connection whose handshake is complete and whose certificate names a permitted principal.
pub(crate) struct AuthenticatedConnection {
    pub(crate) quinn: quinn::Connection,
    pub(crate) principal: Principal,
    pub(crate) certificate: Certificate,
    pub(crate) origin: Option<Box<CredentialOrigin>>,
    pub(crate) verdict: ChainVerdict,
    /// `None` where this side dialled.
    pub(crate) slot: Option<ConnectionSlot>,
    pub(crate) open: Arc<OpenConnections>,
    pub(crate) metrics: ConnectionMetrics,
}

/// The state that a connection and its streams share. Dropping the last reference frees the
/// connection's slot.
pub(crate) struct SharedConnection {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) timings: Timings,
    pub(crate) principal: PrincipalKey,
    pub(crate) verdict: Mutex<ChainVerdict>,
    pub(crate) quinn: quinn::Connection,
    /// `None` where this side dialled.
    pub(crate) slot: Option<ConnectionSlot>,
    open: Arc<OpenConnections>,
    metrics: ConnectionMetrics,
    /// Stalled writes since the other side last read something.
    stalls: AtomicU32,
}

impl SharedConnection {
    /// Also adds it to the open connections of its port.
    pub(crate) fn new(
        authenticated: AuthenticatedConnection,
        clock: Arc<dyn Clock>,
        timings: Timings,
    ) -> Arc<Self> {
        let connection = Arc::new(Self {
            clock,
            timings,
            principal: authenticated.principal.key(),
            verdict: Mutex::new(authenticated.verdict),
            quinn: authenticated.quinn,
            slot: authenticated.slot,
            open: authenticated.open,
            metrics: authenticated.metrics,
            stalls: AtomicU32::new(0),
        });
        connection.open.add(&connection);
        connection
    }

    /// Notes that the other side has read something.
    pub(crate) fn handle_progress(&self) {
        self.stalls.store(0, Ordering::Relaxed);
    }

    /// Notes a stalled write. Closes the connection after [`STALLS_MAX`] of them in a row.
    pub(crate) fn handle_stall(&self) {
        if self.stalls.fetch_add(1, Ordering::Relaxed) + 1 >= STALLS_MAX {
            let text = "several streams in a row were not read for too long";
            self.close(ErrorCode::SLOW_CONSUMER, text);
        }
    }

    pub(crate) fn close(&self, code: ErrorCode, text: &str) {
        congestion::close(&self.quinn, to_varint(code), close_reason(text));
    }

    /// The connection's statistics. Adds the packets lost since the last call to the broker's
    /// metrics.
    pub(crate) fn record_stats(&self) -> ConnectionStats {
        let stats = self.stats();
        self.metrics.handle_lost_packets(stats.lost_packets);
        stats
    }

    fn stats(&self) -> ConnectionStats {
        let stats = self.quinn.stats();
        ConnectionStats {
            rtt: stats.path.rtt,
            mtu: stats.path.current_mtu,
            sent_bytes: stats.udp_tx.bytes,
            received_bytes: stats.udp_rx.bytes,
            sent_packets: stats.path.sent_packets,
            lost_packets: stats.path.lost_packets,
        }
    }
}

impl Drop for SharedConnection {
    fn drop(&mut self) {
        self.record_stats();
        self.open.remove(self.quinn.stable_id());
    }
}

impl fmt::Debug for SharedConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedConnection")
            .field("remote", &self.quinn.remote_address())
            .finish_non_exhaustive()
    }
}

/// Statistics of a connection since it was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionStats {
    /// Round trip.
    pub rtt: Duration,
    /// Payload of the largest datagram the path carries.
    pub mtu: u16,
    /// Bytes sent.
    pub sent_bytes: u64,
    /// Bytes received.
    pub received_bytes: u64,
    /// Packets sent.
    pub sent_packets: u64,
    /// Packets lost.
    pub lost_packets: u64,
}
