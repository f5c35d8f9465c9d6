//! The future of one message's receipt.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::error::{Error, Result};
use crate::message::Message;
use crate::producer::batch_state::{BatchState, Destination, Settled, WHOLE_BATCH};
use crate::producer::failures::{BatchCallers, BatchFailure};
use crate::record::Receipt;
use crate::telemetry::{ClientSpan, Ending};

/// A future of the receipt of one accepted message. Dropping it does not cancel the message.
///
/// It is ready when the message is acknowledged, when it has failed, or when its delivery timeout
/// has passed. The error says whether the message was applied: see [`Error::outcome`].
#[must_use = "await the receipt, or call `detach()` to rely on `Event::DeliveryFailed`"]
pub struct Delivery {
    state: Arc<BatchState>,
    index: u32,
    /// Where the batch keeps this delivery's waker.
    slot: Option<usize>,
}

impl Delivery {
    pub(super) fn new(state: Arc<BatchState>, index: u32) -> Self {
        Self {
            state,
            index,
            slot: None,
        }
    }

    /// A delivery that has failed already.
    pub(super) fn failed(
        destination: &Arc<Destination>,
        error: Error,
        failure: BatchFailure,
    ) -> Self {
        let state = BatchState::new(destination);
        state.seal(1, Vec::new(), BatchCallers::default());
        state.set_failure(failure);
        state.settle(Settled::Failed(error));
        Self::new(state, 0)
    }

    /// Drops the receipt. The message is still sent; a failure is returned by `flush` or `close`,
    /// and is published as [`Event::DeliveryFailed`](crate::Event::DeliveryFailed).
    pub fn detach(self) {
        drop(self);
    }

    /// Waits for the receipt. If there is none, returns the message with the error, so that the
    /// application can send it again or store it elsewhere. `message` is a clone of the sent one,
    /// which shares its bytes.
    ///
    /// If [`Error::outcome`] is `Unknown`, the topic may have the message: send it again only with
    /// a message id.
    ///
    /// Cancel-safe: the message is sent even if this future is dropped.
    ///
    /// # Errors
    /// The message failed, or has no receipt within the delivery timeout.
    #[expect(clippy::result_large_err, reason = "the error returns the message")]
    pub async fn or_message(self, message: Message) -> Result<Receipt, Undelivered> {
        self.await.map_err(|error| Undelivered { message, error })
    }

    /// The receipt or the error, if there is one already. Does not wait.
    #[must_use]
    pub fn try_receipt(&self) -> Option<Result<Receipt>> {
        self.state.receipt_of(self.index)
    }

    /// Ready when the whole batch has a result; messages that the log already had get their
    /// receipts earlier. Its index is past the last message, so the offset in its receipt has no
    /// meaning.
    pub(super) fn batch_delivery(&self) -> Self {
        Self::new(Arc::clone(&self.state), WHOLE_BATCH)
    }

    /// For a call that fails without the result of this message. It has told the application, so a
    /// close must not fail for the message.
    pub(super) fn mark_reported(&self) {
        self.mark_reported_through(self);
    }

    /// Like [`Self::mark_reported`], for the messages up to `last` in the same batch.
    pub(super) fn mark_reported_through(&self, last: &Self) {
        self.state.mark_reported(self.index..=last.index);
    }

    pub(super) fn is_in_batch_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.state, &other.state)
    }
}

/// Ends the span of a send with its refusal, or later with the result of its delivery.
#[inline]
pub(super) fn end_with_result(mut span: ClientSpan, sent: Result<&Delivery, &Error>) {
    if !span.is_open() {
        return;
    }
    match sent {
        Ok(delivery) => delivery.state.add_span(delivery.index, span),
        Err(error) => span.end(Ending::Failed(error)),
    }
}

/// A message without a receipt.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{error}")]
pub struct Undelivered {
    /// The message.
    pub message: Message,
    /// Why it has no receipt.
    #[source]
    pub error: Error,
}

impl Future for Delivery {
    type Output = Result<Receipt>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        this.state
            .poll_receipt(this.index, &mut this.slot, cx.waker())
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if let Some(slot) = self.slot {
            self.state.forget_waker(slot);
        }
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("topic", &self.state.destination().topic)
            .field("partition", &self.state.destination().partition)
            .field("receipt", &self.state.peek(self.index))
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Waker;

    use parking_lot::Mutex;
    use quorate_protocol::{HybridTime, KnownRecord, Offset, PartitionId, Term};

    use super::*;
    use crate::producer::batch_state::{BatchReport, ReportSink};
    use crate::record::level::AckLevel;

    fn state() -> Arc<BatchState> {
        let orders = Destination::new(Arc::from("orders"), PartitionId::new(1), None);
        BatchState::new(&orders)
    }

    fn known(index: u32, offset: u64) -> KnownRecord {
        KnownRecord::from_wire((index, Offset::new(offset)))
    }

    fn acked(base: u64) -> Settled {
        Settled::Acked {
            base_offset: Some(Offset::new(base)),
            term: Term::new(3),
            append_time: HybridTime::from_parts(1_000_000, 0),
            level: AckLevel::Quorum,
            duplicate: false,
        }
    }

