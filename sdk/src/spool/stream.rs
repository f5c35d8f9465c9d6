//! Sends the batches of one partition on one PRODUCE stream. No batch is sent twice: after any failure the spool asks for its
//! positions again.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{
    AckLevel, Acks, Body, BrokerId, ErrorCode, Kind, Nack, PUBLISH_HEADER_LEN, PartitionId,
    ProduceParams, PublishHeader, StreamOpen, StreamType, Throttled,
};
use tokio::sync::{mpsc, watch};

use crate::connection::{
    FrameReceiver, FrameSender, PRIORITY_PRODUCE, Rejected, Stream, milliseconds,
};
use crate::core::Core;
use crate::error::Error;
use crate::event::QuotaLimit;
use crate::spool::router::SpoolBatch;
use crate::topology::{PartitionRef, TriedLeader};

/// Why forwarding has stopped.
#[derive(Debug)]
pub(super) struct ForwardStop {
    pub(super) rejected: Rejected,
    /// The partition whose leader was tried.
    pub(super) tried: Option<(PartitionId, TriedLeader)>,
    /// The messages of the batch that the broker has refused, and those of them whose ids the topic has.
    pub(super) refused: Vec<u64>,
    pub(super) duplicates: Vec<u64>,
}

impl<E: Into<Rejected>> From<E> for ForwardStop {
    fn from(error: E) -> Self {
        Self {
            rejected: error.into(),
            tried: None,
            refused: Vec::new(),
            duplicates: Vec::new(),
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
    let done = match tried.leader {
        Some(leader) => work(leader).await,
        None => {
            Err(Error::new(ErrorCode::LEADER_UNKNOWN, "the partition has no leader now").into())
        }
    };
    done.map_err(|mut stop| {
        stop.rejected = stop.rejected.retry_if_topic_unknown();
        stop.tried = Some((partition.partition, tried));
        stop
    })
}

/// The batches without an answer, each with the end of its chunk; and the credit that the broker has granted.
type StreamWindow = watch::Sender<(VecDeque<(u64, SpoolBatch)>, u64)>;

/// The stream of one partition.
pub(super) struct SpoolStream<'a> {
    pub(super) core: &'a Arc<Core>,
    pub(super) partition: PartitionRef<'a>,
    pub(super) params: ProduceParams,
    /// Called with the end of its chunk when a batch is committed.
    pub(super) committed: &'a (dyn Fn(u64) + Sync),
}

impl SpoolStream<'_> {
    /// Opens the stream with the first batch, and returns when it fails.
    pub(super) async fn run(self, mut batches: mpsc::Receiver<(u64, SpoolBatch)>) -> ForwardStop {
        let Some(first) = batches.recv().await else {
            return std::future::pending().await;
        };
        let core = self.core;
        let Err(stop) = with_leader::<Infallible>(core, self.partition, async |leader| {
            let mut stream = self.open(leader).await?;
            let Stream { sender, receiver, accept, .. } = &mut stream;
            let window = StreamWindow::new((VecDeque::new(), accept.credit.get()));
            let stop = tokio::select! {
                biased;
                Err(stop) = self.read(receiver, leader, &window) => stop,
                Err(error) = self.write(sender, first, &mut batches, &window) => error.into(),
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
        let open = StreamOpen {
            stream: StreamType::PRODUCE,
            topic: self.partition.topic,
            partition: self.partition.partition,
            topology_epoch: core.topology.epoch(),
            deadline_ms: milliseconds(core.options.client.request_timeout),
            on_behalf_of: core.caller.as_deref().cloned(),
            params: self.params.to_blob().unwrap_or_default(),
        };
        let opening = core.pool.open(Some(leader), &open, PRIORITY_PRODUCE);
        core.while_leader_unchanged(self.partition, leader, opening)
            .await
    }

    async fn write(
        &self,
        sender: &mut FrameSender,
        first: (u64, SpoolBatch),
        batches: &mut mpsc::Receiver<(u64, SpoolBatch)>,
        window: &StreamWindow,
    ) -> Result<Infallible, Error> {
        let closed = || Error::closed("spool");
        let (mut next, mut used, mut changes) = (first, 0, window.subscribe());
        loop {
            changes
                .wait_for(|(_, granted)| used < *granted)
                .await
                .map_err(|_| closed())?;
            let bytes = std::mem::take(&mut next.1.bytes);
            let header = PublishHeader {
                level: AckLevel::QUORUM,
                flags: 0,
                deadline_ms: milliseconds(self.core.options.client.request_timeout),
                expect_offset: Some(next.1.follows),
            };
            used += (PUBLISH_HEADER_LEN + bytes.len()) as u64;
            window.send_modify(|(sent, _)| sent.push_back(next));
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
            let is_idle = changes.borrow_and_update().0.is_empty();
            let frame = match is_idle {
                true => tokio::select! {
                    frame = receiver.next() => frame?,
                    _ = changes.changed() => continue,
                },
                false => {
                    let answer = async { Ok(receiver.next().await?) };
                    self.core
                        .while_leader_unchanged(self.partition, leader, answer)
                        .await?
                }
            };
            let frame = frame.ok_or_else(|| {
                Error::new(ErrorCode::LEADER_UNKNOWN, "the broker ended the stream")
            })?;
            match frame.header.kind {
                Kind::ACKS => self.take_acks(&frame.decode()?, window)?,
                Kind::NACK => return Err(stop_of_nack(&frame.decode()?, window)),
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
        window.send_modify(|(_, granted)| *granted = acks.credit.get().max(*granted));
        for ack in acks.acks.iter() {
            let mut oldest = None;
            window.send_modify(|(sent, _)| oldest = sent.pop_front());
            match oldest.filter(|(_, batch)| batch.base == ack.base_sequence) {
                Some((chunk, _)) => (self.committed)(chunk),
                None => return Err(violation("an ack matches no batch in flight")),
            }
        }
        Ok(())
    }
}

fn violation(message: &str) -> Error {
    Error::new(ErrorCode::PROTOCOL_VIOLATION, message)
}

fn stop_of_nack(nack: &Nack, window: &StreamWindow) -> ForwardStop {
    let error =
        Error::new(nack.code, nack.detail.as_str()).with_retry_after_ms(nack.retry_after_ms);
    let mut stop = ForwardStop::from(Rejected {
        error,
        leader: nack.leader,
    });
    let window = window.borrow();
    let Some((_, batch)) = window
        .0
        .front()
        .filter(|(_, batch)| batch.base == nack.from_sequence)
    else {
        return stop;
    };
    let number = |(index, _): &(u32, _)| batch.numbers.get(usize::try_from(*index).ok()?).copied();
    match nack.code {
        ErrorCode::PARTIAL_DUPLICATE => {
            stop.duplicates = nack.duplicates.iter().filter_map(number).collect()
        }
        ErrorCode::BATCH_TOO_LARGE | ErrorCode::INVALID_ARGUMENT => {
            stop.refused.clone_from(&batch.numbers)
        }
        _ => {}
    }
    stop
}
