//! Runs the log reads of a work queue: leased records, keys, delivery times, and waits for new
//! records.

use bytes::Bytes;
use quorate_net::memory::Holder;
use quorate_protocol::{Message, Offset};
use tokio::sync::mpsc;

use crate::consumer_groups::log::{delivery_times, lease_reads};
use crate::consumer_groups::runtime::dispatcher::Dispatcher;
use crate::consumer_groups::strategy::events::{
    Lease, LeaseResult, PartitionKey, QueueEvent, StreamNumber,
};
use crate::quotas::Throttle;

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
        self.reads.spawn(async move {
            ReadOutcome::Event(QueueEvent::Keys {
                partition: key,
                term,
                from,
                read: lease_reads::read_keys(&partition, from).await,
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
