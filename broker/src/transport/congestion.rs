//! Congestion control that lets a closing connection send its CONNECTION_CLOSE.
//!
//! quinn-proto up to 0.11.19 sends no CONNECTION_CLOSE while the congestion window is full, and the
//! window of a closed connection never empties: the other side waits for its idle timeout
//! (<https://github.com/quinn-rs/quinn/issues/2785>). This controller therefore lifts the window
//! when the connection or its endpoint closes.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory, ControllerMetrics};
use quinn::{Endpoint, VarInt};
use quinn_proto::RttEstimator;

/// Closes a connection, and notifies the other side even if the congestion window is full.
pub(crate) fn close(connection: &quinn::Connection, code: VarInt, reason: &[u8]) {
    let control = connection.congestion_state().into_any();
    if let Ok(control) = control.downcast::<CloseableController>() {
        control.closing.store(true, Ordering::Relaxed);
    }
    connection.close(code, reason);
}

/// For how long the link to a client was saturated. `None` for a connection with a broker.
pub(crate) fn busy_time(connection: &quinn::Connection) -> Option<Duration> {
    let control = connection.congestion_state().into_any();
    let control = control.downcast::<CloseableController>().ok()?;
    quorate_net::narrow_link::busy_time(control.control)
}

/// Whether an endpoint closes. All of its connections share this.
#[derive(Clone, Debug, Default)]
pub(crate) struct EndpointClosing(Arc<AtomicBool>);

impl EndpointClosing {
    /// Closes the endpoint with all its connections, and notifies the other sides even if
    /// congestion windows are full.
    pub(crate) fn close(&self, endpoint: &Endpoint, code: VarInt, reason: &[u8]) {
        self.0.store(true, Ordering::Relaxed);
        endpoint.close(code, reason);
    }
}

/// Makes controllers whose window is unlimited once the connection or its endpoint closes.
pub(crate) struct CloseableFactory {
    pub(crate) inner: Arc<dyn ControllerFactory + Send + Sync>,
    pub(crate) endpoint: EndpointClosing,
}

impl ControllerFactory for CloseableFactory {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(CloseableController {
            control: Arc::clone(&self.inner).build(now, current_mtu),
            closing: Arc::default(),
            endpoint: self.endpoint.clone(),
        })
    }
}

/// Behaves like the controller inside until the connection closes.
struct CloseableController {
    control: Box<dyn Controller>,
    closing: Arc<AtomicBool>,
    endpoint: EndpointClosing,
}

impl Controller for CloseableController {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.control.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.control.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(
        &mut self,
        now: Instant,
        in_flight: u64,
        app_limited: bool,
        largest_packet_num_acked: Option<u64>,
    ) {
        self.control
            .on_end_acks(now, in_flight, app_limited, largest_packet_num_acked);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent_congestion: bool,
        lost_bytes: u64,
    ) {
        self.control
            .on_congestion_event(now, sent, is_persistent_congestion, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.control.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        if self.closing.load(Ordering::Relaxed) || self.endpoint.0.load(Ordering::Relaxed) {
            u64::MAX
        } else {
            self.control.window()
        }
    }

    fn metrics(&self) -> ControllerMetrics {
        self.control.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self {
            control: self.control.clone_box(),
            closing: Arc::clone(&self.closing),
            endpoint: self.endpoint.clone(),
        })
    }

    fn initial_window(&self) -> u64 {
        self.control.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
