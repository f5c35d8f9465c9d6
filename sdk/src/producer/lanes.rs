//! The lanes of one producer, each opened with its first message. Their senders keep this table, so
//! the messages of a dropped producer can still move to added partitions.

use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quorate_protocol::{PartitionId, ProducerGranted, TopicInfo};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::producer::batch_state::Destination;
use crate::producer::failures::FailureTotals;
use crate::producer::lane::{Lane, LaneContext};
use crate::producer::sender::{self, SenderGuard};
use crate::runtime::weak_list::WeakList;

/// The maximum number of partitions of a topic.
const PARTITIONS_MAX: usize = 1_024;

type LaneSlots = Box<[OnceLock<Arc<Lane>>]>;

#[derive(Debug)]
pub(super) struct Lanes {
    pub(super) context: LaneContext,
    pub(super) topic: Arc<str>,
    identity: ProducerGranted,
    /// One for each partition that the topic had at first.
    first: LaneSlots,
    /// For partitions that were added later.
    later: OnceLock<LaneSlots>,
    registry: Arc<LaneRegistry>,
    closed: AtomicBool,
    /// Cancelled when the producer is closed and no lane has a batch.
    finished: CancellationToken,
}

impl Lanes {
    pub(super) fn new(
        context: LaneContext,
        topic: Arc<str>,
        identity: ProducerGranted,
        registry: Arc<LaneRegistry>,
    ) -> Arc<Self> {
        Arc::new(Self {
            first: (0..context.first_partitions)
                .map(|_| OnceLock::new())
                .collect(),
            later: OnceLock::new(),
            context,
            topic,
            identity,
            registry,
            closed: AtomicBool::new(false),
            finished: CancellationToken::new(),
        })
    }

    /// The last known description of the topic, unless it was deleted.
    pub(super) fn known_topic(&self) -> Option<Arc<TopicInfo>> {
        let topic = self.context.core.topology.last_known(&self.topic);
        topic.filter(|topic| topic.id == self.context.topic_id)
    }

    /// The last known number of partitions; 0 if the topic was deleted.
    pub(super) fn known_partitions(&self) -> u32 {
        let count = self.known_topic().map_or(0, |topic| topic.partitions.len());
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    #[inline]
    fn slot(&self, partition: u32) -> Option<&OnceLock<Arc<Lane>>> {
        let slot = usize::try_from(partition).ok()?;
        self.first.get(slot).or_else(|| self.later_slot(slot))
    }

    #[cold]
    fn later_slot(&self, slot: usize) -> Option<&OnceLock<Arc<Lane>>> {
        let first = self.first.len();
        let later = self.later.get_or_init(|| {
            let slots = first..PARTITIONS_MAX.max(first);
            slots.map(|_| OnceLock::new()).collect()
        });
        later.get(slot.checked_sub(first)?)
    }

    /// The lane of a partition, if it is open.
    pub(super) fn get(&self, partition: u32) -> Option<&Arc<Lane>> {
        self.slot(partition)?.get()
    }

    #[inline]
    pub(super) fn get_or_open(self: &Arc<Self>, partition: u32) -> Result<&Arc<Lane>> {
        let slot = self
            .slot(partition)
            .ok_or_else(|| Error::invalid("no such partition"))?;
        if let Some(lane) = slot.get() {
            return Ok(lane);
        }
        let lane = slot.get_or_init(|| self.open(partition));
        // With the fence in `close`: either that finds the new lane, or this finds the flag.
        fence(Ordering::SeqCst);
        if self.is_closed() {
            lane.close(Error::closed("producer"));
        }
        Ok(lane)
    }

    fn open(self: &Arc<Self>, partition: u32) -> Arc<Lane> {
        let destination = Destination::new(
            Arc::clone(&self.topic),
            PartitionId::new(partition),
            self.context.sink.as_ref(),
        );
        let lane = Lane::new(self.context.clone(), destination, self.identity);
        let lane = Arc::new(lane);

        self.registry.lanes.lock().add(&lane);
        self.context.core.exit.add(&lane);
        if self.is_closed() {
            lane.close(Error::closed("producer"));
        }

        // `send` may be called from a thread outside the client's executor.
        let serving = sender::run(Arc::clone(self), SenderGuard::new(Arc::clone(&lane)));
        self.context.core.spawn(serving);
        lane
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Lane>> {
        let later = self.later.get().into_iter().flatten();
        self.first.iter().chain(later).filter_map(OnceLock::get)
    }

    /// Whether the application closed the producer.
    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        for lane in self.iter() {
            lane.close(Error::closed("producer"));
        }
    }

    /// Waits until the producer is closed and no lane has a batch, after which no message can move.
    /// Each sender calls this when its lane is done, so the last one sees it.
    pub(super) async fn wait_for_all(&self) {
        let is_done = |lane: &Arc<Lane>| lane.is_closed() && !lane.has_work();
        if self.is_closed() {
            let _stable = self.context.routing.without_switch();
            if self.iter().all(is_done) {
                self.finished.cancel();
            }
        }
        self.finished().await;
    }

    /// Like [`Self::wait_for_all`], for a task that is no sender.
    pub(super) async fn finished(&self) {
        self.finished.cancelled().await;
    }
}

/// The lanes of all producers of a client, for as long as each has a sender.
#[derive(Debug, Default)]
pub(crate) struct LaneRegistry {
    lanes: Mutex<WeakList<Lane>>,
    pub(super) failures: Arc<FailureTotals>,
}

impl LaneRegistry {
    /// The lanes that may have messages without a result.
    pub(super) fn live(&self) -> Vec<Arc<Lane>> {
        self.lanes.lock().live()
    }
}
