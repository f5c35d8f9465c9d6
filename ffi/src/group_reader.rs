//! The implementation of a consumer from `quorate_group_join`: a consumer group member.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use parking_lot::Mutex;
use quorate::{Group, GroupRecord, PartitionNotices};
use quorate_json::InheritedView;
use serde_json::json;

use crate::event_fd::EventFd;
use crate::failure::Failure;
use crate::pending_notice::PendingNotice;
use crate::pending_records::PendingRecords;
use crate::permit::{BatchPermit, BatchPermits};

/// What a call asks a member for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Demand {
    /// At least one record, and at most this many.
    Records(usize),
    /// One record that does not depend on any record that the program has not answered.
    Independent,
}

/// What a call gets from a member.
pub(crate) enum Fetched {
    Records(Vec<GroupRecord>, Option<BatchPermit>),
    Notice(PendingNotice),
}

/// A member that several threads may use.
#[derive(Debug)]
pub(crate) struct GroupReader {
    /// Held by the call that waits for records, because a group wakes only one task.
    waiter: tokio::sync::Mutex<()>,
    /// Never held while a call waits, so that other threads can commit meanwhile.
    state: Mutex<MemberState>,
    /// Whether asking for more records acknowledges those returned before.
    acks_on_next: bool,
}

#[derive(Debug)]
struct MemberState {
    /// None once the consumer is closed.
    group: Option<Group>,
    /// None unless the program has asked for them.
    notices: Option<PartitionNotices>,
    permits: BatchPermits,
    /// An error that followed the records of a batch, for the next call. Records are never
    /// prefetched: one that fails has to block those after it.
    deferred_error: Option<Failure>,
    /// Why the member cannot continue.
    fatal_error: Option<quorate::Error>,
    /// The batches that the next call acknowledges.
    returned: Vec<Arc<PendingRecords>>,
}

impl MemberState {
    fn take_notice(&mut self, context: &mut Context<'_>) -> Option<PendingNotice> {
        let notices = self.notices.as_mut()?;
        if self.permits.notice_is_pending() {
            return None;
        }
        let Poll::Ready(Some(notice)) = pin!(notices.next()).poll(context) else {
            return None;
        };
        Some(PendingNotice::new(notice, self.permits.begin(true)))
    }

    fn poll_item(
        &mut self,
        demand: Demand,
        context: &mut Context<'_>,
    ) -> Poll<Result<GroupRecord, Failure>> {
        if let Some(failure) = self.deferred_error.take() {
            return Poll::Ready(Err(failure));
        }
        let Some(group) = &mut self.group else {
            return Poll::Ready(Err(Failure::closed("consumer")));
        };
        let next = match demand {
            Demand::Records(_) => pin!(group.next()).poll(context),
            Demand::Independent => pin!(group.next_independent()).poll(context),
        };
        Poll::Ready(match ready!(next) {
            Some(Ok(record)) => Ok(record),
            Some(Err(error)) => {
                if error.gap().is_none() {
                    self.fatal_error = Some(error.clone());
                }
                Err(error.into())
            }
            None => Err(match &self.fatal_error {
                Some(error) => error.clone().into(),
                None => Failure::closed("consumer"),
            }),
        })
    }

    fn poll_batch(
        &mut self,
        demand: Demand,
        context: &mut Context<'_>,
    ) -> Poll<Result<Fetched, Failure>> {
        self.permits.register(context.waker());
        if let Some(notice) = self.take_notice(context) {
            return Poll::Ready(Ok(Fetched::Notice(notice)));
        }
        let mut records = vec![ready!(self.poll_item(demand, context))?];
        let Demand::Records(max) = demand else {
            return Poll::Ready(Ok(Fetched::Records(
                records,
                Some(self.permits.begin(false)),
            )));
        };
        while records.len() < max {
            match self.poll_item(demand, context) {
                Poll::Ready(Ok(record)) => records.push(record),
                Poll::Ready(Err(failure)) => {
                    self.deferred_error = Some(failure);
                    break;
                }
                Poll::Pending => break,
            }
        }
        Poll::Ready(Ok(Fetched::Records(records, None)))
    }
}

