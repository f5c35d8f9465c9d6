//! PRODUCE streams: receive batches, and send acks in the same order.
//!
//! Frames are read while earlier batches are still being committed. Two limits bound the memory of
//! one producer: [`BATCHES_IN_FLIGHT_MAX`] batches, and the credit of the stream.
//!
//! | [`Phase`] | becomes | when |
//! |---|---|---|
//! | `Open` | `Discarding` | a Nack was sent that does not end the stream |
//! | `Discarding` | `Open` | the producer sends a Rewind |
//! | either | `Finishing` | the producer has finished its side |
//! | any | `Ending` | the session ends |
//!
//! A batch that has to wait for a quota is held, and no further frame is read until the quota
//! admits it. Its deadline begins then.
//!
//! Invariants:
//! * From the first failure until the Rewind, no batch is handed to the partition. The Nack can
//!   therefore say from which sequence on nothing was written, and the producer may renumber those.
//! * The Nack is sent only when every batch in flight has its outcome, for the same reason.
//! * At most one batch is held, and it is newer than all in flight.
//! * Each batch returns its credit once: with its outcome, or when it is discarded.

mod ack_queue;
mod in_flight;
mod producer_state;

use std::future::poll_fn;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_protocol::internal::BATCHES_IN_FLIGHT_MAX;
use quorate_protocol::{
    AckLevel, Bounded, DraftBatch, ErrorClass, ErrorCode, Kind, Message, Nack, PUBLISH_HEADER_LEN,
    ProduceParams, PublishHeader, Rewind, Sequence, StreamAccept, StreamOpen, Text,
};

use crate::auth::Permission;
use crate::metrics::Trace;
use crate::partition::{AppendError, Partition, PartitionStatus};
use crate::quotas::Direction;
use crate::replication::RaftRole;
use crate::session::connection::{Session, open};
use crate::session::produce::ack_queue::SequenceRange;
use crate::session::produce::in_flight::{BatchContext, failed};
use crate::session::produce::producer_state::{BatchEvent, BatchRecorder, ProducerState};
use crate::session::stream::deadline::{DeadlineTimer, limited};
use crate::session::stream::{Refusal, Stream, StreamError, trace};
use crate::transport::ReceivedFrame;

/// When a producer may try again if there was no memory for its stream.
const NO_MEMORY_RETRY_MS: u32 = 1_000;

/// Serves one PRODUCE stream until either side ends it.
pub(super) async fn serve(
    session: &Arc<Session>,
    opened: &StreamOpen,
    stream: &mut Stream,
) -> Result<(), StreamError> {
    let params: ProduceParams = open::params(opened)?;
    let (partition, _grant) = open::target(session, opened, Permission::Publish).await?;
    session.check_producer(params.producer).await?;
    open::await_leader(session, &partition, opened.deadline_ms).await?;
    let fairness = session.service().fairness();
    let share = fairness.join(session.identity().key(), session.monotonic());
    let lease = session.lease(share.credit()).ok_or_else(|| {
        let detail = "the broker has no memory left for another producer stream";
        Refusal::new(ErrorCode::OVERLOADED, detail).retry_after_ms(NO_MEMORY_RETRY_MS)
    })?;
    let throttle = session.throttle(Direction::Publish).with_share(share);
    let recorder = BatchRecorder {
        service: Arc::clone(session.service()),
        partition: partition.clone(),
    };
    let committed = partition.spec().committed_level();
    let producer_state = ProducerState::new(lease, throttle, committed, recorder);
    let PartitionStatus {
        log_start,
        high_watermark,
        ..
    } = partition.describe();
    let credit = producer_state.window();
    let accept = StreamAccept {
        start: high_watermark,
        log_start,
        high_watermark,
        credit,
    };
    stream.send(&accept).await?;
    let producing = ProduceStream {
        session: Arc::clone(session),
        stream,
        partition,
        params,
        producer_state,
        timer: DeadlineTimer::default(),
        held: None,
        quota_timer: DeadlineTimer::default(),
        next: Sequence::ZERO,
        phase: Phase::Open,
    };
    producing.run().await
}

