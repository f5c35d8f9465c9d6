//! What the lanes of a producer share about the number of partitions. `rerouting.rs` changes it.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use crate::producer::partitioner::PartitionChooser;
use crate::runtime::any_executor::on_any_executor;

/// The batches of a lane that have a result, and a number above those that have moved into it.
pub(super) type MovedBatches = (watch::Receiver<u64>, u64);

#[derive(Debug)]
pub(super) struct Routing {
    pub(super) chooser: PartitionChooser,
    /// The topic has grown, so no batch leaves a queue.
    is_held: AtomicBool,
    /// The queued messages are moving, so no queue accepts a new one.
    is_switching: AtomicBool,
    /// Notified while the lanes are held, when a window may have become idle.
    pub(super) answered: Notify,
    /// Locked during a switch.
    moved: Mutex<Vec<MovedBatches>>,
}

/// A change of the number of partitions. Dropping it releases the lanes.
pub(super) struct Switch<'a> {
    routing: &'a Routing,
    pub(super) moved: MutexGuard<'a, Vec<MovedBatches>>,
}

impl Routing {
    pub(super) fn new(chooser: PartitionChooser) -> Self {
        Self {
            chooser,
            is_held: AtomicBool::new(false),
            is_switching: AtomicBool::new(false),
            answered: Notify::new(),
            moved: Mutex::default(),
        }
    }

    #[inline]
    pub(super) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::SeqCst)
    }

    /// Holds the lanes. False: they were held already.
    pub(super) fn hold(&self) -> bool {
        !self.is_held.swap(true, Ordering::SeqCst)
    }

    /// Whether a message that was routed by this count may join a queue, which must be locked.
    #[inline]
    pub(super) fn is_current(&self, partitions: u32) -> bool {
        !self.is_switching.load(Ordering::SeqCst) && self.chooser.partitions() == partitions
    }

    /// Waits for the end of a switch. No other one begins while the result lives.
    pub(super) fn without_switch(&self) -> impl Drop {
        self.moved.lock()
    }

    pub(super) fn begin_switch(&self) -> Switch<'_> {
        let moved = self.moved.lock();
        self.is_switching.store(true, Ordering::SeqCst);
        Switch {
            routing: self,
            moved,
        }
    }

    /// Waits until each message that has moved to another batch has a result. Cancel-safe.
    pub(super) async fn wait_for_moved(&self) {
        while let Some((mut answered, end)) = self.unanswered() {
            // A lane is dropped only after its last result.
            let _ = on_any_executor(answered.wait_for(|below| *below >= end)).await;
        }
    }

    fn unanswered(&self) -> Option<MovedBatches> {
        let mut moved = self.moved.lock();
        moved.retain(|(answered, end)| answered.has_changed().is_ok() && *answered.borrow() < *end);
        moved.last().cloned()
    }
}

impl Drop for Switch<'_> {
    fn drop(&mut self) {
        self.routing.is_switching.store(false, Ordering::SeqCst);
        self.routing.is_held.store(false, Ordering::SeqCst);
    }
}