impl GroupReader {
    pub(crate) fn new(group: Group, acks_on_next: bool) -> Self {
        Self {
            waiter: tokio::sync::Mutex::new(()),
            state: Mutex::new(MemberState {
                group: Some(group),
                notices: None,
                permits: BatchPermits::default(),
                deferred_error: None,
                fatal_error: None,
                returned: Vec::new(),
            }),
            acks_on_next,
        }
    }

    /// Waits for records or a notice. Cancel-safe.
    pub(crate) async fn next(&self, demand: Demand) -> Result<Fetched, Failure> {
        self.ack_returned(demand);
        let _waiter = self.waiter.lock().await;
        poll_fn(|context| self.state.lock().poll_batch(demand, context)).await
    }

    /// The records that are available now. If there are none, `event` is readable when this may
    /// have changed.
    pub(crate) fn try_next(
        &self,
        demand: Demand,
        event: &Arc<EventFd>,
    ) -> Result<Fetched, Failure> {
        self.ack_returned(demand);
        let nothing = || Failure::would_block("no records are available");
        // Held until `waiter` is released, so that no other call like this one clears the
        // descriptor after a record has woken it.
        let mut state = self.state.lock();
        event.clear();
        // A call that waits in another thread makes the descriptor readable when it is done.
        let _waiter = self.waiter.try_lock().map_err(|_| nothing())?;
        let waker = Waker::from(Arc::clone(event));
        let mut context = Context::from_waker(&waker);
        match state.poll_batch(demand, &mut context) {
            Poll::Ready(taken) => {
                event.set();
                taken
            }
            Poll::Pending => Err(nothing()),
        }
    }

    fn ack_returned(&self, demand: Demand) {
        if demand == Demand::Independent {
            return;
        }
        let returned = std::mem::take(&mut self.state.lock().returned);
        for batch in returned {
            // A record of a lost partition is delivered to another member, as after any other
            // answer.
            let _owned = batch.ack().is_ok();
        }
    }

    /// Remembers a batch that is returned to the program, for the next call to acknowledge.
    pub(crate) fn track_returned(&self, demand: Demand, batch: &Arc<PendingRecords>) {
        if self.acks_on_next && demand != Demand::Independent {
            self.state.lock().returned.push(Arc::clone(batch));
        }
    }

    /// Stores which records were acknowledged.
    pub(crate) async fn commit(&self) -> Result<(), Failure> {
        let storing = self.state.lock().group.as_ref().map(Group::commit);
        match storing {
            Some(storing) => Ok(storing.await?),
            None => Err(Failure::closed("consumer")),
        }
    }

    /// How many committed records were not taken yet.
    pub(crate) fn lag(&self) -> u64 {
        let state = self.state.lock();
        state.group.as_ref().map_or(0, Group::lag)
    }

    pub(crate) fn enable_notices(&self) -> Result<(), Failure> {
        let state = &mut *self.state.lock();
        let group = state
            .group
            .as_mut()
            .ok_or_else(|| Failure::closed("consumer"))?;
        state.notices.get_or_insert_with(|| group.notices());
        Ok(())
    }

    /// The group's order, and the partitions that this member owns.
    pub(crate) fn assignment(&self) -> Result<serde_json::Value, Failure> {
        let state = self.state.lock();
        let group = state
            .group
            .as_ref()
            .ok_or_else(|| Failure::closed("consumer"))?;
        let owned = group.assignment().into_iter().map(|((topic, partition), offset)| {
            json!({"topic": *topic, "partition": partition.get(), "offset": offset.get()})
        });
        let order = group.settings().order.to_string();
        let inherited: Vec<_> = group.inherited().iter().map(InheritedView::from).collect();
        Ok(json!({"inherited": inherited, "order": order, "partitions": owned.collect::<Vec<_>>()}))
    }

    /// Takes the member, to close it. None if that was done before.
    pub(crate) fn take_group(&self) -> Option<Group> {
        let mut state = self.state.lock();
        state.notices = None;
        state.group.take()
    }
}
