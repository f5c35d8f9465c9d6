//! The implementation of a consumer from `quorate_subscribe`: a subscription.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use quorate::{Client, ErrorCode, Position, Record, Start};
use tokio::sync::{Mutex, watch};

use crate::any_subscription::AnySubscription;
use crate::event_fd::EventFd;
use crate::failure::Failure;

/// An open subscription that several threads may use.
#[derive(Debug)]
pub(crate) struct TopicReader {
    state: Mutex<ReaderState>,
    /// How many seeks wait for `state`. A call that waits for records lets them go first.
    seeks: watch::Sender<usize>,
    /// The lag when records were last taken; used while another thread holds `state`.
    lag: AtomicU64,
    pub(crate) has_position: bool,
}

#[derive(Debug)]
struct ReaderState {
    client: Client,
    subscription: AnySubscription,
    /// An item that was taken only to find out whether records are available.
    ahead: Option<Lookahead>,
    /// Set when a partition can no longer be read. The end of the subscription then returns this
    /// error.
    fatal_error: Option<quorate::Error>,
}

/// The next item of the subscription.
#[derive(Debug)]
enum Lookahead {
    Record(Box<Record>),
    Failed(quorate::Error),
    End,
}

impl From<Option<quorate::Result<Record>>> for Lookahead {
    fn from(next: Option<quorate::Result<Record>>) -> Self {
        match next {
            Some(Ok(record)) => Self::Record(Box::new(record)),
            Some(Err(error)) => Self::Failed(error),
            None => Self::End,
        }
    }
}

impl ReaderState {
    /// At least one and at most `max` records; none at the end. Cancel-safe.
    async fn take(&mut self, max: usize) -> quorate::Result<Vec<Record>> {
        let taken = self.take_next(max).await;
        match (&taken, &self.fatal_error) {
            (Err(error), _) if error.gap().is_none() => self.fatal_error = Some(error.clone()),
            (Ok(records), Some(error)) if records.is_empty() => return Err(error.clone()),
            _ => {}
        }
        taken
    }

    async fn take_next(&mut self, max: usize) -> quorate::Result<Vec<Record>> {
        match self.ahead.take() {
            None => self.subscription.next_batch(max).await,
            Some(Lookahead::Failed(error)) => Err(error),
            Some(Lookahead::End) => {
                self.ahead = Some(Lookahead::End);
                Ok(Vec::new())
            }
            Some(Lookahead::Record(first)) => {
                let Some(first) = self.client.unless_expired(*first) else {
                    return self.subscription.next_batch(max).await;
                };
                let mut records = vec![first];
                self.take_more(&mut records, max);
                Ok(records)
            }
        }
    }

    /// Adds the records that are available without waiting.
    fn take_more(&mut self, records: &mut Vec<Record>, max: usize) {
        let space = max.saturating_sub(records.len());
        if space == 0 {
            return;
        }
        let taken = {
            let taking = pin!(self.subscription.next_batch(space));
            taking.poll(&mut Context::from_waker(Waker::noop()))
        };
        match taken {
            Poll::Ready(Ok(more)) if more.is_empty() => self.ahead = Some(Lookahead::End),
            Poll::Ready(Ok(more)) => records.extend(more),
            Poll::Ready(Err(error)) => self.ahead = Some(Lookahead::Failed(error)),
            Poll::Pending => {}
        }
    }

    /// Whether an item is available; if not, `waker` is woken when one arrives.
    fn poll_available(&mut self, waker: &Waker) -> bool {
        if self.ahead.is_none() {
            let next = pin!(self.subscription.next()).poll(&mut Context::from_waker(waker));
            if let Poll::Ready(next) = next {
                self.ahead = Some(Lookahead::from(next));
            }
        }
        self.ahead.is_some()
    }

    fn lag(&self) -> u64 {
        let ahead = matches!(self.ahead, Some(Lookahead::Record(_)));
        self.subscription.lag().saturating_add(u64::from(ahead))
    }
}

/// Counts a seek until it is dropped.
struct WaitingSeek<'a>(&'a watch::Sender<usize>);

impl<'a> WaitingSeek<'a> {
    fn new(seeks: &'a watch::Sender<usize>) -> Self {
        seeks.send_modify(|seeks| *seeks += 1);
        Self(seeks)
    }
}

impl Drop for WaitingSeek<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|seeks| *seeks -= 1);
    }
}

impl TopicReader {
    pub(crate) fn new(client: Client, subscription: AnySubscription) -> Self {
        Self {
            has_position: matches!(subscription, AnySubscription::Topic(_)),
            seeks: watch::Sender::new(0),
            lag: AtomicU64::new(subscription.lag()),
            state: Mutex::new(ReaderState {
                client,
                subscription,
                ahead: None,
                fatal_error: None,
            }),
        }
    }

    /// At least one and at most `max` records; none at the end. Cancel-safe.
    pub(crate) async fn next(&self, max: usize) -> quorate::Result<Vec<Record>> {
        loop {
            let mut state = self.state.lock().await;
            tokio::select! {
                biased;
                taken = state.take(max) => {
                    self.lag.store(state.lag(), Ordering::Relaxed);
                    return taken;
                }
                // The lock is fair, so this call gets it again after the seek.
                () = self.seek_waits() => {}
            }
        }
    }

    async fn seek_waits(&self) {
        // The sender is a part of `self`, so the wait cannot fail.
        let _ = self.seeks.subscribe().wait_for(|seeks| *seeks > 0).await;
    }

    pub(crate) async fn seek(&self, start: Start) -> Result<(), Failure> {
        let waiting = WaitingSeek::new(&self.seeks);
        let mut state = self.state.lock().await;
        drop(waiting);

        // These come before the position at which a refused seek leaves the subscription.
        let earlier = (state.ahead.take(), state.fatal_error.take());
        let sought = state.subscription.single()?.seek(start).await;
        if sought
            .as_ref()
            .is_err_and(|error| error.code() != ErrorCode::TIMEOUT)
        {
            (state.ahead, state.fatal_error) = earlier;
        }
        Ok(sought?)
    }

    /// The position after the records that were taken.
    pub(crate) fn position(&self) -> Result<Position, Failure> {
        let mut state = self.state.try_lock().map_err(|_| {
            let text = "another thread waits for records of this consumer";
            Failure::new(ErrorCode::WOULD_BLOCK, text)
        })?;
        let mut position = state.subscription.position()?;
        if let Some(Lookahead::Record(record)) = &state.ahead {
            position.back_to(record);
        }
        Ok(position)
    }

    /// How many committed records were not taken yet.
    pub(crate) fn lag(&self) -> u64 {
        let now = self.state.try_lock().map(|state| state.lag());
        now.unwrap_or_else(|_| self.lag.load(Ordering::Relaxed))
    }

    /// Makes the descriptor readable if, and only if, an item is available. Does nothing while
    /// another thread waits for records: that thread updates the descriptor when it is done.
    pub(crate) fn update_event_fd(&self, event: &Arc<EventFd>) {
        let Ok(mut state) = self.state.try_lock() else {
            return;
        };
        event.clear();
        if state.poll_available(&Waker::from(Arc::clone(event))) {
            event.set();
        }
    }
}
