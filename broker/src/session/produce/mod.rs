//! PRODUCE streams: receive batches, and send acks in the same order.
//!
//! Frames are read while earlier batches are still being committed. A batch gets its memory in
//! `intake`, its turn in `waiting`, and its outcome in `in_flight`.
//!
//! | [`Phase`] | becomes | when |
//! |---|---|---|
//! | `Open` | `Discarding` | a Nack was sent that does not end the stream |
//! | `Discarding` | `Open` | the producer sends a Rewind |
//! | either | `Finishing` | the producer has finished its side |
//! | any | `Ending` | the session ends |
//!
//! The deadline of a batch begins with its turn. While it waits for a quota or for disks that make
//! progress, notices suspend the producer's delivery timeout.
//!
//! Invariants:
//! * From the first failure until the Rewind, no batch is handed to the partition. The Nack can
//!   therefore say from which sequence on nothing was written, and the producer may renumber those.
//! * The Nack is sent only when every batch in flight has its outcome, for the same reason.
//! * The batches that wait are newer than all in flight.
//! * Each batch returns its credit once: with its outcome, or when it is discarded.

mod ack_queue;
mod in_flight;
mod intake;
mod producer_state;
mod waiting;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use quorate_net::clients::ListedConnection;
use quorate_net::memory::Purpose;
use quorate_net::waits::{WaitCause, WaitScope};
use quorate_net::wake_gate::gated;
use quorate_protocol::internal::{BATCHES_IN_FLIGHT_MAX, millis_u32};
use quorate_protocol::{
    AckLevel, Bounded, DraftBatch, ErrorClass, ErrorCode, Kind, Message, Nack, PUBLISH_HEADER_LEN,
    ProduceParams, PublishHeader, Rewind, Sequence, StorageMode, StreamAccept, StreamOpen, Text,
    Throttled,
};

use crate::auth::Permission;
use crate::metrics::Trace;
use crate::partition::{AppendError, BatchRoute, Condition, Partition, PartitionStatus};
use crate::quotas::{AppendTurn, BatchPermits, Direction, ReplicaDisks};
use crate::replication::{ProposerPermits, RaftRole};
use crate::session::connection::{Session, open};
use crate::session::produce::ack_queue::SequenceRange;
use crate::session::produce::in_flight::{BatchContext, failed};
use crate::session::produce::intake::{BatchUse, CountedFrame, Intake, IntakeEvent};
use crate::session::produce::producer_state::{BatchEvent, BatchRecorder, ProducerState};
use crate::session::produce::waiting::{BatchTurn, ReceivedBatch, WaitingBatches};
use crate::session::stream::deadline::{DeadlineTimer, limited};
use crate::session::stream::{Stream, StreamError, trace};

/// Time between two checks of a stream that has batches.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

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
    let throttle = session.throttle(Direction::Publish).with_share(share);
    let recorder = BatchRecorder {
        service: Arc::clone(session.service()),
        partition: partition.clone(),
    };
    let committed = partition.spec().committed_level();
    let producer_state = ProducerState::new(session.lease(), throttle, committed, recorder);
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
        disks: session.service().disks().of(partition.members().brokers()),
        stream,
        partition,
        params,
        producer_state,
        timer: DeadlineTimer::default(),
        intake: Intake::new(session.service().memory().clone(), session.holder()),
        waiting: WaitingBatches::default(),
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
    disks: ReplicaDisks,
    params: ProduceParams,
    producer_state: ProducerState,
    /// Expires at the next check or the earliest deadline in flight, or before.
    timer: DeadlineTimer,
    intake: Intake,
    waiting: WaitingBatches,
    /// The sequence after the last batch. A batch that cannot be parsed is reported under it.
    next: Sequence,
    phase: Phase,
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
    Intake(IntakeEvent),
    /// A check is due, or a deadline may have passed.
    Timer,
    /// The oldest waiting batch has its turn, or has to ask the quota again.
    Turn(Option<BatchTurn>),
    /// The session ends.
    Ending,
}

