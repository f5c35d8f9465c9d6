//! Runs the log reads of a work queue: leased records, keys, delivery times, and waits for new
//! records.

use std::time::Duration;

use bytes::Bytes;
use quorate_net::memory::Holder;
use quorate_protocol::{Message, Offset};
use tokio::sync::mpsc;

use crate::consumer_groups::log::{delivery_times, lease_reads};
use crate::consumer_groups::runtime::dispatcher::Dispatcher;
use crate::consumer_groups::strategy::events::{
    KeysRead, Lease, LeaseResult, PartitionKey, QueueEvent, StreamNumber,
};
use crate::metadata::Metadata;
use crate::partition::Partition;
use crate::quotas::Throttle;

/// How long a read of keys waits for the metadata to have a boundary of the log.
const METADATA_WAIT: Duration = Duration::from_secs(1);

/// The outcome of a read that a work queue has requested.
pub(super) enum ReadOutcome {
    Lease {
        lease: Lease,
        term: u64,
        result: LeaseResult,
        frames: Vec<Bytes>,
    },
    /// Keys or times were read.
    Event(QueueEvent),
    Committed {
        partition: PartitionKey,
        term: u64,
    },
}

impl Dispatcher {
    pub(super) fn handle_read(&mut self, outcome: Result<ReadOutcome, tokio::task::JoinError>) {
        let now = self.now();
        match outcome {
            Ok(ReadOutcome::Lease {
                lease,
                term,
                result,
                frames,
            }) => {
                if self.strategy.term(lease.partition) == Some(term) {
                    for frame in frames {
                        self.send_frame(lease.stream, frame);
                    }
                    self.count_delivered(&lease, &result);
                }
                let event = QueueEvent::LeaseRead {
                    lease,
                    term,
                    result,
                };
                self.strategy.take_event(now, event);
            }
            Ok(ReadOutcome::Event(event)) => self.strategy.take_event(now, event),
            Ok(ReadOutcome::Committed { partition, term }) => {
                let known = self.partition(partition);
                let high_watermark = known.map(|known| *known.high_watermark().borrow());
                if let Some(high_watermark) = high_watermark {
                    let event = QueueEvent::Committed {
                        partition,
                        term,
                        high_watermark,
                    };
                    self.strategy.take_event(now, event);
                }
            }
            // The member would wait for this read forever. Instead, the members lose their streams
            // and join a new dispatcher.
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => {}
        }
    }

    /// Counts the records of a lease that were read, unless its member has left meanwhile.
    fn count_delivered(&self, lease: &Lease, result: &LeaseResult) {
        if let LeaseResult::Sent { to: end, bytes } = *result
            && self.frames.contains_key(&lease.stream)
            && let Some(partition) = self.partition(lease.partition)
        {
            let sent = lease.records.iter().take_while(|(from, _)| *from < end);
            let records = sent.map(|(from, to)| to.min(end).distance_from(from));
            partition.meter().delivered.add(records.sum(), bytes);
        }
    }

    /// Applies a quota to the leases of a stream, and counts their memory for its client.
    pub(super) fn limit(&mut self, stream: StreamNumber, throttle: Throttle, holder: Holder) {
        if self.frames.contains_key(&stream) {
            self.throttles.insert(stream, (throttle, holder));
        }
    }

    /// Sends no more frames on a stream.
    pub(super) fn forget_stream(&mut self, stream: StreamNumber) {
        self.frames.remove(&stream);
        self.throttles.remove(&stream);
    }

    /// Reads the records of a lease in a separate task, so that a slow disk or a quota delays
    /// neither other members nor other frames of this member.
    pub(super) fn read_lease(&mut self, mut lease: Lease) {
        let key = lease.partition;
        let Some((partition, term)) = self.partition(key).zip(self.strategy.term(key)) else {
            // The partition has left this broker. Failing the lease frees the member for other
            // partitions.
            let term = self.strategy.term(key).unwrap_or_default();
            let result = LeaseResult::Failed;
            let event = QueueEvent::LeaseRead {
                lease,
                term,
                result,
            };
            return self.strategy.take_event(self.now(), event);
        };
        let (mut throttle, holder) = match self.throttles.get_mut(&lease.stream) {
            Some((throttle, holder)) => (throttle.fork(), *holder),
            None => (None, Holder::BROKER),
        };
        if let Some(throttle) = &mut throttle {
            lease.bytes_max = lease.bytes_max.min(throttle.page_bytes_max());
        }
        let stream = self.frames.get(&lease.stream).map(mpsc::Sender::downgrade);
        self.reads.spawn(async move {
            let (result, frames) = lease_reads::read(&partition, term, &lease, holder).await;
            if let (LeaseResult::Sent { bytes, .. }, Some(throttle), Some(stream)) =
                (&result, throttle, stream)
            {
                await_quota(throttle, &stream, *bytes).await;
            }
            ReadOutcome::Lease {
                lease,
                term,
                result,
                frames,
            }
        });
    }

