//! One round of forwarding: reads chunks of waiting messages, hands their batches to the
//! partitions' streams, and moves `from` past the chunks that are committed. It ends at the first
//! failure.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_protocol::{PartitionId, ProduceParams, SpoolPosition, TopicInfo};
use tokio::sync::{mpsc, watch};

use crate::error::{Error, Result};
use crate::spool::frame::FrameAddress;
use crate::spool::reader::SpoolReader;
use crate::spool::rejected::RejectedCopy;
use crate::spool::router::{RoutedChunk, SpoolRouter};
use crate::spool::shared::SpoolShared;
use crate::spool::stream::{ForwardStop, QueuedBatch, SpoolStream};
use crate::topology::PartitionRef;

/// Chunks in flight. At about 1 MiB each, they bound the memory of a spool.
const CHUNKS_MAX: usize = 8;
/// Batches that wait for one stream. A slow partition delays the others only once its queue is
/// full.
const QUEUED_MAX: usize = 16;

/// A chunk that was read and is not known to be committed.
#[derive(Debug)]
struct OpenChunk {
    end: u64,
    resume: FrameAddress,
    damaged: bool,
    /// Its batches without an ack.
    unanswered: usize,
    /// The positions after it, by partition.
    positions: Vec<(usize, SpoolPosition)>,
}

struct ForwardRound<'a> {
    shared: &'a SpoolShared,
    topic: Arc<TopicInfo>,
    chunks: watch::Sender<VecDeque<OpenChunk>>,
}

/// Forwards until something fails, or the topic has changed so that a new plan is needed.
pub(super) async fn forward(shared: &SpoolShared, router: SpoolRouter) -> Result<(), ForwardStop> {
    let round = ForwardRound {
        shared,
        topic: Arc::clone(&router.topic),
        chunks: watch::Sender::default(),
    };
    let committed = |chunk| round.commit(chunk);
    let params = ProduceParams {
        producer: router.plan.binding.producer,
        epoch: router.plan.epoch,
    };
    let (mut queues, mut streams) = (Vec::new(), FuturesUnordered::new());
    for (_, number) in round.topic.partitions.iter().zip(0..) {
        let (queue, batches) = mpsc::channel(QUEUED_MAX);
        let partition = PartitionRef {
            name: &shared.topic,
            topic: round.topic.id,
            partition: PartitionId::new(number),
        };
        let stream = SpoolStream {
            core: &shared.core,
            partition,
            params,
            spread: router.plan.binding.spread,
            committed: &committed,
        };
        queues.push(queue);
        streams.push(stream.run(batches));
    }
    let topology = &shared.core.topology;
    tokio::select! {
        biased;
        Some(stop) = streams.next() => Err(stop),
        _ = topology.more_partitions(&shared.topic, round.topic.id, queues.len()) => Ok(()),
        done = round.dispatch(router, &queues) => Ok(done?),
    }
}