impl ProduceStream<'_> {
    async fn run(mut self) -> Result<(), StreamError> {
        let session = Arc::clone(&self.session);
        let ending = pin!(session.ending());
        let mut ending = gated(ending);
        loop {
            self.ask_for_turn().await?;
            if self.is_idle() && self.conclude().await? {
                return self.stream.finish().await;
            }
            match self.next_event(&mut ending).await? {
                ProduceEvent::Batch(BatchEvent::Settled) => self.send_acks().await?,
                ProduceEvent::Batch(BatchEvent::Enqueued) | ProduceEvent::Turn(None) => {}
                ProduceEvent::Intake(IntakeEvent::LargeFrameBegins) => {
                    self.arm_check(self.session.monotonic())
                }
                ProduceEvent::Intake(IntakeEvent::Frame(frame)) => self.handle_frame(frame).await?,
                ProduceEvent::Intake(IntakeEvent::End) => self.phase = Phase::Finishing,
                ProduceEvent::Timer => self.handle_timer().await?,
                ProduceEvent::Turn(Some(turn)) => self.take_turn(self.session.monotonic(), turn),
                ProduceEvent::Ending => self.phase = Phase::Ending,
            }
        }
    }

    /// Waits for the next event. Outcomes come before new batches.
    async fn next_event(
        &mut self,
        ending: impl Future<Output = ()>,
    ) -> Result<ProduceEvent, StreamError> {
        let can_read = matches!(self.phase, Phase::Open | Phase::Discarding);
        let batch_use = self.batch_use();
        // `ending` resolves once, and the phase is `Ending` from then on.
        let can_end = self.phase != Phase::Ending;
        let Self {
            stream,
            producer_state,
            timer,
            intake,
            waiting,
            ..
        } = self;
        let event = tokio::select! {
            biased;
            event = poll_fn(|context| producer_state.poll(context)) => ProduceEvent::Batch(event),
            () = ending, if can_end => ProduceEvent::Ending,
            turn = waiting.turn() => ProduceEvent::Turn(turn),
            event = intake.next(&mut stream.receiver, batch_use), if can_read => {
                ProduceEvent::Intake(event?)
            }
            () = timer.expired() => ProduceEvent::Timer,
        };
        Ok(event)
    }

    /// Whether every batch has its outcome.
    fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.producer_state.in_flight.is_empty()
    }

    /// Whether a batch may follow the earlier ones. If not, the Nack tells the producer to send it
    /// again.
    fn can_append(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Finishing)
            && !self.producer_state.in_flight.has_failed()
            && !self.producer_state.ack_queue.has_failed()
    }

    fn batch_use(&self) -> BatchUse {
        if !self.can_append() || self.waiting.ends_with_cut() {
            BatchUse::None
        } else if self.is_idle() {
            BatchUse::Only
        } else {
            BatchUse::Further
        }
    }

    /// Once no batch is in flight, sends a pending Nack. Returns whether the stream has ended.
    async fn conclude(&mut self) -> Result<bool, StreamError> {
        if let Some(nack) = self.producer_state.ack_queue.take_nack() {
            let mut nack = self.redirect(nack);
            if nack.code == ErrorCode::OVERLOADED && self.intake.has_reserved() {
                nack.retry_after_ms = 1;
            }
            self.stream.send(&nack).await?;
            if ends_stream(nack.code) {
                return Ok(true);
            }
            // This returns the credit of discarded batches. The producer needs it to send again.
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

    async fn handle_frame(&mut self, counted: CountedFrame) -> Result<(), StreamError> {
        let (frame, _) = &counted;
        match frame.header.kind {
            Kind::PUBLISH => self.handle_publish(counted).await,
            Kind::REWIND => {
                let rewind = Rewind::decode_frame(&frame.header, &frame.body)?;
                self.next = rewind.sequence;
                self.phase = Phase::Open;
                Ok(())
            }
            kind => Err(StreamError::unexpected(kind, "PRODUCE")),
        }
    }

    async fn handle_publish(
        &mut self,
        (mut frame, memory): CountedFrame,
    ) -> Result<(), StreamError> {
        let bytes = (frame.header.body_len_usize() - frame.header.trace_len()) as u64;
        if self.producer_state.receive(bytes).is_err() {
            let detail = "the producer sent more bytes than the stream's credit allows";
            return Err(StreamError::fault(ErrorCode::CREDIT_EXCEEDED, detail));
        }
        // The producer sent this batch before it had the Nack.
        if self.batch_use() == BatchUse::None {
            return self.discard(bytes).await;
        }
        self.waiting.push(ReceivedBatch {
            header: PublishHeader::parse(&frame.body)?,
            batch: frame.body.split_off(PUBLISH_HEADER_LEN),
            bytes,
            memory,
        });
        Ok(())
    }

    /// Lets the oldest waiting batch ask for its turn, and take it if it need not wait.
    async fn ask_for_turn(&mut self) -> Result<(), StreamError> {
        // An earlier batch has failed or the stream ends, so the producer sends these again.
        while !self.can_append()
            && let Some(discarded) = self.waiting.pop()
        {
            self.producer_state.throttle.cancel();
            self.producer_state.return_credit(discarded.bytes);
        }
        let in_flight = &self.producer_state.in_flight;
        let has_room = in_flight.can_enqueue() && in_flight.len() < BATCHES_IN_FLIGHT_MAX;
        let Some(next) = self.waiting.next_to_ask().filter(|_| has_room) else {
            return Ok(());
        };
        let (now, bytes, is_cut) = (self.session.monotonic(), next.bytes, next.memory.is_none());
        self.arm_check(now);

        let waits = self.session.waits();
        let mut request = if is_cut {
            let wait = waits.begin(WaitScope::Publish, WaitCause::Memory);
            let memory = self.intake.request(bytes).inspect(move |_| drop(wait));
            memory.map(BatchTurn::Memory).boxed()
        } else if let Some(delay) = self.producer_state.throttle.poll(bytes) {
            self.waiting.await_quota(now, delay.time);
            return match delay.notice {
                Some(notice) => self.stream.send(&notice).await,
                None => Ok(()),
            };
        } else if self.partition.spec().settings.storage == StorageMode::MEMORY {
            let turn = AppendTurn::InMemory {
                _wait: waits.begin(WaitScope::Publish, WaitCause::Follower),
            };
            self.take_turn(now, BatchTurn::Append(turn));
            return Ok(());
        } else {
            let holder = self.session.holder();
            let turn = self.disks.clone().turn(now, holder, bytes, waits.clone());
            turn.map(AppendTurn::OnDisk).map(BatchTurn::Append).boxed()
        };

        match request.as_mut().now_or_never() {
            Some(turn) => self.take_turn(now, turn),
            None => self.waiting.await_turn(now, request),
        }
        Ok(())
    }

    /// Appends the oldest waiting batch, or asks the producer for it again if its frame was cut.
    fn take_turn(&mut self, now: Duration, turn: BatchTurn) {
        let Some(mut received) = self.waiting.pop() else {
            unreachable!("only a waiting batch has a turn");
        };

        match (turn, received.memory.take()) {
            (BatchTurn::Append(turn), Some(memory)) => {
                self.append(now, received, Some(BatchPermits::new(memory, turn)));
            }
            (BatchTurn::Memory(memory), None) => {
                self.intake.reserve(memory);
                self.refuse(now, &received);
            }
            _ => unreachable!("exactly the cut batches wait for memory"),
        }
    }

    /// Refuses a batch that has got no memory or no turn.
    fn refuse(&mut self, now: Duration, received: &ReceivedBatch) {
        let detail = match received.memory {
            Some(_) => "the disks have finished no batch for several seconds".to_owned(),
            None => {
                self.session
                    .service()
                    .refuse_memory(Purpose::Producers, "this batch")
                    .detail
            }
        };
        // The first batch of a stream can have any sequence. No batch in flight may be included.
        let stated = DraftBatch::unchecked_base_sequence(&received.batch);
        let base = stated.map_or(self.next, |stated| stated.max(self.next));
        let context = BatchContext {
            sequences: SequenceRange { base, count: 0 },
            level: received.header.level,
            bytes: received.bytes,
            began: now,
            deadline: now + limited(received.header.deadline_ms),
            trace: None,
        };
        let error = failed(ErrorCode::OVERLOADED, &detail);
        self.producer_state.in_flight.fail(context, error);
    }

    async fn discard(&mut self, bytes: u64) -> Result<(), StreamError> {
        self.producer_state.return_credit(bytes);
        // A discarded batch has no ack that would carry its credit.
        if self.producer_state.owes_credit() {
            self.send_acks().await?;
        }
        Ok(())
    }

    /// Begins to append a batch to the partition. Its bytes are not copied again.
    fn append(&mut self, now: Duration, received: ReceivedBatch, held: ProposerPermits) {
        let ReceivedBatch {
            header,
            batch,
            bytes,
            ..
        } = received;
        assert!(self.can_append(), "no batch follows a failed one");
        assert!(
            self.producer_state.in_flight.len() < BATCHES_IN_FLIGHT_MAX,
            "the partition remembers every batch in flight"
        );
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
                // These levels are answered before the commit.
                let early = header.level <= AckLevel::LEADER;
                let now_micros = self.session.now_micros();
                let partitions = u32::from(header.partitions);
                let has_ids = partitions > 0 && draft.attributes().has_ids;
                let metadata = has_ids.then(|| self.session.service().metadata().clone());
                let append = async move {
                    let moved_ids = match metadata {
                        Some(metadata) => {
                            Box::pin(metadata.moved_ids(&partition, &draft, partitions))
                                .await
                                .map_err(|error| failed(error.code, &error.detail))?
                        }
                        None => Vec::new(),
                    };
                    let route = BatchRoute {
                        partitions,
                        moved_ids,
                    };
                    let condition = match header.expect_newest() {
                        Some(newest) => Some(
                            partition
                                .newest_condition(&draft, newest, now_micros)
                                .await?,
                        ),
                        None => header.expect_offset.map(Condition::End),
                    };
                    partition
                        .append_if(draft, condition, route, early, held)
                        .await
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

    /// Parses a batch, checks everything that does not depend on the partition's log, and adds the
    /// publisher.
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

        if !self.partition.settings().get().store_publisher {
            return Ok(draft);
        }
        let named = draft.with_publisher(&self.session.identity().short_name());
        named.map_err(|error| failed(error.code(), &error.to_string()))
    }

    fn arm_check(&mut self, now: Duration) {
        self.timer.arm(now, now + CHECK_INTERVAL);
    }

    async fn handle_timer(&mut self) -> Result<(), StreamError> {
        let now = self.session.monotonic();
        if self.intake.follow_recall(&mut self.stream.receiver) {
            self.producer_state.throttle.cancel();
            self.waiting.cut();
        }

        // The partition may have moved.
        self.disks = self
            .session
            .service()
            .disks()
            .of(self.partition.members().brokers());

        if self.producer_state.expire(now) {
            self.send_acks().await?;
        }
        self.check_delay(now).await?;
        if !self.is_idle() || self.intake.holds_memory() {
            self.arm_check(now);
        }
        // Acks do not reset the timer, so it may have expired for a batch that is long done.
        if let Some(deadline) = self.producer_state.in_flight.deadline() {
            self.timer.arm(now, deadline);
        }
        Ok(())
    }

    /// Slows the producer down while the broker has more work than its disks do. Disks that finish
    /// nothing are a fault, for which the producer's timeouts hold.
    async fn check_delay(&mut self, now: Duration) -> Result<(), StreamError> {
        let disks = &self.disks;
        let waited = self.waiting.waited(now);
        let is_delayed = waited.is_some() || disks.is_saturated() && !self.is_idle();
        let state = &mut self.producer_state;
        state.is_slowed = is_delayed && (state.is_slowed || waited >= Some(CHECK_INTERVAL));
        if !disks.makes_progress(now) {
            if self.waiting.is_overdue(now)
                && let Some(overdue) = self.waiting.pop()
            {
                self.refuse(now, &overdue);
            }
        } else if is_delayed {
            let notice = Throttled {
                quota: Text::default(),
                rate: 0,
                // The next notice arrives before this one ends.
                wait_ms: millis_u32(CHECK_INTERVAL * 2),
            };
            self.stream.send(&notice).await?;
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