/// One open PRODUCE stream.
struct ProduceStream<'a> {
    session: Arc<Session>,
    stream: &'a mut Stream,
    partition: Partition,
    params: ProduceParams,
    producer_state: ProducerState,
    /// Expires at the earliest deadline in flight, or before it.
    timer: DeadlineTimer,
    /// The batch that waits for a quota, until `quota_timer` expires.
    held: Option<ReceivedBatch>,
    quota_timer: DeadlineTimer,
    /// The sequence after the last batch. A batch that cannot be parsed is reported under it.
    next: Sequence,
    phase: Phase,
}

/// A batch that was not handed to the partition.
struct ReceivedBatch {
    header: PublishHeader,
    batch: BytesMut,
    /// The credit that it used.
    bytes: u64,
}

/// What the stream does with received batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// It appends them.
    Open,
    /// It discards them after a Nack, until the producer sends a Rewind.
    Discarding,
    /// The producer has finished the stream. The batches in flight get their outcomes.
    Finishing,
    /// The broker ends the stream. The batches in flight get their outcomes.
    Ending,
}

/// What a PRODUCE stream handles next.
enum ProduceEvent {
    Batch(BatchEvent),
    /// `None`: the producer has finished its side.
    Frame(Option<ReceivedFrame>),
    /// A deadline may have passed.
    Overdue,
    /// The quota may admit the held batch now.
    Turn,
    /// The session ends.
    Ending,
}