    fn offset(state: &Arc<BatchState>, index: u32) -> Option<u64> {
        let receipt = Delivery::new(Arc::clone(state), index).try_receipt()?;
        receipt.unwrap().offset.map(Offset::get)
    }

    #[test]
    fn each_message_gets_its_own_offset() {
        let state = state();
        assert!(offset(&state, 0).is_none());
        state.settle(acked(100));
        assert!(state.is_acked());
        assert_eq!(
            (offset(&state, 0), offset(&state, 7)),
            (Some(100), Some(107))
        );
    }

    #[test]
    fn known_records_keep_offsets_and_others_stay_gapless() {
        let state = state();
        let level = AckLevel::Quorum;
        state.remove_known(&[known(1, 5), known(3, 9)], level);
        assert_eq!(offset(&state, 1), Some(5));
        // Of the remaining records 0 2 4 5, the second one (sent at index 2) is known too.
        state.remove_known(&[known(1, 7)], level);
        state.settle(acked(100));
        let offsets: Vec<_> = (0..6).map(|index| offset(&state, index).unwrap()).collect();
        assert_eq!(offsets, [100, 5, 7, 9, 101, 102]);
    }

    #[test]
    fn later_results_of_a_batch_are_ignored() {
        let state = state();
        assert!(!state.is_acked());
        state.settle(Settled::Failed(Error::closed("producer")));
        state.settle(acked(1));
        assert!(!state.is_acked());
        let delivery = Delivery::new(state, 0);
        assert!(delivery.try_receipt().unwrap().is_err());
    }

    #[derive(Debug, Default)]
    struct StoringSink(Mutex<Vec<BatchReport>>);

    impl ReportSink for StoringSink {
        fn batch_ended(&self, report: BatchReport) {
            self.0.lock().push(report);
        }
    }

    #[test]
    fn sink_that_stores_its_reports_is_freed_with_the_producer() {
        let stored = Arc::new(StoringSink::default());
        let sink: Arc<dyn ReportSink> = Arc::<StoringSink>::clone(&stored);
        let orders = Destination::new(Arc::from("orders"), PartitionId::new(1), Some(&sink));
        let state = BatchState::new(&orders);
        state.seal(1, vec![NonZeroU64::new(7)], BatchCallers::default());
        state.settle(acked(1));
        assert_eq!(stored.0.lock().len(), 1);
        let left = Arc::downgrade(&stored);
        drop((stored, sink, orders, state));
        assert_eq!(left.strong_count(), 0);
    }

    #[derive(Default)]
    struct WakeCount(AtomicUsize);

    impl std::task::Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A delivery that was polled once, and the counter of its waker.
    fn polled(state: &Arc<BatchState>, index: u32) -> (Delivery, Arc<WakeCount>) {
        let mut delivery = Delivery::new(Arc::clone(state), index);
        let woken = Arc::new(WakeCount::default());
        poll(&mut delivery, &woken);
        (delivery, woken)
    }

    fn poll(delivery: &mut Delivery, woken: &Arc<WakeCount>) {
        let waker = Waker::from(Arc::clone(woken));
        let polled = Pin::new(delivery).poll(&mut Context::from_waker(&waker));
        assert!(polled.is_pending());
    }

    #[test]
    fn dropped_delivery_frees_its_waker() {
        let state = state();
        let (delivery, woken) = polled(&state, 2);
        assert_eq!(Arc::strong_count(&woken), 2);
        drop(delivery);
        assert_eq!(Arc::strong_count(&woken), 1);
    }

    #[tokio::test]
    async fn result_of_a_batch_wakes_all_its_deliveries() {
        let state = state();
        let (first, second) = (
            Delivery::new(Arc::clone(&state), 0),
            Delivery::new(Arc::clone(&state), 1),
        );
        let settle = async { state.settle(acked(4)) };
        let (first, second, ()) = tokio::join!(first, second, settle);
        assert_eq!(first.unwrap().offset, Some(Offset::new(4)));
        assert_eq!(second.unwrap().offset, Some(Offset::new(5)));
    }

    #[test]
    fn batch_has_no_result_while_only_known_records_have_one() {
        let state = state();
        let copies = [known(0, 5), known(2, 7)];
        state.remove_known(&copies, AckLevel::Quorum);
        let first = Delivery::new(Arc::clone(&state), 0);
        assert!(first.try_receipt().is_some());
        assert!(first.batch_delivery().try_receipt().is_none());
        state.settle(Settled::Failed(Error::closed("client")));
        assert!(first.batch_delivery().try_receipt().unwrap().is_err());
    }

    #[test]
    fn delivery_polled_again_after_a_removal_is_woken() {
        let state = state();
        let (_known, _) = polled(&state, 0);
        let (mut first, first_woken) = polled(&state, 1);
        let (mut second, second_woken) = polled(&state, 2);
        state.remove_known(&[known(0, 5)], AckLevel::Quorum);
        poll(&mut first, &first_woken);
        poll(&mut second, &second_woken);
        drop(first);
        state.settle(acked(100));
        let woken = second_woken.0.load(Ordering::Relaxed);
        assert_eq!(woken, 2);
    }
}
