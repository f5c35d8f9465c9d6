//! Reads the partitions of one topic in timestamp order, for one follower.
//!
//! The shared ring has records in the order of their arrival, so such a follower keeps a
//! subscription of its own. That subscription pauses while the client does not read.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use quorate::{Error, Record, Subscribe, Subscription};
use tokio::sync::OwnedSemaphorePermit;

use crate::feeds::positions::Positions;
use crate::feeds::topic_feeds::TopicFeeds;
use crate::memory::prefetch_bytes;
use crate::problem::Problem;

/// The longest wait for an unresponsive partition that a client may ask for, in milliseconds.
const WAIT_MS_MAX: u64 = 60_000;

/// Checks a client's `ordered_within_ms`. `None`: it wants no order.
pub(crate) fn order_wait(millis: Option<u64>) -> Result<Option<Duration>, String> {
    match millis {
        None | Some(0) => Ok(None),
        Some(millis @ ..=WAIT_MS_MAX) => Ok(Some(Duration::from_millis(millis))),
        Some(millis) => Err(format!(
            "ordered_within_ms is {millis}; it must be at most {WAIT_MS_MAX}"
        )),
    }
}

/// A subscription that is ordered by time.
pub(super) struct OrderedReader {
    records: Subscription,
    /// Ready once all history was returned. `None` after that.
    caught_up: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    _permit: OwnedSemaphorePermit,
}

impl OrderedReader {
    /// Opens the subscription, which waits at most `wait` for an unresponsive partition.
    pub(super) async fn open(
        feeds: &TopicFeeds,
        subscribe: Subscribe,
        wait: Duration,
    ) -> Result<Self, Problem> {
        let permit = feeds.reserve_ordered_reader()?;
        let subscribe = subscribe
            .ordered_within(wait)
            .prefetch_bytes(prefetch_bytes(&feeds.account));
        // An audience of 0: the subscriber is already counted by its feed.
        let records = subscribe.audience(0).await?;
        Ok(Self {
            caught_up: Some(Box::pin(records.caught_up())),
            records,
            _permit: permit,
        })
    }

    /// The positions of the first records that will be read.
    pub(super) fn position(&self) -> Positions {
        Positions::new(&self.records.position())
    }

    /// The next record or gap.
    pub(super) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Record, Error>>> {
        Pin::new(&mut self.records).poll_next(cx)
    }

    /// Returns `true` once, when all history was returned.
    pub(super) fn poll_caught_up(&mut self, cx: &mut Context<'_>) -> bool {
        let caught_up = &mut self.caught_up;
        let ready = caught_up.take_if(|ready| ready.as_mut().poll(cx).is_ready());
        ready.is_some()
    }
}

impl fmt::Debug for OrderedReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OrderedReader").finish_non_exhaustive()
    }
}
