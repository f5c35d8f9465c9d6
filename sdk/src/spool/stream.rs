//! Sends the batches of one partition on one PRODUCE stream. No batch is sent twice: after any
//! failure the spool asks for its positions again.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::internal::millis_u32;
use quorate_protocol::{
    AckLevel, Acks, Body, BrokerId, ErrorCode, Kind, KnownRecord, Nack, PUBLISH_HEADER_LEN,
    PartitionId, ProduceParams, PublishHeader, StreamType, Throttled, TopicId,
};
use tokio::sync::{mpsc, watch};

use crate::connection::{FrameReceiver, FrameSender, PRIORITY_PRODUCE, Rejected, Stream};
use crate::core::Core;
use crate::error::Error;
use crate::event::QuotaLimit;
use crate::spool::router::SpoolBatch;
use crate::topology::{PartitionRef, TriedLeader};

/// Why forwarding has stopped. Messages are named by their numbers.
#[derive(Debug)]
pub(super) enum ForwardStop {
    /// The topic has the ids of these messages, so the broker has refused their batch.
    Duplicates { messages: Vec<u64> },
    /// The broker has refused a batch with only this message.
    Refused { message: u64, reason: String },
    /// The broker has refused a batch with these messages, and has not named the cause.
    Suspects { messages: Vec<u64> },
    /// A boundary has refused a batch that was routed by this number of partitions.
    Misrouted { topic: TopicId, spread: u32 },
    /// A failure that says nothing about the messages.
    Failed {
        rejected: Rejected,
        /// `None` if the failure concerns no partition.
        tried: Option<TriedPartition>,
    },
}

/// The partition whose leader was tried.
#[derive(Debug)]
pub(super) struct TriedPartition {
    pub(super) topic: TopicId,
    pub(super) partition: PartitionId,
    pub(super) leader: TriedLeader,
}

impl<E: Into<Rejected>> From<E> for ForwardStop {
    fn from(error: E) -> Self {
        Self::Failed {
            rejected: error.into(),
            tried: None,
        }
    }
}

/// Runs `work` with the leader of a partition.
pub(super) async fn with_leader<T>(
    core: &Core,
    partition: PartitionRef<'_>,
    work: impl AsyncFnOnce(BrokerId) -> Result<T, ForwardStop>,
) -> Result<T, ForwardStop> {
    let tried = core.topology.attempt(partition);
    let done = match tried.broker() {
        Ok(leader) => work(leader).await,
        Err(error) => Err(error.into()),
    };
    done.map_err(|stop| match stop {
        ForwardStop::Failed { rejected, .. } => ForwardStop::Failed {
            rejected: rejected.retry_if_topic_unknown(),
            tried: Some(TriedPartition {
                topic: partition.topic,
                partition: partition.partition,
                leader: tried,
            }),
        },
        refusal => refusal,
    })
}

/// A batch on its way to a partition.
#[derive(Debug)]
pub(super) struct QueuedBatch {
    /// The end of its chunk, which identifies the chunk.
    pub(super) chunk_end: u64,
    pub(super) batch: SpoolBatch,
}

/// What the reading and the writing half of a stream share.
struct SentBatches {
    /// Oldest first, and without their bytes.
    unanswered: VecDeque<QueuedBatch>,
    /// The bytes that the broker has granted since the stream was opened.
    credit: u64,
}

type StreamWindow = watch::Sender<SentBatches>;

/// The stream of one partition.
pub(super) struct SpoolStream<'a> {
    pub(super) core: &'a Arc<Core>,
    pub(super) partition: PartitionRef<'a>,
    pub(super) params: ProduceParams,
    /// The number of partitions by which its batches are routed.
    pub(super) spread: u32,
    /// Called with the end of its chunk when a batch is committed.
    pub(super) committed: &'a (dyn Fn(u64) + Sync),
}

