//! One direction of an Ethernet link with a rate and a bounded queue.

use std::time::Duration;

/// The largest payload of a datagram.
const PAYLOAD_MAX: usize = 1_472;
/// The headers of Ethernet, IP and UDP, which count against the rate.
const HEADERS: u64 = 42;

/// A link, with the datagrams that wait for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    bytes_per_second: u64,
    /// The longest time that a datagram waits; the queue drops those that would wait longer.
    queue: Duration,
    /// How long a datagram travels after it has left the queue.
    delay: Duration,
    busy_until: Duration,
}

impl Link {
    pub(crate) const fn new(bytes_per_second: u64, queue: Duration) -> Self {
        Self {
            bytes_per_second,
            queue,
            delay: Duration::ZERO,
            busy_until: Duration::ZERO,
        }
    }

    pub(crate) const fn with_delay(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    /// Queues a datagram; returns the millisecond in which it leaves the link, or `None` if it is
    /// dropped.
    pub(crate) fn enqueue(&mut self, now: Duration, payload: usize) -> Option<Duration> {
        if payload > PAYLOAD_MAX || self.busy_until > now + self.queue {
            return None;
        }
        let nanos = (payload as u64 + HEADERS) * 1_000_000_000 / self.bytes_per_second;
        self.busy_until = self.busy_until.max(now) + Duration::from_nanos(nanos);
        Some(Duration::from_millis(self.busy_until.as_millis() as u64) + self.delay)
    }
}
