//! The replicas of the bare path: a leader that acknowledges batches stored on a majority, and
//! followers.

use std::collections::VecDeque;

use bytes::Bytes;
use quinn::{Connection, Endpoint, RecvStream, SendStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::error::BenchError;
use crate::skeleton::frame::{BatchFrame, BatchReader};
use crate::skeleton::journal::Journal;
use crate::skeleton::wire::{SkeletonMessage, SkeletonPlan};
use crate::skeleton::{acks, link};
use crate::workers::MessageWriter;

/// Larger than the publisher's window.
const QUEUE_MAX: usize = 4096;

/// Stores the leader's batches and replies with the highest sequence number that is on the disk.
pub(super) async fn follow(
    plan: &SkeletonPlan,
    writer: &mut MessageWriter,
) -> Result<(), BenchError> {
    let (journal, flushed) = Journal::open(&plan.log)?;
    let endpoint = link::bind(&plan.identity, plan.datagram_bytes_max)?;
    announce(&endpoint, writer).await?;
    let connection = link::accept(&endpoint).await?;
    let (replies, batches) = connection.accept_bi().await.map_err(BenchError::skeleton)?;
    let mut replying = JoinSet::new();
    replying.spawn(acks::send(flushed, replies));
    let mut batches = BatchReader::new(batches);
    while let Some(frame) = batches.next().await? {
        journal.append(frame)?;
    }
    Ok(())
}

enum LeaderEvent {
    Batch(BatchFrame),
    Flushed { replica: usize, sequence: u64 },
    End,
}

/// Stores the publisher's batches and forwards them to the followers. Batches on a majority are
/// acknowledged and delivered.
pub(super) async fn lead(
    plan: &SkeletonPlan,
    followers: &[u16],
    subscribed: bool,
    writer: &mut MessageWriter,
) -> Result<(), BenchError> {
    let (journal, flushed) = Journal::open(&plan.log)?;
    let endpoint = link::bind(&plan.identity, plan.datagram_bytes_max)?;
    let (sender, mut events) = mpsc::channel(QUEUE_MAX);
    let mut tasks = JoinSet::new();
    tasks.spawn(report_flushed(flushed, sender.clone()));
    let mut forwards = Vec::new();
    let mut connections = Vec::new();
    for (replica, port) in (1..).zip(followers) {
        let connection = link::connect(&endpoint, *port).await?;
        let (batches, replies) = open(&connection).await?;
        forwards.push(forward(batches, &mut tasks));
        tasks.spawn(report_acks(replies, replica, sender.clone()));
        connections.push(connection);
    }
    announce(&endpoint, writer).await?;

    if subscribed {
        let subscriber = link::accept(&endpoint).await?;
        let (batches, _) = subscriber.accept_bi().await.map_err(BenchError::skeleton)?;
        connections.push(subscriber);
        forwards.push(forward(batches, &mut tasks));
    }
    let publisher = link::accept(&endpoint).await?;
    let (replies, batches) = publisher.accept_bi().await.map_err(BenchError::skeleton)?;
    let (commit, committed) = watch::channel(0);
    tasks.spawn(acks::send(committed, replies));
    tasks.spawn(report_batches(BatchReader::new(batches), sender));

    let mut leader = LeaderState {
        journal,
        subscriber: if subscribed { forwards.pop() } else { None },
        flushed: vec![0; 1 + followers.len()],
        followers: forwards,
        commit,
        waiting: VecDeque::new(),
    };
    while let Some(event) = events.recv().await {
        if !leader.handle(event).await? {
            break;
        }
    }
    drop(leader);
    publisher.closed().await;
    Ok(())
}

/// Opens a stream. The other side accepts it only after its first byte.
async fn open(connection: &Connection) -> Result<(SendStream, RecvStream), BenchError> {
    connection.open_bi().await.map_err(BenchError::skeleton)
}

struct LeaderState {
    journal: Journal,
    followers: Vec<mpsc::Sender<Bytes>>,
    subscriber: Option<mpsc::Sender<Bytes>>,
    /// The highest sequence number on the disk of each replica, the leader first.
    flushed: Vec<u64>,
    commit: watch::Sender<u64>,
    /// Batches that were not sent to the subscriber yet, oldest first.
    waiting: VecDeque<BatchFrame>,
}

impl LeaderState {
    /// Returns false at the end of the publisher's stream.
    async fn handle(&mut self, event: LeaderEvent) -> Result<bool, BenchError> {
        match event {
            LeaderEvent::Batch(frame) => {
                for follower in &self.followers {
                    follower
                        .send(frame.bytes.clone())
                        .await
                        .map_err(BenchError::skeleton)?;
                }
                if self.subscriber.is_some() {
                    self.waiting.push_back(frame.clone());
                }
                self.journal.append(frame)?;
            }
            LeaderEvent::Flushed { replica, sequence } => {
                if let Some(flushed) = self.flushed.get_mut(replica) {
                    *flushed = sequence;
                }
                self.advance().await?;
            }
            LeaderEvent::End => return Ok(false),
        }
        Ok(true)
    }

    async fn advance(&mut self) -> Result<(), BenchError> {
        let committed = majority(&self.flushed);
        self.commit.send_if_modified(|known| {
            let moved = committed > *known;
            *known = committed.max(*known);
            moved
        });
        while let Some(subscriber) = &self.subscriber
            && let Some(frame) = self
                .waiting
                .pop_front_if(|frame| frame.sequence <= committed)
        {
            subscriber
                .send(frame.bytes)
                .await
                .map_err(BenchError::skeleton)?;
        }
        Ok(())
    }
}

/// The highest sequence number that more than half of the replicas have.
fn majority(flushed: &[u64]) -> u64 {
    let mut sequences = flushed.to_vec();
    sequences.sort_unstable_by(|left, right| right.cmp(left));
    sequences
        .get(flushed.len() / 2)
        .copied()
        .unwrap_or_default()
}

async fn announce(endpoint: &Endpoint, writer: &mut MessageWriter) -> Result<(), BenchError> {
    let address = endpoint.local_addr().map_err(BenchError::skeleton)?;
    writer
        .send(&SkeletonMessage::Listening(address.port()))
        .await
}

/// Starts a task that writes all batches of the returned queue to a stream.
fn forward(mut stream: SendStream, tasks: &mut JoinSet<()>) -> mpsc::Sender<Bytes> {
    let (queue, mut batches) = mpsc::channel(QUEUE_MAX);
    tasks.spawn(async move {
        while let Some(batch) = batches.recv().await {
            if stream.write_chunk(batch).await.is_err() {
                return;
            }
        }
        // Wait until the other side has read the whole stream.
        if stream.finish().is_ok() {
            let _ = stream.stopped().await;
        }
    });
    queue
}

async fn report_batches(mut batches: BatchReader, events: mpsc::Sender<LeaderEvent>) {
    while let Ok(Some(frame)) = batches.next().await {
        if events.send(LeaderEvent::Batch(frame)).await.is_err() {
            return;
        }
    }
    let _ = events.send(LeaderEvent::End).await;
}

async fn report_flushed(mut flushed: watch::Receiver<u64>, events: mpsc::Sender<LeaderEvent>) {
    while flushed.changed().await.is_ok() {
        let sequence = *flushed.borrow_and_update();
        let event = LeaderEvent::Flushed {
            replica: 0,
            sequence,
        };
        if events.send(event).await.is_err() {
            return;
        }
    }
}

async fn report_acks(mut replies: RecvStream, replica: usize, events: mpsc::Sender<LeaderEvent>) {
    while let Ok(sequence) = acks::receive(&mut replies).await {
        if events
            .send(LeaderEvent::Flushed { replica, sequence })
            .await
            .is_err()
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sequence_is_committed_when_a_majority_has_it() {
        assert_eq!(majority(&[9]), 9);
        assert_eq!(majority(&[9, 0, 0]), 0);
        assert_eq!(majority(&[9, 4, 0]), 4);
        assert_eq!(majority(&[1, 7, 5]), 5);
    }
}
