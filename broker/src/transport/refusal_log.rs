//! Logs refused connections, with a rate limit.

use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;

use crate::transport::handshake_error::HandshakeError;
use crate::transport::plane::Plane;
use crate::transport::sampler::Sampler;

/// Logs the refusals of one listener, at most one per second.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog(Mutex<Sampler>);

impl RefusalLog {
    /// Logs a refusal, or counts it for the next message.
    pub(crate) fn log(
        &self,
        now: Duration,
        plane: Plane,
        remote: SocketAddr,
        error: &HandshakeError,
    ) {
        if matches!(error, HandshakeError::Abandoned) {
            return tracing::debug!(%remote, "{error}");
        }
        let Some(suppressed) = self.0.lock().sample(now) else {
            return;
        };
        let plane = plane.name();
        let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
        tracing::warn!(%remote, suppressed, "{plane} connection refused: {error}");
    }
}
