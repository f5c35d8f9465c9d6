//! One PRODUCE stream: sends batches, takes answers, and detects a leader that does not answer.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_net::wake_gate::gated;
use quorate_protocol::internal::millis_u32;
use quorate_protocol::{Acks, BrokerId, ErrorCode, Kind, Nack, PublishHeader, Term};
use tokio::time::timeout;

use crate::connection::{BusyMeter, FrameReceiver, FrameSender, Rejected, Stream};
use crate::core::ANSWER_WAIT;
use crate::error::{Error, Result};
use crate::producer::lane::{Lane, NextStep, OutgoingBatch};
use crate::producer::window::NackEffect;
use crate::record::level::AckLevel;
use crate::timeouts::congested_time::StarvationMeter;

/// How long to wait for answers of a leader that was replaced.
const LATE_ACKS_WAIT: Duration = Duration::from_millis(20);
/// How often a lane with batches in flight measures for how long the link was saturated.
const BUSY_CHECK: Duration = Duration::from_secs(1);

/// Sends batches and takes answers until the lane is done, the stream ends, or another broker
/// leads.
pub(super) async fn run_stream(lane: &Lane, stream: Stream) -> Result<(), Rejected> {
    let Stream {
        mut sender,
        mut receiver,
        broker,
        rtt_min,
        ..
    } = stream;
    let core = &lane.context.core;
    lane.set_round_trip(rtt_min);
    let has_acks = AtomicBool::new(false);
    let mut reading = AnswerReader {
        lane,
        has_acks: &has_acks,
        receiver: &mut receiver,
        broker,
        confirmed: Term::ZERO,
    };
    let moved = pin!(
        core.topology
            .other_leader(lane.partition_ref(), Some(broker))
    );
    let ended = tokio::select! {
        // The writer follows the reader, so it sees `has_acks` without another poll of the task.
        biased;
        ended = reading.run() => Err(ended),
        written = write(lane, &mut sender, broker, &has_acks) => written.map_err(Rejected::from),
        leader = gated(moved) => {
            // A batch that the old leader still acknowledges need not be sent to the new one.
            let late_acks = timeout(LATE_ACKS_WAIT, reading.finish());
            let _ = late_acks.await;
            Err(Rejected::moved(leader))
        }
    };
    if ended.is_err() {
        sender.reset();
        receiver.stop();
    }
    ended
}

async fn write(
    lane: &Lane,
    sender: &mut FrameSender,
    broker: BrokerId,
    has_acks: &AtomicBool,
) -> Result<()> {
    let core = &lane.context.core;
    let mut stall = StallDetector::of(broker, sender.busy_meter());
    loop {
        has_acks.store(false, Ordering::Relaxed);
        let now = core.clock.monotonic();
        match lane.next_step(now) {
            NextStep::Publish(batch) => {
                let mut pieces = publish_frame(lane, batch);
                // Other batches must expire in time even while a write is blocked.
                while_expiring(lane, &mut stall, sender.send_pieces(&mut pieces)).await?;
                if lane.context.level == AckLevel::None {
                    lane.sent_without_ack();
                }
            }
            NextStep::Rewind(rewind) => {
                while_expiring(lane, &mut stall, sender.send(&rewind)).await?;
            }
            NextStep::Wait(until) => {
                let late = stall.check(lane, now);
                let mut waiting = pin!(wait(lane, until.unwrap_or(Duration::MAX).min(late)));
                let woken = poll_fn(|context| {
                    if has_acks.load(Ordering::Relaxed) {
                        return Poll::Ready(());
                    }
                    waiting.as_mut().poll(context)
                });
                woken.await;
            }
            NextStep::Done => {
                sender.finish();
                return Ok(());
            }
        }
    }
}

/// The pieces of the frame that carries a batch.
pub(super) fn publish_frame(lane: &Lane, batch: OutgoingBatch) -> [Bytes; 2] {
    // At level `none` a batch succeeds when it is sent, so no boundary may refuse it.
    let states_count = lane.context.level != AckLevel::None;
    let partitions = u16::try_from(batch.partitions)
        .ok()
        .filter(|_| states_count);
    let common = PublishHeader {
        level: lane.context.level.to_wire(),
        flags: 0,
        partitions: partitions.unwrap_or(0),
        deadline_ms: millis_u32(lane.context.core.options.client.request_timeout),
        expect_offset: None,
    };
    let header = match batch.condition {
        Some(condition) => condition.demanded_in(common),
        None => common,
    };

    let len = u32::try_from(batch.bytes.len()).unwrap_or(u32::MAX);
    let prefix = Bytes::copy_from_slice(&header.frame_prefix(len));
    [prefix, batch.bytes]
}

async fn wait(lane: &Lane, until: Duration) {
    let clock = lane.context.core.clock;
    let deadline = lane.next_deadline().unwrap_or(Duration::MAX);
    let alarm = until.min(deadline);
    if alarm == Duration::MAX {
        return lane.wake.notified().await;
    }
    tokio::select! {
        () = lane.wake.notified() => {}
        () = clock.sleep_until(alarm) => {
            let now = clock.monotonic();
            if deadline <= now {
                lane.expire(now);
            }
        }
    }
}

/// Reads the answers on one stream.
struct AnswerReader<'a> {
    lane: &'a Lane,
    /// Tells the writer, which runs in the same task, that it may be able to send more.
    has_acks: &'a AtomicBool,
    receiver: &'a mut FrameReceiver,
    broker: BrokerId,
    /// The latest term in which the broker is known to lead.
    confirmed: Term,
}

