//! The metrics of all sessions. Handles of metrics that change with each batch are looked up only
//! once.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{ErrorCode, Outcome, StreamType};

use crate::metrics::{Counter, Metrics, TopicMeter};
use crate::partition::{AppendError, Receipt};
use crate::session::stream::credit::SlowAction;

/// The metrics of all sessions.
pub(crate) struct SessionMetrics {
    metrics: Arc<Metrics>,
    stored: Counter,
    duplicate: Counter,
    refused: Counter,
    unknown: Counter,
    corrupt: Counter,
}

impl fmt::Debug for SessionMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tally").finish_non_exhaustive()
    }
}

/// A batch with its outcome.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AnsweredBatch<'a> {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) took: Duration,
    pub(crate) outcome: Result<&'a Receipt, &'a AppendError>,
}

impl SessionMetrics {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Arc<Self> {
        let requests = |result| metrics.produce_requests.of("result", result);
        Arc::new(Self {
            stored: requests("ok"),
            duplicate: requests("duplicate"),
            refused: requests("refused"),
            unknown: requests("unknown"),
            corrupt: metrics.crc_failures.of("where", "produce"),
            metrics,
        })
    }

    /// Counts a batch that has its outcome.
    pub(crate) fn handle_batch(&self, topic: &TopicMeter, batch: AnsweredBatch<'_>) {
        self.metrics
            .produce_latency_seconds
            .observe_duration(batch.took);
        match batch.outcome {
            Ok(receipt) if receipt.duplicate => {
                self.duplicate.increment();
                self.metrics.produce_dedup_hits.add(batch.records);
            }
            Ok(_) => {
                self.stored.increment();
                topic.produced.add(batch.records, batch.bytes);
            }
            Err(error) if error.outcome() == Outcome::Unknown => self.unknown.increment(),
            Err(error) => {
                self.refused.increment();
                self.corrupt
                    .add(u64::from(error.code == ErrorCode::CORRUPT_BATCH));
            }
        }
    }

    /// Records the age of a batch when it was sent to a caught-up subscriber.
    pub(crate) fn handle_delivery(&self, age: Duration) {
        self.metrics
            .end_to_end_latency_seconds
            .observe_duration(age);
    }

    /// Counts a slow subscriber.
    pub(crate) fn handle_slow(&self, policy: SlowAction) {
        let policy = match policy {
            SlowAction::Pause => return,
            SlowAction::SkipToLatest => "skip_to_latest",
            SlowAction::Disconnect => "disconnect",
        };
        self.metrics
            .slow_consumer_events
            .of("policy", policy)
            .increment();
    }

    /// Counts bytes of records that were sent by a follower.
    pub(crate) fn handle_follower_delivery(&self, bytes: u64) {
        self.metrics.follower_deliver_bytes.add(bytes);
    }

    /// Counts a stream that a client opened.
    pub(crate) fn handle_stream(&self, stream: StreamType) {
        let name = match stream {
            StreamType::PRODUCE => "produce",
            StreamType::TAKEOVER => "takeover",
            StreamType::SUBSCRIBE => "subscribe",
            StreamType::READ => {
                self.metrics.history_reads.increment();
                "read"
            }
            StreamType::NEWEST => "newest",
            StreamType::COPY => "copy",
            StreamType::COPY_STATE => "copy_state",
            StreamType::FOLLOWER => "follower",
            StreamType::ADMIN => "admin",
            // A number that a client chooses must not become a label.
            _ => "unknown",
        };
        self.metrics.stream_opens.of("type", name).increment();
    }

    /// Counts a stream or connection that ended with an error of the client.
    pub(crate) fn handle_fault(&self, code: ErrorCode) {
        let code = code.to_string();
        self.metrics.frame_errors.of("code", &code).increment();
    }

    /// Records the round trip of a connection.
    pub(crate) fn handle_ping(&self, round_trip: Duration) {
        self.metrics.quic_rtt_seconds.observe_duration(round_trip);
    }

    /// The metrics of the whole broker.
    pub(crate) const fn catalogue(&self) -> &Arc<Metrics> {
        &self.metrics
    }
}
