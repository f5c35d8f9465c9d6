//! Rate limits for log messages that clients can trigger, per kind of message.

use std::time::Duration;

use parking_lot::Mutex;

use crate::transport::Sampler;

/// Maximum messages about connects and disconnects per second. Only a connection storm reaches it.
const CONNECTS_PER_SECOND: u32 = 100;

/// The limit on one kind of message.
#[derive(Debug)]
pub(crate) struct LogLimit(Mutex<Sampler>);

impl LogLimit {
    fn of(per_second: u32) -> Self {
        Self(Mutex::new(Sampler::new(per_second)))
    }

    /// Whether to log a message now. If so, returns how many were suppressed since the last one.
    pub(crate) fn due(&self, now: Duration) -> Option<Suppressed> {
        let suppressed = self.0.lock().sample(now)?;
        Some((suppressed > 0).then_some(suppressed))
    }
}

/// The number of suppressed messages; `None` instead of 0, so that the log has no such field.
pub(crate) type Suppressed = Option<u64>;

/// The limits on all kinds of messages.
#[derive(Debug)]
pub(crate) struct LogLimits {
    pub(crate) connected: LogLimit,
    pub(crate) disconnected: LogLimit,
    /// Clients whose Hello was refused.
    pub(crate) refused: LogLimit,
    /// Connections that were closed for a violation of the protocol.
    pub(crate) protocol_errors: LogLimit,
    /// Reads that failed because the log is damaged or its disk has errors.
    pub(crate) unreadable: LogLimit,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self {
            connected: LogLimit::of(CONNECTS_PER_SECOND),
            disconnected: LogLimit::of(CONNECTS_PER_SECOND),
            refused: LogLimit::of(1),
            protocol_errors: LogLimit::of(1),
            unreadable: LogLimit::of(1),
        }
    }
}
