//! Creates receipts for leased records, and applies the answers that other processes give with
//! them.

use quorate_protocol::{BrokerId, LentRecord, LoansAnswered};

use crate::group::assigned::Assigned;
use crate::group::owned::Delivered;
use crate::group::queue::receipt::LoanReceipt;

impl Assigned {
    /// The receipt of a record in flight. `None` unless the group is a work queue.
    pub(in crate::group) fn receipt_of(&self, delivered: &Delivered) -> Option<LoanReceipt> {
        let state = self.state.lock();
        let owned = state.partitions.get(&delivered.partition);
        let broker = owned.map(|owned| owned.broker).unwrap_or_default();
        state.is_work_queue().then_some(LoanReceipt {
            member: self.member,
            topic: delivered.partition.0,
            partition: delivered.partition.1,
            record: LentRecord {
                offset: delivered.record.offset,
                attempt: delivered.attempt,
            },
            broker,
        })
    }

    /// Applies the answers that other processes have given for this member's records.
    pub(in crate::group) fn take_lease_answers(&self, broker: BrokerId, answered: &LoansAnswered) {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let state = &mut *state;
        let key = Self::key_of(state, broker, answered.assignment);
        let Some((key, owned)) = key.and_then(|key| Some((key, state.partitions.get_mut(&key)?)))
        else {
            return;
        };
        for offset in answered.extended.iter() {
            // If the timeout has just expired, this member reports that to the broker.
            let _ = owned.progress.extend(*offset, now);
        }
        if !answered.passed.is_empty() {
            state.breaker.succeeded();
        }
        let passed = answered.passed.iter().map(|offset| (*offset, true));
        let failed = answered.failed.iter().map(|offset| (*offset, false));
        let settled = passed
            .chain(failed)
            .filter(|(offset, passed)| owned.answered_elsewhere(*offset, *passed));
        let settled: Vec<_> = settled.collect();
        state.in_flight = state.in_flight.saturating_sub(settled.len());
        state.rate.add_many(now, settled.len());
        for (offset, _) in settled {
            state.finished(now, key, Some(offset), false);
        }
        state.add_work(broker);
        self.signals.wake();
    }
}
