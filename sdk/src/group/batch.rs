//! Takes several records of a group at once.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use crate::error::Result;
use crate::group::owned::{BatchWait, NextDelivery, Taking};
use crate::group::record::ImplicitAck;
use crate::group::{Group, GroupRecord};

impl Group {
    /// Waits for at least one record, and returns up to `max`. Returns an empty list after the
    /// group was closed, and after an error that ended it.
    ///
    /// In a work queue, the member asks the brokers for `max` records and gets as many if they are
    /// waiting, within `group.in_flight_max` and 4 MiB from each broker. With `group.order = key`,
    /// a batch has one record of each key. In partition order, it has the records that have been
    /// received, and may have later records of the partition of one that fails.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// As for [`Self::next`]. Records before the error are returned first, and the error by the
    /// next call.
    pub async fn next_batch(&mut self, max: usize) -> Result<Vec<GroupRecord>> {
        let batch = poll_fn(|cx| self.poll_batch(cx, max, usize::MAX, BatchWait::ForRecords));
        batch.await.unwrap_or_else(|| Ok(Vec::new()))
    }

    /// Polls for up to `max` records. The batch ends with the record whose key and value make it
    /// reach `bytes_max`. `None` where [`Self::next`] returns it.
    #[doc(hidden)]
    pub fn poll_batch(
        &mut self,
        cx: &mut Context<'_>,
        max: usize,
        bytes_max: usize,
        wait: BatchWait,
    ) -> Poll<Option<Result<Vec<GroupRecord>>>> {
        let is_single = max <= 1 && wait == BatchWait::ForRecords;
        let taking = Taking::InBatch { several: max > 1 };
        let taking = if is_single { Taking::Single } else { taking };
        if wait == BatchWait::ForRecords {
            ready!(self.slice.poll_proceed(cx));
        }

        self.assigned.signals.register(cx.waker());
        self.ack_earlier(taking, ImplicitAck::OnNext);
        if !is_single && let Some(until) = self.assigned.collect(max.max(1), wait) {
            self.assigned.note_empty_poll(taking);
            self.wake_at(cx, Some(until));
            return Poll::Pending;
        }

        let taken = self.take_batch(cx, max, bytes_max, taking, wait);
        if !matches!(&taken, Poll::Ready(Some(Ok(records))) if !records.is_empty()) {
            self.assigned.note_empty_poll(taking);
        }
        if !is_single {
            self.assigned.end_taking();
        }
        taken
    }

    fn take_batch(
        &mut self,
        cx: &mut Context<'_>,
        max: usize,
        bytes_max: usize,
        taking: Taking,
        wait: BatchWait,
    ) -> Poll<Option<Result<Vec<GroupRecord>>>> {
        let first = match self.take_record(taking) {
            NextDelivery::Item(Ok(first)) => first,
            NextDelivery::Item(Err(error)) => return Poll::Ready(Some(Err(error))),
            NextDelivery::Ended => return Poll::Ready(None),
            NextDelivery::Wait(_) if wait == BatchWait::Never => {
                return Poll::Ready(Some(Ok(Vec::new())));
            }
            NextDelivery::Wait(_)
                if wait == BatchWait::ForBrokers && !self.assigned.is_confirming() =>
            {
                self.assigned.end_batch(0);
                return Poll::Ready(Some(Ok(Vec::new())));
            }
            NextDelivery::Wait(wake) => {
                self.wake_at(cx, wake);
                return Poll::Pending;
            }
        };
        let mut bytes = size(&first);
        let mut records = vec![first];
        while records.len() < max && bytes < bytes_max {
            match self.take_record(taking) {
                NextDelivery::Item(Ok(record)) => {
                    bytes += size(&record);
                    records.push(record);
                }
                NextDelivery::Item(Err(error)) => {
                    self.deferred_error = Some(error);
                    break;
                }
                NextDelivery::Ended | NextDelivery::Wait(_) => break,
            }
        }
        if taking != Taking::Single {
            self.assigned.end_batch(records.len());
        }
        Poll::Ready(Some(Ok(records)))
    }

    /// The next record if it has arrived. Registers no waker, acknowledges nothing, and leaves an
    /// error to the next call. `is_independent`: as with [`Self::next_independent`].
    #[doc(hidden)]
    pub fn try_next(&mut self, is_independent: bool) -> Option<GroupRecord> {
        let taking = if is_independent {
            Taking::Independent
        } else {
            Taking::Single
        };
        let NextDelivery::Item(item) = self.take_record(taking) else {
            return None;
        };
        item.map_err(|error| self.deferred_error = Some(error)).ok()
    }

    /// For a program that polls without waiting: keeps up to `max` records of a work queue ready
    /// for its next call, unless other members ask for them. 0 ends that.
    #[doc(hidden)]
    pub fn prefetch_for_polling(&self, max: usize) {
        self.assigned.set_polled(max);
    }
}

fn size(record: &GroupRecord) -> usize {
    let parts = [record.value.as_deref(), record.key.as_deref()];
    parts.into_iter().flatten().map(<[u8]>::len).sum()
}
