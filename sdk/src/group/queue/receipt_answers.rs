//! Creates receipts for leased records, and applies the answers that other processes give with
//! them.

use quorate_protocol::{
    BrokerId, DeliveryNumbers, LeaseNotice, LeasedRecord, NumberDeliveries, delivery_id,
};

use crate::group::assigned::Assigned;
use crate::group::owned::Delivered;
use crate::group::queue::receipt::LoanReceipt;

impl Assigned {
    /// A broker allows numbers in receipts.
    pub(in crate::group) fn begin_numbering(&self, allowed: NumberDeliveries) {
        if let Some(queue) = self.state.lock().order.queue_mut() {
            queue.last_receipt.get_or_insert(allowed.after);
        }
    }

    /// The numbers of receipts that a broker does not know yet.
    pub(in crate::group) fn receipt_reports(&self, broker: BrokerId) -> Vec<DeliveryNumbers> {
        let mut state = self.state.lock();
        let owned = state
            .partitions
            .values_mut()
            .filter(|owned| owned.broker == broker);
        let reports = owned.filter_map(|owned| {
            let assignment = owned.progress.number?;
            Some(owned.progress.receipts()?.take_reports(assignment))
        });
        reports.flatten().collect()
    }

    /// Creates the one receipt of a delivery. `None` unless the group is a work queue.
    pub(in crate::group) fn issue_receipt(&self, delivered: &Delivered) -> Option<LoanReceipt> {
        let mut state = self.state.lock();
        let queue = state.order.queue_mut()?;
        let number = queue.last_receipt.map(|last| last.wrapping_add(1));
        queue.last_receipt = number;

        let offset = state.holding(delivered).map(|_| delivered.record.offset);
        let owned = state.partitions.get_mut(&delivered.partition);
        let broker = owned.as_ref().map(|owned| owned.broker).unwrap_or_default();
        if let Some((receipts, number)) = owned
            .and_then(|owned| owned.progress.receipts())
            .zip(number)
        {
            receipts.add(offset, number);
            state.add_work(broker);
        }

        Some(LoanReceipt {
            id: number.map_or(self.member, |number| delivery_id(self.member, number)),
            topic: delivered.partition.0,
            partition: delivered.partition.1,
            record: LeasedRecord {
                offset: delivered.record.offset,
                attempt: delivered.attempt,
            },
            broker,
        })
    }

    /// Applies the answers that other processes have given for this member's records. `failures`
    /// are those of them that count for the circuit breaker.
    pub(in crate::group) fn take_lease_answers(
        &self,
        broker: BrokerId,
        answered: &LeaseNotice,
        failures: &[LeasedRecord],
    ) {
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

        let passed = answered.passed.iter().map(|offset| (*offset, true));
        let failed = answered.failed.iter().map(|offset| (*offset, false));
        let settled = passed
            .chain(failed)
            .filter(|(offset, passed)| owned.answered_elsewhere(*offset, *passed));
        let settled: Vec<_> = settled.collect();
        state.in_flight = state.in_flight.saturating_sub(settled.len());
        state.order.note_answers(now, settled.len(), false);
        for (offset, _) in settled {
            state.finished(now, key, Some(offset), false);
        }

        for failure in failures {
            state.note_failure(key, *failure, now);
        }
        // A record that has failed for the last time has passed too.
        let has_failed = |offset| failures.iter().any(|failure| failure.offset == offset);
        if !answered.passed.iter().copied().all(has_failed) {
            state.breaker.succeeded();
        }

        state.add_work(broker);
        self.signals.wake();
    }
}
