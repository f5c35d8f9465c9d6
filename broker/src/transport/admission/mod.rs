//! Limits on handshakes, connections and streams. No I/O, no clock: time is an argument.

mod attempts;
mod connections;
mod handshakes;
mod refused;
mod stream_rate;

pub(crate) use crate::transport::admission::attempts::WaitingAttempts;
pub(crate) use crate::transport::admission::connections::{
    ConnectionLimitReached, ConnectionLimiter, ConnectionSlot,
};
pub(crate) use crate::transport::admission::handshakes::{
    Admission, HandshakeGuard, HandshakeLimiter, ShedReason,
};
pub(crate) use crate::transport::admission::refused::RefusedAttempts;
pub(crate) use crate::transport::admission::stream_rate::{
    STREAMS_PER_SECOND, StreamAdmission, StreamRate,
};
