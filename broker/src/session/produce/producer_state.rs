//! The state of one PRODUCE stream: batches in flight, pending acks, and the producer's credit.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_protocol::{AckLevel, Acks, Bounded, Credit};

use crate::partition::Partition;
use crate::quotas::Throttle;
use crate::session::produce::ack_queue::AckQueue;
use crate::session::produce::in_flight::{InFlight, SettledBatch};
use crate::session::service::Service;
use crate::session::service::metrics::AnsweredBatch;
use crate::session::stream::credit::{
    CreditExceeded, CreditLease, ProducerCredit, WINDOW_BYTES_MIN,
};
use crate::session::stream::trace;

/// A step of one or more batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchEvent {
    /// Batches have their outcomes.
    Settled,
    /// A batch entered the partition's queue, or was refused.
    Enqueued,
}

/// Records metrics and traces of the batches of one stream.
pub(super) struct BatchRecorder {
    pub(super) service: Arc<Service>,
    pub(super) partition: Partition,
}

impl BatchRecorder {
    fn handle_settled(&self, settled: &SettledBatch, throttle: &mut Throttle) {
        let SettledBatch { context, outcome } = settled;
        let (service, partition) = (&self.service, &self.partition);
        let clock = service.clock();
        let now = clock.monotonic();
        let took = now.saturating_sub(context.began);
        if outcome.as_ref().is_ok_and(|receipt| !receipt.duplicate) {
            throttle.note_ack(now, context.bytes, took);
        }
        let outcome = outcome.as_ref();
        let batch = AnsweredBatch {
            records: u64::from(context.sequences.count),
            bytes: context.bytes,
            took,
            outcome,
        };
        service.metrics().handle_batch(partition.meter(), batch);
        if let Some((tracer, trace)) = service.tracer().zip(context.trace) {
            trace::record_published(tracer, partition, trace, outcome, took, clock.now_micros());
        }
    }
}

/// The state of one PRODUCE stream.
pub(super) struct ProducerState {
    /// Batches without an outcome.
    pub(super) in_flight: InFlight,
    /// Outcomes that were not sent to the producer.
    pub(super) ack_queue: AckQueue,
    /// Decides when the next batch may be appended.
    pub(super) throttle: Throttle,
    /// Batches wait long for their turn, so more credit would only fill memory.
    pub(super) is_slowed: bool,
    /// The ack level that a committed batch has in this partition.
    committed: AckLevel,
    credit: ProducerCredit,
    /// The credit that was last sent to the producer.
    announced: Credit,
    lease: CreditLease,
    recorder: BatchRecorder,
}

impl ProducerState {
    /// A producer that may send as many bytes as the window of its lease.
    pub(super) fn new(
        lease: CreditLease,
        throttle: Throttle,
        committed: AckLevel,
        recorder: BatchRecorder,
    ) -> Self {
        let window = lease.window();
        Self {
            in_flight: InFlight::default(),
            ack_queue: AckQueue::default(),
            throttle,
            is_slowed: false,
            committed,
            credit: ProducerCredit::new(window),
            announced: Credit::new(window),
            lease,
            recorder,
        }
    }

    /// The bytes that the producer may have in flight.
    pub(super) fn window(&self) -> Credit {
        Credit::new(if self.is_slowed {
            WINDOW_BYTES_MIN
        } else {
            self.lease.window()
        })
    }

    /// Deducts a received frame from the credit.
    pub(super) fn receive(&mut self, bytes: u64) -> Result<(), CreditExceeded> {
        self.credit.receive(bytes)
    }

    /// Returns the credit of a frame that has its outcome or was discarded.
    pub(super) fn return_credit(&mut self, bytes: u64) {
        self.lease.resize();
        self.credit.settle(bytes, self.window().get());
    }

    /// Collects known outcomes, as many as fit one Acks frame.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<BatchEvent> {
        let mut event = Poll::Pending;
        while self.ack_queue.accepts_ack() {
            let Poll::Ready(settled) = self.in_flight.poll_settled(context) else {
                break;
            };
            self.settle(settled);
            event = Poll::Ready(BatchEvent::Settled);
        }
        if event.is_ready() {
            return event;
        }
        self.in_flight
            .poll_enqueued(context)
            .map(|()| BatchEvent::Enqueued)
    }

    /// Gives overdue batches a timeout as their outcome. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Duration) -> bool {
        let expired = self.in_flight.expire(now);
        let any = !expired.is_empty();
        for settled in expired {
            self.settle(settled);
        }
        any
    }

    fn settle(&mut self, settled: SettledBatch) {
        self.recorder.handle_settled(&settled, &mut self.throttle);
        let SettledBatch { context, outcome } = settled;
        self.return_credit(context.bytes);
        let level = self.granted(context.level);
        self.ack_queue.push(context.sequences, level, outcome);
    }

    /// The ack level that a batch gets if its producer asked for `asked`.
    fn granted(&self, asked: AckLevel) -> AckLevel {
        if asked <= AckLevel::LEADER {
            asked
        } else {
            self.committed
        }
    }

    /// The acks and the credit to send now; `None` if there is nothing new.
    pub(super) fn take_acks(&mut self) -> Option<Acks> {
        let acks = self.ack_queue.take_acks();
        if acks.is_empty() && self.unannounced() == 0 {
            return None;
        }
        self.announced = self.credit.granted();
        Some(Acks {
            acks: Bounded::clipped(acks),
            credit: self.announced,
        })
    }

    /// Whether so much credit is unannounced that the producer may soon stall.
    pub(super) fn owes_credit(&self) -> bool {
        self.unannounced() >= self.window().get() / 2
    }

    fn unannounced(&self) -> u64 {
        self.credit
            .granted()
            .get()
            .saturating_sub(self.announced.get())
    }
}
