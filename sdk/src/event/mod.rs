//! Events of a client: connections, leaders, failed deliveries.

pub(crate) mod inherited;

use std::future::poll_fn;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::SystemTime;

use futures_core::Stream;
use parking_lot::Mutex;
use quorate_protocol::{BrokerId, PartitionId, Term};
use tokio::sync::broadcast;

use crate::error::Error;
use crate::event::inherited::InheritedSetting;
use crate::runtime::any_executor::on_any_executor;

/// Something that happened in a client's background tasks.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// The client has connected to a broker.
    Connected {
        /// The address of the broker.
        address: Arc<str>,
        /// The id of the broker.
        broker: BrokerId,
    },
    /// A connection has ended.
    Disconnected {
        /// The address of the broker.
        address: Arc<str>,
        /// The reason.
        error: Error,
    },
    /// There is no connection. The client tries again.
    Reconnecting {
        /// How many attempts have failed in a row.
        attempt: u32,
        /// The error of the last attempt.
        error: Error,
    },
    /// A partition has another leader.
    LeaderChanged {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionId,
        /// The new leader.
        broker: BrokerId,
        /// The term of the new leader.
        term: Term,
    },
    /// The cluster created a topic that did not exist when a producer was opened, because its
    /// setting `limits.auto_create_partitions` allows that.
    TopicCreated {
        /// The topic.
        topic: Arc<str>,
        /// How many partitions it has.
        partitions: usize,
        /// Existing topics with similar names. One of them may have been meant.
        similar: Arc<[String]>,
    },
    /// A broker asked the client to slow down.
    Throttled {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionId,
        /// The error of the broker.
        error: Error,
    },
    /// A broker delays this client because of a quota. Nothing fails: the time does not count
    /// against delivery timeouts. Repeated every 10 seconds while it lasts.
    #[non_exhaustive]
    QuotaReached {
        /// The name of the quota, such as `client/team-a/*`.
        quota: Arc<str>,
        /// Which of its rates is reached.
        limit: QuotaLimit,
        /// That rate. All principals of the quota share it on each broker.
        bytes_per_second: u64,
    },
    /// Accepted messages have failed.
    DeliveryFailed {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionId,
        /// How many messages.
        messages: u64,
        /// The reason.
        error: Error,
    },
    /// Records of a partition cannot be read now. The client tries again.
    Unavailable {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionId,
        /// The reason.
        error: Error,
    },
    /// A subscription fell behind, and the broker skipped records.
    Lagging {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionId,
        /// How many records were skipped.
        lag: u64,
    },
    /// A member has joined a consumer group with settings that it has not asked for, or that have
    /// no effect for it.
    SettingsInherited {
        /// The group.
        group: Arc<str>,
        /// These settings.
        settings: Arc<[InheritedSetting]>,
    },
    /// A record was parked, because its copy could not be published to the group's dead-letter
    /// topic.
    #[non_exhaustive]
    DeadLetterFailed {
        /// The group.
        group: Arc<str>,
        /// The dead-letter topic.
        topic: Arc<str>,
        /// The reason.
        error: Error,
    },
    /// The connection ends soon, because this client's certificate expires.
    CertificateExpiring {
        /// The address of the broker.
        address: Arc<str>,
    },
    /// The client has renewed its certificate.
    CertificateRenewed {
        /// The file with the certificate.
        file: Arc<Path>,
        /// Until when it is valid.
        not_after: SystemTime,
    },
    /// A broker is shutting down. The client moves its streams to others.
    Draining {
        /// The address of the broker.
        address: Arc<str>,
    },
    /// The client is closed. This is the last event.
    Closed,
}

/// One of the rates of a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum QuotaLimit {
    /// The bytes that clients publish.
    Publish,
    /// The bytes that subscriptions, reads and consumer groups get.
    Deliver,
}

impl QuotaLimit {
    /// `publish` or `deliver`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Deliver => "deliver",
        }
    }
}

/// How many events are kept for a slow reader. After that the oldest are dropped.
const EVENTS_MAX: usize = 256;