    pub(super) fn read_keys(&mut self, key: PartitionKey, from: Offset) {
        let Some((partition, term)) = self.partition(key).zip(self.strategy.term(key)) else {
            return;
        };
        let metadata = self.groups.shared.parts.metadata.clone();
        self.reads.spawn(async move {
            ReadOutcome::Event(QueueEvent::Keys {
                partition: key,
                term,
                from,
                read: read_keys_of_stretch(&metadata, &partition, from).await,
            })
        });
    }

    pub(super) fn ask_parents(&mut self, key: PartitionKey, start: Offset) {
        let Some((partition, term)) = self.partition(key).zip(self.strategy.term(key)) else {
            return;
        };
        let (groups, group) = (self.groups.clone(), self.group.id);
        self.reads.spawn(async move {
            let metadata = &groups.shared.parts.metadata;
            let keys = match metadata.stretch(&partition, start) {
                Some(stretch) => {
                    let mut parents = metadata.parents(&partition, stretch);
                    groups.older_keys(group, key.0, &mut parents).await
                }
                None => None,
            };
            ReadOutcome::Event(QueueEvent::OlderKeys {
                partition: key,
                term,
                start,
                keys,
            })
        });
    }

    pub(super) fn read_times(&mut self, key: PartitionKey, from: Offset) {
        let Some((partition, term)) = self.partition(key).zip(self.strategy.term(key)) else {
            return;
        };
        let topic = partition.spec().name.as_str();
        let shared = (!self.strategy.members().consume(topic)).then(|| self.groups.clone());
        self.reads.spawn(async move {
            let read = match shared {
                Some(groups) => groups.shared.times.read(&partition, term, from).await,
                None => delivery_times::read_times(&partition, from).await,
            };
            ReadOutcome::Event(QueueEvent::Times {
                partition: key,
                term,
                from,
                read,
            })
        });
    }

    pub(super) fn wait_for_records(&mut self, key: PartitionKey, above: Offset) {
        let Some((partition, term)) = self.partition(key).zip(self.strategy.term(key)) else {
            return;
        };
        let mut high_watermark = partition.high_watermark();
        self.reads.spawn(async move {
            // Ends with an error when the partition is closed here.
            let _ = high_watermark.wait_for(|end| *end > above).await;
            ReadOutcome::Committed {
                partition: key,
                term,
            }
        });
    }
}

/// Reads keys up to the next boundary.
async fn read_keys_of_stretch(
    metadata: &Metadata,
    partition: &Partition,
    from: Offset,
) -> KeysRead {
    let mut keys = match lease_reads::read_keys(partition, from).await {
        KeysRead::Keys(keys) => keys,
        failed => return failed,
    };

    // After the read, so that the stretch ends at each boundary among those records.
    let stretch = || metadata.stretch(partition, from);
    let mut changes = metadata.watch();
    let waiting = async { while stretch().is_none() && changes.changed().await.is_ok() {} };
    let waited = tokio::time::timeout(METADATA_WAIT, waiting).await;
    let Some(stretch) = waited.ok().and_then(|()| stretch()) else {
        return KeysRead::Failed;
    };

    keys.truncate(usize::try_from(stretch.end.distance_from(from)).unwrap_or(usize::MAX));
    match stretch.partitions {
        0 => KeysRead::Keys(keys),
        _ => KeysRead::BehindBoundary {
            start: stretch.start,
            keys,
        },
    }
}

/// Waits until the quota allows a lease, or the member's stream has ended.
async fn await_quota(mut throttle: Throttle, stream: &mpsc::WeakSender<Bytes>, bytes: u64) {
    while let Some(delay) = throttle.poll(bytes) {
        let Some(frames) = stream.upgrade() else {
            return;
        };
        // A stream reads one lease at a time, so the notice cannot split a frame. It is
        // informational and may be dropped.
        if let Some(notice) = delay.notice {
            let _ = frames.try_send(notice.to_frame());
        }
        drop(frames);
        tokio::time::sleep(delay.time).await;
    }
}
