//! The queue of inputs for a shard's task.
//!
//! It needs no limit of its own: proposals reserve memory until their outcome is known, messages of
//! other brokers are counted by the [`PeerInbox`](super::peer_inbox::PeerInbox), and each
//! completion belongs to one action.

use std::fmt;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

/// A queue with many producers and one consumer, which takes everything at once.
pub(super) struct Inbox<T>(Mutex<InboxState<T>>);

struct InboxState<T> {
    queue: Vec<T>,
    /// [`Inbox::wake`] was called since the consumer last stopped waiting.
    is_woken: bool,
    /// The consumer, while it waits.
    consumer: Option<Waker>,
}

impl<T> InboxState<T> {
    const fn has_news(&self) -> bool {
        self.is_woken || !self.queue.is_empty()
    }
}

impl<T> Inbox<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(InboxState {
            queue: Vec::new(),
            is_woken: false,
            consumer: None,
        }))
    }

    pub(super) fn put(&self, value: T) {
        self.change(|state| state.queue.push(value));
    }

    pub(super) fn put_all(&self, values: impl Iterator<Item = T>) {
        self.change(|state| state.queue.extend(values));
    }

    /// Wakes the consumer, even if the queue is empty.
    pub(super) fn wake(&self) {
        self.change(|state| state.is_woken = true);
    }

    fn change(&self, change: impl FnOnce(&mut InboxState<T>)) {
        let mut state = self.0.lock();
        change(&mut state);
        let has_news = state.has_news();
        let consumer = state.consumer.take_if(|_| has_news);
        // Waking another thread is a system call, during which that thread would find the lock.
        drop(state);
        if let Some(consumer) = consumer {
            consumer.wake();
        }
    }

    /// Moves the whole queue to the end of `into`.
    pub(super) fn take(&self, into: &mut Vec<T>) {
        let queue = &mut self.0.lock().queue;
        if into.is_empty() {
            std::mem::swap(queue, into);
        } else {
            into.append(queue);
        }
    }

    /// Ready if the queue has values, and once after [`wake`](Self::wake).
    pub(super) fn poll_filled(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if state.has_news() {
            state.is_woken = false;
            return Poll::Ready(());
        }
        state.consumer = Some(context.waker().clone());
        Poll::Pending
    }
}

impl<T> fmt::Debug for Inbox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox")
            .field("waiting", &self.0.lock().queue.len())
            .finish()
    }
}