impl ForwardRound<'_> {
    async fn dispatch(
        &self,
        mut router: SpoolRouter,
        queues: &[mpsc::Sender<QueuedBatch>],
    ) -> Result<()> {
        let shared = self.shared;
        let until = router.plan.until;
        let resume = shared.ledger.borrow().resume;
        let mut reader = SpoolReader::new(shared.directory.clone(), resume);
        let mut next = 0;
        loop {
            self.until_chunks_below(CHUNKS_MAX).await?;
            shared
                .until(|ledger| {
                    next.max(ledger.state.from) < ledger.state.flushed.min(until)
                        || ledger.state.from >= until
                })
                .await;
            let (files, from, end) = {
                let ledger = shared.ledger.borrow();
                (
                    ledger.files.clone(),
                    next.max(ledger.state.from),
                    ledger.state.flushed.min(until),
                )
            };
            if from >= until {
                return Ok(());
            }
            // A chunk ends with its file, which can then be deleted before messages of the next one
            // are rejected.
            let later = files.iter().find(|file| file.first > from);
            let end = later.map_or(end, |file| file.first.min(end));
            // Reading blocks, so the router and the reader move to another thread and back.
            let read = move || Ok((router.read(&mut reader, &files, from, end)?, router, reader));
            let mut chunk;
            (chunk, router, reader) = shared.directory.run(&shared.core.executor, read).await?;
            if !chunk.rejected.is_empty()
                && !self.reject(std::mem::take(&mut chunk.rejected)).await?
            {
                return Ok(());
            }
            next = chunk.end;
            self.begin(&chunk);
            for batch in chunk.batches {
                if let Some(queue) = queues.get(batch.partition) {
                    queue
                        .send(QueuedBatch {
                            chunk_end: next,
                            batch,
                        })
                        .await
                        .map_err(|_| Error::closed("spool"))?;
                }
            }
        }
    }

    async fn until_chunks_below(&self, count: usize) -> Result<()> {
        let mut chunks = self.chunks.subscribe();
        let waited = chunks.wait_for(|chunks| chunks.len() < count).await;
        waited.map(drop).map_err(|_| Error::closed("spool"))
    }

    /// Sets messages aside, before a later one can move the position past them. False: the topic
    /// has changed, and may accept them.
    async fn reject(&self, copies: Vec<RejectedCopy>) -> Result<bool> {
        let shared = self.shared;
        // On a full disk, the copies need the space of the files before them.
        self.until_chunks_below(1).await?;
        let now = shared.core.topic_now(&shared.topic, false).await?;
        let limits = |topic: &TopicInfo| (topic.id, topic.partitions.len(), topic.settings);
        if limits(&now) != limits(&self.topic) {
            return Ok(false);
        }
        let now_us = shared.core.clock.wall_micros();
        shared
            .with_store(move |store| store.reject(&copies, now_us))
            .await?;
        Ok(true)
    }

    fn begin(&self, chunk: &RoutedChunk) {
        self.shared.ledger.send_modify(|ledger| {
            // Before a batch is sent, so that its position is recognised even if its ack is lost.
            if let Some(epoch) = ledger.state.epochs.last_mut() {
                epoch.sent_below = chunk.end.max(epoch.sent_below);
            }
        });
        let batches = chunk.batches.iter();
        let open = OpenChunk {
            end: chunk.end,
            resume: chunk.resume,
            damaged: chunk.damaged,
            unanswered: chunk.batches.len(),
            positions: batches
                .map(|batch| (batch.partition, batch.position))
                .collect(),
        };
        self.change_chunks(|chunks| chunks.push_back(open));
    }

    /// Notes the ack of a batch in the chunk with this end.
    fn commit(&self, end: u64) {
        self.change_chunks(|chunks| {
            if let Some(chunk) = chunks.iter_mut().find(|chunk| chunk.end == end) {
                chunk.unanswered -= 1;
            }
        });
    }

    fn change_chunks(&self, change: impl FnOnce(&mut VecDeque<OpenChunk>)) {
        self.chunks.send_modify(|chunks| {
            change(chunks);
            // Chunks finish in order, because `from` may pass only committed messages.
            while let Some(done) = chunks.pop_front_if(|chunk| chunk.unanswered == 0) {
                self.finish(done);
            }
        });
    }

    fn finish(&self, chunk: OpenChunk) {
        self.shared.ledger.send_modify(|ledger| {
            ledger.resume = chunk.resume;
            let state = &mut ledger.state;
            let messages = state.advance(chunk.end);
            if chunk.damaged && messages > 0 {
                let directory = self.shared.directory.path.display();
                tracing::error!(%directory, messages, "messages of a spool are damaged or missing; continuing after them");
                state.exceptions.damaged += messages;
            }
            state.obstacle = None;
            for (partition, position) in chunk.positions {
                if let Some(saved) = state.binding.as_mut().and_then(|known| known.positions.get_mut(partition)) {
                    *saved = position;
                }
            }
        });
    }
}