impl AnswerReader<'_> {
    /// Takes answers until the stream ends. Returns why it ended.
    async fn run(&mut self) -> Rejected {
        loop {
            if let Err(ended) = self.next().await {
                return ended;
            }
        }
    }

    /// Takes answers until the stream ends or no batch is in flight.
    async fn finish(&mut self) {
        while self.lane.awaited().is_some() && self.next().await.is_ok() {}
    }

    /// Takes one frame. Cancel-safe.
    async fn next(&mut self) -> Result<(), Rejected> {
        let Some(frame) = self.receiver.next().await? else {
            let message = "the broker ended the stream";
            return Err(Error::new(ErrorCode::LEADER_UNKNOWN, message).into());
        };
        let taken = match frame.header.kind {
            Kind::ACKS => frame.decode().and_then(|acks| self.take_acks(&acks)),
            Kind::THROTTLED => frame.decode().map(|notice| {
                let now = self.lane.context.core.clock.monotonic();
                self.lane.take_throttled(now, &notice);
            }),
            Kind::NACK => match frame.decode() {
                Ok(nack) => match take_nack(self.lane, &nack) {
                    Some(rejected) => return Err(rejected),
                    None => Ok(()),
                },
                Err(error) => Err(error),
            },
            kind => {
                let message = format!("{kind:?} does not belong on a PRODUCE stream");
                Err(Error::new(ErrorCode::PROTOCOL_VIOLATION, message))
            }
        };
        taken.map_err(|error| {
            // No batch is known to have failed: they are sent again on another stream.
            tracing::warn!(%error, "invalid frame on a PRODUCE stream; opening another stream");
            Error::new(ErrorCode::INTERNAL, error.to_string()).into()
        })
    }

    fn take_acks(&mut self, acks: &Acks) -> Result<()> {
        let lane = self.lane;
        lane.window.lock().grant(acks.credit);
        self.has_acks.store(true, Ordering::Relaxed);
        if let Some(ack) = acks.acks.last()
            && ack.term > self.confirmed
            && !ack.duplicate
        {
            self.confirmed = ack.term;
            let topology = &lane.context.core.topology;
            topology.confirm(lane.partition_ref(), self.broker, ack.term);
        }
        acks.acks.iter().try_for_each(|ack| lane.take_ack(ack))
    }
}

/// Handles a refusal. Returns an error if the stream ends.
fn take_nack(lane: &Lane, nack: &Nack) -> Option<Rejected> {
    let now = lane.context.core.clock.monotonic();
    let effect = lane.window.lock().nack(nack, now);
    match effect {
        NackEffect::Continue(answered) => {
            lane.settle_refused(answered);
            lane.wake.notify_one();
            None
        }
        NackEffect::End(error) => Some(Rejected {
            error,
            leader: nack.leader,
        }),
    }
}

/// Detects that a leader does not answer, or that the link to it is saturated.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    leader: Option<BrokerId>,
    answers: u64,
    since: Duration,
    busy: Option<BusyMeter>,
    busy_check_at: Option<Duration>,
    starvation: StarvationMeter,
}

impl StallDetector {
    fn of(leader: BrokerId, busy: BusyMeter) -> Self {
        Self {
            leader: Some(leader),
            busy: Some(busy),
            ..Self::default()
        }
    }

    /// Asks other brokers about a leader that is late. Returns when to check again.
    fn check(&mut self, lane: &Lane, now: Duration) -> Duration {
        let (Some(leader), Some(busy)) = (self.leader, &mut self.busy) else {
            return Duration::MAX;
        };
        let Some(answers) = lane.awaited() else {
            busy.pause();
            self.starvation = StarvationMeter::default();
            self.busy_check_at = None;
            self.since = now;
            return Duration::MAX;
        };
        if now >= *self.busy_check_at.get_or_insert(now + BUSY_CHECK) {
            self.busy_check_at = Some(now + BUSY_CHECK);
            let congested = lane.context.core.pool.congested().total();
            lane.take_busy_time(now, self.starvation.take(busy.take(), congested));
        }
        if self.answers != answers || self.since.is_zero() {
            self.answers = answers;
            self.since = now;
        }
        if now.saturating_sub(self.since) >= ANSWER_WAIT {
            if now >= lane.throttled_until() {
                lane.context.core.probe(&lane.destination.topic, leader);
            }
            self.since = now;
        }
        self.since.saturating_add(ANSWER_WAIT)
    }
}

/// Runs `work`, and meanwhile fails the messages whose delivery timeout passes.
pub(super) async fn while_expiring<T>(
    lane: &Lane,
    stall: &mut StallDetector,
    work: impl Future<Output = T>,
) -> T {
    let clock = lane.context.core.clock;
    let mut work = pin!(work);
    // Nearly all writes complete at the first poll.
    if let Poll::Ready(done) = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await {
        return done;
    }
    loop {
        let now = clock.monotonic();
        // The lane may have no deadline yet and get one soon.
        let soon = now + Duration::from_secs(1);
        let deadline = lane.next_deadline().unwrap_or(soon).min(soon);
        let alarm = deadline.min(stall.check(lane, now));
        tokio::select! {
            biased;
            done = &mut work => return done,
            () = clock.sleep_until(alarm) => lane.expire(clock.monotonic()),
        }
    }
}