impl ProduceStream<'_> {
    async fn run(mut self) -> Result<(), StreamError> {
        loop {
            // An earlier batch has failed or the stream ends, so the producer sends this one again.
            if self.held.is_some() && !self.can_append() {
                self.discard_held();
            }
            if self.producer_state.in_flight.is_empty() && self.conclude().await? {
                return self.stream.finish().await;
            }
            match self.next_event().await? {
                ProduceEvent::Batch(BatchEvent::Settled) => self.send_acks().await?,
                // Nothing is to be sent, but the next frame may be read now.
                ProduceEvent::Batch(BatchEvent::Enqueued) => {}
                ProduceEvent::Frame(Some(frame)) => self.handle_frame(frame).await?,
                ProduceEvent::Frame(None) => self.phase = Phase::Finishing,
                ProduceEvent::Overdue => self.handle_overdue().await?,
                ProduceEvent::Turn => {
                    let Some(held) = self.held.take() else {
                        unreachable!("only a held batch waits for its turn");
                    };
                    self.append_or_hold(held).await?;
                }
                ProduceEvent::Ending => self.phase = Phase::Ending,
            }
        }
    }

    /// Waits for the next event. Outcomes come before new batches.
    async fn next_event(&mut self) -> Result<ProduceEvent, StreamError> {
        let can_read = self.can_read();
        // `ending` stays ready, and would keep the timer from being polled.
        let can_end = self.phase != Phase::Ending;
        let Self {
            session,
            stream,
            producer_state,
            timer,
            held,
            quota_timer,
            ..
        } = self;
        let event = tokio::select! {
            biased;
            event = poll_fn(|context| producer_state.poll(context)) => ProduceEvent::Batch(event),
            () = session.ending(), if can_end => ProduceEvent::Ending,
            frame = stream.receiver.next(), if can_read => ProduceEvent::Frame(frame?),
            () = timer.expired() => ProduceEvent::Overdue,
            () = quota_timer.expired(), if held.is_some() => ProduceEvent::Turn,
        };
        Ok(event)
    }

    /// Whether the next frame may be read now.
    fn can_read(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Discarding)
            && !self.producer_state.ack_queue.has_failed()
            && self.held.is_none()
            && self.producer_state.in_flight.can_enqueue()
            && self.producer_state.in_flight.len() < BATCHES_IN_FLIGHT_MAX
    }

    /// Whether a batch may follow the earlier ones. If not, the Nack tells the producer to send it
    /// again.
    fn can_append(&self) -> bool {
        self.phase == Phase::Open && !self.producer_state.ack_queue.has_failed()
    }

    fn discard_held(&mut self) {
        if let Some(held) = self.held.take() {
            self.producer_state.throttle.cancel();
            self.producer_state.discard(held.bytes);
        }
    }

    /// Once no batch is in flight, sends a pending Nack. Returns whether the stream has ended.
    async fn conclude(&mut self) -> Result<bool, StreamError> {
        if let Some(nack) = self.producer_state.ack_queue.take_nack() {
            let nack = self.redirect(nack);
            self.stream.send(&nack).await?;
            if ends_stream(nack.code) {
                return Ok(true);
            }
            // This returns the credit of a held batch that was discarded. The producer needs it to
            // send again.
            self.send_acks().await?;
            if self.phase == Phase::Open {
                self.phase = Phase::Discarding;
            }
        }
        match self.phase {
            Phase::Open | Phase::Discarding => Ok(false),
            Phase::Finishing => Ok(true),
            Phase::Ending => {
                self.stream.send(&self.session_end_nack()).await?;
                Ok(true)
            }
        }
    }

    /// Makes the Nack end the stream if this broker has lost the leadership: the producer then
    /// sends its batches without an outcome to the new leader, which knows whether they are in the
    /// log.
    fn redirect(&self, nack: Nack) -> Nack {
        let lost = matches!(
            nack.code,
            ErrorCode::AMBIGUOUS_COMMIT | ErrorCode::NOT_LEADER | ErrorCode::LEADER_UNKNOWN
        );
        // A broker that still leads can answer the next attempt itself.
        if !lost || self.partition.leadership().borrow().role == RaftRole::Leader {
            return nack;
        }
        let leader = open::leader_elsewhere(&self.session, &self.partition);
        Nack {
            code: match leader {
                Some(_) => ErrorCode::NOT_LEADER,
                None => ErrorCode::LEADER_UNKNOWN,
            },
            leader,
            retry_after_ms: 0,
            ..nack
        }
    }

    /// The Nack that ends the stream when the session ends.
    fn session_end_nack(&self) -> Nack {
        let refusal = self.session.expiry_reason();
        Nack {
            from_sequence: self.next,
            unproposed_sequence: self.next,
            code: refusal.code,
            detail: Text::clipped(&refusal.detail),
            leader: open::leader_elsewhere(&self.session, &self.partition),
            retry_after_ms: refusal.retry_after_ms,
            duplicates: Bounded::empty(),
        }
    }

    async fn send_acks(&mut self) -> Result<(), StreamError> {
        match self.producer_state.take_acks() {
            Some(acks) => self.stream.send(&acks).await,
            None => Ok(()),
        }
    }

    async fn handle_frame(&mut self, frame: ReceivedFrame) -> Result<(), StreamError> {
        match frame.header.kind {
            Kind::PUBLISH => self.handle_publish(frame.body).await,
            Kind::REWIND => {
                let rewind = Rewind::decode_frame(&frame.header, &frame.body)?;
                self.next = rewind.sequence;
                self.phase = Phase::Open;
                Ok(())
            }
            kind => Err(StreamError::unexpected(kind, "PRODUCE")),
        }
    }

    async fn handle_publish(&mut self, mut body: BytesMut) -> Result<(), StreamError> {
        let bytes = body.len() as u64;
        if self.producer_state.receive(bytes).is_err() {
            let detail = "the producer sent more bytes than the stream's credit allows";
            return Err(StreamError::fault(ErrorCode::CREDIT_EXCEEDED, detail));
        }
        // The producer sent this batch before it had the Nack.
        if self.phase == Phase::Discarding {
            return self.discard(bytes).await;
        }
        let header = PublishHeader::parse(&body)?;
        let batch = body.split_off(PUBLISH_HEADER_LEN);
        self.append_or_hold(ReceivedBatch {
            header,
            batch,
            bytes,
        })
        .await
    }

    /// Appends a batch if the quota admits it, and holds it otherwise.
    async fn append_or_hold(&mut self, received: ReceivedBatch) -> Result<(), StreamError> {
        assert!(self.held.is_none(), "no batch overtakes a held one");
        let Some(delay) = self.producer_state.throttle.poll(received.bytes) else {
            self.append(&received.header, received.batch, received.bytes);
            return Ok(());
        };
        let now = self.session.monotonic();
        self.quota_timer.arm(now, now + delay.time);
        self.held = Some(received);
        match delay.notice {
            Some(notice) => self.stream.send(&notice).await,
            None => Ok(()),
        }
    }

    async fn discard(&mut self, bytes: u64) -> Result<(), StreamError> {
        self.producer_state.discard(bytes);
        // A discarded batch has no ack that would carry its credit.
        if self.producer_state.owes_credit() {
            self.send_acks().await?;
        }
        Ok(())
    }

    /// Begins to append a batch to the partition. Its bytes are not copied again.
    fn append(&mut self, header: &PublishHeader, batch: BytesMut, bytes: u64) {
        assert!(self.can_append(), "no batch follows a failed one");
        assert!(
            self.producer_state.in_flight.len() < BATCHES_IN_FLIGHT_MAX,
            "the partition remembers every batch in flight"
        );
        let now = self.session.monotonic();
        let deadline = now.saturating_add(limited(header.deadline_ms));
        self.timer.arm(now, deadline);
        let draft = self.check(header.level, batch);
        let sequences = draft.as_ref().map_or_else(
            |_| SequenceRange {
                base: self.next,
                count: 0,
            },
            |draft| SequenceRange {
                base: draft.base_sequence(),
                count: draft.record_count(),
            },
        );
        let context = BatchContext {
            sequences,
            level: header.level,
            bytes,
            began: now,
            deadline,
            trace: draft.as_ref().ok().and_then(|draft| self.trace(draft)),
        };
        self.next = sequences.end();
        match draft {
            Ok(draft) => {
                let partition = self.partition.clone();
                let header = *header;
                // These levels are answered before the commit.
                let early = header.level <= AckLevel::LEADER;
                let now_micros = self.session.now_micros();
                let append = async move {
                    match header.expect_newest() {
                        Some(newest) => {
                            let appended =
                                partition.append_after_newest(draft, newest, now_micros, early);
                            appended.await
                        }
                        None => partition.append(draft, header.expect_offset, early).await,
                    }
                };
                self.producer_state
                    .in_flight
                    .enqueue(context, Box::pin(append));
            }
            // The failure waits in line, because outcomes are sent in order.
            Err(error) => self.producer_state.in_flight.fail(context, error),
        }
    }

    /// The trace of a batch, if it is traced.
    fn trace(&self, batch: &DraftBatch) -> Option<Trace> {
        let tracer = self.session.service().tracer()?;
        trace::begin(tracer, &self.partition, batch)
    }

    /// Parses a batch and checks everything that does not depend on the partition.
    fn check(&self, level: AckLevel, batch: BytesMut) -> Result<DraftBatch, AppendError> {
        let draft =
            DraftBatch::parse(batch).map_err(|error| failed(error.code(), &error.to_string()))?;
        let params = &self.params;
        // The principal was checked for the producer id of the stream, and for no other.
        let own = draft.producer_id() == params.producer && draft.producer_epoch() == params.epoch;
        if !own || level > AckLevel::QUORUM {
            let detail = "the producer id, epoch or ack level of the batch does not fit the stream";
            return Err(failed(ErrorCode::INVALID_ARGUMENT, detail));
        }
        if self.session.service().refuses_publishing() {
            return Err(failed(ErrorCode::DISK_FULL, "the broker's disk is full"));
        }
        let unfenced = self.session.service().metadata().check_fence();
        unfenced.map_err(|error| failed(error.code, &error.detail))?;
        Ok(draft)
    }

    async fn handle_overdue(&mut self) -> Result<(), StreamError> {
        let now = self.session.monotonic();
        if self.producer_state.expire(now) {
            self.send_acks().await?;
        }
        // Acks do not reset the timer, so it may have expired for a batch that is long done.
        if let Some(deadline) = self.producer_state.in_flight.deadline() {
            self.timer.arm(now, deadline);
        }
        Ok(())
    }
}

/// Whether this error ends the stream, so that the producer opens another one, perhaps to another
/// broker.
fn ends_stream(code: ErrorCode) -> bool {
    let class = code.class();
    let ends = matches!(
        class,
        ErrorClass::Reroute | ErrorClass::Auth | ErrorClass::Fenced
    );
    // That code only asks for the batch again, without the records that the log has.
    ends && code != ErrorCode::PARTIAL_DUPLICATE
}
