//! Keeps the program's `tracing` subscriber off the client's threads.
//!
//! A subscriber may block for ever, for example at a standard output that the program has locked.
//! On a client thread, that would stop the heartbeats and timers of all its clients. So there a
//! [`Forwarder`] is the subscriber. It copies each event, also those of quinn, into a queue.

mod event;
mod queue;

use std::cell::RefCell;
use std::sync::{Arc, LazyLock};

use tracing::dispatcher::{self, DefaultGuard};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::{Interest, NoSubscriber};
use tracing::{Dispatch, Event, Metadata, Subscriber, span};

use crate::runtime::log_relay::event::CopiedEvent;
use crate::runtime::log_relay::queue::RelayQueue;

/// One for all clients, because `tracing` visits every call site for each new subscriber.
static FORWARDER: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(Forwarder));

thread_local! {
    static TARGET: RefCell<Option<RelayTarget>> = const { RefCell::new(None) };
}

/// Where the events of a thread go.
#[derive(Clone)]
struct RelayTarget {
    queue: Arc<RelayQueue>,
    subscriber: Dispatch,
}

impl RelayTarget {
    /// `None` while the thread ends.
    fn current() -> Option<Self> {
        TARGET.try_with(|target| target.borrow().clone()).ok()?
    }
}

/// The relay of one client thread. The default relays nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogRelay(Option<Arc<RelayQueue>>);

impl LogRelay {
    pub(super) fn with_queue() -> Self {
        Self(Some(Arc::default()))
    }

    /// Relays this thread's events to its current subscriber, until the guard is dropped.
    #[must_use]
    pub(crate) fn enter(&self) -> Option<RelayGuard> {
        let queue = self.0.as_ref()?;
        // A program without a subscriber must not get one: `tracing` would then stop passing the
        // events of the whole process to the crate `log`.
        let subscriber = program_subscriber()?;

        let queue = Arc::clone(queue);
        let own = Some(RelayTarget { queue, subscriber });
        Some(RelayGuard {
            previous: TARGET.try_with(|target| target.replace(own)).ok()?,
            _default: dispatcher::set_default(&FORWARDER),
        })
    }

    /// Like [`Self::enter`], until this thread ends. Further calls have no effect.
    pub(super) fn enter_for_thread(&self) {
        std::mem::forget(self.enter());
    }
}

/// The subscriber of this thread, if it is one of the program.
pub(super) fn program_subscriber() -> Option<Dispatch> {
    dispatcher::get_default(|current| {
        let is_of_program = !current.is::<NoSubscriber>() && !current.is::<Forwarder>();
        is_of_program.then(|| current.clone())
    })
}

/// Gives a thread its previous subscriber back.
pub(crate) struct RelayGuard {
    previous: Option<RelayTarget>,
    _default: DefaultGuard,
}

impl Drop for RelayGuard {
    fn drop(&mut self) {
        TARGET.set(self.previous.take());
    }
}

/// Forwards no spans, because a subscriber may also write when one is entered or closed.
struct Forwarder;

impl Subscriber for Forwarder {
    // With these two answers, only the program's subscribers enable a call site.
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::never()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        !metadata.is_span()
            && RelayTarget::current().is_some_and(|target| target.subscriber.enabled(metadata))
    }

    fn event(&self, event: &Event<'_>) {
        if let Some(RelayTarget { queue, subscriber }) = RelayTarget::current() {
            queue.push(CopiedEvent::of(event, subscriber));
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

#[cfg(test)]
mod tests;