impl SpoolStream<'_> {
    /// Opens the stream with the first batch, and returns when it fails.
    pub(super) async fn run(self, mut batches: mpsc::Receiver<QueuedBatch>) -> ForwardStop {
        let Some(first) = batches.recv().await else {
            // The round has ended for another reason, and drops this future.
            return std::future::pending().await;
        };
        let core = self.core;
        let Err(stop) = with_leader::<Infallible>(core, self.partition, async |leader| {
            let mut stream = self.open(leader).await?;
            let stated = u16::try_from(self.spread).ok();
            let Stream { sender, receiver, accept, .. } = &mut stream;
            let window = StreamWindow::new(SentBatches {
                unanswered: VecDeque::new(),
                credit: accept.credit.get(),
            });
            // Reading comes first: a refusal says more than the write that fails after it.
            let stop = tokio::select! {
                biased;
                Err(stop) = self.read(receiver, leader, &window) => stop,
                Err(error) = self.write(sender, stated, first, &mut batches, &window) => error.into(),
                now = core.topology.other_leader(self.partition, Some(leader)) => Rejected::moved(now).into(),
            };
            sender.reset();
            receiver.stop();
            Err(stop)
        })
        .await;
        stop
    }

    async fn open(&self, leader: BrokerId) -> Result<Stream, Rejected> {
        let core = self.core;
        let PartitionRef {
            topic, partition, ..
        } = self.partition;
        let params = self.params.to_blob().unwrap_or_default();
        let open = core.stream_open(StreamType::PRODUCE, topic, partition, params);
        core.open_to_leader(self.partition, leader, &open, PRIORITY_PRODUCE)
            .await
    }

    async fn write(
        &self,
        sender: &mut FrameSender,
        partitions: Option<u16>,
        first: QueuedBatch,
        batches: &mut mpsc::Receiver<QueuedBatch>,
        window: &StreamWindow,
    ) -> Result<Infallible, Error> {
        let closed = || Error::closed("spool");
        let (mut next, mut used, mut changes) = (first, 0, window.subscribe());
        loop {
            // Any credit allows a whole batch, so that one larger than the credit is sent too.
            changes
                .wait_for(|window| used < window.credit)
                .await
                .map_err(|_| closed())?;
            let bytes = std::mem::take(&mut next.batch.bytes);
            let header = PublishHeader {
                level: AckLevel::QUORUM,
                flags: 0,
                partitions: partitions.unwrap_or(0),
                deadline_ms: millis_u32(self.core.options.client.request_timeout),
                expect_offset: Some(next.batch.follows),
            };
            used += (PUBLISH_HEADER_LEN + bytes.len()) as u64;
            // Noted first, because the answer can be read before the write returns.
            window.send_modify(|window| window.unanswered.push_back(next));
            let prefix = header.frame_prefix(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
            sender
                .send_pieces(&mut [Bytes::copy_from_slice(&prefix), bytes])
                .await?;
            next = batches.recv().await.ok_or_else(closed)?;
        }
    }

    async fn read(
        &self,
        receiver: &mut FrameReceiver,
        leader: BrokerId,
        window: &StreamWindow,
    ) -> Result<Infallible, ForwardStop> {
        let mut changes = window.subscribe();
        loop {
            // Only a leader that owes an answer can be late.
            let is_idle = changes.borrow_and_update().unanswered.is_empty();
            let frame = if is_idle {
                tokio::select! {
                    frame = receiver.next() => frame?,
                    _ = changes.changed() => continue,
                }
            } else {
                let answer = async { Ok(receiver.next().await?) };
                self.core
                    .while_leader_unchanged(self.partition, leader, answer)
                    .await?
            };
            let frame = frame.ok_or_else(|| {
                Error::new(ErrorCode::LEADER_UNKNOWN, "the broker ended the stream")
            })?;
            match frame.header.kind {
                Kind::ACKS => self.take_acks(&frame.decode()?, window)?,
                Kind::NACK => return Err(self.stop_of_nack(&frame.decode()?, window)),
                Kind::THROTTLED => {
                    let notice: Throttled = frame.decode()?;
                    self.core.report_quota(QuotaLimit::Publish, &notice);
                }
                kind => {
                    return Err(violation(&format!(
                        "{kind:?} does not belong on a PRODUCE stream"
                    ))
                    .into());
                }
            }
        }
    }

    fn take_acks(&self, acks: &Acks, window: &StreamWindow) -> Result<(), Error> {
        window.send_modify(|window| window.credit = acks.credit.get().max(window.credit));
        for ack in acks.acks.iter() {
            let mut oldest = None;
            window.send_modify(|window| oldest = window.unanswered.pop_front());
            match oldest.filter(|sent| sent.batch.base == ack.base_sequence) {
                Some(sent) => (self.committed)(sent.chunk_end),
                None => return Err(violation("an ack matches no batch in flight")),
            }
        }
        Ok(())
    }

    fn stop_of_nack(&self, nack: &Nack, window: &StreamWindow) -> ForwardStop {
        let error =
            Error::new(nack.code, nack.detail.as_str()).with_retry_after_ms(nack.retry_after_ms);
        let window = window.borrow();
        // Batches are answered in order, so only the oldest can be the refused one.
        let oldest = window.unanswered.front().map(|sent| &sent.batch);
        let refused = oldest.filter(|batch| batch.base == nack.from_sequence);
        let numbers = refused.map_or(&[][..], |batch| &batch.numbers);
        match nack.code {
            ErrorCode::PARTIAL_DUPLICATE => {
                let known = nack.duplicates.iter().copied().map(KnownRecord::from_wire);
                let number = |record: KnownRecord| numbers.get(record.index as usize).copied();
                let messages: Vec<_> = known.filter_map(number).collect();
                if !messages.is_empty() {
                    return ForwardStop::Duplicates { messages };
                }
            }
            ErrorCode::STALE_GENERATION => {
                let (topic, spread) = (self.partition.topic, self.spread);
                return ForwardStop::Misrouted { topic, spread };
            }
            ErrorCode::BATCH_TOO_LARGE | ErrorCode::INVALID_ARGUMENT => match *numbers {
                [] => {}
                [message] => {
                    let PartitionRef {
                        name, partition, ..
                    } = self.partition;
                    let reason = error.at(format_args!("{name}/{partition}")).to_string();
                    return ForwardStop::Refused { message, reason };
                }
                _ => {
                    return ForwardStop::Suspects {
                        messages: numbers.to_vec(),
                    };
                }
            },
            _ => {}
        }
        Rejected {
            error,
            leader: nack.leader,
        }
        .into()
    }
}

fn violation(message: &str) -> Error {
    Error::new(ErrorCode::PROTOCOL_VIOLATION, message)
}