/// Publishes the events of a client.
#[derive(Debug, Clone)]
pub(crate) struct EventBus {
    sender: broadcast::Sender<Event>,
    is_closed: Arc<AtomicBool>,
    closing: Arc<Mutex<ClosingState>>,
}

#[derive(Debug, Default)]
struct ClosingState {
    is_requested: bool,
    delays: usize,
}

/// Delays [`Event::Closed`] until it is dropped. A runtime that shuts down drops its tasks in any
/// order, and no reader would get the failures that a task reports after that event.
#[derive(Debug)]
pub(crate) struct CloseDelay(EventBus);

impl Drop for CloseDelay {
    fn drop(&mut self) {
        self.0.update_closing(|closing| closing.delays -= 1);
    }
}

impl EventBus {
    pub(crate) fn new() -> Self {
        Self {
            sender: broadcast::Sender::new(EVENTS_MAX),
            is_closed: Arc::default(),
            closing: Arc::default(),
        }
    }

    pub(crate) fn delay_close(&self) -> CloseDelay {
        self.closing.lock().delays += 1;
        CloseDelay(self.clone())
    }

    /// Sends [`Event::Closed`] as soon as nothing delays it.
    pub(crate) fn close(&self) {
        self.update_closing(|closing| closing.is_requested = true);
    }

    fn update_closing(&self, update: impl FnOnce(&mut ClosingState)) {
        let mut closing = self.closing.lock();
        update(&mut closing);
        let is_due = closing.is_requested && closing.delays == 0;
        drop(closing);
        if is_due && !self.is_closed.swap(true, Ordering::SeqCst) {
            self.publish(Event::Closed);
        }
    }

    /// Sends an event to all readers, if there are any.
    pub(crate) fn publish(&self, event: Event) {
        tracing::debug!(?event, "client event");
        let _ = self.sender.send(event);
    }

    pub(crate) fn subscribe(&self) -> Events {
        // In this order, a reader either gets `Closed` or sees the flag.
        let receiver = self.sender.subscribe();
        let is_open = !self.is_closed.load(Ordering::SeqCst);
        Events {
            next: Box::pin(next_event(is_open.then_some(receiver))),
        }
    }
}

type NextEvent = Pin<Box<dyn Future<Output = Option<(Event, broadcast::Receiver<Event>)>> + Send>>;

/// The events of a client since this value was created. A `Stream`. If 256 events wait to be read,
/// the oldest are dropped.
pub struct Events {
    next: NextEvent,
}

impl Events {
    /// Waits for the next event. Returns `None` after [`Event::Closed`], or if the client has
    /// ended.
    ///
    /// Cancel-safe: no event is lost if this future is dropped.
    pub async fn next(&mut self) -> Option<Event> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

async fn next_event(
    receiver: Option<broadcast::Receiver<Event>>,
) -> Option<(Event, broadcast::Receiver<Event>)> {
    let mut receiver = receiver?;
    loop {
        match on_any_executor(receiver.recv()).await {
            Ok(event) => return Some((event, receiver)),
            Err(broadcast::error::RecvError::Lagged(_)) => {}
            Err(broadcast::error::RecvError::Closed) => return None,
        }
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        let ready = std::task::ready!(self.next.as_mut().poll(cx));
        let Some((event, receiver)) = ready else {
            self.next = Box::pin(std::future::ready(None));
            return Poll::Ready(None);
        };
        let is_open = !matches!(event, Event::Closed);
        self.next = Box::pin(next_event(is_open.then_some(receiver)));
        Poll::Ready(Some(event))
    }
}

impl std::fmt::Debug for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn events_end_after_closed() {
        let bus = EventBus::new();
        let mut early = bus.subscribe();
        let delay = bus.delay_close();
        bus.close();
        assert!(early.next().now_or_never().is_none());
        drop(delay);
        assert!(matches!(
            early.next().now_or_never(),
            Some(Some(Event::Closed))
        ));
        for mut events in [early, bus.subscribe()] {
            assert!(matches!(events.next().now_or_never(), Some(None)));
        }
    }
}
