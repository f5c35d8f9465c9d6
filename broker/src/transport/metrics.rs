//! Metrics of one plane's connections and handshakes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::metrics::{Counter, Gauge, GaugeGuard, Metrics};
use crate::transport::admission::ShedReason;
use crate::transport::handshake_error::HandshakeError;
use crate::transport::plane::Plane;

/// The metrics of one plane.
#[derive(Debug)]
pub(crate) struct PlaneMetrics {
    pub(super) metrics: Arc<Metrics>,
    connections: Gauge,
    accepted: Counter,
    refused: Counter,
    failed: Counter,
    busy: Counter,
    rate: Counter,
}

impl PlaneMetrics {
    pub(crate) fn new(plane: Plane, metrics: Arc<Metrics>) -> Self {
        let plane = ("plane", plane.name());
        let handshakes = |result| metrics.handshakes.with(&[plane, ("result", result)]);
        let dropped = |reason| metrics.initials_dropped.of("reason", reason);
        Self {
            connections: metrics.connections.with(&[plane]),
            accepted: handshakes("accepted"),
            refused: handshakes("refused"),
            failed: handshakes("failed"),
            busy: dropped("busy"),
            rate: dropped("rate"),
            metrics,
        }
    }

    /// Counts a handshake as in flight until the result is dropped.
    pub(crate) fn handshake_begins(&self) -> GaugeGuard {
        self.metrics.handshakes_in_flight.hold()
    }

    /// Counts a connection until the result is dropped.
    pub(crate) fn connection_opens(&self) -> ConnectionMetrics {
        ConnectionMetrics {
            _connection: self.connections.hold(),
            lost_packets: self.metrics.quic_lost_packets.clone(),
            reported: AtomicU64::new(0),
        }
    }

    pub(crate) fn handle_accepted(&self) {
        self.accepted.increment();
    }

    pub(crate) fn handle_retry(&self) {
        self.metrics.retries.increment();
    }

    pub(crate) fn handle_shed(&self, reason: ShedReason) {
        match reason {
            ShedReason::Busy => self.busy.increment(),
            ShedReason::Rate => self.rate.increment(),
        }
    }

    pub(crate) fn handle_refusal(&self, error: &HandshakeError) {
        match error {
            HandshakeError::Quic(_) | HandshakeError::Abandoned | HandshakeError::Timeout => {
                self.failed.increment()
            }
            _ => self.refused.increment(),
        }
        if let Some(reason) = error.auth_failure() {
            self.metrics.auth_failures.of("reason", reason).increment();
        }
    }
}

/// One connection in the metrics of its plane.
#[derive(Debug)]
pub(crate) struct ConnectionMetrics {
    _connection: GaugeGuard,
    lost_packets: Counter,
    /// Lost packets of this connection that `lost_packets` already includes.
    reported: AtomicU64,
}

impl ConnectionMetrics {
    /// Takes the number of packets the connection has lost so far.
    pub(crate) fn handle_lost_packets(&self, total: u64) {
        let reported = self.reported.fetch_max(total, Ordering::Relaxed);
        self.lost_packets.add(total.saturating_sub(reported));
    }
}
