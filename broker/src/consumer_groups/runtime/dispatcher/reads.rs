//! What a work queue asks of the log: records to lend, their keys, and news of more records.

use bytes::Bytes;
use quorate_protocol::Message;
use quorate_protocol::Offset;
use tokio::sync::mpsc;

use crate::consumer_groups::log::delivery_times;
use crate::consumer_groups::log::lease_reads;
use crate::consumer_groups::runtime::dispatcher::Dispatcher;
use crate::consumer_groups::strategy::events::Loan;
use crate::consumer_groups::strategy::events::LoanResult;
use crate::consumer_groups::strategy::events::PartitionKey;
use crate::consumer_groups::strategy::events::QueueEvent;
use crate::consumer_groups::strategy::events::StreamNumber;
use crate::quotas::Throttle;

/// What a work queue has asked for.
pub(super) enum Lent {
    Read {
        loan: Loan,
        term: u64,
        result: LoanResult,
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
    pub(super) fn handle_lent(&mut self, lent: Result<Lent, tokio::task::JoinError>) {
        let now = self.now();
        match lent {
            Ok(Lent::Read {
                loan,
                term,
                result,
                frames,
            }) => {
                if self.state.term(loan.partition) == Some(term) {
                    for frame in frames {
                        self.send_frame(loan.stream, frame);
                    }
                }
                let event = QueueEvent::Lent { loan, term, result };
                self.state.take_event(now, event);
            }
            Ok(Lent::Event(event)) => self.state.take_event(now, event),
            Ok(Lent::Committed { partition, term }) => {
                let known = self.partition(partition);
                let high_watermark = known.map(|known| *known.high_watermark().borrow());
                if let Some(high_watermark) = high_watermark {
                    let event = QueueEvent::Committed {
                        partition,
                        term,
                        high_watermark,
                    };
                    self.state.take_event(now, event);
                }
            }
            // A read panics only if the broker has a defect, which the panic reports.
            Err(_) => {}
        }
    }

    /// Applies a quota to the loans of a stream.
    pub(super) fn limit(&mut self, stream: StreamNumber, throttle: Throttle) {
        if self.frames.contains_key(&stream) {
            self.throttles.insert(stream, throttle);
        }
    }

    /// Sends no more frames on a stream.
    pub(super) fn forget_stream(&mut self, stream: StreamNumber) {
        self.frames.remove(&stream);
        self.throttles.remove(&stream);
    }

    /// Reads the records of a loan in a task of its own, so that a slow disk or a quota delays no other member, and no other
    /// frame of this one.
    pub(super) fn lend(&mut self, mut loan: Loan) {
        let key = loan.partition;
        let Some((partition, term)) = self.partition(key).zip(self.state.term(key)) else {
            // The partition has left this broker, and the member may get records of others.
            let term = self.state.term(key).unwrap_or_default();
            let result = LoanResult::Failed;
            let event = QueueEvent::Lent { loan, term, result };
            return self.state.take_event(self.now(), event);
        };
        let mut throttle = self
            .throttles
            .get_mut(&loan.stream)
            .and_then(Throttle::fork);
        if let Some(throttle) = &mut throttle {
            loan.bytes_max = loan.bytes_max.min(throttle.page_bytes_max());
        }
        let stream = self.frames.get(&loan.stream).map(mpsc::Sender::downgrade);
        self.loans.spawn(async move {
            let (result, frames) = lease_reads::read(&partition, &loan).await;
            if let (LoanResult::Sent { bytes, .. }, Some(throttle), Some(stream)) =
                (&result, throttle, stream)
            {
                await_turn(throttle, &stream, *bytes).await;
            }
            Lent::Read {
                loan,
                term,
                result,
                frames,
            }
        });
    }

    pub(super) fn read_keys(&mut self, key: PartitionKey, from: Offset) {
        let Some((partition, term)) = self.partition(key).zip(self.state.term(key)) else {
            return;
        };
        self.loans.spawn(async move {
            Lent::Event(QueueEvent::Keys {
                partition: key,
                term,
                from,
                read: lease_reads::read_keys(&partition, from).await,
            })
        });
    }

    pub(super) fn read_times(&mut self, key: PartitionKey, from: Offset) {
        let Some((partition, term)) = self.partition(key).zip(self.state.term(key)) else {
            return;
        };
        self.loans.spawn(async move {
            Lent::Event(QueueEvent::Times {
                partition: key,
                term,
                from,
                read: delivery_times::read_times(&partition, from).await,
            })
        });
    }

    pub(super) fn wait_for_records(&mut self, key: PartitionKey, above: Offset) {
        let Some((partition, term)) = self.partition(key).zip(self.state.term(key)) else {
            return;
        };
        let mut high_watermark = partition.high_watermark();
        self.loans.spawn(async move {
            // Ends with an error when the partition is closed here.
            let _closed = high_watermark.wait_for(|end| *end > above).await.is_err();
            Lent::Committed {
                partition: key,
                term,
            }
        });
    }
}

/// Waits until the quota allows a loan, or the member's stream has ended.
async fn await_turn(mut throttle: Throttle, stream: &mpsc::WeakSender<Bytes>, bytes: u64) {
    while let Some(delay) = throttle.poll(bytes) {
        let Some(frames) = stream.upgrade() else {
            return;
        };
        // A stream has one loan at a time, so the notice cannot come between the pieces of a frame. It is only for information.
        if let Some(notice) = delay.notice {
            let _full = frames.try_send(notice.to_frame()).is_err();
        }
        drop(frames);
        tokio::time::sleep(delay.time).await;
    }
}
