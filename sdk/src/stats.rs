//! Counters of a client.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_protocol::BrokerId;

/// Counters of a client since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Messages sent to brokers. A repeated message counts once.
    pub messages_sent: u64,
    /// Batches sent to brokers. A repeated batch counts once.
    pub batches_sent: u64,
    /// Those of them that were compressed, for `quorate torture`.
    #[doc(hidden)]
    pub batches_compressed: u64,
    /// How often batches were sent again.
    pub batches_resent: u64,
    /// Messages with a receipt.
    pub messages_acked: u64,
    /// Receipts of messages that the topic had already.
    pub duplicates: u64,
    /// Messages that failed.
    pub messages_failed: u64,
    /// Bytes of batches that were sent.
    pub bytes_sent: u64,
    /// Records that subscriptions have received.
    pub records_received: u64,
    /// Bytes of batches that subscriptions have received.
    pub bytes_received: u64,
    /// Bytes of messages that are accepted and not yet answered.
    pub in_flight_bytes: u64,
}

/// Measurements of the connection to one broker, since it was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkStats {
    /// The broker.
    pub broker: BrokerId,
    /// The shortest round-trip time.
    pub rtt_min: Duration,
    /// Packets that this client has sent.
    pub packets_sent: u64,
    /// Those of them that were lost.
    pub packets_lost: u64,
    /// Whether the connection goes through `client.tunnel`.
    pub tunnelled: bool,
}

/// The results of the accepted messages while a client or a producer was being closed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CloseReport {
    /// Messages that got their receipt.
    pub flushed: u64,
    /// Messages that failed or whose outcome is unknown. Includes earlier ones whose error no
    /// delivery and no `flush` has returned. Closing again counts those again. A close that
    /// succeeds has such messages only if the application has been told of them.
    pub abandoned: u64,
}

macro_rules! counters {
    ($($name:ident),+) => {
        /// The counters of a running client.
        #[derive(Debug, Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: Counter,)+
        }

        impl Counters {
            pub(crate) fn read(&self, in_flight_bytes: u64) -> Stats {
                Stats {
                    $($name: self.$name.read(),)+
                    in_flight_bytes,
                }
            }
        }
    };
}

counters!(
    messages_sent,
    batches_sent,
    batches_compressed,
    batches_resent,
    messages_acked,
    duplicates,
    messages_failed,
    bytes_sent,
    records_received,
    bytes_received
);

/// A counter. Incremented once per batch.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    fn read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
